"""Restart strategies, which control how a job is restarted after a failure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import timedelta

from flowyarn.common.configuration import Configuration
from flowyarn.errors import check_argument

__all__ = ["RestartStrategies", "RestartStrategyConfiguration"]


class RestartStrategyConfiguration(ABC):
    """A restart strategy and its settings, equivalent to `restart-strategy.*` options."""

    @abstractmethod
    def get_description(self) -> str:
        """Return a short, human-readable description of the strategy."""

    @abstractmethod
    def to_options(self) -> dict[str, str]:
        """Return the `restart-strategy.*` configuration options that select this strategy."""

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    def __hash__(self) -> int:
        return hash((type(self), *self.__dict__.values()))


def _interval(value: timedelta | int, description: str) -> timedelta:
    if isinstance(value, bool) or not isinstance(value, timedelta | int):
        raise TypeError(
            f"{description} must be an int (milliseconds) or a datetime.timedelta, got {value!r}"
        )
    return value if isinstance(value, timedelta) else timedelta(milliseconds=value)


def _millis(interval: timedelta) -> int:
    return interval // timedelta(milliseconds=1)


class _NoRestart(RestartStrategyConfiguration):
    """A strategy that fails the job on the first failure."""

    def get_description(self) -> str:
        return "Restart deactivated."

    def to_options(self) -> dict[str, str]:
        return {"restart-strategy.type": "none"}


class _FixedDelay(RestartStrategyConfiguration):
    """A strategy that restarts the job a limited number of times with a fixed delay."""

    def __init__(
        self, restart_attempts: int, delay_between_attempts_interval: timedelta | int
    ) -> None:
        self._restart_attempts = restart_attempts
        self._delay = _interval(delay_between_attempts_interval, "the delay between attempts")

    def get_restart_attempts(self) -> int:
        """Return the maximum number of restart attempts."""
        return self._restart_attempts

    def get_delay_between_attempts_interval(self) -> timedelta:
        """Return the delay before each restart."""
        return self._delay

    def get_description(self) -> str:
        return (
            f"Restart with fixed delay ({_millis(self._delay)} ms). "
            f"#{self._restart_attempts} restart attempts."
        )

    def to_options(self) -> dict[str, str]:
        return {
            "restart-strategy.type": "fixed-delay",
            "restart-strategy.fixed-delay.attempts": str(self._restart_attempts),
            "restart-strategy.fixed-delay.delay": f"{_millis(self._delay)} ms",
        }


class _FailureRate(RestartStrategyConfiguration):
    """A strategy that restarts the job until the failure rate exceeds a limit."""

    def __init__(
        self,
        max_failure_rate: int,
        failure_interval: timedelta | int,
        delay_between_attempts_interval: timedelta | int,
    ) -> None:
        self._max_failure_rate = max_failure_rate
        self._failure_interval = _interval(failure_interval, "the failure interval")
        self._delay = _interval(delay_between_attempts_interval, "the delay between attempts")

    def get_max_failure_rate(self) -> int:
        """Return the maximum number of failures allowed per interval."""
        return self._max_failure_rate

    def get_failure_interval(self) -> timedelta:
        """Return the interval over which failures are counted."""
        return self._failure_interval

    def get_delay_between_attempts_interval(self) -> timedelta:
        """Return the delay before each restart."""
        return self._delay

    def get_description(self) -> str:
        return (
            f"Failure rate restart with maximum of {self._max_failure_rate} failures within "
            f"interval {_millis(self._failure_interval)} ms and fixed delay "
            f"{_millis(self._delay)} ms."
        )

    def to_options(self) -> dict[str, str]:
        prefix = "restart-strategy.failure-rate."
        return {
            "restart-strategy.type": "failure-rate",
            f"{prefix}max-failures-per-interval": str(self._max_failure_rate),
            f"{prefix}failure-rate-interval": f"{_millis(self._failure_interval)} ms",
            f"{prefix}delay": f"{_millis(self._delay)} ms",
        }


class _Fallback(RestartStrategyConfiguration):
    """A strategy that defers to the cluster's configuration."""

    def get_description(self) -> str:
        return "Cluster level default restart strategy"

    def to_options(self) -> dict[str, str]:
        """Return no options, so that the cluster's options apply."""
        return {}


