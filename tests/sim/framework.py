"""A simulated resource framework (YARN) whose containers may be late, crash or never start.

About 40% of the simulations use a framework, and the others use standalone TaskManagers. The
driver's I/O layer is simulated too. It reports container events, except for released containers.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings

if TYPE_CHECKING:
    from tests.sim.simulation import World
    from tests.sim.task_manager import TaskManager

HOSTS = ("node0", "node1", "node2")
FAVORITE_CONTAINERS = 6
REGISTRATION_TIMEOUT_MS = 4_000
IDLE_TIMEOUT_MS = 3_000
RETRY_INTERVAL_MS = 1_500


@dataclass(eq=False)
class Container:
    """The actual state of a worker's container."""

    worker_id: str
    request: working.RequestWorker
    host: str = ""
    manager: TaskManager | None = None
    released: bool = False
    over: bool = False


class Framework:
    """The resource framework that starts the TaskManagers of a simulation."""

    def __init__(self, world: World) -> None:
        rng = world.rng
        self.world = world
        #: Whether every requested TaskManager starts in time.
        self.calm = rng.random() < 0.4
        #: The host on which containers crash during startup while faults are enabled.
        self.broken_host = rng.choice((None, "node1"))
        self.containers: dict[str, Container] = {}
        self.settings = _settings(rng)
        self.hosts: tuple[str, ...] = HOSTS
        #: Whether a spare waits for a host that is not avoided, as on Kubernetes.
        self.has_affinity = False
        #: The host that receives all containers until it runs `FAVORITE_CONTAINERS` of them.
        self.favorite = ""

    # ---------------------------------------------------------------------- commands to the driver

    def request(self, command: working.RequestWorker) -> None:
        """Request a container."""
        container = self.containers[command.worker_id] = Container(command.worker_id, command)
        rng, world = self.world.rng, self.world
        delay = rng.randrange(20, 2_000)
        if world.faulty() and not self.calm:
            fate = rng.random()
            if fate < 0.1:  # The queue is full.
                delay = rng.randrange(5_000, 40_000)
            elif fate < 0.15:  # The request is rejected, but the container may still start.
                world.later(rng.randrange(1, 500), self.end, container, "refused")
                if rng.random() < 0.5:
                    world.later(delay, self.start, container)
                return
        world.later(delay, self.allocate, container)

    def release(self, command: working.ReleaseWorker) -> None:
        """Release a container, or cancel the request for it."""
        container = self.containers[command.worker_id]
        container.released = True
        self.world.later(self.world.rng.randrange(1, 2_000), self.kill, container)

    # ------------------------------------------------------------------------- container lifecycle

    def allocate(self, container: Container) -> None:
        """Fulfill a container request."""
        rng, world = self.world.rng, self.world
        if container.over or (container.released and rng.random() < 0.8):
            return  # Otherwise, the allocation was already in progress.
        container.host = self.place(container.request)
        if not container.host:
            world.post(working.WorkersWait("no node matches the pod's affinity"))
            return
        event_type = working.WorkerAllocated
        told_ms = rng.randrange(1, 1_000)  # The driver polls periodically.
        world.later(told_ms, self.report_allocation, container, event_type)
        young = world.faulty() and not self.calm
        if young and (container.host == self.broken_host or rng.random() < 0.1):
            world.later(rng.randrange(1, 2_000), self.end, container, "exit code 1")
        elif young and rng.random() < 0.1:  # The container hangs and may start too late.
            if rng.random() < 0.7:
                late_ms = rng.randrange(REGISTRATION_TIMEOUT_MS, 3 * REGISTRATION_TIMEOUT_MS)
                world.later(late_ms, self.start, container)
        else:
            world.later(rng.randrange(1, 1_500), self.start, container)

    def place(self, request: working.RequestWorker) -> str:
        """Return the host for a container, or "" if it cannot be scheduled."""
        hosts = list(self.hosts)
        if self.has_affinity:
            hosts = [host for host in hosts if host not in request.avoided]
            hosts = hosts or ([] if request.is_spare else list(self.hosts))
        used = sum(c.host == self.favorite and not c.over for c in self.containers.values())
        if self.favorite in hosts and used < FAVORITE_CONTAINERS:
            return self.favorite
        hosts = [host for host in hosts if host != self.favorite] or hosts
        return self.world.rng.choice(hosts) if hosts else ""

    def report_allocation(
        self, container: Container, event_type: type[working.WorkerAllocated]
    ) -> None:
        """Report an allocated container to the JobManager."""
        if not (container.over or container.released):
            event = event_type(container.worker_id, container.host, self.world.now)
            self.world.post(event)

    def start(self, container: Container) -> None:
        """Start the TaskManager process in a container."""
        if container.over and container.host:
            return
        container.manager = self.world.start_worker(container.worker_id, container.host or HOSTS[0])
        container.over = False

    def end(self, container: Container, reason: str) -> None:
        """Simulate a container's exit, which the driver reports unless it was released."""
        if container.over:
            return
        container.over = True
        if container.manager is not None and container.manager.alive:
            container.manager.crash_connected()
        if not container.released:
            delay = self.world.rng.randrange(1, 1_500)
            self.world.later(delay, self.report_exit, container, reason)

    def report_exit(self, container: Container, reason: str) -> None:
        """Report a container's exit to the JobManager."""
        if not container.released:
            self.world.properties.workers.ended(container.worker_id)
            event = working.WorkerEnded(container.worker_id, reason, self.world.now)
            self.world.post(event)

    def manager_ended(self, manager: TaskManager, reason: str) -> None:
        """End the container of a TaskManager whose process has exited."""
        container = self.containers[manager.name]
        if container.manager is manager:
            self.end(container, reason)

    def kill(self, container: Container) -> None:
        """Kill a released container."""
        container.over = True
        if container.manager is not None and container.manager.alive:
            container.manager.crash_connected()


def _settings(rng: Random) -> WorkerSettings:
    slots = rng.randrange(1, 4)
    return WorkerSettings(
        slots=slots,
        minimum=rng.choice((0, 0, 1, 2)),
        slots_max=rng.choice((None, None, slots, slots * 2, slots * 3 + 1)),
        registration_timeout_ms=REGISTRATION_TIMEOUT_MS,
        idle_timeout_ms=IDLE_TIMEOUT_MS,
        failures_per_minute=rng.choice((3, 6)),
        retry_interval_ms=RETRY_INTERVAL_MS,
        prefix="w",
    )
