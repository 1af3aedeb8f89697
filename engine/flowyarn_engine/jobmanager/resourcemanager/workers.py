"""Decides which TaskManagers to request from YARN or Kubernetes and which to release.

A *worker* represents a TaskManager from the time it is requested. Its states are REQUESTED,
ALLOCATED (it has a container) and REGISTERED. A worker is removed as soon as it is released or
lost, or its container exits. A TaskManager that registers under an unknown worker name is rejected.
A replacement worker gets a new name.

The caller passes each event to `Workers.handle`. After processing all consequences of the event, it
calls `Workers.settle`, which requests missing workers and cancels surplus requests. This state
machine does no I/O and reads no clock, because the events carry timestamps. Standalone and embedded
clusters have no resource framework and do not use this module.

A job that needs to leave a host (`Relocation`) causes requests for *spare* workers on other hosts.
skein cannot restrict a single YARN request to certain nodes, so a spare may land on an avoided
host. It is then *held*, so that it occupies that node while more spares are requested, and is
released when the search ends. If the held spares leave no room for another, the search releases
them and *backs off* before its next round. Spares never delay the workers that waiting jobs need.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from enum import Enum

from msgspec import Struct, field

from flowyarn.hadoop.container_failures import LAST_START_FAILED, with_memory_remedy
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey

#: `REGISTRATION_TIMER` is the timer key prefix for a worker's registration timeout, and
#: `IDLE_TIMER` is the prefix for its idle timeout. `RETRY_TIMER` is the key of the timer that
#: delays new requests after too many failed starts.
REGISTRATION_TIMER = "worker-registration"
IDLE_TIMER = "worker-idle"
RETRY_TIMER: TimerKey = ("worker-retry", "")
#: The key of the timer that ends the pause after an unsuccessful search for another node.
SEARCH_TIMER: TimerKey = ("worker-search", "")
#: The key of the timer that ends the backoff between two rounds of that search.
BACKOFF_TIMER: TimerKey = ("worker-backoff", "")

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
#: The search for another node pauses for `SEARCH_PAUSE_MS` after `MISPLACED_MAX` spares in a row
#: have landed on avoided hosts. The number of requests doubles, so this takes about five rounds.
MISPLACED_MAX = 32
SEARCH_PAUSE_MS = 300_000
#: The backoff after the search has released its spares for lack of room (ms). In a full queue, an
#: immediate request would get the same container again, ahead of all younger applications. YARN
#: frees a released container within about five seconds.
SEARCH_BACKOFF_MS = 10_000
#: A request counts as stuck once a reason for its delay has been reported for this long (ms).
#: Kubernetes briefly reports a reason for every new pod.
STUCK_AFTER_MS = 1_000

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
    """A worker's TaskManager has joined the cluster from `host`."""

    worker_id: str
    host: str = ""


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


class NodesCounted(Struct, frozen=True):
    """YARN reports the number of its active nodes."""

    nodes: int


class Relocation(Struct, frozen=True):
    """The slot demand of the jobs that need to leave `hosts`.

    Attributes:
        slots: The number of slots that the jobs need on other hosts.
        free: The number of free slots on other hosts.
    """

    hosts: frozenset[str] = frozenset()
    slots: int = 0
    free: int = 0


NO_RELOCATION = Relocation()


class WorkersLimited(Struct, frozen=True):
    """YARN's queue can never hold more than `workers_max` workers, for the one-line `reason`."""

    workers_max: int
    reason: str
    at_ms: int


class WorkerTimer(Struct, frozen=True):
    """A timer started by `Workers` has fired."""

    key: TimerKey
    at_ms: int


# ----------------------------------------------------------------------------------- commands


