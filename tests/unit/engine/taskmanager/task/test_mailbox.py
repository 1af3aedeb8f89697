from __future__ import annotations

import threading
import time
from collections.abc import Iterator

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox, Waker


@pytest.fixture(params=["the main thread", "another"])
def mailbox(request: pytest.FixtureRequest) -> Iterator[SlotMailbox]:
    if request.param == "another":
        yield SlotMailbox(Waker())
        return
    errors: list[Exception] = []
    io = IoLoop("test-io", errors.append)
    yield SlotMailbox(io)
    io.close()
    assert not errors


def seconds_of_wait(mailbox: SlotMailbox, timeout_s: float) -> float:
    started = time.monotonic()
    mailbox.wait(timeout_s)
    return time.monotonic() - started


def is_woken(mailbox: SlotMailbox) -> bool:
    """Wait on the mailbox, and return whether the wait ended before its timeout."""
    return seconds_of_wait(mailbox, DEADLINE_S) < DEADLINE_S


def test_draining_the_mailbox_runs_only_the_actions_that_were_already_queued(
    mailbox: SlotMailbox,
) -> None:
    seen: list[int] = []

    def first() -> None:
        seen.append(1)
        mailbox.post(lambda: seen.append(3))

    mailbox.post(first)
    mailbox.post(lambda: seen.append(2))
    mailbox.drain()
    assert seen == [1, 2]
    assert is_woken(mailbox), "pending mail must end the wait"
    mailbox.drain()
    assert seen == [1, 2, 3]


def test_failing_action_leaves_remaining_actions_queued(mailbox: SlotMailbox) -> None:
    seen: list[int] = []
    mailbox.post(lambda: seen.append(1 // 0))
    mailbox.post(lambda: seen.append(2))
    with pytest.raises(ZeroDivisionError):
        mailbox.drain()
    mailbox.drain()
    assert seen == [2]


def test_action_posted_from_another_thread_wakes_the_waiting_mailbox(mailbox: SlotMailbox) -> None:
    seen: list[int] = []
    thread = threading.Timer(0.01, lambda: mailbox.post(lambda: seen.append(1)))
    thread.start()
    assert is_woken(mailbox)
    mailbox.drain()
    thread.join()
    assert seen == [1]


def test_wakeup_sent_before_waiting_interrupts_only_the_next_wait(mailbox: SlotMailbox) -> None:
    mailbox.wake()
    assert is_woken(mailbox)
    assert seconds_of_wait(mailbox, 0.002) >= 0.002


@pytest.mark.parametrize("timeout_s", [0.0004, 0.003, 0.02])
def test_wait_returns_after_timeout(mailbox: SlotMailbox, timeout_s: float) -> None:
    assert min(seconds_of_wait(mailbox, timeout_s) for _ in range(5)) >= timeout_s
