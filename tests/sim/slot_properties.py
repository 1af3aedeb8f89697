"""TaskManager invariants for managing slots and reporting their state."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager import slots as core
from tests.sim.properties import require

if TYPE_CHECKING:
    from tests.sim.simulation import World
    from tests.sim.task_manager import Slot, TaskManager


class SlotProperties:
    """Checker of the slot state machines of all TaskManagers in a simulation."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.jobs: dict[str, str] = {}
        self.offered: set[str] = set()
        self.given_back: set[str] = set()
        self.ended: set[str] = set()

    def heard(
        self, manager: TaskManager, event: core.Event, commands: Sequence[core.Command]
    ) -> None:
        """Record released slots, and check that messages from a deposed leader are ignored."""
        if isinstance(event, core.ReleaseAll):
            self.given_back |= manager.slots.keys()
        elif isinstance(event, core.Received) and event.message.epoch != _epoch(manager):
            require(not commands, f"{manager.name} acted on a message from a deposed leader")
        elif isinstance(event, core.Received) and event.message.HasField("free_slot"):
            self.given_back.add(event.message.free_slot.allocation_id)

    def deployed(self, slot: Slot) -> None:
        """Check that tasks are deployed to a slot's process only once, or after finished tasks."""
        is_staged = self.world.jobs[slot.job_id].graph.shuffle_directory
        tasks = [task for task in slot.tasks.values() if not is_staged or task.state != pb.FINISHED]
        require(not tasks, f"{slot.slot_id} was reused, but a restart requires new processes")

    def saw(self, manager: TaskManager, command: core.Command) -> None:
        """Check a command from a TaskManager's state machine."""
        if isinstance(command, core.StartProcess):
            self.jobs[command.allocation_id] = command.job.job_id
            twins = [slot for slot in manager.slots.values() if slot.index == command.index]
            require(not twins, f"slot {command.index} of {manager.name} started a second process")
        elif isinstance(command, core.KillProcess):
            slot = manager.slots[command.allocation_id]
            completing = any(task.completes and task.alive for task in slot.tasks.values())
            hanging = any(task.hangs for task in slot.tasks.values())
            require(
                hanging or not completing, f"{slot.slot_id} was killed while completing results"
            )
        elif isinstance(command, core.Send):
            self.check_message(manager, command.message)

    def check_message(self, manager: TaskManager, message: pb.ToJobManager) -> None:
        """Check a message that a TaskManager sends to the JobManager."""
        match message.WhichOneof("message"):
            case "register":
                require(
                    not manager.slots,
                    f"{manager.name} registered while its slots were still running",
                )
            case "slot_allocated":
                offer = message.slot_allocated.offer
                require(offer.slot_id not in self.offered, f"{offer.slot_id} was offered twice")
                self.offered.add(offer.slot_id)
                self.wanted(offer.allocation_id)
            case "slot_lost" if not message.slot_lost.expected:
                lost = message.slot_lost
                full = lost.reason.error_class == "NoResourceError"
                require(not full, f"{manager.name} received a slot request but has no free slot")
                self.world.cause(self.jobs[lost.allocation_id], lost.reason)
            case "task_state":
                state = message.task_state.state
                self.wanted(self.world.tasks[state.attempt.id].slot.allocation_id)
                if state.state in (pb.FINISHED, pb.CANCELED, pb.FAILED):
                    attempt_id = state.attempt.id
                    require(
                        attempt_id not in self.ended,
                        f"{attempt_id} reported a terminal state twice",
                    )
                    self.ended.add(attempt_id)

    def wanted(self, allocation_id: str) -> None:
        """Check that a slot that sends a message has not been released."""
        require(
            allocation_id not in self.given_back,
            f"{allocation_id} sent a message after it was released",
        )


def _epoch(manager: TaskManager) -> str:
    """Return the epoch of the JobManager to which a TaskManager is connected."""
    assert manager.connection is not None
    return manager.connection.epoch
