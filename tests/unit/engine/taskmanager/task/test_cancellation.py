from __future__ import annotations

import gc
import signal
import sys
import threading
import time
from contextlib import suppress

import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.errors import TaskCancelled
from flowyarn_engine.operators.functions import thread_interrupt
from flowyarn_engine.taskmanager.task.cancellation import (
    SIGNAL,
    CancellationGuard,
    MainThreadSignal,
    ThreadGuard,
)


def test_cancellation_check_does_not_raise_outside_user_code() -> None:
    guard = CancellationGuard()
    guard.cancelled = True
    guard.check()


def test_cancellation_interrupts_user_code() -> None:
    guard = CancellationGuard()
    with pytest.raises(TaskCancelled), guard:
        guard.check()  # not cancelled yet
        guard.cancelled = True
        guard.check()


def test_user_code_is_not_started_after_the_task_is_cancelled() -> None:
    guard = CancellationGuard()
    guard.cancelled = True
    with pytest.raises(TaskCancelled), guard:
        raise AssertionError("entered")


def test_user_code_stays_interruptible_after_a_nested_cancellation_guard_exits() -> None:
    guard = CancellationGuard()
    with pytest.raises(TaskCancelled), guard:
        with guard:
            pass
        guard.cancelled = True
        guard.check()
    guard.cancelled = False
    with guard:
        pass


def test_swallowed_cancellation_is_not_raised_again_immediately() -> None:
    guard = CancellationGuard()
    raised = 0
    with guard:
        guard.cancelled = True
        for _ in range(100):
            try:
                guard.check()
            except TaskCancelled:
                raised += 1
    assert raised == 1


def test_disabled_cancellation_guard_does_not_interrupt_user_code() -> None:
    guard = CancellationGuard()
    guard.cancelled = True
    guard.disarm()
    with guard:
        guard.check()


def test_cancellation_signal_interrupts_a_sleep_on_the_main_thread() -> None:
    guard = CancellationGuard()
    before = signal.getsignal(SIGNAL)
    to_main = MainThreadSignal(guard.check)
    to_main.send()  # not installed: nothing happens
    to_main.install()
    try:

        def cancel() -> None:
            guard.cancelled = True
            to_main.send()

        with pytest.raises(TaskCancelled), guard:
            threading.Timer(0.01, cancel).start()
            time.sleep(DEADLINE_S)
            pytest.fail("the signal did not interrupt the sleep")
    finally:
        to_main.restore()
    assert signal.getsignal(SIGNAL) == before


def test_cancelling_a_worker_thread_interrupts_user_code_but_not_engine_code() -> None:
    """User code can return at any point during cancellation, even just before the interrupt."""
    interrupted_after: list[int] = []

    def work(guard: ThreadGuard, started: threading.Event) -> None:
        calls = 0
        try:
            while True:
                calls += 1
                with guard:
                    started.set()
        except TaskCancelled:
            guard.disarm()
        for _ in range(1000):
            len("engine code")  # a late TaskCancelled would end the thread here
        interrupted_after.append(calls)

    for _ in range(50):
        guard, started = ThreadGuard(), threading.Event()
        thread = threading.Thread(target=work, args=(guard, started))
        thread.start()
        started.wait()
        guard.cancelled = True
        guard.interrupt(thread.ident or 0)
        thread.join()
    assert len(interrupted_after) == 50


def test_cancellation_does_not_hit_a_thread_that_the_worker_is_starting(
    request: pytest.FixtureRequest,
) -> None:
    """In Python 3.11, that thread would die before it has told the worker that it runs."""
    # A collection in the worker would call the weak references' callbacks of earlier tests.
    gc.disable()
    request.addfinalizer(gc.enable)

    def start_threads(guard: ThreadGuard, started: threading.Event) -> None:
        threads = []  # kept, because a weak reference's callback would swallow the interrupt
        # The interrupt can leave the lock in `Thread.start` released, which is a RuntimeError.
        with suppress(TaskCancelled, RuntimeError), guard:
            started.set()
            while True:
                threads.append(threading.Thread(target=int, daemon=True))
                threads[-1].start()

    for attempt in range(200):
        guard, started = ThreadGuard(), threading.Event()
        worker = threading.Thread(target=start_threads, args=(guard, started), daemon=True)
        worker.start()
        started.wait()
        time.sleep(attempt % 20 / 10_000)  # varies the moment of the interrupt
        guard.cancelled = True
        guard.interrupt(worker.ident or 0)
        worker.join(DEADLINE_S)
        assert not worker.is_alive()


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="needs Python 3.11 in .venv")
def test_worker_is_not_interrupted_if_its_new_thread_is_stalled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(thread_interrupt, "_START_S_MAX", 0.01)
    stalled, resumed, completed = threading.Event(), threading.Event(), threading.Event()

    class Stalled(threading.Thread):
        def _bootstrap(self) -> None:
            stalled.set()
            resumed.wait()
            super()._bootstrap()

    def start_thread() -> None:
        with suppress(TaskCancelled):
            Stalled(daemon=True).start()
            completed.set()

    worker = threading.Thread(target=start_thread, daemon=True)
    worker.start()
    stalled.wait()
    thread_interrupt.raise_cancelled(worker.ident or 0)
    resumed.set()
    worker.join(DEADLINE_S)
    assert completed.is_set()


def test_cancellation_interrupts_a_busy_loop_on_a_worker_thread() -> None:
    guard, started, ended = ThreadGuard(), threading.Event(), threading.Event()

    def spin() -> None:
        with pytest.raises(TaskCancelled), guard:
            started.set()
            while True:
                pass
        ended.set()

    thread = threading.Thread(target=spin, daemon=True)
    thread.start()
    started.wait()
    guard.interrupt(thread.ident or 0)
    assert not ended.is_set(), "must not be interrupted before cancellation"
    guard.cancelled = True
    guard.interrupt(thread.ident or 0)
    assert ended.wait(DEADLINE_S)


def _is_free(lock: threading.RLock) -> bool:
    is_acquired = lock.acquire(blocking=False)
    if is_acquired:
        lock.release()
    return is_acquired


def test_running_thread_that_is_canceled_releases_the_locks_of_the_engine() -> None:
    def run(guard: ThreadGuard, lock: threading.RLock, has_started: threading.Event) -> None:
        with suppress(TaskCancelled), guard:
            has_started.set()
            while True:
                thread_interrupt.call_with_lock(lock, int)
                with guard:
                    pass

    for _ in range(50):
        guard, lock, has_started = ThreadGuard(), threading.RLock(), threading.Event()
        thread = threading.Thread(target=run, args=(guard, lock, has_started), daemon=True)
        thread.start()
        assert has_started.wait(DEADLINE_S)
        thread_interrupt.raise_cancelled(thread.ident or 0)
        thread.join(DEADLINE_S)
        assert not thread.is_alive() and _is_free(lock) and _is_free(guard._lock)


def test_thread_that_is_canceled_while_it_waits_for_an_engine_lock_releases_it() -> None:
    lock = threading.RLock()

    def run() -> None:
        with suppress(TaskCancelled):
            thread_interrupt.call_with_lock(lock, int)

    def is_waiting() -> bool:
        frame = sys._current_frames()[thread.ident or 0]
        return frame.f_code is thread_interrupt.call_with_lock.__code__

    thread = threading.Thread(target=run, daemon=True)
    with lock:
        thread.start()
        await_condition(is_waiting)
        thread_interrupt.raise_cancelled(thread.ident or 0)
    thread.join(DEADLINE_S)
    assert not thread.is_alive() and _is_free(lock)
