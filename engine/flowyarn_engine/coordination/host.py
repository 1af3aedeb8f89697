"""Starting and stopping of coordinator hosts, which run a job's operator coordinators.

The JobManager's control plane manages the hosts of all jobs. Coordinators are user code, which the
JobManager does not run itself. A host therefore runs in a separate process, or on a thread in an
embedded cluster. Hosts use the same protocol as task slots: they receive `ToSlot` messages and send
`FromSlot` messages.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from flowyarn.errors import FlowyarnError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure
from flowyarn_engine.rpc.link import BlobSource
from flowyarn_engine.rpc.timers import Timers

#: Timeout for the final commits of a job's coordinators, after which the job fails (ms). Committers
#: may be slow, but a job that has processed all its records must not hang indefinitely.
DRAIN_TIMEOUT_MS: Final = 600_000
#: How long the coordinators of a canceled job may continue to commit (ms). The timeout is short
#: because the user is waiting. Uncommitted results remain in the checkpoint.
CANCEL_TIMEOUT_MS: Final = 10_000
#: `Shutdown` reasons that let a job's coordinators complete their pending work first. DRAIN: the
#: job has finished. CANCEL: the job stops early, and its last checkpoint is deleted. SUSPEND: the
#: job stops early, and its last checkpoint is retained.
DRAIN: Final = "drain"
CANCEL: Final = "cancel"
SUSPEND: Final = "suspend"


class CoordinatorHost(Protocol):
    """The JobManager's handle to the process or thread that runs one job's coordinators.

    All methods are called on the JobManager's event loop and must not block.
    """

    @property
    def pid(self) -> int:
        """The ID of the host's process, or 0 if it is a thread or has not started yet."""
        ...

    def send(self, message: pb.ToSlot) -> None:
        """Send a message to the job's coordinators. Messages arrive in the order sent.

        Messages are queued until this host has started and are dropped after it has stopped.
        """
        ...

    def stop(self, drain: bool) -> None:
        """Stop the job's coordinators.

        Args:
            drain: If true, first process all pending messages and close every coordinator. If
                false, stop immediately, possibly without calling the `on_end` callback. If draining
                times out or the job fails, the caller may call this method again with false.
        """
        ...


#: A callback for messages from a job's coordinators. Called on the JobManager's event loop.
OnMessage = Callable[[pb.FromSlot], None]
#: A callback that runs when a job's coordinators have stopped. Its argument is the failure, or None
#: after a graceful shutdown.
OnEnd = Callable[[pb.Failure | None], None]
#: A function that starts the host (process or thread) for a job's coordinators, without waiting for
#: the startup to complete. It receives the same `StartSlot` message as a task slot, but without
#: directories, because a host creates its own.
CoordinatorFactory = Callable[[pb.StartSlot, BlobSource, OnMessage, OnEnd], CoordinatorHost]


class CoordinatorHosts:
    """The hosts (processes or threads) that run each job's coordinators, by job ID.

    Use an instance from only one asyncio event loop.

    Args:
        factory: Starts a host. If None, jobs that need a host fail.
        blobs: The source of the jobs' blobs.
        on_event: Receives the events that coordinators send to subtasks.
        on_end: Called once for each host that stops by itself or shuts down gracefully. Receives
            the job ID and the failure, if any.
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
        #: Job ID -> a token that identifies the latest start of the job's coordinators. Used to
        #: ignore messages from coordinators that were started before a job restart.
        self._starts: dict[str, object] = {}
        self._draining = Timers(self._timed_out)
        self._closed = False

    def start(self, start: pb.StartSlot, coordinators: pb.StartCoordinators) -> None:
        """Start a job's coordinators in a host, which is a process or a thread."""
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

    def pid(self, job_id: str) -> int:
        """Return the ID of a job's coordinator process, or 0 if it has none."""
        host = self._hosts.get(job_id)
        return 0 if host is None else host.pid

    def send(self, job_id: str, message: pb.ToSlot) -> None:
        """Send a message to a job's coordinators, or drop it if they have stopped."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.send(message)

    def stop(self, job_id: str) -> None:
        """Stop a job's coordinators immediately."""
        host = self._hosts.get(job_id)
        if host is not None:
            host.stop(drain=False)
            self._remove_host(job_id)

    def draining(
        self, job_id: str, cancelled: bool, keeps_checkpoints: bool = False
    ) -> Callable[[], None]:
        """Return a callback that gracefully shuts down the job's current coordinator host.

        The host completes its pending work before it stops. The callback does nothing if the host
        has been replaced in the meantime. If `cancelled` is true, the host stops once the results
        of all completed checkpoints are committed, or after a short timeout. `on_end` is called
        even if the job has no host.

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
        """Stop the coordinators of all jobs and ignore any further messages from them."""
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
        """Clean up after a job's coordinators have stopped or one of them has failed."""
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
