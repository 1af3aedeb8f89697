"""Redis: `RedisSink` writes. Needs `pip install 'flowyarn[redis]'`.

PyFlink has no such connector; the names are those of Flink's connector for Java (Apache Bahir).
"""

from __future__ import annotations

import importlib.util
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any, Final, Self

from flowyarn.errors import ConfigurationError
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext

__all__ = [
    "FlinkJedisPoolConfig",
    "RedisCommand",
    "RedisCommandDescription",
    "RedisMapper",
    "RedisSink",
]


class RedisCommand(Enum):
    """What is done with a record's key and value. The additional key is the mapper's."""

    #: Prepends the value to the list `key`.
    LPUSH = "LPUSH"
    #: Appends the value to the list `key`.
    RPUSH = "RPUSH"
    #: Adds the value to the set `key`.
    SADD = "SADD"
    #: Sets the text `key` to the value.
    SET = "SET"
    #: Sets the text `key` to the value, for as many seconds as the additional TTL says.
    SETEX = "SETEX"
    #: Adds the value to the HyperLogLog `key`.
    PFADD = "PFADD"
    #: Publishes the value on the channel `key`.
    PUBLISH = "PUBLISH"
    #: Sets the score of `key` to the value, in the sorted set that the additional key names.
    ZADD = "ZADD"
    #: Removes `key` from the sorted set that the additional key names.
    ZREM = "ZREM"
    #: Sets the field `key` to the value, in the hash that the additional key names.
    HSET = "HSET"


_WITH_ADDITIONAL_KEY: Final = (RedisCommand.HSET, RedisCommand.ZADD, RedisCommand.ZREM)
_WITH_TTL: Final = (RedisCommand.HSET, RedisCommand.SETEX)


class RedisCommandDescription:
    """A command, and what it needs beside a record's key and value.

    Args:
        redis_command: the command.
        additional_key: the name of the hash (HSET) or sorted set (ZADD, ZREM); other commands have
            no use for it.
        additional_ttl: after how many seconds the text (SETEX) or the whole hash (HSET, optional)
            is deleted; each write starts the time anew.

    Raises:
        ConfigurationError: the command lacks something, or writes nothing that could expire.
    """

    def __init__(
        self,
        redis_command: RedisCommand,
        additional_key: str | None = None,
        additional_ttl: int | None = None,
    ) -> None:
        name = redis_command.name
        if additional_key is None and redis_command in _WITH_ADDITIONAL_KEY:
            raise ConfigurationError(
                f"{name} needs an additional key",
                hint="it is the name of the hash or sorted set: "
                'RedisCommandDescription(RedisCommand.HSET, "sensor_temp")',
            )
        if additional_ttl is not None and redis_command not in _WITH_TTL:
            raise ConfigurationError(f"{name} takes no additional TTL")
        if redis_command is RedisCommand.SETEX and additional_ttl is None:
            raise ConfigurationError(
                "SETEX needs a time to live, in seconds",
                hint="RedisCommandDescription(RedisCommand.SETEX, additional_ttl=60)",
            )
        self._command = redis_command
        self._additional_key = additional_key
        self._additional_ttl = additional_ttl

    def get_command(self) -> RedisCommand:
        """The command."""
        return self._command

    def get_additional_key(self) -> str | None:
        """The name of the hash or sorted set."""
        return self._additional_key

    def get_additional_ttl(self) -> int | None:
        """The time to live, in seconds."""
        return self._additional_ttl


class RedisMapper(ABC):
    """Says what is written of a record. Keys and values are texts, bytes or numbers."""

    @abstractmethod
    def get_command_description(self) -> RedisCommandDescription:
        """The command for all records."""

    @abstractmethod
    def get_key_from_data(self, data: Any) -> Any:
        """The key of a record."""

    @abstractmethod
    def get_value_from_data(self, data: Any) -> Any:
        """The value of a record."""


@dataclass(frozen=True)
class FlinkJedisPoolConfig:
    """Where a Redis server is, and how one logs in; made by `FlinkJedisPoolConfig.Builder()`."""

    host: str
    port: int
    database: int
    timeout_ms: int
    username: str | None
    password: str | None = field(repr=False)
    ssl: bool
    ca_certificates: str | None = field(repr=False)

    class Builder:
        """Configures a FlinkJedisPoolConfig: the host, at least."""

        def __init__(self) -> None:
            self._host: str | None = None
            self._port = 6379
            self._database = 0
            self._timeout_ms = 2_000
            self._username: str | None = None
            self._password: str | None = None
            self._ssl = False
            self._ca_certificates: str | None = None

        def set_host(self, host: str) -> Self:
            """Its name or address."""
            self._host = host
            return self

        def set_port(self, port: int) -> Self:
            """Its port; 6379 unless this is called."""
            self._port = port
            return self

        def set_database(self, database: int) -> Self:
            """The number of the database; 0 unless this is called."""
            self._database = database
            return self

        def set_timeout(self, timeout: int) -> Self:
            """How long the server may take to answer, in ms; 2,000 unless this is called."""
            self._timeout_ms = timeout
            return self

        def set_username(self, username: str) -> Self:
            """The user, where the server has others than `default`."""
            self._username = username
            return self

        def set_password(self, password: str) -> Self:
            """The password."""
            self._password = password
            return self

        def set_ssl(self, ca_certificates: str | None = None) -> Self:
            """Connect with TLS.

            Args:
                ca_certificates: a PEM file with the authorities that may sign the server's
                    certificate; those that the machine trusts unless it is given. It is read now.
            """
            self._ssl = True
            if ca_certificates is not None:
                self._ca_certificates = Path(ca_certificates).read_text()
            return self

        def build(self) -> FlinkJedisPoolConfig:
            """The configuration.

            Raises:
                ConfigurationError: there is no host.
            """
            if not self._host:
                raise ConfigurationError("a Redis sink needs a host", hint="call set_host()")
            return FlinkJedisPoolConfig(
                host=self._host,
                port=self._port,
                database=self._database,
                timeout_ms=self._timeout_ms,
                username=self._username,
                password=self._password,
                ssl=self._ssl,
                ca_certificates=self._ca_certificates,
            )


class RedisSink(Sink):
    """Writes records to Redis, each with one command; for `sink_to` and `add_sink`.

    When a checkpoint is complete, Redis has answered for all records before it. After a failure
    some are written again.

    Args:
        flink_jedis_config_base: where the server is.
        redis_sink_mapper: which command, key and value.
    """

    only_reads = True

    def __init__(
        self, flink_jedis_config_base: FlinkJedisPoolConfig, redis_sink_mapper: RedisMapper
    ) -> None:
        if importlib.util.find_spec("redis") is None:
            raise ConfigurationError(
                "the Redis connector needs the package redis", hint="pip install 'flowyarn[redis]'"
            )
        if not isinstance(redis_sink_mapper.get_command_description(), RedisCommandDescription):
            raise ConfigurationError(
                f"{type(redis_sink_mapper).__name__}.get_command_description() returns no "
                "RedisCommandDescription"
            )
        self._config = flink_jedis_config_base
        self._mapper = redis_sink_mapper

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """The writer of a subtask; it has no state."""
        # Imported late: the writer loads the client, which only tasks need.
        from flowyarn.connectors.redis.writer import RedisWriter

        return RedisWriter(self._config, self._mapper)