class RestartStrategies:
    """Factory methods for restart strategies."""

    NoRestartStrategyConfiguration = _NoRestart
    FixedDelayRestartStrategyConfiguration = _FixedDelay
    FailureRateRestartStrategyConfiguration = _FailureRate
    FallbackRestartStrategyConfiguration = _Fallback

    @staticmethod
    def no_restart() -> RestartStrategyConfiguration:
        """Return a strategy that fails the job on the first failure."""
        return _NoRestart()

    @staticmethod
    def fall_back_restart() -> RestartStrategyConfiguration:
        """Return a strategy that defers to the restart strategy configured for the cluster."""
        return _Fallback()

    @staticmethod
    def fixed_delay_restart(
        restart_attempts: int, delay_between_attempts: timedelta | int
    ) -> RestartStrategyConfiguration:
        """Return a strategy that restarts the job a limited number of times with a fixed delay.

        Args:
            restart_attempts: The maximum number of restart attempts.
            delay_between_attempts: The delay before each restart, in milliseconds or as a
                `timedelta`.

        Raises:
            TypeError: If the delay is neither an int nor a `timedelta`.
        """
        return _FixedDelay(restart_attempts, delay_between_attempts)

    @staticmethod
    def failure_rate_restart(
        failure_rate: int, failure_interval: timedelta | int, delay_interval: timedelta | int
    ) -> RestartStrategyConfiguration:
        """Return a strategy that restarts the job until the failure rate exceeds a limit.

        Args:
            failure_rate: The maximum number of failures allowed within `failure_interval`.
            failure_interval: The interval over which failures are counted, in milliseconds or as a
                `timedelta`.
            delay_interval: The delay before each restart, in milliseconds or as a `timedelta`.

        Raises:
            TypeError: If an interval is neither an int nor a `timedelta`.
        """
        return _FailureRate(failure_rate, failure_interval, delay_interval)


def restart_strategy_of(configuration: Configuration) -> RestartStrategyConfiguration:
    """Return the restart strategy that a configuration specifies.

    Return the fallback strategy if the type is unset or does not select the `none`, `fixed-delay`
    or `failure-rate` strategy.
    """
    strategy = configuration.get_string("restart-strategy.type", None)

    def millis(key: str, default: int) -> int:
        from flowyarn.common.units import parse_duration

        text = configuration.get_string(f"restart-strategy.{key}", None)
        return default if text is None else parse_duration(text).to_millis()

    if strategy in ("none", "off", "disable"):
        return _NoRestart()
    if strategy == "fixed-delay":
        attempts = configuration.get_integer("restart-strategy.fixed-delay.attempts", 1)
        return _FixedDelay(attempts, millis("fixed-delay.delay", 1_000))
    if strategy == "failure-rate":
        key = "restart-strategy.failure-rate.max-failures-per-interval"
        return _FailureRate(
            configuration.get_integer(key, 1),
            millis("failure-rate.failure-rate-interval", 60_000),
            millis("failure-rate.delay", 1_000),
        )
    return _Fallback()


def set_restart_strategy(
    configuration: Configuration, strategy: RestartStrategyConfiguration
) -> None:
    """Replace the restart strategy options in `configuration` with those of `strategy`.

    Raises:
        ArgumentTypeError: If `strategy` is not a `RestartStrategyConfiguration`.
    """
    hint = "for example RestartStrategies.fixed_delay_restart(3, 10_000)"
    check_argument(strategy, RestartStrategyConfiguration, hint=hint)
    for key in list(configuration.key_set()):
        if key.startswith("restart-strategy"):
            configuration.remove_config(key)
    for key, value in strategy.to_options().items():
        configuration.set_string(key, value)
