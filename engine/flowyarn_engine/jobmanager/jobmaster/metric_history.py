"""The last hour of a job, for its charts: a point with every other heartbeat or so.

Of each vertex it has the records that came in a second, and the shares of time in which its worst
subtask was busy and waited for room.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from msgspec import Struct

from flowyarn_engine.jobmanager.jobmaster.diagnosis import SIZE_EVERY_MS, SIZES
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionJobVertex

#: The length of the recorded history, and the least distance of two points in it (ms).
SPAN_MS: Final = 3_600_000
STEP_MS: Final = 20_000


class VertexPoint(Struct, frozen=True):
    """What a vertex did at one moment."""

    records: float
    busy: float
    pressed: float


class Point(Struct, frozen=True):
    """What a job did at one moment, by vertex."""

    at_ms: int
    vertices: dict[str, VertexPoint]


class Trend:
    """What a job did lately.

    Attributes:
        points: its last hour, the newest last.
        state_bytes: how large its state was, every SIZE_EVERY_MS of the last day.
    """

    def __init__(self) -> None:
        self.points: deque[Point] = deque(maxlen=SPAN_MS // STEP_MS)
        self.state_bytes: deque[int] = deque(maxlen=SIZES)
        self._size_due_ms = 0

    def add_size(self, state_bytes: int, now_ms: int) -> None:
        """Note how large the job's state is, unless that was done lately."""
        if now_ms >= self._size_due_ms:
            self.state_bytes.append(state_bytes)
            self._size_due_ms = now_ms + SIZE_EVERY_MS

    def add(self, executions: ExecutionGraph, now_ms: int) -> None:
        """Take a point, unless the last one is too new."""
        if self.points and now_ms - self.points[-1].at_ms < STEP_MS:
            return
        now = {vertex.id: _point(vertex) for vertex in executions.vertices.values()}
        self.points.append(Point(now_ms, now))


def _point(vertex: ExecutionJobVertex) -> VertexPoint:
    """Of the newest rates, which are those of a minute."""
    alive = [subtask.current.values for subtask in vertex.subtasks if subtask.current.state.alive]

    def worst(name: str) -> float:
        return min(max((one.get(name, 0.0) for one in alive), default=0.0) / 1000, 1.0)

    records = sum(one.get("numRecordsInPerSecond", 0.0) for one in alive)
    return VertexPoint(records, worst("busyTimeMsPerSecond"), worst("backPressuredTimeMsPerSecond"))
