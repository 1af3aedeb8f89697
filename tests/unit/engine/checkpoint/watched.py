"""A test helper that connects a real checkpoint coordinator to a checkpoint history."""

from __future__ import annotations

from types import SimpleNamespace

from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator, CheckpointSettings
from flowyarn_engine.checkpoint.history import CheckpointHistory, CheckpointRecord
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.rpc.control_pb2 import CheckpointStatistics

#: The tasks of the graph "source*1 -HASH-> map*2".
TASKS = {"s": "Source (1/1)", "m1": "Map (1/2)", "m2": "Map (2/2)"}


class WatchedJob:
    """A job that starts at time 0 and checkpoints every second.

    Checkpoint IDs start at 1, and the checkpoint timeout is 500 ms.
    """

    def __init__(self, history_size: int = 10, retained: int = 1) -> None:
        self.schedule = CheckpointSettings(1000, 500, tolerable_failures=100)
        self.core = CheckpointCoordinator("job", self.schedule, first_id=1)
        self.history = CheckpointHistory(history_size, retained)
        self.hear(msg.Started(TASKS, ("s",), {"c": "Files"}, 0, (1, 2)))

    def hear(self, *events: msg.Event) -> CheckpointRecord | None:
        """Handle the events and return the checkpoint that is then in progress, if any."""
        for event in events:
            self.history.observe(event, self.core.handle(event))
        return self.history.in_progress

    def begin(self, checkpoint_id: int, at_ms: int) -> None:
        """Start a due checkpoint and advance it until only task acknowledgments are missing."""
        self.hear(msg.TimerFired(at_ms), msg.DirectoryCreated(checkpoint_id))
        self.hear(msg.CoordinatorSnapshot(checkpoint_id, "c", b""))

    def acknowledge(self, checkpoint_id: int, *tasks: str, at_ms: int) -> None:
        """Acknowledge a checkpoint for `tasks`, each with 10 bytes of state."""
        statistics = CheckpointStatistics(
            state_bytes=10, alignment_ms=1, sync_ms=2, async_ms=3, start_delay_ms=4
        )
        part = msg.TaskAcknowledgement(TaskSnapshot(), statistics)
        self.hear(*(msg.Acknowledged(checkpoint_id, task, part, at_ms) for task in tasks))

    def checkpoint(self, checkpoint_id: int, at_ms: int) -> None:
        """Take a due checkpoint that is acknowledged after 100 ms and completes after 300 ms."""
        self.begin(checkpoint_id, at_ms)
        self.acknowledge(checkpoint_id, *TASKS, at_ms=at_ms + 100)
        self.hear(msg.Published(checkpoint_id, at_ms + 300))

    def checkpoints(self) -> SimpleNamespace:
        """Return a stub for the `checkpoints` attribute of the job master."""
        settings = SimpleNamespace(
            schedule=self.schedule,
            exactly_once=True,
            retention=ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION,
            shared=True,
            directory="/checkpoints/job",
        )
        return SimpleNamespace(history=self.history, settings=settings)
