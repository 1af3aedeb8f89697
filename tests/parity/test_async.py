"""End-to-end tests of async functions."""

from __future__ import annotations

import asyncio

import pytest

from flowyarn.common import Time, Types
from flowyarn.datastream import AsyncDataStream, AsyncFunction, AsyncRetryStrategy
from flowyarn.datastream.async_retry_predicates import has_exception_predicate
from flowyarn.errors import JobFailedError

LONG = Time.seconds(30)


class Lookup(AsyncFunction):
    """Delays every fifth lookup, so that results complete out of order."""

    def open(self, runtime_context):
        self.prefix = "user"

    async def async_invoke(self, value):
        await asyncio.sleep(0.05 if value % 5 == 0 else 0)
        return [f"{self.prefix}-{value}"] if value % 7 else []


@pytest.mark.slow(except_for=["1-False"])
@pytest.mark.parametrize("ordered", [False, True])
def test_async_lookup_emits_all_results(env, collect, ordered) -> None:
    numbers = env.from_collection(list(range(40)))
    wait = AsyncDataStream.ordered_wait if ordered else AsyncDataStream.unordered_wait
    actual = collect(wait(numbers, Lookup(), LONG, 10, Types.STRING()))
    assert actual == sorted(f"user-{n}" for n in range(40) if n % 7)


@pytest.mark.slow(except_for=["1"])
def test_ordered_wait_preserves_input_order(env) -> None:
    numbers = env.from_collection(list(range(1, 40)))
    stream = AsyncDataStream.ordered_wait(numbers, Lookup(), LONG, 5).set_parallelism(1)
    with stream.execute_and_collect() as results:
        assert list(results) == [f"user-{n}" for n in range(1, 40) if n % 7]


def test_async_function_accepts_keyed_stream(env, collect) -> None:
    keyed = env.from_collection([1, 2, 3]).key_by(lambda n: n % 2)
    assert collect(AsyncDataStream.unordered_wait(keyed, Lookup(), LONG)) == [
        "user-1",
        "user-2",
        "user-3",
    ]


def test_timeout_method_provides_fallback_result(env, collect) -> None:
    class Slow(AsyncFunction):
        async def async_invoke(self, value):
            await asyncio.sleep(3600)

        def timeout(self, value):
            return [-value]

    stream = AsyncDataStream.unordered_wait(env.from_collection([1, 2]), Slow(), 20)
    assert collect(stream) == [-1, -2]


def test_failed_invocations_are_retried(env, collect) -> None:
    class Flaky(AsyncFunction):
        def open(self, runtime_context):
            self.tries = {}

        async def async_invoke(self, value):
            self.tries[value] = self.tries.get(value, 0) + 1
            if self.tries[value] < 3:
                raise ValueError("not yet")
            return [(value, self.tries[value])]

    retry = AsyncRetryStrategy.fixed_delay(5, 1, exception_predicate=has_exception_predicate)
    stream = env.from_collection([1, 2])
    actual = collect(AsyncDataStream.ordered_wait_with_retry(stream, Flaky(), LONG, retry))
    assert actual == [(1, 3), (2, 3)]


def test_async_error_fails_job_with_its_message(env, collect) -> None:
    async def fail(value):
        raise ValueError("the service says no")

    with pytest.raises(JobFailedError, match="the service says no"):
        collect(AsyncDataStream.unordered_wait(env.from_collection([1]), fail, LONG))


def test_async_open_and_close_run_on_the_event_loop_of_the_requests(env, collect, tmp_path) -> None:
    class Client(AsyncFunction):
        async def open(self, runtime_context):
            await asyncio.sleep(0)
            self.loop = asyncio.get_running_loop()

        async def async_invoke(self, value):
            return [self.loop is asyncio.get_running_loop()]

        async def close(self):
            await asyncio.sleep(0)
            (tmp_path / str(self.loop is asyncio.get_running_loop())).touch()

    assert collect(AsyncDataStream.ordered_wait(env.from_collection([1]), Client(), LONG)) == [True]
    assert [path.name for path in tmp_path.iterdir()] == ["True"]


def test_error_in_async_open_fails_the_job(env, collect) -> None:
    class Unreachable(Lookup):
        async def open(self, runtime_context):
            raise ConnectionError("no route")

    with pytest.raises(JobFailedError, match="no route"):
        collect(AsyncDataStream.ordered_wait(env.from_collection([1]), Unreachable(), LONG))


def test_client_created_in_plain_open_names_async_open(env, collect) -> None:
    class Client(Lookup):
        def open(self, runtime_context):
            asyncio.get_running_loop()

    with pytest.raises(JobFailedError, match="async def open"):
        collect(AsyncDataStream.ordered_wait(env.from_collection([1]), Client(), LONG))


def test_client_of_another_event_loop_names_async_open(env, collect) -> None:
    class Client(AsyncFunction):
        def open(self, runtime_context):
            self.loop = asyncio.new_event_loop()

        async def async_invoke(self, value):
            return await self.loop.create_future()

        def close(self):
            self.loop.close()

    with pytest.raises(JobFailedError, match="async def open"):
        collect(AsyncDataStream.ordered_wait(env.from_collection([1]), Client(), LONG))
