"""Tests for the queue in which task threads wait for each other after a sleep."""

from __future__ import annotations

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.datastream.operator_specs import OperatorSpec, PrintSpec, SinkSpec
from flowyarn.io.base import Sink, SinkWriter
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.task.mailbox import Waker
from flowyarn_engine.taskmanager.task.wakeup_queue import WakeupQueue
from tests.unit.engine.taskmanager.task.test_task_loop import Harness
from tests.unit.engine.taskmanager.tasks import FOR_EVER, Gate, make_task, rows

HOUR_S = 3600
#: A sleep that ends at once. With a timeout of 0, a `Waker` does not sleep.
SHORT_S = 1e-6


class DiscardingWriter(SinkWriter):
    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Discard the records."""


class Discarding(Sink):
    def create_writer(self, context: Any, recovered: Any = ()) -> SinkWriter:
        return DiscardingWriter()


def test_threads_run_one_at_a_time_between_their_sleeps() -> None:
    queue, start = WakeupQueue(HOUR_S, HOUR_S), threading.Barrier(8)
    running: list[int] = []
    counts: set[int] = set()

    def work(number: int) -> None:
        waker = Waker(queue)
        start.wait(DEADLINE_S)
        for _ in range(50):
            waker.run(SHORT_S)
            running.append(number)
            time.sleep(0)  # releases the GIL, as an Arrow call does
            waker.run(0.0)
            counts.add(len(running))
            running.remove(number)
        waker.leave_queue()

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(work, range(8), timeout=DEADLINE_S))
    assert counts == {1}


@pytest.mark.parametrize("limit", ["wait_s_max", "hold_s_max"])
def test_thread_waits_for_a_blocked_holder_until_the_shorter_limit(limit: str) -> None:
    queue = WakeupQueue(**{"wait_s_max": DEADLINE_S, "hold_s_max": DEADLINE_S, limit: 0.02})
    started_s = time.monotonic()
    assert queue.enter()
    assert not queue.enter()
    assert 0.02 <= time.monotonic() - started_s < DEADLINE_S


def test_thread_without_the_permit_does_not_release_it() -> None:
    queue = WakeupQueue(wait_s_max=0)
    first, second = Waker(queue), Waker(queue)
    first.run(SHORT_S)
    second.run(SHORT_S)
    second.leave_queue()
    assert not queue.enter()
    first.leave_queue()
    assert queue.enter()


def test_busy_thread_releases_an_overdue_permit_without_sleeping() -> None:
    queue = WakeupQueue(wait_s_max=0, hold_s_max=-1)
    busy = Waker(queue)
    busy.run(SHORT_S)
    assert not queue.enter()
    busy.run(0.0)
    assert queue.enter()


@pytest.mark.parametrize("spec", [SinkSpec(sink=Discarding()), PrintSpec()], ids=["sink", "print"])
def test_thread_releases_the_permit_before_it_writes_to_a_sink(
    spec: OperatorSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = WakeupQueue(wait_s_max=0, hold_s_max=HOUR_S)
    waker, gate, was_free = Waker(queue), Gate(0), []
    task, _ = make_task(spec, gate)
    monkeypatch.setattr(current, "leave_wakeup_queue", waker.leave_queue)
    monkeypatch.setattr(DiscardingWriter, "write_batch", lambda *_: was_free.append(queue.enter()))
    monkeypatch.setattr(sys.stdout, "write", lambda _: was_free.append(queue.enter()))
    waker.run(SHORT_S)
    gate.elements.append((0, rows(1)))
    task.run_slice(FOR_EVER)
    assert was_free == [True]


def test_thread_releases_the_permit_while_input_accumulates(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    queue, clock = WakeupQueue(wait_s_max=0, hold_s_max=HOUR_S), ManualClock()
    waker, loop, was_free = Waker(queue), Harness(clock=clock).loop, []
    loop._woke_ms, loop._poll_interval_ms = clock.monotonic_ms(), 25  # as with a very wide input
    monkeypatch.setattr(current, "leave_wakeup_queue", waker.leave_queue)
    monkeypatch.setattr(time, "sleep", lambda _: was_free.append(queue.enter()))
    waker.run(SHORT_S)
    loop.deliver(pb.ToSlot(shutdown=pb.Shutdown()))  # ends the wait for mail
    loop._sleep()
    assert was_free == [True]
