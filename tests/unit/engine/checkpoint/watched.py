"""A job whose checkpoints are watched: the real core, and the history behind it."""

from __future__ import annotations

from types import SimpleNamespace

from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator, CheckpointSettings
from flowyarn_engine.checkpoint.history import CheckpointHistory, CheckpointRecord
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.rpc.control_pb2 import CheckpointStatistics

#: Of the graph "source*1 -HASH-> map*2".
TASKS = {"s": "Source (1/1)", "m1": "Map (1/2)", "m2": "Map (2/2)"}


class WatchedJob:
    """Started at 0, it takes a checkpoint every second, from id 1 on; each may take 500 ms."""

    def __init__(self, shown: int = 10, retained: int = 1) -> None:
        self.schedule = CheckpointSettings(1000, 500, tolerable_failures=100)
        self.core = CheckpointCoordinator("job", self.schedule, first_id=1)
        self.history = CheckpointHistory(shown, retained)
        self.hear(msg.Started(TASKS, ("s",), {"c": "Files"}, 0, (1, 2)))

    def hear(self, *events: msg.Event) -> CheckpointRecord | None:
        """The checkpoint that is under way then."""
        for event in events:
            self.history.observe(event, self.core.handle(event))
        return self.history.in_progress

    def begin(self, checkpoint_id: int, at_ms: int) -> None:
        """Let a checkpoint that is due begin: all but the tasks answer."""
        self.hear(msg.TimerFired(at_ms), msg.DirectoryCreated(checkpoint_id))
        self.hear(msg.CoordinatorSnapshot(checkpoint_id, "c", b""))

    def acknowledge(self, checkpoint_id: int, *tasks: str, at_ms: int) -> None:
        """Each task has 10 bytes of state."""
        statistics = CheckpointStatistics(
            state_bytes=10, alignment_ms=1, sync_ms=2, async_ms=3, start_delay_ms=4
        )
        part = msg.TaskAcknowledgement(TaskSnapshot(), statistics)
        self.hear(*(msg.Acknowledged(checkpoint_id, task, part, at_ms) for task in tasks))

    def checkpoint(self, checkpoint_id: int, at_ms: int) -> None:
        """Take one that is due: tasks answer after 100 ms, it is complete after 300."""
        self.begin(checkpoint_id, at_ms)
        self.acknowledge(checkpoint_id, *TASKS, at_ms=at_ms + 100)
        self.hear(msg.Published(checkpoint_id, at_ms + 300))

    def checkpoints(self) -> SimpleNamespace:
        """What its master would have as `checkpoints`."""
        settings = SimpleNamespace(
            schedule=self.schedule,
            exactly_once=True,
            retention=ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION,
            shared=True,
            directory="/checkpoints/job",
        )
        return SimpleNamespace(history=self.history, settings=settings)
