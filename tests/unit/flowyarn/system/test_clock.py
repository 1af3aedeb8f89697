import time

from flowyarn.system.clock import ManualClock, SystemClock


def test_system_clock_returns_wall_and_monotonic_time():
    clock = SystemClock()
    assert time.time() * 1_000 - 1 <= clock.now_ms() <= time.time() * 1_000 + 1
    assert clock.monotonic_ms() <= clock.monotonic_ms()


def test_manual_clock_advances():
    clock = ManualClock(5)
    clock.advance(10)
    assert (clock.now_ms(), clock.monotonic_ms()) == (15, 15.0)
