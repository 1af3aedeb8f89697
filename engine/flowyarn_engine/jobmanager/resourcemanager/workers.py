"""Decides which TaskManagers to request from YARN or Kubernetes and which to release.

A *worker* represents a TaskManager from the time it is requested. Its states are REQUESTED,
ALLOCATED (it has a container) and REGISTERED. A worker is removed as soon as it is released or
lost, or its container exits. A TaskManager that registers under an unknown worker name is rejected.
A replacement worker gets a new name.

The caller passes each event to `Workers.handle`. After processing all consequences of the event, it
calls `Workers.settle`, which requests missing workers and cancels surplus requests. This state
machine does no I/O and reads no clock, because the events carry timestamps. Standalone and embedded
clusters have no resource framework and do not use this module.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from msgspec import Struct, field

from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey

#: `REGISTRATION_TIMER` is the timer key prefix for a worker's registration timeout, and
#: `IDLE_TIMER` is the prefix for its idle timeout. `RETRY_TIMER` is the key of the timer that
#: delays new requests after too many failed starts.
REGISTRATION_TIMER = "worker-registration"
IDLE_TIMER = "worker-idle"
RETRY_TIMER: TimerKey = ("worker-retry", "")

#: The window in which failed TaskManager starts are counted (ms). It is one minute, because
#: resourcemanager.start-worker.max-failure-rate is specified in failures per minute.
FAILURE_WINDOW_MS = 60_000
#: A node is avoided after `NODE_FAILURES_MAX` failed TaskManager starts within `NODE_WINDOW_MS`. A
#: single failure can have any cause, but three indicate a faulty node or a cluster-wide problem.
NODE_FAILURES_MAX = 3
NODE_WINDOW_MS = 600_000
#: The maximum number of containers in a row to reject because they are on a node where TaskManagers
#: repeatedly failed to start. The next container is accepted, because there may be no other node.
NODE_REJECTIONS_MAX = 3
#: The time that a TaskManager left running by the previous JobManager has to register with this
#: JobManager before it is replaced (ms).
ADOPTION_TIMEOUT_MS = 30_000

# ------------------------------------------------------------------------------------- events


class WorkerAllocated(Struct, frozen=True):
    """YARN or Kubernetes is starting a TaskManager's container on `host`."""

    worker_id: str
    host: str
    at_ms: int


class WorkerEnded(Struct, frozen=True):
    """A TaskManager's container has exited or could not be requested.

    `reason` is the explanation from YARN or Kubernetes.
    """

    worker_id: str
    reason: str
    at_ms: int


class WorkerRegistered(Struct, frozen=True):
    """A worker's TaskManager has joined the cluster."""

    worker_id: str


class WorkerLost(Struct, frozen=True):
    """A registered worker's TaskManager has left the cluster."""

    worker_id: str


class WorkerIdle(Struct, frozen=True):
    """A worker has no occupied slots, because it just registered or its last slot was freed."""

    worker_id: str


class WorkerUsed(Struct, frozen=True):
    """A slot of an idle worker was assigned to a job."""

    worker_id: str


class WorkersWait(Struct, frozen=True):
    """YARN or Kubernetes reports why container requests are still pending.

    `reason` is a one-line explanation, or "" if the cause is unknown.
    """

    reason: str


class WorkerTimer(Struct, frozen=True):
    """A timer started by `Workers` has fired."""

    key: TimerKey
    at_ms: int


# ----------------------------------------------------------------------------------- commands


class RequestWorker(Struct, frozen=True):
    """Ask YARN or Kubernetes for a container to run TaskManager `worker_id`."""

    worker_id: str


class ReleaseWorker(Struct, frozen=True):
    """Cancel a worker's container request, or stop its container."""

    worker_id: str
    reason: str


WorkerEvent = (
    WorkerAllocated
    | WorkerEnded
    | WorkerRegistered
    | WorkerLost
    | WorkerIdle
    | WorkerUsed
    | WorkersWait
    | WorkerTimer
)
WorkerCommand = RequestWorker | ReleaseWorker | StartTimer | StopTimer

