"""What a program says about restarting its job after a failure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import timedelta

from flowyarn.common.configuration import Configuration
from flowyarn.errors import check_argument

__all__ = ["RestartStrategies", "RestartStrategyConfiguration"]


class RestartStrategyConfiguration(ABC):
    """One strategy with its settings; what it means is in `restart-strategy.*` options."""

    @abstractmethod
    def get_description(self) -> str:
        """What it does, in a few words."""

    @abstractmethod
    def to_options(self) -> dict[str, str]:
        """The options that say the same."""

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    def __hash__(self) -> int:
        return hash((type(self), *self.__dict__.values()))


def _interval(value: timedelta | int, what: str) -> timedelta:
    if isinstance(value, bool) or not isinstance(value, timedelta | int):
        raise TypeError(f"{what} is milliseconds or a datetime.timedelta, not {value!r}")
    return value if isinstance(value, timedelta) else timedelta(milliseconds=value)


def _millis(interval: timedelta) -> int:
    return interval // timedelta(milliseconds=1)


class _NoRestart(RestartStrategyConfiguration):
    """The job fails at the first failure."""

    def get_description(self) -> str:
        """What it does, in a few words."""
        return "Restart deactivated."

    def to_options(self) -> dict[str, str]:
        return {"restart-strategy.type": "none"}


class _FixedDelay(RestartStrategyConfiguration):
    """A number of restarts, with the same pause before each."""

    def __init__(
        self, restart_attempts: int, delay_between_attempts_interval: timedelta | int
    ) -> None:
        self._restart_attempts = restart_attempts
        self._delay = _interval(delay_between_attempts_interval, "the delay between attempts")

    def get_restart_attempts(self) -> int:
        """How many restarts."""
        return self._restart_attempts

    def get_delay_between_attempts_interval(self) -> timedelta:
        """The pause before each."""
        return self._delay

    def get_description(self) -> str:
        """What it does, in a few words."""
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
    """Restarts as long as there are not too many failures within an interval."""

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
        """How many failures an interval may have."""
        return self._max_failure_rate

    def get_failure_interval(self) -> timedelta:
        """How long an interval is."""
        return self._failure_interval

    def get_delay_between_attempts_interval(self) -> timedelta:
        """The pause before each restart."""
        return self._delay

    def get_description(self) -> str:
        """What it does, in a few words."""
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
    """What the cluster is configured to do."""

    def get_description(self) -> str:
        """What it does, in a few words."""
        return "Cluster level default restart strategy"

    def to_options(self) -> dict[str, str]:
        """None: the cluster's hold."""
        return {}


class RestartStrategies:
    """Where programs get their restart strategy from."""

    NoRestartStrategyConfiguration = _NoRestart
    FixedDelayRestartStrategyConfiguration = _FixedDelay
    FailureRateRestartStrategyConfiguration = _FailureRate
    FallbackRestartStrategyConfiguration = _Fallback

    @staticmethod
    def no_restart() -> RestartStrategyConfiguration:
        """The job fails at the first failure."""
        return _NoRestart()

    @staticmethod
    def fall_back_restart() -> RestartStrategyConfiguration:
        """What the cluster is configured to do."""
        return _Fallback()

    @staticmethod
    def fixed_delay_restart(
        restart_attempts: int, delay_between_attempts: timedelta | int
    ) -> RestartStrategyConfiguration:
        """Some restarts, each after a delay (ms or timedelta)."""
        return _FixedDelay(restart_attempts, delay_between_attempts)

    @staticmethod
    def failure_rate_restart(
        failure_rate: int, failure_interval: timedelta | int, delay_interval: timedelta | int
    ) -> RestartStrategyConfiguration:
        """Restarts, unless more than `failure_rate` failures fall into one interval."""
        return _FailureRate(failure_rate, failure_interval, delay_interval)


def restart_strategy_of(configuration: Configuration) -> RestartStrategyConfiguration:
    """The strategy that a configuration's options say; the fallback where they say none."""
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
    """Write a strategy's options into a configuration, in place of those that were there.

    Raises:
        ArgumentTypeError: it is no strategy.
    """
    hint = "for example RestartStrategies.fixed_delay_restart(3, 10_000)"
    check_argument(strategy, RestartStrategyConfiguration, hint=hint)
    for key in list(configuration.key_set()):
        if key.startswith("restart-strategy"):
            configuration.remove_config(key)
    for key, value in strategy.to_options().items():
        configuration.set_string(key, value)
