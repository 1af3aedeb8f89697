"""The coordinator hosts of all jobs: started, spoken to, and ended, as the control plane says.

A host is a process of the job's own, or a thread (embedded): coordinators are user code, and the
JobManager runs none. It speaks the slot's language: ToSlot in, FromSlot out.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from flowyarn.errors import FlowyarnError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure
from flowyarn_engine.rpc.link import BlobSource
from flowyarn_engine.rpc.timers import Timers

#: How long a host may take for its last commits before the job fails (ms). Committers may be slow,
#: but a job whose records are all processed must not hang for ever.
DRAIN_TIMEOUT_MS: Final = 600_000
#: How long the coordinators of a cancelled job may go on committing (ms): the person who cancelled
#: is waiting. Results that are left then stay in the checkpoint.
CANCEL_TIMEOUT_MS: Final = 10_000
#: Reasons of a Shutdown that lets the host finish its work first. DRAIN: the job has finished. The
#: others: the job will not finish, and its last checkpoint is removed, or stays.
DRAIN: Final = "drain"
CANCEL: Final = "cancel"
SUSPEND: Final = "suspend"


class CoordinatorHost(Protocol):
    """One job's coordinators. All methods are called on the JobManager's loop; none blocks."""

    def send(self, message: pb.ToSlot) -> None:
        """Deliver a message, in order; queued until the host has started, dropped after its end."""
        ...

    def stop(self, drain: bool) -> None:
        """End the host.

        Args:
            drain: first handle what was sent and close every coordinator; otherwise at once
                (`on_end` need not be called then). May be called with False after True: draining
                took too long, or the job failed.
        """
        ...


#: Takes the messages of a host; called on the JobManager's loop.
OnMessage = Callable[[pb.FromSlot], None]
#: Called when a host has ended: with None after a drain, or with the reason of its failure.
OnEnd = Callable[[pb.Failure | None], None]
#: Starts a host for a job and returns at once, while the host is still starting. The StartSlot is
#: the one that slots get, without directories, since a host makes its own.
CoordinatorFactory = Callable[[pb.StartSlot, BlobSource, OnMessage, OnEnd], CoordinatorHost]


class CoordinatorHosts:
    """Holds the hosts, by job. Everything belongs to one asyncio loop.

    Args:
        factory: starts a host; None: a job that needs one fails.
        blobs: gives the jobs' blobs.
        on_event: takes what coordinators send to subtasks.
        on_end: told once of each host that ended by itself, or was drained: its job, and why.
        on_message: takes what hosts say about checkpoints, with the job: `coordinators_ready`,
            `coordinator_snapshot`, `checkpoint_declined` and `committed`.
    """

    def __init__(
        self,
        factory: CoordinatorFactory | None,
        blobs: BlobSource,
        on_event: Callable[[pb.OperatorEvent], None],
        on_end: Callable[[str, pb.Failure | None], None],
        on_message: Callable[[str, pb.FromSlot], None],
    ) -> None:
        self._factory = factory
        self._blobs = blobs
        self._on_event = on_event
        self._on_end = on_end
        self._on_message = on_message
        self._hosts: dict[str, CoordinatorHost] = {}
        #: Job id -> its latest start. Messages of earlier starts are ignored, since the job has
        #: restarted.
        self._starts: dict[str, object] = {}
        self._draining = Timers(self._timed_out)
        self._closed = False

    def start(self, start: pb.StartSlot, coordinators: pb.StartCoordinators) -> None:
        """Start a job's host and, within it, its coordinators."""
        job_id = start.job.job_id
        this = self._starts[job_id] = object()

        def received(message: pb.FromSlot) -> None:
            if self._starts.get(job_id) is this:
                self._received(job_id, message)

        def ended(reason: pb.Failure | None) -> None:
            if self._starts.get(job_id) is this:
                self._ended(job_id, reason)

        if self._factory is None:
            ended(failure("ClusterError", "this JobManager starts no coordinators"))
            return
        try:
            host = self._factory(start, self._blobs, received, ended)
        except FlowyarnError as error:
            detail, hint = error.detail or "", error.hint or ""
            ended(failure(type(error).__name__, error.message, detail=detail, hint=hint))
            return
        self._hosts[job_id] = host
        host.send(pb.ToSlot(start_coordinators=coordinators))

    def send(self, job_id: str, message: pb.ToSlot) -> None:
        """Deliver a message to a job's host; dropped where it has ended."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.send(message)

    def stop(self, job_id: str) -> None:
        """End a job's host at once."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.stop(drain=False)
            self._forget(job_id)

    def draining(
        self, job_id: str, cancelled: bool, keeps_checkpoints: bool = False
    ) -> Callable[[], None]:
        """What ends a job's host after its work; it does nothing once there is another one.

        That of a job which does not finish ends when all that is published is committed, but soon.
        `on_end` tells the end, also where there is no host.

        Args:
            job_id: the job.
            cancelled: it does not finish.
            keeps_checkpoints: its last checkpoint outlives it.
        """
        this = self._starts.get(job_id)

        def drain() -> None:
            if self._closed or self._starts.get(job_id) is not this:
                return
            host = self._hosts.get(job_id)
            if host is None:
                self._on_end(job_id, None)
            elif cancelled:
                reason = SUSPEND if keeps_checkpoints else CANCEL
                host.send(pb.ToSlot(shutdown=pb.Shutdown(reason=reason)))
                self._draining.carry_out(StartTimer((CANCEL, job_id), CANCEL_TIMEOUT_MS))
            else:
                host.stop(drain=True)
                self._draining.carry_out(StartTimer((DRAIN, job_id), DRAIN_TIMEOUT_MS))

        return drain

    def close(self) -> None:
        """End every host; what they still say is not heard."""
        self._closed = True
        self._draining.close()
        for host in self._hosts.values():
            host.stop(drain=False)
        self._hosts.clear()

    def _received(self, job_id: str, message: pb.FromSlot) -> None:
        if self._closed:
            return
        match message.WhichOneof("message"):
            case "operator_event":
                self._on_event(message.operator_event)
            case "coordinator_failed":
                self._ended(job_id, message.coordinator_failed.reason)
            case "failed":
                self._ended(job_id, message.failed.reason)
            case _:
                self._on_message(job_id, message)

    def _ended(self, job_id: str, reason: pb.Failure | None) -> None:
        """A host is gone, or is to go because one of its coordinators failed."""
        if self._closed:
            return
        host = self._forget(job_id)
        if host is not None and reason is not None:
            host.stop(drain=False)
        self._on_end(job_id, reason)

    def _forget(self, job_id: str) -> CoordinatorHost | None:
        for reason in (DRAIN, CANCEL):
            self._draining.carry_out(StopTimer((reason, job_id)))
        self._starts.pop(job_id, None)
        return self._hosts.pop(job_id, None)

    def _timed_out(self, key: TimerKey) -> None:
        why, job_id = key
        limit_ms, detail = {
            DRAIN: (DRAIN_TIMEOUT_MS, "all its tasks had finished"),
            CANCEL: (CANCEL_TIMEOUT_MS, "results of its last checkpoint are not committed yet"),
        }[why]
        text = f"the job's coordinators did not end within {limit_ms // 1000} s"
        self._ended(job_id, failure("CoordinatorError", text, detail=detail))
