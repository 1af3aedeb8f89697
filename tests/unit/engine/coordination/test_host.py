"""Tests of `CoordinatorHosts`, which accepts messages only from each job's current host."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.coordination import host as host_module
from flowyarn_engine.coordination.host import CANCEL, CoordinatorHosts
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure

START = pb.StartSlot(job=pb.JobInformation(job_id="job"))


class Host:
    """A fake host whose outgoing messages are controlled by the test."""

    def __init__(
        self,
        start: pb.StartSlot,
        blobs: Callable[[str], bytes | None],
        on_message: Callable[[pb.FromSlot], None],
        on_end: Callable[[pb.Failure | None], None],
    ) -> None:
        self.say = on_message
        self.end = on_end
        self.stopped = False
        self.received: list[pb.ToSlot] = []

    def send(self, message: pb.ToSlot) -> None:
        """Record the message."""
        self.received.append(message)

    def stop(self, drain: bool) -> None:
        """Record that the host was stopped."""
        self.stopped = True


def test_restarted_job_ignores_messages_from_its_previous_coordinators() -> None:
    started: list[Host] = []
    events: list[pb.OperatorEvent] = []
    ends: list[tuple[str, pb.Failure | None]] = []
    messages: list[tuple[str, pb.FromSlot]] = []

    def factory(*arguments: object) -> Host:
        started.append(Host(*arguments))  # type: ignore[arg-type]
        return started[-1]

    hosts = CoordinatorHosts(
        factory,
        lambda digest: None,
        events.append,
        lambda *args: ends.append(args),
        lambda *args: messages.append(args),
    )
    hosts.start(START, pb.StartCoordinators())
    drain = hosts.draining("job", cancelled=True)
    hosts.stop("job")
    hosts.start(START, pb.StartCoordinators())
    drain()  # too late, because the job is restarting
    old, new = started
    event = pb.FromSlot(operator_event=pb.OperatorEvent(job_id="job"))
    ready = pb.FromSlot(coordinators_ready=pb.CoordinatorsReady())
    old.say(event)
    old.say(ready)
    old.end(None)
    assert old.stopped and not new.stopped and not events and not ends and not messages
    assert len(new.received) == 1
    new.say(event)
    new.say(ready)
    new.end(failure("SlotLost", "killed"))
    new.end(None)
    assert len(events) == 1 and messages == [("job", ready)]
    assert [(job_id, reason and reason.message) for job_id, reason in ends] == [("job", "killed")]


def test_cancelled_job_waits_for_commits_until_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(host_module, "CANCEL_TIMEOUT_MS", 0)
    started: list[Host] = []

    def factory(*arguments: object) -> Host:
        started.append(Host(*arguments))  # type: ignore[arg-type]
        return started[-1]

    async def cancel() -> pb.Failure | None:
        ended: asyncio.Future[pb.Failure | None] = asyncio.get_running_loop().create_future()
        hosts = CoordinatorHosts(
            factory,
            lambda digest: None,
            print,
            lambda job_id, reason: ended.set_result(reason),
            print,
        )
        hosts.start(START, pb.StartCoordinators())
        hosts.draining("job", cancelled=True)()
        assert started[0].received[-1].shutdown.reason == CANCEL and not started[0].stopped
        reason = await asyncio.wait_for(ended, DEADLINE_S)
        hosts.close()
        return reason

    reason = asyncio.run(cancel())
    assert reason is not None and "did not stop within 0 s" in reason.message
    assert started[0].stopped
