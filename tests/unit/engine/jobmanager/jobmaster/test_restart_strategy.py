from __future__ import annotations

from random import Random

from flowyarn_engine.jobmanager.jobmaster.restart_strategy import (
    ExponentialDelay,
    FailureRate,
    FixedDelay,
    NoRestart,
    RepeatedFailureDetector,
    Restart,
    RestartLimitReached,
    TaskFailed,
)


def test_no_restart_strategy_gives_up_on_the_first_failure() -> None:
    assert isinstance(NoRestart().handle(TaskFailed(0)), RestartLimitReached)


def test_fixed_delay_strategy_gives_up_after_the_configured_number_of_attempts() -> None:
    strategy = FixedDelay(attempts=2, delay_ms=100)
    assert strategy.handle(TaskFailed(0)) == Restart(100)
    assert strategy.handle(TaskFailed(10**9)) == Restart(100)
    assert strategy.handle(TaskFailed(10**9)) == RestartLimitReached(
        "restarted 2 times (restart-strategy.fixed-delay.attempts)"
    )


def test_failure_rate_ignores_failures_outside_the_interval() -> None:
    strategy = FailureRate(max_failures=2, interval_ms=1_000, delay_ms=5)
    assert strategy.handle(TaskFailed(0)) == Restart(5)
    assert strategy.handle(TaskFailed(900)) == Restart(5)
    assert strategy.handle(TaskFailed(1_000)) == Restart(5)
    assert isinstance(strategy.handle(TaskFailed(1_500)), RestartLimitReached)


def test_exponential_delay_grows_to_its_limit_and_resets_after_a_quiet_period() -> None:
    strategy = ExponentialDelay(Random(1), 100, 300, multiplier=2.0, reset_ms=1_000, jitter=0.0)
    delays = [strategy.handle(TaskFailed(at)) for at in (0, 10, 20, 30)]
    assert delays == [Restart(100), Restart(200), Restart(300), Restart(300)]
    assert strategy.handle(TaskFailed(30 + 300 + 1_000)) == Restart(100)


def test_jitter_randomizes_restart_delays_within_the_configured_range() -> None:
    strategy = ExponentialDelay(Random(1), 1_000, 60_000, multiplier=1.0, jitter=0.1)
    delays = {strategy.handle(TaskFailed(at)).delay_ms for at in range(50)}  # type: ignore[union-attr]
    assert len(delays) > 10
    assert all(900 <= delay <= 1_100 for delay in delays)


def test_exponential_delay_respects_the_attempt_limit() -> None:
    strategy = ExponentialDelay(Random(1), attempts=1)
    assert isinstance(strategy.handle(TaskFailed(0)), Restart)
    assert isinstance(strategy.handle(TaskFailed(1)), RestartLimitReached)


def test_repeated_failure_without_a_new_checkpoint_is_unrecoverable() -> None:
    repetition = RepeatedFailureDetector()
    verdicts = [repetition.is_hopeless(at_ms, 7) for at_ms in (0, 2_000, 4_000, 6_000)]
    assert verdicts == [False, False, False, True]
    assert not repetition.is_hopeless(7_000, 8), "a checkpoint completed in between"