# ----------------------------------------------------------------------------------- state machine


class WorkerSettings(Struct, frozen=True):
    """Settings for the TaskManagers (workers) requested from a resource framework.

    The defaults match Flink's.

    Attributes:
        slots: The number of slots per worker.
        minimum: The minimum number of workers, regardless of demand (the `-n` command-line option).
        slots_max: slotmanager.number-of-slots.max, or None for no limit.
        registration_timeout_ms: resourcemanager.taskmanager-registration.timeout.
        idle_timeout_ms: resourcemanager.taskmanager-timeout.
        failures_per_minute: resourcemanager.start-worker.max-failure-rate.
        retry_interval_ms: resourcemanager.start-worker.retry-interval.
        prefix: The prefix of worker names. Must be unique among the application's JobManagers.
        adopted: The workers of the previous JobManager that are still running.
    """

    slots: int
    minimum: int = 0
    slots_max: int | None = None
    registration_timeout_ms: int = 300_000
    idle_timeout_ms: int = 30_000
    failures_per_minute: float = 10.0
    retry_interval_ms: int = 3_000
    prefix: str = "taskmanager-"
    adopted: tuple[str, ...] = ()


class WorkerState(Enum):
    """The lifecycle state of a worker."""

    REQUESTED = "REQUESTED"
    ALLOCATED = "ALLOCATED"
    REGISTERED = "REGISTERED"


WORKER_MOVES: dict[WorkerState, frozenset[WorkerState]] = {
    # A TaskManager may register before YARN or Kubernetes has reported its container, so a worker
    # can skip ALLOCATED.
    WorkerState.REQUESTED: frozenset({WorkerState.ALLOCATED, WorkerState.REGISTERED}),
    WorkerState.ALLOCATED: frozenset({WorkerState.REGISTERED}),
    WorkerState.REGISTERED: frozenset(),
}


class Worker(Struct, eq=False):
    """A TaskManager, tracked from its container request until it is released or exits."""

    id: str
    state: WorkerState = WorkerState.REQUESTED
    host: str = ""
    idle: bool = False

    def enter(self, state: WorkerState) -> None:
        """Transition to `state`. All state changes must use this method."""
        assert state in WORKER_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class _Failures(Struct, eq=False):
    """The times of failed TaskManager starts, overall and per node, and the latest cause."""

    times: deque[int] = field(default_factory=deque)
    by_host: dict[str, deque[int]] = field(default_factory=dict)
    last: str = ""

    def add(self, host: str, reason: str, at_ms: int) -> None:
        self.last = reason
        self.times.append(at_ms)
        if host:
            self.by_host.setdefault(host, deque(maxlen=NODE_FAILURES_MAX)).append(at_ms)

    def recent_count(self, at_ms: int) -> int:
        """Return the number of failed starts within the last minute."""
        while self.times and self.times[0] <= at_ms - FAILURE_WINDOW_MS:
            self.times.popleft()
        return len(self.times)

    def bad_node(self, host: str, at_ms: int) -> bool:
        """Return whether a node must be avoided because of repeated failed starts."""
        times = self.by_host.get(host, ())
        return sum(time > at_ms - NODE_WINDOW_MS for time in times) >= NODE_FAILURES_MAX


