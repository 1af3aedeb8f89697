from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.datastream.operator_specs import DiscardSpec, OperatorBlob
from flowyarn.system import cloudpickle_io
from flowyarn_engine.coordination import runner
from flowyarn_engine.coordination.contract import OperatorCoordinator
from flowyarn_engine.coordination.host import CANCEL
from flowyarn_engine.rpc import control_pb2 as pb


class Echo(OperatorCoordinator):
    """A coordinator that echoes events, records its calls in `calls`, and settles on demand."""

    calls: list[Any]

    def start(self, restored: bytes | None) -> None:
        Echo.calls.append(("start", restored))
        self.settling: list[Callable[[], None]] | None = None

    def recover(self, committables: Sequence[bytes], committed: bool) -> None:
        self.calls.append(("recover", *committables, committed))

    def snapshot(self, checkpoint_id: int) -> bytes | None:
        if checkpoint_id == 13:
            raise ValueError("no state")
        return b"state" if self.context.operator_id == "op" else None

    def commit(self, committables: Sequence[bytes], savepoint: bool = False) -> None:
        self.calls.append(("commit", *committables))

    def when_settled(self, then: Callable[[], None]) -> None:
        if self.settling is None:
            then()
        else:
            self.settling.append(then)

    def handle_event(self, subtask_index: int, payload: bytes) -> None:
        if payload == b"fail":
            raise ValueError("told to fail")
        if payload == b"be slow":
            self.settling = []
            return
        if payload == b"settle":
            assert self.settling is not None
            for then in self.settling:
                then()
            return
        if payload == b"later":
            self.context.call_later(1, lambda: self.context.send_event(subtask_index, b"now"))
            return
        self.context.send_event(subtask_index, payload + b"!")

    def subtask_ready(self, subtask_index: int, attempt_number: int) -> None:
        self.calls.append(("ready", subtask_index, attempt_number))

    def subtask_failed(self, subtask_index: int, attempt_number: int) -> None:
        self.calls.append(("failed", subtask_index, attempt_number))

    def end(self, finished: bool) -> None:
        self.calls.append("finished" if finished else "cancelled")

    def close(self) -> None:
        self.calls.append("closed")


class Host:
    """A `CoordinatorRunner` on its own thread, with the messages that it has sent."""

    def __init__(self, *others: str, **options: Any) -> None:
        Echo.calls = []
        self.sent: list[pb.FromSlot] = []
        self.result: list[bool] = []
        blob = cloudpickle_io.dumps(OperatorBlob(spec=DiscardSpec()), "a spec")
        job = pb.JobInformation(job_id="job")
        self.runner = runner.CoordinatorRunner(job, {"1": blob}.__getitem__, self.sent.append)
        self.thread = threading.Thread(target=lambda: self.result.append(self.runner.run()))
        self.thread.start()
        specs = [
            pb.CoordinatorSpec(
                operator_id=operator_id,
                name="Source",
                blob="1",
                parallelism=2,
                committables=[b"open"],
            )
            for operator_id in ("op", *others)
        ]
        start = pb.StartCoordinators(coordinators=specs, **options)
        self.runner.deliver(pb.ToSlot(start_coordinators=start))

    def ready(self, subtask: int, attempt: int = 0) -> None:
        ready = pb.SubtaskReady(operator_id="op", subtask_index=subtask, attempt_number=attempt)
        self.runner.deliver(pb.ToSlot(subtask_ready=ready))

    def event(self, payload: bytes, subtask: int = 0, operator: str = "op") -> None:
        event = pb.OperatorEvent(operator_id=operator, subtask_index=subtask, payload=payload)
        self.runner.deliver(pb.ToSlot(operator_event=event))

    def cut(self, checkpoint_id: int, *operators: str) -> None:
        cut = pb.SnapshotCoordinators(checkpoint_id=checkpoint_id, operator_ids=operators)
        self.runner.deliver(pb.ToSlot(snapshot_coordinators=cut))

    def commit(self, checkpoint_id: int, **committables: list[bytes]) -> None:
        operators = [
            pb.Committables(operator_id=operator_id, committables=items)
            for operator_id, items in committables.items()
        ]
        commit = pb.Commit(checkpoint_id=checkpoint_id, operators=operators)
        self.runner.deliver(pb.ToSlot(commit=commit))

    def end(self, drain: bool = True) -> bool:
        """Stop the runner and remove its `coordinators_ready` messages from `sent`."""
        self.runner.stop(drain)
        self.thread.join(DEADLINE_S)
        self.sent = [message for message in self.sent if not message.HasField("coordinators_ready")]
        return self.result[0]


@pytest.fixture
def start(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Host]]:
    monkeypatch.setattr(runner, "create", lambda blob, context: Echo(blob, context))
    hosts: list[Host] = []

    def make(*others: str, **options: Any) -> Host:
        hosts.append(Host(*others, **options))
        return hosts[-1]

    yield make
    for host in hosts:
        host.runner.stop(False)
        host.thread.join(DEADLINE_S)


@pytest.fixture
def host(start: Callable[..., Host]) -> Host:
    return start()


