"""User function interfaces for CEP: pattern conditions and match processing."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any

from flowyarn.datastream.functions import Function

#: A complete or partial match. Maps each pattern name to the events accepted for it.
Match = dict[str, list[Any]]


class IterativeCondition(ABC):
    """A condition that can inspect the previously accepted events of a partial match.

    Implementations must be stateless.
    """

    class Context(ABC):
        """Provides access to the partial match and to time attributes."""

        @abstractmethod
        def get_events_for_pattern(self, name: str) -> list[Any]:
            """Return the events accepted so far for a pattern, in order.

            Args:
                name: The name of the pattern. The result is empty if it has accepted no events.
            """

        @abstractmethod
        def timestamp(self) -> int:
            """Return the timestamp of the current event, in milliseconds."""

        @abstractmethod
        def current_processing_time(self) -> int:
            """Return the current processing time, in milliseconds."""

    @abstractmethod
    def filter(self, value: Any, ctx: IterativeCondition.Context) -> bool:
        """Return whether to accept an event.

        Args:
            value: The event to test.
            ctx: The context, which provides the previously accepted events and time attributes.
        """


class RichIterativeCondition(IterativeCondition, Function):
    """An `IterativeCondition` with the lifecycle methods `open(runtime_context)` and `close()`."""


class SimpleCondition(ABC):
    """A condition that depends only on the current event."""

    @abstractmethod
    def filter(self, value: Any) -> bool:
        """Return whether to accept an event.

        Args:
            value: The event to test.
        """


class PatternProcessFunction(Function):
    """A function that converts each match into zero or more records, for
    `PatternStream.process`.
    """

    class Context(ABC):
        """Provides access to the time attributes of a match."""

        @abstractmethod
        def timestamp(self) -> int:
            """Return the time at which the match completed or timed out, in milliseconds.

            If the skip strategy delayed the match, this is the time at which the match is emitted.
            """

        @abstractmethod
        def current_processing_time(self) -> int:
            """Return the current processing time, in milliseconds."""

    @abstractmethod
    def process_match(self, match: Match, ctx: PatternProcessFunction.Context) -> Any:
        """Convert a match into zero or more records.

        Args:
            match: The matched events by pattern name. Patterns without events are omitted.
            ctx: The context, which provides the match timestamp and the processing time.

        Returns:
            An iterable of records, usually a generator. Use `yield tag, value` to emit to a side
            output.
        """


class TimedOutPartialMatchHandler(ABC):
    """A mixin that lets a `PatternProcessFunction` handle partial matches that exceed `within`."""

    @abstractmethod
    def process_timed_out_match(self, match: Match, ctx: PatternProcessFunction.Context) -> Any:
        """Convert a timed-out partial match into zero or more records.

        Args:
            match: The events accepted before the timeout, by pattern name.
            ctx: The context, which provides the timeout timestamp and the processing time.

        Returns:
            An iterable of records, usually a generator.
        """


class PatternSelectFunction(Function):
    """A function that converts each match into one record, for `PatternStream.select`."""

    @abstractmethod
    def select(self, pattern: Match) -> Any:
        """Convert a match into one record.

        Args:
            pattern: The matched events by pattern name.

        Returns:
            The record to emit.
        """


class PatternFlatSelectFunction(Function):
    """A function that converts each match into zero or more records, for `flat_select`."""

    @abstractmethod
    def flat_select(self, pattern: Match) -> Any:
        """Convert a match into zero or more records.

        Args:
            pattern: The matched events by pattern name.

        Returns:
            An iterable of records, usually a generator.
        """


class PatternTimeoutFunction(Function):
    """A function that converts partial matches that exceed `within` into side output records."""

    @abstractmethod
    def timeout(self, pattern: Match, timeout_timestamp: int) -> Any:
        """Convert a timed-out partial match into side output.

        Args:
            pattern: The events accepted before the timeout, by pattern name.
            timeout_timestamp: The time at which the partial match timed out, in milliseconds.

        Returns:
            One record when used with `select`, or an iterable of records when used with
            `flat_select`.
        """
