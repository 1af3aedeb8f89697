"""Tests of the Redis sink against a real server."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from redis import Redis
from services import Service

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.connectors.redis import writer as redis_writer
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.connectors.redis import (
    FlinkJedisPoolConfig,
    RedisCommand,
    RedisCommandDescription,
    RedisMapper,
    RedisSink,
)
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

COUNT = 20_000


class Pairs(RedisMapper):
    """A mapper for records that are (key, value) pairs."""

    def __init__(self, command: RedisCommand, *more: Any, **options: Any) -> None:
        self._description = RedisCommandDescription(command, *more, **options)

    def get_command_description(self) -> RedisCommandDescription:
        return self._description

    def get_key_from_data(self, data: tuple[Any, Any]) -> Any:
        return data[0]

    def get_value_from_data(self, data: tuple[Any, Any]) -> Any:
        return data[1]


def config(redis: Service) -> FlinkJedisPoolConfig.Builder:
    builder = FlinkJedisPoolConfig.Builder().set_host("127.0.0.1").set_port(redis.port)
    return builder.set_password(redis.password)


def write(mapper: RedisMapper, builder: FlinkJedisPoolConfig.Builder, *records: Any) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection(list(records)).add_sink(RedisSink(builder.build(), mapper))
    env.execute()


@pytest.fixture
def client(redis: Service) -> Iterator[Redis]:
    with Redis(port=redis.port, password=redis.password, decode_responses=True) as client:
        client.flushall()
        yield client


def test_sink_writes_the_expected_values_with_each_redis_command(
    redis: Service, client: Redis
) -> None:
    def after(command: RedisCommand, *more: Any, **options: Any) -> Redis:
        """Write 1 and 2 to key `a` and 3.5 to key `b` with `command`, and return the client."""
        client.delete("a", "b", "h")
        records = ("a", 1), ("a", "2"), ("b", 3.5)
        write(Pairs(command, *more, **options), config(redis), *records)
        return client

    assert after(RedisCommand.SET).mget("a", "b") == ["2", "3.5"]
    assert after(RedisCommand.LPUSH).lrange("a", 0, -1) == ["2", "1"]
    assert after(RedisCommand.RPUSH).lrange("a", 0, -1) == ["1", "2"]
    assert after(RedisCommand.SADD).smembers("a") == {"1", "2"}
    assert after(RedisCommand.PFADD).pfcount("a") == 2
    assert after(RedisCommand.HSET, "h").hgetall("h") == {"a": "2", "b": "3.5"}
    assert client.ttl("h") == -1
    assert after(RedisCommand.HSET, "h", 60).ttl("h") in range(50, 61)
    assert after(RedisCommand.SETEX, additional_ttl=60).ttl("b") in range(50, 61)
    scores = [("a", 2.0), ("b", 3.5)]
    assert after(RedisCommand.ZADD, "h").zrange("h", 0, -1, withscores=True) == scores
    write(Pairs(RedisCommand.ZREM, "h"), config(redis), ("a", None))
    assert client.zrange("h", 0, -1) == ["b"]


def test_publish_command_delivers_records_to_channel_subscribers(
    redis: Service, client: Redis
) -> None:
    with client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe("news")
        await_condition(lambda: client.pubsub_numsub("news") == [("news", 1)])
        write(Pairs(RedisCommand.PUBLISH), config(redis), ("news", "one"), ("news", "two"))
        heard: list[str] = []

        def hear() -> bool:
            message = listener.get_message(timeout=1)
            heard.extend([message["data"]] if message else [])
            return len(heard) == 2

        await_condition(hear)
    assert heard == ["one", "two"]


def test_sink_loses_no_records_when_server_is_killed(
    redis: Service, client: Redis, tmp_path: Path
) -> None:
    calm = str(tmp_path / "calm")

    def pair(number: int) -> tuple[int, int]:
        import time

        if number % 100 == 0 and not os.path.exists(calm):
            time.sleep(0.02)
        return number, number * number

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    env.enable_checkpointing(100)
    source = NumberSequenceSource(0, COUNT - 1)
    records = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    pairs = records.map(pair, output_type=Types.PICKLED_BYTE_ARRAY())
    pairs.sink_to(RedisSink(config(redis).build(), Pairs(RedisCommand.HSET, "squares")))
    job = env.execute_async()
    for _ in range(3):
        before = client.hlen("squares")
        await_condition(lambda before=before: client.hlen("squares") > before)
        redis.kill()
        redis.start()
    Path(calm).touch()
    job.get_job_execution_result().result(DEADLINE_S)
    assert client.hgetall("squares") == {str(n): str(n * n) for n in range(COUNT)}


def test_sink_retries_while_server_is_out_of_memory(redis: Service, client: Redis) -> None:
    client.config_set("maxmemory", 1)
    env = StreamExecutionEnvironment.get_execution_environment()
    mapper = Pairs(RedisCommand.SET)
    env.from_collection([("a", 1)]).sink_to(RedisSink(config(redis).build(), mapper))
    job = env.execute_async()
    await_condition(lambda: client.info("errorstats").get("errorstat_OOM"))
    assert client.get("a") is None
    client.config_set("maxmemory", 0)
    job.get_job_execution_result().result(DEADLINE_S)
    assert client.get("a") == "1"


def test_retry_does_not_repeat_commands_that_follow_a_rejected_command(
    redis: Service, client: Redis
) -> None:
    # Redis needs 16 MiB while it processes the large value, and 8 MiB for its input buffer later.
    values = ["first", "x" * (8 << 20), "last"]
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    records = env.from_collection([0]).flat_map(lambda _: [("list", value) for value in values])
    records.sink_to(RedisSink(config(redis).build(), Pairs(RedisCommand.RPUSH)))
    client.config_resetstat()
    client.config_set("maxmemory", client.info("memory")["used_memory"] + (12 << 20))
    try:
        job = env.execute_async()
        await_condition(lambda: client.info("errorstats").get("errorstat_OOM"))
    finally:
        client.config_set("maxmemory", 0)
    job.get_job_execution_result().result(DEADLINE_S)
    assert [value[:5] for value in client.lrange("list", 0, -1)] == ["first", "xxxxx", "last"]


def test_sink_connects_with_tls_and_password(redis: Service, client: Redis) -> None:
    builder = (
        config(redis).set_port(redis.port + 1).set_ssl(str(redis.directory / "data" / "ca.pem"))
    )
    builder.set_username("flow").set_database(1)
    write(Pairs(RedisCommand.SET), builder, ("a", 1))
    assert client.get("a") is None
    with Redis(port=redis.port, password=redis.password, db=1, decode_responses=True) as other:
        assert other.get("a") == "1"
    with pytest.raises(JobFailedError, match=f"{redis.port + 1} failed for user flow"):
        write(Pairs(RedisCommand.SET), builder.set_password("wrong"), ("a", 1))


def test_sink_reports_rejected_commands_invalid_values_and_connection_errors(
    redis: Service, client: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.rpush("list", 1)
    with pytest.raises(JobFailedError, match="rejected the command SADD list 5") as raised:
        write(Pairs(RedisCommand.SADD), config(redis), ("list", 5))
    assert "wrong kind of value" in str(raised.value)
    client.set("string", 1)
    with pytest.raises(JobFailedError, match="rejected the command RPUSH string 6"):
        write(Pairs(RedisCommand.RPUSH), config(redis), ("list", 5), ("string", 6))
    with pytest.raises(JobFailedError, match="Redis value must be .* got {'b': 1}"):
        write(Pairs(RedisCommand.SET), config(redis), ("a", {"b": 1}))
    monkeypatch.setattr(redis_writer, "START_RETRY_TIMEOUT_S", 0.2)
    port = free_port()
    with pytest.raises(JobFailedError, match=f"cannot reach Redis at 127.0.0.1:{port}"):
        write(Pairs(RedisCommand.SET), config(redis).set_port(port), ("a", 1))