def test_operator_events_are_addressed_to_the_running_attempt_of_the_subtask(host: Host) -> None:
    host.ready(1, attempt=3)
    host.event(b"hello", subtask=1)
    assert host.end()
    (message,) = host.sent
    event = message.operator_event
    assert (event.job_id, event.operator_id, event.payload) == ("job", "op", b"hello!")
    assert (event.subtask_index, event.attempt_number) == (1, 3)
    assert Echo.calls == [("start", None), ("ready", 1, 3), "finished", "closed"]


def test_events_for_failed_subtask_are_dropped(host: Host) -> None:
    host.ready(0)
    failed = pb.SubtaskFailed(operator_id="op", subtask_index=0)
    host.runner.deliver(pb.ToSlot(subtask_failed=failed))
    host.event(b"hello")
    assert host.end()
    assert host.sent == []
    assert ("failed", 0, 0) in Echo.calls


def test_events_since_checkpoint_are_replayed_to_restarted_subtask(
    start: Callable[..., Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Echo, "outlives_subtasks", True)
    host = start()
    host.ready(0)
    host.event(b"in the checkpoint")
    host.cut(7, "op")
    host.event(b"lost")
    host.runner.deliver(pb.ToSlot(subtask_failed=pb.SubtaskFailed(operator_id="op")))
    host.event(b"meanwhile")
    ready = pb.SubtaskReady(operator_id="op", attempt_number=1, restored_checkpoint_id=7)
    host.runner.deliver(pb.ToSlot(subtask_ready=ready))
    assert host.end()
    events = [message.operator_event for message in host.sent if message.HasField("operator_event")]
    assert [(event.attempt_number, event.payload, event.after_checkpoint) for event in events] == [
        (0, b"in the checkpoint!", 0),
        (0, b"lost!", 7),
        (1, b"lost!", 0),  # this attempt need not wait for a snapshot for checkpoint 7
        (1, b"meanwhile!", 0),
    ]


def test_coordinator_error_fails_job_once(host: Host) -> None:
    host.event(b"fail")
    host.event(b"fail")
    assert not host.end()
    (message,) = host.sent
    failed = message.coordinator_failed
    assert failed.operator_id == "op"
    assert failed.reason.error_class == "ValueError"
    assert failed.reason.task == "Source (coordinator)"
    assert "told to fail" in failed.reason.traceback


def test_timers_fire_on_runner_thread(host: Host) -> None:
    host.ready(0)
    host.event(b"later")
    deadline = time.monotonic() + DEADLINE_S
    while len(host.sent) < 2 and time.monotonic() < deadline:
        time.sleep(0.001)
    assert host.sent[1].operator_event.payload == b"now"
    assert host.end(drain=False)


def test_job_fails_if_the_blob_of_a_coordinator_is_missing(host: Host) -> None:
    spec = pb.CoordinatorSpec(operator_id="other", name="Other", blob="missing")
    start = pb.StartCoordinators(coordinators=[spec])
    host.runner.deliver(pb.ToSlot(start_coordinators=start))
    assert not host.end()
    assert host.sent[0].coordinator_failed.reason.error_class == "KeyError"


def test_every_coordinator_runs_recovery_when_a_restored_job_starts(
    start: Callable[..., Host],
) -> None:
    host = start("second", recover=True, committed=True)
    assert host.end()
    recovered = [("start", None), ("recover", b"open", True)]
    assert Echo.calls == [*recovered, *recovered, "finished", "finished", "closed", "closed"]


def test_events_after_snapshot_carry_checkpoint_id(start: Callable[..., Host]) -> None:
    host = start("second")
    host.ready(0)
    host.event(b"before")
    host.cut(7, "op", "second")
    host.cut(13, "op")
    host.event(b"after")
    assert host.end()
    before, first, second, declined, after = host.sent
    assert before.operator_event.after_checkpoint == 0
    assert first.coordinator_snapshot == pb.CoordinatorSnapshot(
        checkpoint_id=7, operator_id="op", state=b"state"
    )
    assert second.coordinator_snapshot == pb.CoordinatorSnapshot(
        checkpoint_id=7, operator_id="second"
    )
    assert declined.checkpoint_declined.checkpoint_id == 13
    assert declined.checkpoint_declined.reason.message == "no state"
    assert after.operator_event.after_checkpoint == 7, "checkpoint 13 took no snapshot"


def test_commit_is_reported_only_after_all_coordinators_finish_their_pending_work(
    start: Callable[..., Host],
) -> None:
    host = start("second")
    host.ready(0)
    host.event(b"be slow")
    host.commit(1, op=[b"a", b"b"], second=[b"c"])
    host.event(b"between")
    host.event(b"settle")
    assert host.end(drain=False)
    assert Echo.calls[3:5] == [("commit", b"a", b"b"), ("commit", b"c")]
    assert [message.WhichOneof("message") for message in host.sent] == [
        "operator_event",
        "committed",
    ]
    assert host.sent[1].committed.checkpoint_id == 1


def test_cancelled_job_ends_only_after_its_coordinators_finish_their_pending_work(
    host: Host,
) -> None:
    host.event(b"be slow")
    host.runner.deliver(pb.ToSlot(shutdown=pb.Shutdown(reason=CANCEL)))
    host.ready(0)
    host.event(b"settle")
    host.thread.join(DEADLINE_S)
    assert host.result == [True]
    assert Echo.calls == [("start", None), "cancelled", ("ready", 0, 0), "closed"]
