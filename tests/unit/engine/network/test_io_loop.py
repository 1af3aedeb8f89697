from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition

from flowyarn_engine.network import io_loop
from flowyarn_engine.network.io_loop import AWAY_S, IoLoop


class Loop:
    def __init__(self) -> None:
        self.errors: list[Exception] = []
        self.io = IoLoop("test-io", self.errors.append)

    def settle(self) -> None:
        """Wait until all callbacks scheduled so far have run."""
        done = threading.Event()
        self.io.call_soon(done.set)
        assert done.wait(DEADLINE_S)


@pytest.fixture
def loop() -> Iterator[Loop]:
    loop = Loop()
    yield loop
    loop.io.close()


def test_io_loop_starts_lazily() -> None:
    threads, files = threading.active_count(), len(os.listdir("/proc/self/fd"))
    loop = Loop()
    assert not loop.io.started and threading.active_count() == threads
    loop.io.close()
    loop.io.call_soon(lambda: None)  # dropped because the loop is closed
    assert not loop.io.started
    assert len(os.listdir("/proc/self/fd")) == files


def test_callbacks_run_in_order_on_io_thread(loop: Loop) -> None:
    seen: list[object] = []
    for number in range(100):
        loop.io.call_soon(lambda number=number: seen.append(number))  # type: ignore[misc]
    loop.io.call_soon(lambda: seen.append(loop.io.is_current()))
    loop.settle()
    assert seen == [*range(100), True] and not loop.io.is_current()


