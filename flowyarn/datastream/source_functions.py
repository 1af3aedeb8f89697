"""Function-based sources and sinks, without splits or transactions.

Import these classes from `flowyarn.datastream.functions`. For new connectors, prefer `Source` and
`Sink` in `flowyarn.datastream.connectors.base`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Self

from flowyarn.datastream.process_functions import Function, RichFunction
from flowyarn.system.deprecation import RenamedAttributes
from flowyarn.util.java_names import no_jvm

if TYPE_CHECKING:
    from flowyarn.io.base import Source


class _NoJavaClass(Function):
    """Base class that rejects the Java class name that PyFlink's sources and sinks accept."""

    def __new__(cls, *arguments: Any, **_: Any) -> Self:
        if cls.__module__ == __name__ and arguments:
            raise no_jvm(f"{cls.__name__}({arguments[0]!r})")
        return super().__new__(cls)

    def __init__(self, java_class: str | None = None) -> None:
        if java_class is not None:
            raise no_jvm(f"{type(self).__name__}({java_class!r})")


class SourceFunction(_NoJavaClass, RenamedAttributes):
    """A source that emits records from a dedicated thread and runs with parallelism 1.

    If the source tracks a read position, update the position and emit the record in the same `with
    ctx.get_checkpoint_lock():` block. This prevents a checkpoint between the two actions.

    Args:
        java_class: Must be `None`. PyFlink accepts the name of a Java class here, which is not
            supported.
    """

    _deprecated_names = {"ends_by_itself": "is_bounded_source"}

    class SourceContext(ABC):
        """The context through which a source emits records. `collect` blocks under backpressure."""

        @abstractmethod
        def collect(self, element: Any) -> None:
            """Emit a record."""

        @abstractmethod
        def collect_with_timestamp(self, element: Any, timestamp: int) -> None:
            """Emit a record with an event timestamp in milliseconds."""

        @abstractmethod
        def emit_watermark(self, mark: Any) -> None:
            """Emit a watermark, which declares that no records older than `mark` will follow.

            Args:
                mark: A `Watermark`, or a timestamp in milliseconds.
            """

        @abstractmethod
        def mark_as_temporarily_idle(self) -> None:
            """Mark the source as idle until it emits its next record or watermark.

            Downstream operators do not wait for the watermark of an idle source.
            """

        @abstractmethod
        def get_checkpoint_lock(self) -> AbstractContextManager[Any]:
            """Return the lock to hold while emitting records and updating the read position."""

    @abstractmethod
    def run(self, ctx: SourceFunction.SourceContext) -> None:
        """Emit records until the input is exhausted or `cancel` is called.

        Args:
            ctx: The context for emitting records and watermarks.
        """

    def cancel(self) -> None:
        """Signal `run` to return promptly.

        This method is called from a different thread than `run`.
        """

    def is_bounded_source(self) -> bool:
        """Return whether `run` is guaranteed to finish without a call to `cancel`.

        The default implementation returns `False`. This method does not exist in PyFlink.
        """
        return False

    def replaced_by(self) -> Source | None:
        """Return an equivalent `Source` to run instead of this function.

        The default implementation returns `None`, which means that the function itself runs.
        """
        return None


class ParallelSourceFunction(SourceFunction):
    """A `SourceFunction` that can run in multiple parallel subtasks."""


class RichSourceFunction(RichFunction, SourceFunction):
    """A `SourceFunction` that can access its runtime context with `get_runtime_context`."""


class RichParallelSourceFunction(RichFunction, ParallelSourceFunction):
    """A `ParallelSourceFunction` that also provides `get_runtime_context`."""


class SinkFunction(_NoJavaClass):
    """A sink that is invoked once per record.

    Records can be delivered again after a failure.

    Args:
        java_class: Must be `None`. PyFlink accepts the name of a Java class here, which is not
            supported.
    """

    class Context(ABC):
        """Time information for the record being written."""

        @abstractmethod
        def current_processing_time(self) -> int:
            """Return the current processing time in milliseconds."""

        @abstractmethod
        def current_watermark(self) -> int:
            """Return the current watermark in milliseconds."""

        @abstractmethod
        def timestamp(self) -> int | None:
            """Return the record's timestamp in milliseconds, or `None` if it has no timestamp."""

    @abstractmethod
    def invoke(self, value: Any, context: SinkFunction.Context) -> None:
        """Write a record to the sink.

        Args:
            value: The record to write.
            context: Provides the record's timestamp, the current watermark and the processing time.
        """


class RichSinkFunction(RichFunction, SinkFunction):
    """A `SinkFunction` that can access its runtime context with `get_runtime_context`."""
