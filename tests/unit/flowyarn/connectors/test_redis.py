"""The configuration of the Redis sink."""

from __future__ import annotations

import importlib.util
from typing import Any

import pytest

from flowyarn.connectors.redis.sink import (
    FlinkJedisPoolConfig,
    RedisCommand,
    RedisCommandDescription,
    RedisMapper,
    RedisSink,
)
from flowyarn.errors import ConfigurationError


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((RedisCommand.HSET,), "HSET requires an additional key"),
        ((RedisCommand.SETEX,), "SETEX requires a time to live"),
        ((RedisCommand.ZADD, "name", 5), "ZADD does not support an additional TTL"),
    ],
)
def test_redis_command_description_rejects_invalid_arguments(
    arguments: tuple[Any, ...], message: str
) -> None:
    with pytest.raises(ConfigurationError, match=message):
        RedisCommandDescription(*arguments)


def test_pool_config_requires_a_host_and_omits_the_password_from_its_repr() -> None:
    with pytest.raises(ConfigurationError, match="requires a host"):
        FlinkJedisPoolConfig.Builder().build()
    config = FlinkJedisPoolConfig.Builder().set_host("a").set_password("hush").build()
    assert "hush" not in repr(config)


class Nothing(RedisMapper):
    def get_command_description(self) -> Any:
        return None

    def get_key_from_data(self, data: Any) -> Any:
        return data

    def get_value_from_data(self, data: Any) -> Any:
        return data


def test_sink_constructor_raises_for_an_invalid_mapper_or_a_missing_redis_package(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    config = FlinkJedisPoolConfig.Builder().set_host("a").build()
    with pytest.raises(ConfigurationError, match="must return a RedisCommandDescription"):
        RedisSink(config, Nothing())
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(ConfigurationError, match="pip install 'redis"):
        RedisSink(config, Nothing())