def test_timers_fire_in_deadline_order(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(io_loop, "time", clock)
    seen: list[int] = []
    for delay in (30, 10, 20):
        loop.io.call_later(delay, lambda delay=delay: seen.append(delay))  # type: ignore[misc]
    loop.settle()
    loop.settle()  # timers fire after the calls of the same iteration
    assert seen == []
    clock.monotonic = lambda: 0.025
    await_condition(lambda: len(seen) >= 2)
    loop.settle()
    assert seen == [10, 20]
    clock.monotonic = lambda: 0.03
    await_condition(lambda: seen == [10, 20, 30])


def test_short_waits_are_not_rounded_to_milliseconds(
    loop: Loop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Batches linger for half a millisecond, which `select` can express and `epoll` cannot."""
    timeouts: list[float] = []
    recorder = SimpleNamespace(select=lambda read, write, error, timeout: timeouts.append(timeout))
    monkeypatch.setattr(io_loop, "select", recorder)
    loop.io.run(0.0004)
    assert timeouts == [0.0004]


def test_read_callback_is_called_repeatedly_while_data_is_available(loop: Loop) -> None:
    read, write = os.pipe()
    seen: list[bytes] = []
    arrivals = threading.Semaphore(0)

    def readable() -> None:
        seen.append(os.read(read, 1))
        arrivals.release()

    loop.io.add_reader(read, readable)
    os.write(write, b"ab")
    assert arrivals.acquire(timeout=DEADLINE_S) and arrivals.acquire(timeout=DEADLINE_S)
    loop.io.remove_reader(read)
    loop.settle()
    os.write(write, b"c")
    loop.settle()
    assert seen == [b"a", b"b"]
    os.close(read)
    os.close(write)


def test_read_and_write_callbacks_on_the_same_file_descriptor_are_independent(loop: Loop) -> None:
    import socket

    first, second = socket.socketpair()
    writable, readable = threading.Event(), threading.Event()
    loop.io.add_reader(first.fileno(), readable.set)
    loop.io.add_writer(first.fileno(), writable.set)
    assert writable.wait(DEADLINE_S) and not readable.is_set()
    loop.io.remove_writer(first.fileno())
    second.send(b"x")
    assert readable.wait(DEADLINE_S)
    loop.io.remove_reader(first.fileno())
    loop.settle()
    first.close()
    second.close()


def test_callback_error_is_reported_and_loop_continues(loop: Loop) -> None:
    loop.io.call_soon(lambda: 1 / 0)
    loop.settle()
    assert [type(error) for error in loop.errors] == [ZeroDivisionError]


def test_close_runs_pending_callbacks_and_releases_resources() -> None:
    files = len(os.listdir("/proc/self/fd"))
    loop = Loop()
    seen: list[int] = []
    loop.io.call_later(60_000, lambda: seen.append(1))
    loop.io.call_soon(lambda: seen.append(2))
    loop.io.close()
    assert seen == [2]
    assert len(os.listdir("/proc/self/fd")) == files
    assert all(thread.name != "test-io" for thread in threading.enumerate())
    loop.io.close()  # closing is idempotent


class Visitor:
    """A pipe reader that records which thread runs the loop for each read."""

    def __init__(self, loop: Loop) -> None:
        self.read, self.write = os.pipe()
        self.threads: list[str] = []
        self.called = threading.Semaphore(0)
        loop.io.add_reader(self.read, self.readable)

    def readable(self) -> None:
        os.read(self.read, 1)
        self.threads.append(threading.current_thread().name)
        self.called.release()

    def close(self, loop: Loop) -> None:
        loop.io.remove_reader(self.read)
        loop.settle()
        os.close(self.read)
        os.close(self.write)


def test_background_thread_runs_the_loop_while_the_main_thread_is_busy(loop: Loop) -> None:
    visitor = Visitor(loop)
    for _ in range(4):
        os.write(visitor.write, b"x")
        assert visitor.called.acquire(timeout=DEADLINE_S)
        loop.io.run(0.0)
    visitor.close(loop)
    assert visitor.threads == ["test-io"] * 4


def test_background_thread_does_not_take_over_the_loop_if_the_main_thread_is_briefly_busy(
    loop: Loop,
) -> None:
    loop.io.away_s = HOUR_S
    visitor = Visitor(loop)
    loop.settle()
    for _ in range(3):  # take the loop over from the background thread
        loop.io.run(0.005)
    for _ in range(3):
        os.write(visitor.write, b"x")
        assert not visitor.called.acquire(timeout=0.01)
        loop.io.run(DEADLINE_S)
        assert visitor.called.acquire(blocking=False)
    assert visitor.threads == [threading.current_thread().name] * 3
    loop.io.close()
    os.close(visitor.read)
    os.close(visitor.write)


@pytest.mark.slow
def test_no_event_is_lost_when_main_thread_enters_and_leaves_loop(loop: Loop) -> None:
    """Each byte from another thread is read once, across short and long main-thread absences."""
    visitor = Visitor(loop)
    count = 300

    def write() -> None:
        for number in range(count):
            os.write(visitor.write, b"x")
            time.sleep(0.001 if number % 50 else 2.5 * AWAY_S)

    writer = threading.Thread(target=write)
    writer.start()
    await_condition(lambda: visitor.threads)  # the background thread reads the first byte
    deadline = time.monotonic() + DEADLINE_S
    while len(visitor.threads) < count:
        assert time.monotonic() < deadline, f"{len(visitor.threads)} of {count} arrived"
        loop.io.run(0.0 if len(visitor.threads) % 3 else 0.01)
        if len(visitor.threads) % 100 == 99:
            time.sleep(2.5 * AWAY_S)  # simulate slow user code
    writer.join()
    visitor.close(loop)
    assert len(visitor.threads) == count and set(visitor.threads) == {"MainThread", "test-io"}


def test_waking_the_loop_interrupts_only_the_next_wait_of_the_main_thread(loop: Loop) -> None:
    loop.settle()  # handled by the background thread, which keeps running the loop
    loop.io.wake()
    started = time.monotonic()
    loop.io.run(DEADLINE_S)
    woken = time.monotonic()
    assert woken - started < DEADLINE_S
    loop.io.run(0.02)
    assert time.monotonic() - woken >= 0.02


def test_background_thread_does_not_poll_while_main_thread_is_idle(
    loop: Loop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The background thread parks instead of polling while the main thread waits in the loop."""
    rest = Mock(wraps=loop.io._rest)
    monkeypatch.setattr(loop.io, "_rest", rest)
    loop.io.away_s = 0.005
    loop.settle()
    loop.io.run(0.0)
    loop.io.run(100 * loop.io.away_s)
    assert rest.acquire.call_count <= 6  # at most three for each call of `run`
