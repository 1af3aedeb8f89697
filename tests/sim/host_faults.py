"""A lasting fault of one host, of the network between two hosts, or of a record."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from flowyarn_engine.rpc import control_pb2 as pb

if TYPE_CHECKING:
    from tests.sim.simulation import World
    from tests.sim.task_manager import Task, TaskManager

#: "tasks" fail on the host, "slots" do not start there, its TaskManagers "crash" when they run a
#: task, or it declines "checkpoints". A "partition" separates two hosts. A "record" fails one
#: subtask on any host.
KINDS = ("tasks", "slots", "crash", "checkpoints", "partition", "record")
#: The time until a task notices a partition, which is `heartbeat.timeout`.
PARTITION_NOTICED_MS = 5_000


@dataclass
class HostFault:
    """A fault that lasts from the start of the simulation until `until_ms`."""

    world: World
    kind: str = ""
    hosts: tuple[str, ...] = ()
    until_ms: int = 0

    def affects(self, kind: str, host: str) -> bool:
        """Return whether a fault of this kind currently affects a host."""
        is_active = kind == self.kind and self.world.now < self.until_ms
        return is_active and (host in self.hosts or kind == "record")

    def task_started(self, task: Task) -> None:
        """Schedule the failure that the fault causes in a task that has begun to run."""
        world, manager = self.world, task.slot.manager
        if not self.affects(self.kind, manager.host):
            return
        delay_ms = world.rng.randrange(100, 1_000)
        is_first = task.subtask[1:] == (task.job.graph.vertices[0].id, 0)
        if self.kind == "tasks" or (self.kind == "record" and is_first):
            reason = pb.Failure(error_class="OSError", message=f"{task.id} failed", traceback="T")
            world.later(delay_ms, task.enter, pb.FAILED, reason)
        elif self.kind == "crash":
            world.later(delay_ms, self._crash, manager)
        elif self.kind == "partition":
            world.later(PARTITION_NOTICED_MS, self._notice_partition, task)

    def _crash(self, manager: TaskManager) -> None:
        world = self.world
        if manager.alive:
            manager.crash_connected()
            if world.framework is None:  # A service manager restarts the TaskManager.
                delay_ms = world.rng.randrange(100, 500)
                world.later(delay_ms, world.start_standalone, manager.slot_count, manager.host)

    def _notice_partition(self, task: Task) -> None:
        world, host = self.world, task.slot.manager.host
        for peer in world.producers_of(task) + world.consumers(task):
            if {host, peer.slot.manager.host} == set(self.hosts):
                world.break_data_connection(task, peer)
