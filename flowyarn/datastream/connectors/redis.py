"""Public import path for the Redis sink in `flowyarn.connectors.redis.sink`."""

from flowyarn.connectors.redis.sink import (
    FlinkJedisPoolConfig,
    RedisCommand,
    RedisCommandDescription,
    RedisMapper,
    RedisSink,
)

__all__ = [
    "FlinkJedisPoolConfig",
    "RedisCommand",
    "RedisCommandDescription",
    "RedisMapper",
    "RedisSink",
]