class Workers:
    """The state machine that requests and releases workers."""

    def __init__(self, settings: WorkerSettings) -> None:
        self.settings = settings
        self.workers = {name: Worker(name, WorkerState.ALLOCATED) for name in settings.adopted}
        self._number = 0
        self._missing = 0
        self._failures = _Failures()
        self._paused_until_ms: int | None = None
        self._node_rejections = 0
        self._framework_reason = ""

    def begin(self) -> list[WorkerCommand]:
        """Start the registration timeouts of workers taken over from the previous JobManager."""
        timeout_ms = min(ADOPTION_TIMEOUT_MS, self.settings.registration_timeout_ms)
        return [StartTimer((REGISTRATION_TIMER, name), timeout_ms) for name in self.workers]

    def handle(self, event: WorkerEvent) -> list[WorkerCommand]:
        """Process an event and return the resulting commands."""
        if isinstance(event, WorkersWait):
            self._framework_reason = event.reason
            return []
        if isinstance(event, WorkerTimer):
            return self._timer_fired(event)
        worker = self.workers.get(event.worker_id)
        if worker is None:
            return []  # the worker has already been released
        match event:
            case WorkerAllocated():
                return self._allocated(worker, event.host, event.at_ms)
            case WorkerRegistered():
                return self._registered(worker)
            case WorkerLost():
                return self._release(worker, "its TaskManager was lost")
            case WorkerEnded():
                return self._ended(worker, event.reason, event.at_ms)
            case WorkerIdle():
                worker.idle = True
                return [self._idle_timer(worker)]
            case WorkerUsed():
                worker.idle = False
                return [StopTimer((IDLE_TIMER, worker.id))]

    def settle(self, missing_slots: int, at_ms: int) -> list[WorkerCommand]:
        """Request missing workers, or cancel requests that are no longer needed.

        Args:
            missing_slots: The number of slots that jobs are waiting for, in excess of the free
                slots.
            at_ms: The current time.
        """
        self._missing = missing_slots
        pending = self._pending()
        needed = max(-(-missing_slots // self.settings.slots), self._below_minimum())
        capacity = self._remaining_capacity()
        if (
            self._paused_until_ms is None
            and (shortfall := min(needed - len(pending), capacity)) > 0
        ):
            return [self._request() for _ in range(shortfall)]
        waiting = [worker for worker in pending if worker.state is WorkerState.REQUESTED]
        surplus = min(len(pending) - needed, len(waiting))
        commands: list[WorkerCommand] = []
        for worker in waiting[len(waiting) - max(0, surplus) :]:
            commands += self._release(worker, "it is no longer needed")
        return commands

    # ------------------------------------------------------------------------------------- queries

    def knows(self, worker_id: str) -> bool:
        """Return whether `worker_id` was requested and has not been removed since.

        Only the TaskManager of such a worker may register.
        """
        return worker_id in self.workers

    def obtainable_slots(self) -> int | None:
        """Return the number of slots that pending and future workers can add, or None if
        unlimited.
        """
        if self.settings.slots_max is None:
            return None
        return (max(0, self._remaining_capacity()) + len(self._pending())) * self.settings.slots

    def waiting_reason(self) -> str:
        """Explain why no TaskManager has supplied the missing slots yet, or return "".

        Examples are pending container requests, the slot limit and a failed TaskManager start.
        """
        parts = []
        if pending := len(self._pending()):
            starting = sum(
                worker.state is WorkerState.ALLOCATED for worker in self.workers.values()
            )
            parts.append(
                f"{_counted(pending, 'TaskManager')} requested"
                + (f", {starting} starting" if starting else "")
            )
        if self._remaining_capacity() <= 0:
            slots_max = self.settings.slots_max
            parts.append(f"slotmanager.number-of-slots.max is {slots_max}")
        if self._framework_reason and any(
            worker.state is WorkerState.REQUESTED for worker in self.workers.values()
        ):
            parts.append(self._framework_reason)
        if self._failures.last:
            parts.append(f"the last start failed: {self._failures.last}")
        return "; ".join(parts)

    # ----------------------------------------------------------------------------------- decisions

    def _pending(self) -> list[Worker]:
        return [w for w in self.workers.values() if w.state is not WorkerState.REGISTERED]

    def _below_minimum(self) -> int:
        """Return how many more workers must register to reach `settings.minimum`."""
        registered = len(self.workers) - len(self._pending())
        return self.settings.minimum - registered

    def _remaining_capacity(self) -> int:
        """Return how many more workers slotmanager.number-of-slots.max allows."""
        if self.settings.slots_max is None:
            return 1 << 30
        return self.settings.slots_max // self.settings.slots - len(self.workers)

    def _request(self) -> RequestWorker:
        self._number += 1
        worker = Worker(f"{self.settings.prefix}{self._number}")
        self.workers[worker.id] = worker
        return RequestWorker(worker.id)

    def _release(self, worker: Worker, reason: str) -> list[WorkerCommand]:
        return [*self._discard(worker), ReleaseWorker(worker.id, reason)]

    def _discard(self, worker: Worker) -> list[WorkerCommand]:
        del self.workers[worker.id]
        if worker.state is WorkerState.ALLOCATED:
            return [StopTimer((REGISTRATION_TIMER, worker.id))]
        return [StopTimer((IDLE_TIMER, worker.id))] if worker.idle else []

    def _allocated(self, worker: Worker, host: str, at_ms: int) -> list[WorkerCommand]:
        worker.host = host
        if worker.state is not WorkerState.REQUESTED:
            return []
        if self._failures.bad_node(host, at_ms) and self._node_rejections < NODE_REJECTIONS_MAX:
            self._node_rejections += 1
            return self._release(worker, f"several TaskManagers failed on {host}")
        self._node_rejections = 0
        worker.enter(WorkerState.ALLOCATED)
        timeout_ms = self.settings.registration_timeout_ms
        return [StartTimer((REGISTRATION_TIMER, worker.id), timeout_ms)]

    def _registered(self, worker: Worker) -> list[WorkerCommand]:
        commands: list[WorkerCommand] = []
        if worker.state is WorkerState.ALLOCATED:
            commands.append(StopTimer((REGISTRATION_TIMER, worker.id)))
        worker.enter(WorkerState.REGISTERED)
        self._failures.last = ""
        return commands

    def _ended(self, worker: Worker, reason: str, at_ms: int) -> list[WorkerCommand]:
        if worker.state is WorkerState.REGISTERED:
            return self._discard(worker)
        return self._discard(worker) + self._start_failed(worker, reason, at_ms)

    def _start_failed(self, worker: Worker, reason: str, at_ms: int) -> list[WorkerCommand]:
        location = f"{worker.id} on {worker.host}" if worker.host else worker.id
        self._failures.add(worker.host, f"{location}: {reason}", at_ms)
        if self._failures.recent_count(at_ms) < self.settings.failures_per_minute:
            return []
        self._paused_until_ms = at_ms + self.settings.retry_interval_ms
        return [StartTimer(RETRY_TIMER, self.settings.retry_interval_ms)]

    def _idle_timer(self, worker: Worker) -> StartTimer:
        return StartTimer((IDLE_TIMER, worker.id), self.settings.idle_timeout_ms)

    def _timer_fired(self, event: WorkerTimer) -> list[WorkerCommand]:
        purpose, worker_id = event.key
        if event.key == RETRY_TIMER:
            self._paused_until_ms = None
            return []
        worker = self.workers.get(worker_id)
        if worker is None:
            return []
        if purpose == REGISTRATION_TIMER and worker.state is WorkerState.ALLOCATED:
            seconds = self.settings.registration_timeout_ms / 1000
            reason = (
                f"did not register within {seconds:g} s "
                "(resourcemanager.taskmanager-registration.timeout)"
            )
            return self._release(worker, reason) + self._start_failed(worker, reason, event.at_ms)
        if purpose == IDLE_TIMER and worker.idle:
            return self._idle_too_long(worker)
        return []

    def _idle_too_long(self, worker: Worker) -> list[WorkerCommand]:
        """Release a worker whose idle timeout has expired, unless it is still needed.

        The worker is needed if a job is waiting for slots, or if releasing it would leave fewer
        workers than `settings.minimum`. Its idle timer is then restarted.
        """
        if self._missing or self._below_minimum() >= 0:
            return [self._idle_timer(worker)]
        seconds = self.settings.idle_timeout_ms / 1000
        reason = f"idle for {seconds:g} s (resourcemanager.taskmanager-timeout)"
        return self._release(worker, reason)


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
