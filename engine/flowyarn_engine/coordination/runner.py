"""Runs a job's operator coordinators on a single thread, which makes all calls to them.

The runner uses the same protocol as a task slot: it receives `ToSlot` messages and sends `FromSlot`
messages. Its thread belongs to a coordinator process (see `main`). In an embedded cluster, the
thread belongs to the user's program instead.
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import queue
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import Any, Final

from flowyarn.datastream.operator_specs import OperatorBlob, SinkSpec, SourceSpec
from flowyarn.errors import ClusterError
from flowyarn.system import cloudpickle_io
from flowyarn.system.pause_detector import watch
from flowyarn_engine.coordination.contract import CoordinatorContext, OperatorCoordinator
from flowyarn_engine.coordination.host import CANCEL, DRAIN, SUSPEND, OnEnd, OnMessage
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.heartbeat import max_pause_s
from flowyarn_engine.rpc.link import BlobSource
from flowyarn_engine.taskmanager.diagnostics import task_logging
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.process import slot_environment

#: Timeout for closing each job's coordinators when their process exits (s).
CLOSE_S: Final = 5.0

#: Maximum number of coordinator events per subtask that are retained for replay after the subtask
#: restarts. If more events are sent between two completed checkpoints, a failure restarts the whole
#: job instead of one failover region.
SENT_MAX: Final = 10_000

#: Queue sentinel that stops a job's coordinator thread.
_STOP: Final = "stop"


def create(blob: OperatorBlob, context: CoordinatorContext) -> OperatorCoordinator:
    """Create an operator's coordinator without starting it.

    The JobGraph specifies which operators have a coordinator.
    """
    if isinstance(blob.spec, SourceSpec):
        from flowyarn_engine.coordination.source import SourceCoordinator

        return SourceCoordinator(blob, context)
    assert isinstance(blob.spec, SinkSpec), f"{type(blob.spec).__name__} has no coordinator"
    from flowyarn_engine.coordination.sink import SinkCoordinator

    return SinkCoordinator(blob, context)


class _Context:
    """The implementation of `contract.CoordinatorContext`."""

    def __init__(
        self,
        runner: CoordinatorRunner,
        job: pb.JobInformation,
        spec: pb.CoordinatorSpec,
        run: str,
        restored_id: int,
    ) -> None:
        self.job_id = job.job_id
        self.operator_id = spec.operator_id
        self.operator_name = spec.name
        self.parallelism = spec.parallelism
        self.run = run
        self.configuration: Mapping[str, str] = job.configuration
        self.batch = job.batch
        self.is_staged = job.is_staged
        self.shared = runner.shared
        self.keeps_checkpoints = False
        self._runner = runner
        #: Index of a running subtask -> (its attempt number, the checkpoint ID of the coordinator's
        #: last snapshot before that attempt started).
        self._attempts: dict[int, tuple[int, int]] = {}
        #: The ID of the last checkpoint for which the coordinator took a snapshot.
        self._last_snapshot_id = restored_id
        #: Subtask index -> the events to replay if the subtask restarts. Each event is stored with
        #: the checkpoint ID of the coordinator's last snapshot before it was sent.
        self._sent: dict[int, deque[tuple[int, bytes]]] = {}
        #: Subtask index -> the checkpoint ID that was stored with the last event evicted from the
        #: replay buffer `_sent`. Used to detect that a replay would be incomplete.
        self._evicted: dict[int, int] = {}
        self.retains_events = False

    @property
    def task_name(self) -> str:
        """The task name under which the coordinator's failures are reported."""
        return f"{self.operator_name} (coordinator)"

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """Send an event to a subtask if the subtask is running.

        If `retains_events` is set, also store the event for replay after the subtask restarts.
        """
        if self.retains_events:
            limit = None if self.is_staged else SENT_MAX  # a bounded input has finitely many splits
            sent = self._sent.setdefault(subtask_index, deque(maxlen=limit))
            if len(sent) == limit:
                self._evicted[subtask_index] = sent[0][0]
            sent.append((self._last_snapshot_id, payload))
        if subtask_index in self._attempts:
            self._send(subtask_index, payload)

    def begin(self, subtask_index: int, attempt: int, restored_id: int) -> None:
        """Register a subtask attempt and replay the events sent since the restored checkpoint.

        Raises:
            ClusterError: If some of those events are no longer retained.
        """
        if self._evicted.get(subtask_index, -1) >= restored_id:
            raise ClusterError(
                f"subtask {subtask_index} cannot be restarted individually",
                detail=f"it received more than {SENT_MAX:,} splits since the last checkpoint",
            )
        self._attempts[subtask_index] = attempt, self._last_snapshot_id
        for snapshot_id, payload in self._sent.get(subtask_index, ()):
            if snapshot_id >= restored_id:
                self._send(subtask_index, payload)

    def end(self, subtask_index: int) -> None:
        """Stop sending events to a subtask until its next attempt starts."""
        self._attempts.pop(subtask_index, None)

    def on_snapshot_taken(self, checkpoint_id: int) -> None:
        """Record that the coordinator has taken its snapshot for a checkpoint."""
        self._last_snapshot_id = checkpoint_id

    def complete(self, checkpoint_id: int) -> None:
        """Drop the events sent before a completed checkpoint from the replay buffers.

        No restarted subtask will need these events again.
        """
        for sent in self._sent.values():
            while sent and sent[0][0] < checkpoint_id:
                sent.popleft()

    def _send(self, subtask_index: int, payload: bytes) -> None:
        attempt, snapshot_before_attempt = self._attempts[subtask_index]
        event = pb.OperatorEvent(
            job_id=self.job_id,
            operator_id=self.operator_id,
            subtask_index=subtask_index,
            attempt_number=attempt,
            payload=payload,
            after_checkpoint=self._last_snapshot_id
            if self._last_snapshot_id > snapshot_before_attempt
            else 0,
        )
        self._runner.send(pb.FromSlot(operator_event=event))

    def fail_job(self, error: BaseException) -> None:
        """Fail the job with `error`."""
        self._runner.failed(self, error)

    def call_later(self, delay_ms: int, action: Any) -> None:
        """Call `action` on the runner's thread after `delay_ms`. An exception fails the job."""
        self._runner.call_later(delay_ms, partial(self._runner.within, self.operator_id, action))


