"""The last hour of a job's metrics, sampled at least 20 seconds apart, for charts.

For each vertex, a point holds the input records per second and the highest busy and backpressured
time ratios among its subtasks.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from msgspec import Struct

from flowyarn_engine.jobmanager.jobmaster.diagnosis import SIZE_EVERY_MS, SIZES
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionJobVertex

#: `SPAN_MS` is the length of the recorded history. `STEP_MS` is the minimum interval between two
#: samples. Both are in milliseconds.
SPAN_MS: Final = 3_600_000
STEP_MS: Final = 20_000


class VertexPoint(Struct, frozen=True):
    """The input rate and the busy and backpressured ratios of a vertex at one point in time."""

    records: float
    busy: float
    pressed: float


class Point(Struct, frozen=True):
    """The metrics of a job at one point in time, by vertex ID."""

    at_ms: int
    vertices: dict[str, VertexPoint]


class Trend:
    """The recent metric history of a job.

    Attributes:
        points: The samples of the last hour, oldest first.
        state_bytes: The state sizes of the last day, sampled every `SIZE_EVERY_MS`.
    """

    def __init__(self) -> None:
        self.points: deque[Point] = deque(maxlen=SPAN_MS // STEP_MS)
        self.state_bytes: deque[int] = deque(maxlen=SIZES)
        self._size_due_ms = 0

    def add_size(self, state_bytes: int, now_ms: int) -> None:
        """Record the job's state size, at most once per `SIZE_EVERY_MS`."""
        if now_ms >= self._size_due_ms:
            self.state_bytes.append(state_bytes)
            self._size_due_ms = now_ms + SIZE_EVERY_MS

    def add(self, executions: ExecutionGraph, now_ms: int) -> None:
        """Record a sample of each vertex's metrics, at most once per `STEP_MS`."""
        if self.points and now_ms - self.points[-1].at_ms < STEP_MS:
            return
        vertex_points = {vertex.id: _point(vertex) for vertex in executions.vertices.values()}
        self.points.append(Point(now_ms, vertex_points))


def _point(vertex: ExecutionJobVertex) -> VertexPoint:
    """Aggregate the latest one-minute rates of a vertex's live subtasks."""
    alive = [subtask.current.values for subtask in vertex.subtasks if subtask.current.state.alive]

    def worst(name: str) -> float:
        return min(max((metrics.get(name, 0.0) for metrics in alive), default=0.0) / 1000, 1.0)

    records = sum(metrics.get("numRecordsInPerSecond", 0.0) for metrics in alive)
    return VertexPoint(records, worst("busyTimeMsPerSecond"), worst("backPressuredTimeMsPerSecond"))
