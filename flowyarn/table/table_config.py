"""The options of a session: `pyflink.table.table_config`."""

from __future__ import annotations

import datetime
from typing import Any, Final

from flowyarn.common.config_options import format_value
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError
from flowyarn.table.plan.settings import Settings
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.sql_dialect import SqlDialect

__all__ = ["TableConfig"]

_CODE_LENGTH: Final = "table.generated-code.max-length"


class TableConfig:
    """The options of a session's jobs: those of its streams' environment."""

    def __init__(self, configuration: Configuration | None = None) -> None:
        self._configuration = Configuration() if configuration is None else configuration

    @staticmethod
    def get_default() -> TableConfig:
        """One in which nothing is set."""
        return TableConfig()

    def get_configuration(self) -> Configuration:
        """The options themselves: setting them has effect."""
        return self._configuration

    def get(self, key: str, default_value: str) -> str:
        """An option's value as text."""
        return self._configuration.get_string(key, None) or default_value

    def set(self, key: str, value: Any) -> TableConfig:
        """Set an option."""
        self._configuration.set_string(key, format_value(value))
        return self

    def add_configuration(self, configuration: Configuration) -> None:
        """Set several options."""
        self._configuration.add_all(configuration)

    def to_map(self) -> dict[str, str]:
        """The options that are set."""
        return self._configuration.to_dict()

    def get_sql_dialect(self) -> SqlDialect:
        """Whose SQL is understood: Flink's."""
        return SqlDialect[self._configuration.get(options.TABLE_DIALECT)]

    def set_sql_dialect(self, sql_dialect: SqlDialect) -> None:
        """Refuse another dialect than Flink's own."""
        if sql_dialect is not SqlDialect.DEFAULT:
            raise ConfigurationError("only Flink's own dialect of SQL is understood, not Hive's")

    def set_python_executable(self, python_exec: str) -> None:
        """Set the Python that runs the user's functions."""
        self.set(options.PYTHON_EXECUTABLE.key, python_exec)

    def get_python_executable(self) -> str | None:
        """The Python that runs the user's functions; None: that of the cluster."""
        return self._configuration.get(options.PYTHON_EXECUTABLE)

    def get_local_timezone(self) -> str:
        """The name of the session's time zone."""
        name = self._configuration.get(options.TABLE_TIME_ZONE)
        if name == "default":
            name = _local_zone()
        try:
            time_zone(name)
        except (KeyError, ValueError) as error:
            raise ConfigurationError(
                f"there is no time zone {name!r}", hint="such as UTC, or Europe/Berlin"
            ) from error
        return name

    def set_local_timezone(self, timezone_id: str) -> None:
        """Set the session's time zone."""
        self.set(options.TABLE_TIME_ZONE.key, timezone_id)

    def get_idle_state_retention(self) -> datetime.timedelta:
        """How long state is kept that nobody uses; 0: for ever."""
        ttl = self._configuration.get(options.TABLE_STATE_TTL)
        return datetime.timedelta(milliseconds=ttl.to_millis())

    def set_idle_state_retention(self, duration: datetime.timedelta) -> None:
        """Set how long state is kept that nobody uses."""
        self.set(options.TABLE_STATE_TTL.key, f"{round(duration.total_seconds() * 1000)} ms")

    def set_idle_state_retention_time(
        self, min_time: datetime.timedelta, max_time: datetime.timedelta
    ) -> None:
        """`set_idle_state_retention(min_time)`, as older programs say it."""
        self.set_idle_state_retention(min_time)

    def get_min_idle_state_retention_time(self) -> int:
        """`get_idle_state_retention`, in milliseconds."""
        return self._configuration.get(options.TABLE_STATE_TTL).to_millis()

    def get_max_idle_state_retention_time(self) -> int:
        """When such state is gone at the latest; Flink says half as long again."""
        return self.get_min_idle_state_retention_time() * 3 // 2

    def set_max_generated_code_length(self, max_generated_code_length: int) -> None:
        """Set an option that tunes Flink's Java code: jobs leave it out, as all such options."""
        self.set(_CODE_LENGTH, max_generated_code_length)

    def get_max_generated_code_length(self) -> int:
        """What was set, or Flink's default."""
        return int(self.get(_CODE_LENGTH, "4000"))

    @property
    def settings(self) -> Settings:
        """What the translation of queries needs to know."""
        return Settings(
            zone=self.get_local_timezone(),
            batch=self._configuration.get(options.RUNTIME_MODE) == "BATCH",
            ttl_ms=self._configuration.get(options.TABLE_STATE_TTL).to_millis(),
            drops_nulls=self._configuration.get(options.TABLE_NOT_NULL) == "DROP",
            combines=self._configuration.get(options.MINI_BATCH),
            idle_timeout_ms=self._configuration.get(options.TABLE_IDLE_TIMEOUT).to_millis(),
        )


def _local_zone() -> str:
    """The name of this machine's time zone; UTC where it has no name."""
    import os
    from pathlib import Path

    named = os.environ.get("TZ", "").lstrip(":")
    if named:
        return named
    place = str(Path("/etc/localtime").resolve())
    _, separator, name = place.partition("/zoneinfo/")
    return name if separator else "UTC"
