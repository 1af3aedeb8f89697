"""Asynchronous I/O on streams, for requests to external systems.

For example: `AsyncDataStream.unordered_wait(stream, Lookup(), Time.seconds(5), capacity=20)`.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from flowyarn.datastream.arguments import check_function
from flowyarn.datastream.async_functions import AsyncFunction, AsyncRetryStrategy
from flowyarn.datastream.async_retry_strategies import NO_RETRY_STRATEGY
from flowyarn.datastream.operator_specs import AsyncWaitSpec
from flowyarn.datastream.output_types import output_type_of
from flowyarn.datastream.stream import DataStream
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError, milliseconds
from flowyarn.errors import ProgramError

__all__ = ["AsyncDataStream"]

#: An `AsyncFunction`, or a coroutine function that maps a record to a list of records.
AsyncCallable = AsyncFunction | Callable[[Any], Awaitable[list[Any]]]


class AsyncDataStream:
    """Static methods that apply an async function to a stream.

    In every method, `timeout` covers all attempts for a record. When it expires, the function's
    `timeout` method is called. If the function has no such method, the task fails. At most
    `capacity` records are in flight in each subtask.
    """

    @staticmethod
    def unordered_wait(
        data_stream: DataStream,
        async_function: AsyncCallable,
        timeout: Any,
        capacity: int = 100,
        output_type: Any = None,
    ) -> DataStream:
        """Apply an async function and emit the results in order of completion.

        Results are never reordered across a watermark.

        Args:
            data_stream: The input stream.
            async_function: An `AsyncFunction`, or a coroutine function that maps a record to a list
                of records.
            timeout: The time limit per record, as a `Time`, a `Duration` or milliseconds. 0
                disables the timeout.
            capacity: The maximum number of in-flight records per subtask.
            output_type: The type of the output records, if known.

        Returns:
            A stream of the results.

        Raises:
            ArgumentTypeError: If an argument has the wrong type.
            ArgumentValueError: If `capacity` is less than 1.
            ProgramError: If the function is not `async def`, or `python.execution-mode` is
                `thread`.
        """
        return _wait(data_stream, async_function, timeout, None, capacity, output_type, False)

    @staticmethod
    def unordered_wait_with_retry(
        data_stream: DataStream,
        async_function: AsyncCallable,
        timeout: Any,
        async_retry_strategy: AsyncRetryStrategy,
        capacity: int = 100,
        output_type: Any = None,
    ) -> DataStream:
        """Apply an async function with retries and emit the results in order of completion.

        Results are never reordered across a watermark.

        Args:
            data_stream: The input stream.
            async_function: An `AsyncFunction`, or a coroutine function that maps a record to a list
                of records.
            timeout: The time limit per record, including all retries, as a `Time`, a `Duration` or
                milliseconds.
            async_retry_strategy: The strategy that decides whether and when to retry.
            capacity: The maximum number of in-flight records per subtask.
            output_type: The type of the output records, if known.

        Returns:
            A stream of the results.

        Raises:
            ArgumentTypeError: If an argument has the wrong type.
            ArgumentValueError: If `capacity` is less than 1, or retries are enabled and `timeout`
                is not positive.
            ProgramError: If the function is not `async def`, the strategy has no retry predicate,
                or `python.execution-mode` is `thread`.
        """
        retry = _checked(async_retry_strategy)
        return _wait(data_stream, async_function, timeout, retry, capacity, output_type, False)

    @staticmethod
    def ordered_wait(
        data_stream: DataStream,
        async_function: AsyncCallable,
        timeout: Any,
        capacity: int = 100,
        output_type: Any = None,
    ) -> DataStream:
        """Apply an async function and emit the results in input order.

        Args:
            data_stream: The input stream.
            async_function: An `AsyncFunction`, or a coroutine function that maps a record to a list
                of records.
            timeout: The time limit per record, as a `Time`, a `Duration` or milliseconds. 0
                disables the timeout.
            capacity: The maximum number of in-flight records per subtask.
            output_type: The type of the output records, if known.

        Returns:
            A stream of the results.

        Raises:
            ArgumentTypeError: If an argument has the wrong type.
            ArgumentValueError: If `capacity` is less than 1.
            ProgramError: If the function is not `async def`, or `python.execution-mode` is
                `thread`.

        Example:
            >>> from flowyarn.datastream import AsyncDataStream
            >>> async def double(n):
            ...     return [2 * n]
            >>> numbers = env.from_collection([1, 2, 3])
            >>> doubled = AsyncDataStream.ordered_wait(numbers, double, 10_000)
            >>> list(doubled.execute_and_collect())
            [2, 4, 6]
        """
        return _wait(data_stream, async_function, timeout, None, capacity, output_type, True)

    @staticmethod
    def ordered_wait_with_retry(
        data_stream: DataStream,
        async_function: AsyncCallable,
        timeout: Any,
        async_retry_strategy: AsyncRetryStrategy,
        capacity: int = 100,
        output_type: Any = None,
    ) -> DataStream:
        """Apply an async function with retries and emit the results in input order.

        Args:
            data_stream: The input stream.
            async_function: An `AsyncFunction`, or a coroutine function that maps a record to a list
                of records.
            timeout: The time limit per record, including all retries, as a `Time`, a `Duration` or
                milliseconds.
            async_retry_strategy: The strategy that decides whether and when to retry.
            capacity: The maximum number of in-flight records per subtask.
            output_type: The type of the output records, if known.

        Returns:
            A stream of the results.

        Raises:
            ArgumentTypeError: If an argument has the wrong type.
            ArgumentValueError: If `capacity` is less than 1, or retries are enabled and `timeout`
                is not positive.
            ProgramError: If the function is not `async def`, the strategy has no retry predicate,
                or `python.execution-mode` is `thread`.
        """
        retry = _checked(async_retry_strategy)
        return _wait(data_stream, async_function, timeout, retry, capacity, output_type, True)


def _checked(strategy: Any) -> AsyncRetryStrategy:
    if not isinstance(strategy, AsyncRetryStrategy):
        raise ArgumentTypeError(
            f"not an AsyncRetryStrategy: {strategy!r}",
            hint="for example AsyncRetryStrategy.fixed_delay(3, 100)",
        )
    if strategy.get_retry_predicate() is None:
        raise ProgramError(f"{type(strategy).__name__} has no retry predicate")
    return strategy


def _wait(
    stream: DataStream,
    function: Any,
    timeout: Any,
    retry: AsyncRetryStrategy | None,
    capacity: int,
    output_type: Any,
    ordered: bool,
) -> DataStream:
    if not isinstance(stream, DataStream):
        raise ArgumentTypeError(f"not a DataStream: {stream!r}")
    check_function(function, AsyncFunction)
    if not inspect.iscoroutinefunction(getattr(function, "async_invoke", function)):
        raise ProgramError(
            f"Method 'async_invoke' of class '{type(function).__name__}' should be declared "
            "as 'async def'"
        )
    if stream._env.get_configuration().get_string("python.execution-mode", None) == "thread":
        raise ProgramError(
            "AsyncFunction is still not supported for 'thread' mode",
            detail="this restriction matches PyFlink; the mode has no other effect in flowyarn",
            hint="remove the python.execution-mode option",
        )
    timeout_ms = milliseconds(timeout)
    if retry is NO_RETRY_STRATEGY:
        retry = None
    if retry is not None and timeout_ms <= 0:
        raise ArgumentValueError(
            f"a retry strategy requires a timeout greater than 0, got {timeout_ms} ms",
            hint="the timeout applies to each record and includes all retries",
        )
    if capacity < 1:
        raise ArgumentValueError(f"capacity must be at least 1, got {capacity}")
    output = output_type_of(function, "async_invoke", output_type, many=True)
    spec = AsyncWaitSpec(
        function=function,
        timeout_ms=timeout_ms,
        capacity=capacity,
        ordered=ordered,
        retry_strategy=retry,
    )
    return stream._plain()._operator("async wait operator", spec, output)
