from __future__ import annotations

import functools

import pytest

from flowyarn.common import Time, Types
from flowyarn.datastream import AsyncDataStream, AsyncFunction, AsyncRetryStrategy
from flowyarn.datastream.functions import KeyedProcessFunction, SinkFunction, SourceFunction
from flowyarn.datastream.operator_specs import AsyncWaitSpec
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError
from flowyarn.table.udf import ScalarFunction


class Twice(AsyncFunction):
    async def async_invoke(self, value: int) -> list[int]:
        return [value, value]


RETRY = AsyncRetryStrategy.fixed_delay(2, 10)


def spec_of(stream) -> AsyncWaitSpec:
    return stream._transformation.spec


def test_ordered_wait_and_unordered_wait_pass_their_arguments_to_the_async_operator(env) -> None:
    numbers = env.from_collection([1])
    function = Twice()
    operator_spec = spec_of(AsyncDataStream.unordered_wait(numbers, function, Time.seconds(5)))
    assert operator_spec == AsyncWaitSpec(
        function=function, timeout_ms=5000, capacity=100, ordered=False
    )
    operator_spec = spec_of(AsyncDataStream.ordered_wait(numbers, function, 5, 2))
    assert operator_spec == AsyncWaitSpec(function=function, timeout_ms=5, capacity=2, ordered=True)
    operator_spec = spec_of(AsyncDataStream.unordered_wait_with_retry(numbers, function, 5, RETRY))
    assert (operator_spec.ordered, operator_spec.retry_strategy) == (False, RETRY)
    operator_spec = spec_of(AsyncDataStream.ordered_wait_with_retry(numbers, function, 5, RETRY, 7))
    assert (operator_spec.ordered, operator_spec.retry_strategy, operator_spec.capacity) == (
        True,
        RETRY,
        7,
    )


def test_output_type_is_declared_or_inferred_from_hint(env) -> None:
    numbers = env.from_collection([1])
    assert AsyncDataStream.ordered_wait(numbers, Twice(), 5).get_type() == Types.LONG()
    declared = AsyncDataStream.ordered_wait(numbers, Twice(), 5, 1, Types.INT())
    assert declared.get_type() == Types.INT()


def test_coroutine_function_is_accepted(env) -> None:
    async def twice(value: int) -> list[int]:
        return [value, value]

    stream = AsyncDataStream.ordered_wait(env.from_collection([1]), twice, 0)
    assert spec_of(stream).function is twice


def test_unordered_wait_methods_reject_invalid_arguments(env) -> None:
    numbers = env.from_collection([1])

    class Plain(AsyncFunction):
        def async_invoke(self, value):
            return [value]

    with pytest.raises(ProgramError, match="'async_invoke' of class 'Plain' should be declared"):
        AsyncDataStream.unordered_wait(numbers, Plain(), 5)
    with pytest.raises(ArgumentTypeError, match="AsyncFunction"):
        AsyncDataStream.unordered_wait(numbers, Twice, 5)
    with pytest.raises(ArgumentTypeError, match="DataStream"):
        AsyncDataStream.unordered_wait([1], Twice(), 5)
    with pytest.raises(ArgumentTypeError, match="AsyncRetryStrategy"):
        AsyncDataStream.unordered_wait_with_retry(numbers, Twice(), 5, None)
    with pytest.raises(ArgumentValueError, match="timeout greater than 0"):
        AsyncDataStream.unordered_wait_with_retry(numbers, Twice(), 0, RETRY)
    with pytest.raises(ArgumentValueError, match="capacity"):
        AsyncDataStream.unordered_wait(numbers, Twice(), 5, 0)


def test_zero_timeout_is_allowed_when_retries_are_disabled(env) -> None:
    never = AsyncRetryStrategy.no_retry()
    stream = AsyncDataStream.ordered_wait_with_retry(env.from_collection([1]), Twice(), 0, never)
    assert spec_of(stream).retry_strategy is None


def test_default_timeout_handler_raises_timeout_error() -> None:
    with pytest.raises(TimeoutError, match="for 5"):
        functools.partial(Twice().timeout, 5)()


async def coroutine(*arguments: object) -> None: ...


@pytest.mark.parametrize("method", ["open", "close"])
@pytest.mark.parametrize("base", [KeyedProcessFunction, SourceFunction, ScalarFunction])
def test_async_lifecycle_method_of_a_synchronous_function_is_rejected(base, method) -> None:
    with pytest.raises(ArgumentTypeError, match=rf"Mine.{method}\(\) must be a regular method"):
        type("Mine", (base,), {method: coroutine})


def test_async_sink_function_is_rejected(env) -> None:
    for sink in (coroutine, type("Mine", (SinkFunction,), {"invoke": coroutine})()):
        with pytest.raises(ArgumentTypeError, match="not an 'async def'"):
            env.from_collection([1]).add_sink(sink)
