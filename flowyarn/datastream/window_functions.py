"""Functions that process the entire contents of a window.

Import these classes from `flowyarn.datastream.functions`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from flowyarn.datastream.process_functions import Function

if TYPE_CHECKING:
    from flowyarn.datastream.runtime_context import KeyedStateStore

IN = TypeVar("IN")
OUT = TypeVar("OUT")
KEY = TypeVar("KEY")
W = TypeVar("W")
W2 = TypeVar("W2")


class WindowFunction(Function, Generic[IN, OUT, KEY, W]):
    """A function that processes the records of a key and window when the window fires."""

    @abstractmethod
    def apply(self, key: KEY, window: W, inputs: Iterable[IN]) -> Iterable[OUT]:
        """Return the records to emit for a window.

        Args:
            key: The key of the window.
            window: The window that fired.
            inputs: The records in the window.
        """


class AllWindowFunction(Function, Generic[IN, OUT, W]):
    """A function that processes the records of a window of a non-keyed stream."""

    @abstractmethod
    def apply(self, window: W, inputs: Iterable[IN]) -> Iterable[OUT]:
        """Return the records to emit for a window.

        Args:
            window: The window that fired.
            inputs: The records in the window.
        """


class ProcessWindowFunction(Function, Generic[IN, OUT, KEY, W]):
    """A window function for keyed streams that has access to time and state."""

    class Context(ABC, Generic[W2]):
        """Access to the current window, time and state."""

        @abstractmethod
        def window(self) -> W2:
            """Return the current window."""

        @abstractmethod
        def current_processing_time(self) -> int:
            """Return the current processing time, in milliseconds."""

        @abstractmethod
        def current_watermark(self) -> int:
            """Return the current watermark, in milliseconds."""

        @abstractmethod
        def window_state(self) -> KeyedStateStore:
            """Return the state store scoped to the current key and window.

            The function's `clear` method must delete any state created in this store.
            """

        @abstractmethod
        def global_state(self) -> KeyedStateStore:
            """Return the state store shared by all windows of the current key."""

    @abstractmethod
    def process(
        self, key: KEY, context: ProcessWindowFunction.Context[Any], elements: Iterable[IN]
    ) -> Iterable[OUT]:
        """Return the records to emit for a window.

        Args:
            key: The key of the window.
            context: The context for accessing the window, time and state.
            elements: The records in the window.
        """

    def clear(self, context: ProcessWindowFunction.Context[Any]) -> None:
        """Delete the per-window state. This method is called when the window expires.

        Args:
            context: The context of the expiring window.
        """


class ProcessAllWindowFunction(Function, Generic[IN, OUT, W]):
    """A window function for non-keyed streams that has access to state."""

    class Context(ABC, Generic[W2]):
        """Access to the current window and state."""

        @abstractmethod
        def window(self) -> W2:
            """Return the current window."""

        @abstractmethod
        def window_state(self) -> KeyedStateStore:
            """Return the state store scoped to the current window.

            The function's `clear` method must delete any state created in this store.
            """

        @abstractmethod
        def global_state(self) -> KeyedStateStore:
            """Return the state store shared by all windows."""

    @abstractmethod
    def process(
        self, context: ProcessAllWindowFunction.Context[Any], elements: Iterable[IN]
    ) -> Iterable[OUT]:
        """Return the records to emit for a window.

        Args:
            context: The context for accessing the window and state.
            elements: The records in the window.
        """

    def clear(self, context: ProcessAllWindowFunction.Context[Any]) -> None:
        """Delete the per-window state. This method is called when the window expires.

        Args:
            context: The context of the expiring window.
        """


class PassThroughWindowFunction(WindowFunction[IN, IN, KEY, W]):
    """A window function that emits the records of a keyed window unchanged."""

    def apply(self, key: KEY, window: W, inputs: Iterable[IN]) -> Iterable[IN]:
        return inputs


class PassThroughAllWindowFunction(AllWindowFunction[IN, IN, W]):
    """A window function that emits the records of a non-keyed window unchanged."""

    def apply(self, window: W, inputs: Iterable[IN]) -> Iterable[IN]:
        return inputs
