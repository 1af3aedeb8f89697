"""Lifecycle of the coordinator hosts of all jobs, driven by the control plane.

Coordinators are user code, which the JobManager does not run itself. A host therefore runs in a
separate process, or on a thread in an embedded cluster. Hosts use the slot protocol: they receive
`ToSlot` messages and send `FromSlot` messages.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from flowyarn.errors import FlowyarnError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure
from flowyarn_engine.rpc.link import BlobSource
from flowyarn_engine.rpc.timers import Timers

#: Timeout for a host's final commits, after which the job fails (ms). Committers may be slow, but a
#: job that has processed all its records must not hang indefinitely.
DRAIN_TIMEOUT_MS: Final = 600_000
#: How long the coordinators of a canceled job may continue to commit (ms). The timeout is short
#: because the user is waiting. Uncommitted results remain in the checkpoint.
CANCEL_TIMEOUT_MS: Final = 10_000
#: `Shutdown` reasons that let the host complete its work first. DRAIN means that the job has
#: finished. Otherwise the job will not finish, and its last checkpoint is deleted (CANCEL) or
#: retained (SUSPEND).
DRAIN: Final = "drain"
CANCEL: Final = "cancel"
SUSPEND: Final = "suspend"


class CoordinatorHost(Protocol):
    """The coordinators of one job.

    All methods are called on the JobManager's event loop and must not block.
    """

    def send(self, message: pb.ToSlot) -> None:
        """Deliver a message in order.

        Messages are queued until the host has started and are dropped after it has stopped.
        """
        ...

    def stop(self, drain: bool) -> None:
        """Stop the host.

        Args:
            drain: If true, first process all pending messages and close every coordinator. If
                false, stop immediately, possibly without calling `on_end`. A call with false may
                follow a call with true if draining times out or the job fails.
        """
        ...


#: Receives a host's messages. Called on the JobManager's event loop.
OnMessage = Callable[[pb.FromSlot], None]
#: Called when a host has stopped, with None after a drain or with the cause of its failure.
OnEnd = Callable[[pb.Failure | None], None]
#: Starts a host for a job without waiting for the startup to complete. The `StartSlot` is the same
#: as for slots but has no directories, because a host creates its own.
CoordinatorFactory = Callable[[pb.StartSlot, BlobSource, OnMessage, OnEnd], CoordinatorHost]


class CoordinatorHosts:
    """The coordinator hosts by job ID. Confined to one asyncio event loop.

    Args:
        factory: Starts a host. If None, jobs that need a host fail.
        blobs: The source of the jobs' blobs.
        on_event: Receives the events that coordinators send to subtasks.
        on_end: Called once for each host that stops by itself or is drained, with the job ID and
            the failure, if any.
        on_message: Receives the job ID and a host's checkpoint messages: `coordinators_ready`,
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
        #: Job ID -> a token for its latest start. Used to ignore messages from before a job
        #: restart.
        self._starts: dict[str, object] = {}
        self._draining = Timers(self._timed_out)
        self._closed = False

    def start(self, start: pb.StartSlot, coordinators: pb.StartCoordinators) -> None:
        """Start a job's host and the coordinators in it."""
        job_id = start.job.job_id
        start_token = self._starts[job_id] = object()

        def received(message: pb.FromSlot) -> None:
            if self._starts.get(job_id) is start_token:
                self._received(job_id, message)

        def ended(reason: pb.Failure | None) -> None:
            if self._starts.get(job_id) is start_token:
                self._ended(job_id, reason)

        if self._factory is None:
            ended(failure("ClusterError", "this JobManager cannot start coordinators"))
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
        """Deliver a message to a job's host, or drop it if the host has stopped."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.send(message)

    def stop(self, job_id: str) -> None:
        """Stop a job's host immediately."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.stop(drain=False)
            self._remove_host(job_id)

    def draining(
        self, job_id: str, cancelled: bool, keeps_checkpoints: bool = False
    ) -> Callable[[], None]:
        """Return a callback that drains the job's current host and then stops it.

        The callback does nothing if the host has been replaced. If the job does not finish, the
        host stops once all published results are committed, or after a short timeout. `on_end` is
        called even if the job has no host.

        Args:
            job_id: The ID of the job.
            cancelled: Whether the job stops without finishing.
            keeps_checkpoints: Whether the last checkpoint is retained after the job ends.
        """
        start_token = self._starts.get(job_id)

        def drain() -> None:
            if self._closed or self._starts.get(job_id) is not start_token:
                return
            host = self._hosts.get(job_id)
            if host is None:
                self._on_end(job_id, None)
            elif cancelled:
                reason = SUSPEND if keeps_checkpoints else CANCEL
                host.send(pb.ToSlot(shutdown=pb.Shutdown(reason=reason)))
                self._draining.execute(StartTimer((CANCEL, job_id), CANCEL_TIMEOUT_MS))
            else:
                host.stop(drain=True)
                self._draining.execute(StartTimer((DRAIN, job_id), DRAIN_TIMEOUT_MS))

        return drain

    def close(self) -> None:
        """Stop all hosts and ignore any further messages from them."""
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
        """Handle a host that has stopped, or that must stop because a coordinator failed."""
        if self._closed:
            return
        host = self._remove_host(job_id)
        if host is not None and reason is not None:
            host.stop(drain=False)
        self._on_end(job_id, reason)

    def _remove_host(self, job_id: str) -> CoordinatorHost | None:
        for reason in (DRAIN, CANCEL):
            self._draining.execute(StopTimer((reason, job_id)))
        self._starts.pop(job_id, None)
        return self._hosts.pop(job_id, None)

    def _timed_out(self, key: TimerKey) -> None:
        reason, job_id = key
        limit_ms, detail = {
            DRAIN: (DRAIN_TIMEOUT_MS, "all tasks of the job had finished"),
            CANCEL: (
                CANCEL_TIMEOUT_MS,
                "the results of the job's last checkpoint are not committed yet",
            ),
        }[reason]
        message = f"the job's coordinators did not stop within {limit_ms // 1000} s"
        self._ended(job_id, failure("CoordinatorError", message, detail=detail))