class CoordinatorRunner:
    """Runs all coordinators of a job on the thread that calls `run`.

    Args:
        job: The job that the coordinators belong to.
        load_blob: Returns a blob of the job by its digest.
        send: Receives the coordinators' messages. Called on the runner's thread, or on any other
            thread that a coordinator sends from.
    """

    def __init__(
        self,
        job: pb.JobInformation,
        load_blob: Callable[[str], bytes],
        send: Callable[[pb.FromSlot], None],
    ) -> None:
        self.send = send
        self.shared: dict[str, Any] = {}
        self._job = job
        self._load_blob = load_blob
        self._inbox: queue.SimpleQueue[pb.ToSlot | Callable[[], None] | str] = queue.SimpleQueue()
        self._timers: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = itertools.count()
        self._coordinators: dict[str, OperatorCoordinator] = {}
        self._contexts: dict[str, _Context] = {}
        self._has_failed = False

    # -------------------------------------------------------------------------- from any thread

    def deliver(self, message: pb.ToSlot) -> None:
        """Enqueue a message for the runner's thread."""
        self._inbox.put(message)

    def stop(self, drain: bool) -> None:
        """Stop `run` as soon as possible, or after all pending work if `drain` is true."""
        self._inbox.put(pb.ToSlot(shutdown=pb.Shutdown(reason=DRAIN)) if drain else _STOP)

    def call_later(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Call `action` on the runner's thread in `delay_ms` milliseconds."""
        due = time.monotonic() + delay_ms / 1000
        timer = (due, next(self._sequence), action)
        self._inbox.put(partial(heapq.heappush, self._timers, timer))

    # ---------------------------------------------------------------------- on the runner's thread

    def run(self) -> bool:
        """Process messages and timers until stopped. Return true if no coordinator failed."""
        try:
            while not isinstance(item := self._next(), str):
                if isinstance(item, pb.ToSlot):
                    self._handle(item)
                else:
                    item()
        finally:
            for operator_id, coordinator in self._coordinators.items():
                self.within(operator_id, coordinator.close)
        return not self._has_failed

    def _next(self) -> pb.ToSlot | Callable[[], None] | str:
        """Return the action of a due timer or the next inbox item, blocking if necessary."""
        while True:
            timeout_s = None
            if self._timers:
                timeout_s = self._timers[0][0] - time.monotonic()
                if timeout_s <= 0:
                    return heapq.heappop(self._timers)[2]
            try:
                return self._inbox.get(timeout=timeout_s)
            except queue.Empty:
                continue

    def _handle(self, message: pb.ToSlot) -> None:
        match message.WhichOneof("message"):
            case "start_coordinators":
                self._start_all(message.start_coordinators)
            case "operator_event":
                event = message.operator_event
                coordinator = self._coordinators.get(event.operator_id)
                if coordinator is not None:
                    handle = coordinator.handle_event
                    self.within(
                        event.operator_id, partial(handle, event.subtask_index, event.payload)
                    )
            case "subtask_ready":
                ready = message.subtask_ready
                if ready.operator_id in self._coordinators:
                    context = self._contexts[ready.operator_id]
                    attempt, restored_id = ready.attempt_number, ready.restored_checkpoint_id
                    begin = partial(context.begin, ready.subtask_index, attempt, restored_id)
                    self.within(ready.operator_id, begin)
                    callback = self._coordinators[ready.operator_id].subtask_ready
                    action = partial(callback, ready.subtask_index, ready.attempt_number)
                    self.within(ready.operator_id, action)
            case "subtask_failed":
                failed_subtask = message.subtask_failed
                if failed_subtask.operator_id in self._coordinators:
                    self._contexts[failed_subtask.operator_id].end(failed_subtask.subtask_index)
                    callback = self._coordinators[failed_subtask.operator_id].subtask_failed
                    action = partial(
                        callback, failed_subtask.subtask_index, failed_subtask.attempt_number
                    )
                    self.within(failed_subtask.operator_id, action)
            case "notify_checkpoint":
                notify = message.notify_checkpoint
                for operator_id, coordinator in self._coordinators.items():
                    if notify.completed:
                        self._contexts[operator_id].complete(notify.checkpoint_id)
                    notify_checkpoint = coordinator.notify_checkpoint
                    action = partial(notify_checkpoint, notify.checkpoint_id, notify.completed)
                    self.within(operator_id, action)
            case "snapshot_coordinators":
                for operator_id in message.snapshot_coordinators.operator_ids:
                    self._snapshot(operator_id, message.snapshot_coordinators.checkpoint_id)
            case "commit":
                self._commit(message.commit)
            case "shutdown":
                if message.shutdown.reason in (DRAIN, CANCEL, SUSPEND):
                    self._end(message.shutdown.reason)
                else:
                    self._inbox.put(_STOP)

    def _start_all(self, message: pb.StartCoordinators) -> None:
        restored_ids = {spec.operator_id for spec in message.coordinators if spec.restore}
        created: dict[str, OperatorCoordinator] = {}

        def prepare(spec: pb.CoordinatorSpec) -> None:
            blob = cloudpickle_io.loads(self._load_blob(spec.blob))
            created[spec.operator_id] = create(blob, self._contexts[spec.operator_id])
            created[spec.operator_id].check_start(restored_ids)

        for spec in message.coordinators:
            self._contexts[spec.operator_id] = _Context(
                self, self._job, spec, message.run, message.restored_checkpoint_id
            )
            self.within(spec.operator_id, partial(prepare, spec))
        if self._has_failed:
            return
        for spec in message.coordinators:
            self._start(created[spec.operator_id], spec, message)
        outlive = all(context.retains_events for context in self._contexts.values())
        ready = pb.CoordinatorsReady(outlive=outlive)
        self._send_when_settled(pb.FromSlot(coordinators_ready=ready))

    def _start(
        self,
        coordinator: OperatorCoordinator,
        spec: pb.CoordinatorSpec,
        message: pb.StartCoordinators,
    ) -> None:
        context = self._contexts[spec.operator_id]

        def start() -> None:
            self._coordinators[spec.operator_id] = coordinator
            coordinator.start(spec.restore or None)
            if message.recover:
                coordinator.recover(list(spec.committables), message.committed)
            context.retains_events = coordinator.outlives_subtasks

        self.within(spec.operator_id, start)

    def _snapshot(self, operator_id: str, checkpoint_id: int) -> None:
        """Snapshot a coordinator's state. An error fails the checkpoint, not the job."""
        context = self._contexts[operator_id]
        try:
            state = self._coordinators[operator_id].snapshot(checkpoint_id)
        # the snapshot runs user code (a split enumerator), which may raise any error
        except Exception as error:
            reason = failure_of(error, task=context.task_name)
            declined = pb.CheckpointDeclined(checkpoint_id=checkpoint_id, reason=reason)
            self.send(pb.FromSlot(checkpoint_declined=declined))
            return
        context.on_snapshot_taken(checkpoint_id)
        snapshot = pb.CoordinatorSnapshot(
            checkpoint_id=checkpoint_id, operator_id=operator_id, state=state or b""
        )
        self.send(pb.FromSlot(coordinator_snapshot=snapshot))

    def _commit(self, message: pb.Commit) -> None:
        for operator in message.operators:
            commit = self._coordinators[operator.operator_id].commit
            committables = list(operator.committables)
            self.within(operator.operator_id, partial(commit, committables, message.savepoint))
        committed = pb.Committed(checkpoint_id=message.checkpoint_id)
        self._send_when_settled(pb.FromSlot(committed=committed))

    def _end(self, reason: str) -> None:
        for operator_id, coordinator in self._coordinators.items():
            self._contexts[operator_id].keeps_checkpoints = reason == SUSPEND
            self.within(operator_id, partial(coordinator.end, reason == DRAIN))
        self._when_settled(partial(self._inbox.put, _STOP))

    def _send_when_settled(self, message: pb.FromSlot) -> None:
        def send_unless_failed() -> None:
            if not self._has_failed:
                self.send(message)

        self._when_settled(send_unless_failed)

    def _when_settled(self, then: Callable[[], None]) -> None:
        """Call `then` once all coordinators have completed their pending work."""
        waiting = set(self._coordinators)

        def settled(operator_id: str) -> None:
            waiting.discard(operator_id)
            if not waiting:
                then()

        for operator_id, coordinator in list(self._coordinators.items()):
            self.within(
                operator_id, partial(coordinator.when_settled, partial(settled, operator_id))
            )
        if not self._coordinators:
            then()

    def within(self, operator_id: str, action: Callable[[], None]) -> None:
        """Call into a coordinator and fail the job if the call raises an exception."""
        try:
            action()
        except Exception as error:  # any exception from user code fails the job
            self.failed(self._contexts[operator_id], error)

    def failed(self, context: _Context, error: BaseException) -> None:
        """Report a coordinator failure. Only the first failure is reported."""
        if self._has_failed:
            return
        self._has_failed = True
        reason = failure_of(error, task=context.task_name)
        failed = pb.CoordinatorFailed(operator_id=context.operator_id, reason=reason)
        self.send(pb.FromSlot(coordinator_failed=failed))


def main(connection: socket.socket) -> int:
    """Run a newly forked coordinator process until the JobManager stops it or disconnects."""
    from flowyarn_engine.taskmanager.process.slot_process import ControlSocket, failed

    control = ControlSocket(connection)
    first = control.receive()
    if first is None:
        return 0
    start = first.start
    task_logging.install(start)
    try:
        load_blob = _blobs_in(Path(start.blob_dir))
        loggers = slot_environment.prepare(start.job.environment, load_blob, Path(start.work_dir))
        task_logging.follow(loggers, None)
    except Exception as error:  # any error is reported to the JobManager
        control.send(failed(error))
        return 1
    hosts: dict[int, _JobThread] = {}

    def request() -> None:
        question = pb.FromSlot(process_paused=pb.ProcessPaused())
        # ask once per job; the JobManager replies only if the job still runs here
        for number in hosts:
            _send_from(number, control.send, question)

    # After this process was paused, `request` asks the JobManager whether it may resume. `request`
    # must not wait for the reply, which would deadlock because this thread reads the replies.
    pause_detector = watch(max_pause_s(start.heartbeat_timeout_ms), request, is_writer=False)
    while (message := control.receive()) is not None and message.HasField("for_host"):
        number, inner = message.for_host.host, message.for_host.message
        if inner.HasField("start"):
            hosts[number] = _JobThread(inner.start, partial(_send_from, number, control.send))
            hosts[number].start()
        elif inner.HasField("resume_process"):
            pause_detector.resume()
        elif number in hosts:
            hosts[number].runner.deliver(inner)
        hosts = {number: host for number, host in hosts.items() if host.is_alive()}
    pause_detector.end()
    for host in hosts.values():
        host.runner.stop(drain=False)
    for host in hosts.values():
        host.join(CLOSE_S)
    return 0


def _blobs_in(directory: Path) -> Callable[[str], bytes]:
    return lambda digest: (directory / digest).read_bytes()


def _send_from(host: int, send: Callable[[pb.FromSlot], None], message: pb.FromSlot | None) -> None:
    send(pb.FromSlot(from_host=pb.FromHost(host=host, message=message)))


class _JobThread(threading.Thread):
    """Runs the coordinators of one of the process's jobs."""

    def __init__(self, start: pb.StartSlot, send: Callable[[pb.FromSlot | None], None]) -> None:
        super().__init__(name=f"flowyarn-coordinators-{start.job.job_id[:8]}", daemon=True)
        self.runner = CoordinatorRunner(start.job, _blobs_in(Path(start.blob_dir)), send)
        self._tag = task_logging.job_tag(start.job.name, start.job.job_id)
        self._send = send
        # Propagate the context variables that the program set on the main thread, such as the
        # `decimal` context.
        self._variables = copy_context()

    def run(self) -> None:
        current.job = self._tag
        if self._variables.run(self.runner.run):
            self._send(None)  # None reports that the coordinators have ended without a failure


class ThreadCoordinatorHost:
    """Runs a job's coordinators on a thread of the JobManager process.

    This is the `CoordinatorHost` of an embedded cluster.
    """

    pid = 0

    def __init__(
        self, start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
    ) -> None:
        loop = asyncio.get_running_loop()
        # Read the blobs now, because the JobManager drops them when the job ends.
        blob_data = {digest: blobs(digest) for digest in start.job.blobs}

        def load_blob(digest: str) -> bytes:
            data = blob_data[digest]
            assert data is not None, f"blob {digest} does not belong to the job"
            return data

        def send(message: pb.FromSlot) -> None:
            _call(loop, on_message, message)

        self._runner = CoordinatorRunner(start.job, load_blob, send)

        def run() -> None:
            if self._runner.run():
                _call(loop, on_end, None)

        thread = threading.Thread(target=run, name="flowyarn-coordinators", daemon=True)
        thread.start()

    def send(self, message: pb.ToSlot) -> None:
        """Enqueue a message for the coordinators' thread."""
        self._runner.deliver(message)

    def stop(self, drain: bool) -> None:
        """Stop the thread, after it has completed its pending work if `drain` is true."""
        self._runner.stop(drain)


def _call(loop: asyncio.AbstractEventLoop, action: Callable[..., None], *arguments: Any) -> None:
    """Schedule `action` on the event loop. Do nothing if the loop is closed."""
    try:
        loop.call_soon_threadsafe(action, *arguments)
    except RuntimeError:
        pass
