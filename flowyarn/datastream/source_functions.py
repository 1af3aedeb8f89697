"""Sources and sinks written as one function: simple, and without splits or transactions.

Users import them from `flowyarn.datastream.functions`. New connectors are better written as a
`Source` or `Sink` of `flowyarn.datastream.connectors.base`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Self

from flowyarn.datastream.process_functions import Function, RichFunction
from flowyarn.util.java_names import no_jvm

if TYPE_CHECKING:
    from flowyarn.io.base import Source


class _NoJavaClass(Function):
    """PyFlink's sources and sinks are made with the name of a Java class: that is refused."""

    def __new__(cls, *arguments: Any, **_: Any) -> Self:
        if cls.__module__ == __name__ and arguments:
            raise no_jvm(f"{cls.__name__}({arguments[0]!r})")
        return super().__new__(cls)

    def __init__(self, java_class: str | None = None) -> None:
        if java_class is not None:
            raise no_jvm(f"{type(self).__name__}({java_class!r})")


class SourceFunction(_NoJavaClass):
    """A source that pushes records, in a thread of its own. Runs with parallelism 1.

    A source that keeps a position changes it and emits under one `with ctx.get_checkpoint_lock():`
    so that no checkpoint falls between the two.
    """

    class SourceContext(ABC):
        """Where a source sends its records. `collect` waits while the job is slower than it."""

        @abstractmethod
        def collect(self, element: Any) -> None:
            """Emit a record."""

        @abstractmethod
        def collect_with_timestamp(self, element: Any, timestamp: int) -> None:
            """Emit a record with its event time, ms."""

        @abstractmethod
        def emit_watermark(self, mark: Any) -> None:
            """Say that no record older than `mark` (a Watermark, or ms) will come."""

        @abstractmethod
        def mark_as_temporarily_idle(self) -> None:
            """Say that nobody should wait for this source's watermark until its next record."""

        @abstractmethod
        def get_checkpoint_lock(self) -> AbstractContextManager[Any]:
            """The lock under which records and position change together."""

    @abstractmethod
    def run(self, ctx: SourceFunction.SourceContext) -> None:
        """Emit records until there are no more, or `cancel` was called."""

    def cancel(self) -> None:
        """Make `run` return soon. Called from another thread."""

    def ends_by_itself(self) -> bool:
        """Whether `run` is sure to return without `cancel`. Not in PyFlink."""
        return False

    def replaced_by(self) -> Source | None:
        """A Source that does the same and is run instead; None: there is only this function."""
        return None


class ParallelSourceFunction(SourceFunction):
    """A SourceFunction that may run in several parallel instances."""


class RichSourceFunction(RichFunction, SourceFunction):
    """A SourceFunction with `get_runtime_context`."""


class RichParallelSourceFunction(RichFunction, ParallelSourceFunction):
    """A ParallelSourceFunction with `get_runtime_context`."""


class SinkFunction(_NoJavaClass):
    """A sink that is given each record once; after a failure some may come again."""

    class Context(ABC):
        """What is known about the record at hand."""

        @abstractmethod
        def current_processing_time(self) -> int:
            """What the processing-time clock says now, ms."""

        @abstractmethod
        def current_watermark(self) -> int:
            """The watermark, ms."""

        @abstractmethod
        def timestamp(self) -> int | None:
            """The record's timestamp, ms; None where it has none."""

    @abstractmethod
    def invoke(self, value: Any, context: SinkFunction.Context) -> None:
        """Write one record."""


class RichSinkFunction(RichFunction, SinkFunction):
    """A SinkFunction with `get_runtime_context`."""