class RequestWorker(Struct, frozen=True):
    """Ask YARN or Kubernetes for a container to run TaskManager `worker_id`.

    Attributes:
        avoided: The hosts to which other hosts are preferred.
        is_spare: Whether the container is useful only on another host.
    """

    worker_id: str
    avoided: frozenset[str] = frozenset()
    is_spare: bool = False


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
    | NodesCounted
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
    #: Whether the worker was requested for a relocation, and no job has used it yet.
    is_spare: bool = False
    #: Whether the worker is a spare that landed on an avoided host.
    is_misplaced: bool = False
    #: The number of failed starts before this worker was requested.
    earlier_failures: int = 0

    def enter(self, state: WorkerState) -> None:
        """Transition to `state`. All state changes must use this method."""
        assert state in WORKER_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class _Failures(Struct, eq=False):
    """The times of failed TaskManager starts, overall and per node, and the latest cause."""

    times: deque[int] = field(default_factory=deque)
    by_host: dict[str, deque[int]] = field(default_factory=dict)
    last: str = ""
    total: int = 0

    def add(self, host: str, reason: str, at_ms: int) -> None:
        self.last = reason
        self.total += 1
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
        #: The number of nodes in the cluster, or None if the framework does not report it.
        self.nodes: int | None = None
        self._relocation = NO_RELOCATION
        #: The number of spares in a row that landed on avoided hosts.
        self._misplaced = 0
        self._is_backing_off = False
        self._waits_since_ms: int | None = None

    def begin(self) -> list[WorkerCommand]:
        """Start the registration timeouts of workers taken over from the previous JobManager."""
        timeout_ms = min(ADOPTION_TIMEOUT_MS, self.settings.registration_timeout_ms)
        return [StartTimer((REGISTRATION_TIMER, name), timeout_ms) for name in self.workers]

    def handle(self, event: WorkerEvent) -> list[WorkerCommand]:
        """Process an event and return the resulting commands."""
        if isinstance(event, WorkersWait):
            self._framework_reason = event.reason
            return []
        if isinstance(event, NodesCounted):
            self.nodes = event.nodes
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
                worker.host = event.host or worker.host
                return self._registered(worker)
            case WorkerLost():
                return self._release(worker, "its TaskManager was lost")
            case WorkerEnded():
                return self._ended(worker, event.reason, event.at_ms)
            case WorkerIdle():
                worker.idle = True
                return [self._idle_timer(worker)]
            case WorkerUsed():
                worker.idle = worker.is_spare = False
                return [StopTimer((IDLE_TIMER, worker.id))]

    def settle(
        self, missing_slots: int, at_ms: int, relocation: Relocation = NO_RELOCATION
    ) -> list[WorkerCommand]:
        """Request missing workers, or cancel requests that are no longer needed.

        Args:
            missing_slots: The number of slots that jobs are waiting for, in excess of the free
                slots.
            at_ms: The current time.
            relocation: The slots that jobs need in order to leave bad hosts.
        """
        self._missing, self._relocation = missing_slots, relocation
        if not self._framework_reason:
            self._waits_since_ms = None
        elif self._waits_since_ms is None:
            self._waits_since_ms = at_ms
        needed = max(-(-missing_slots // self.settings.slots), self._below_minimum())
        commands = self._release_held(self._spares_lacking() > 0) if needed <= 0 else []
        lacking = self._spares_lacking()  # the release can have started a backoff
        # A request for a spare may never be fulfilled, so it does not count toward `needed`.
        spares = [worker for worker in self._waiting() if worker.is_spare]
        regular = [worker for worker in self._waiting() if not worker.is_spare]
        regular_count = max(0, needed - (len(self._pending()) - len(spares) - len(regular)))
        room = self._remaining_capacity() + len(spares) + len(regular)
        # Each held spare adds a request, which doubles their number in every round.
        extra = min(len(self._held()), MISPLACED_MAX - self._misplaced - 1) if lacking else 0
        spare_count = min(lacking + extra, room) - regular_count
        commands += self._cancel(regular, regular_count) + self._cancel(spares, spare_count)
        commands += self._request(regular_count - len(regular), is_spare=False)
        return commands + self._request(spare_count - len(spares), is_spare=True)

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

    def expects_worker_outside(self, avoided: Collection[str], at_ms: int) -> bool:
        """Return whether a worker is starting outside `avoided`, or can probably be obtained."""
        if self._starting_outside(avoided):
            return True
        waiting = self._waiting()
        since_ms = self._waits_since_ms
        is_stuck = bool(waiting) and since_ms is not None and at_ms - since_ms >= STUCK_AFTER_MS
        has_room = bool(waiting) or self._remaining_capacity() > 0
        return self._may_search(avoided) and has_room and not is_stuck

    def failed_starts(self) -> tuple[int, str]:
        """Return the number of failed starts and the latest cause, which is "" after a success.

        Only failures before the oldest current worker was requested count. A bad node can fail many
        times while a good node is still fetching the files for its first container.
        """
        counts = (worker.earlier_failures for worker in self.workers.values())
        return min(counts, default=self._failures.total), self._failures.last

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
            parts.append(f"{LAST_START_FAILED}{self._failures.last}")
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

    def _waiting(self) -> list[Worker]:
        return [worker for worker in self._pending() if worker.state is WorkerState.REQUESTED]

    def _starting_outside(self, avoided: Collection[str]) -> int:
        return sum(
            worker.state is WorkerState.ALLOCATED and worker.host not in avoided
            for worker in self.workers.values()
        )

    def _may_search(self, avoided: Collection[str]) -> bool:
        has_other_nodes = self.nodes is None or self.nodes > len(avoided)
        return has_other_nodes and self._misplaced < MISPLACED_MAX

    def _held(self) -> list[Worker]:
        return [w for w in self.workers.values() if w.is_spare and w.is_misplaced]

    def _spares_lacking(self) -> int:
        """Return how many more containers the relocation needs on other hosts."""
        relocation = self._relocation
        if self._is_backing_off or not self._may_search(relocation.hosts):
            return 0
        needed = -(-(relocation.slots - relocation.free) // self.settings.slots)
        return max(0, needed - self._starting_outside(relocation.hosts))

    def _release_held(self, is_searching: bool) -> list[WorkerCommand]:
        """Release the held spares if the search has ended or they leave it no room."""
        is_blocked = self._framework_reason if self._waiting() else self._remaining_capacity() <= 0
        if is_searching and not is_blocked:
            return []
        commands: list[WorkerCommand] = []
        for worker in self._held():
            if worker.state is WorkerState.ALLOCATED or self._below_minimum() < 0:
                commands += self._release(worker, f"a TaskManager is not needed on {worker.host}")
        if commands and is_searching:
            self._is_backing_off = True
            commands.append(StartTimer(BACKOFF_TIMER, SEARCH_BACKOFF_MS))
        return commands

    def _cancel(self, waiting: list[Worker], keep: int) -> list[WorkerCommand]:
        surplus = waiting[max(0, keep) :]
        return [c for worker in surplus for c in self._release(worker, "it is no longer needed")]

    def _request(self, count: int, *, is_spare: bool) -> list[WorkerCommand]:
        commands: list[WorkerCommand] = []
        if self._paused_until_ms is None:
            for _ in range(min(count, self._remaining_capacity())):
                self._number += 1
                worker = Worker(f"{self.settings.prefix}{self._number}", is_spare=is_spare)
                worker.earlier_failures = self._failures.total
                self.workers[worker.id] = worker
                commands.append(RequestWorker(worker.id, self._relocation.hosts, is_spare))
        return commands

    def _release(self, worker: Worker, reason: str) -> list[WorkerCommand]:
        return [*self._discard(worker), ReleaseWorker(worker.id, reason)]

    def _discard(self, worker: Worker) -> list[WorkerCommand]:
        del self.workers[worker.id]
        if worker.state is WorkerState.ALLOCATED:
            return [StopTimer((REGISTRATION_TIMER, worker.id))]
        return [StopTimer((IDLE_TIMER, worker.id))] if worker.idle else []

    def _allocated(self, worker: Worker, host: str, at_ms: int) -> list[WorkerCommand]:
        worker.host = worker.host or host
        if worker.state is not WorkerState.REQUESTED:
            return []
        if self._failures.bad_node(host, at_ms) and self._node_rejections < NODE_REJECTIONS_MAX:
            self._node_rejections += 1
            return self._release(worker, f"several TaskManagers failed on {host}")
        self._node_rejections = 0
        worker.enter(WorkerState.ALLOCATED)
        timeout_ms = self.settings.registration_timeout_ms
        return [StartTimer((REGISTRATION_TIMER, worker.id), timeout_ms), *self._placed(worker)]

    def _placed(self, worker: Worker) -> list[WorkerCommand]:
        """Count a spare whose host has just become known toward the limit of the search."""
        worker.is_misplaced = worker.is_spare and worker.host in self._relocation.hosts
        if not worker.is_spare or self._misplaced >= MISPLACED_MAX:
            return []
        self._misplaced = self._misplaced + 1 if worker.is_misplaced else 0
        is_futile = self._misplaced == MISPLACED_MAX
        return [StartTimer(SEARCH_TIMER, SEARCH_PAUSE_MS)] if is_futile else []

    def _registered(self, worker: Worker) -> list[WorkerCommand]:
        if worker.state is WorkerState.REGISTERED:
            return []  # the TaskManager has replaced a broken connection
        commands = self._placed(worker) if worker.state is WorkerState.REQUESTED else []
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
        self._failures.add(worker.host, f"{location}: {with_memory_remedy(reason)}", at_ms)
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
        if event.key == SEARCH_TIMER:
            self._misplaced = 0
            return []
        if event.key == BACKOFF_TIMER:
            self._is_backing_off = False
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
        workers than `settings.minimum`, or too few slots for a relocation. Its idle timer is then
        restarted.
        """
        relocation = self._relocation
        is_destination = (
            relocation.slots > 0
            and worker.host not in relocation.hosts
            and relocation.free - self.settings.slots < relocation.slots
        )
        if self._missing or is_destination or self._below_minimum() >= 0:
            return [self._idle_timer(worker)]
        seconds = self.settings.idle_timeout_ms / 1000
        reason = f"idle for {seconds:g} s (resourcemanager.taskmanager-timeout)"
        return self._release(worker, reason)


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
