"""A job's profile as a tree: its vertices, their subtasks, and what these call."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from typing import Any, Final

from msgspec import Struct, field

from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.rpc import control_pb2 as pb

Json = dict[str, Any]

#: A call that takes a smaller part of the whole time is not shown; its time still counts for its
#: callers.
SHARE_MIN: Final = 0.001


class _Node(Struct):
    """A part of the tree; `label` is what is told of it beside its times."""

    label: Json
    wall_ms: float = 0.0
    cpu_ms: float = 0.0
    children: dict[Hashable, _Node] = field(default_factory=dict)

    def told(self, least_ms: float) -> Json:
        parts = sorted(self.children.values(), key=lambda child: child.wall_ms, reverse=True)
        return {
            **self.label,
            "time": round(self.wall_ms, 1),
            "cpu": round(self.cpu_ms, 1),
            "children": [part.told(least_ms) for part in parts if part.wall_ms >= least_ms],
        }


def flame_graph(job: JobView, answers: Iterable[pb.Profiled], vertex_id: str | None) -> Json:
    """The tree of what slots have told of a job, of one vertex, or of all and the other threads.

    Each node has a `name`, the `time` that went there, and how much of it was `cpu` time (ms): the
    rest was waiting. A call has its `owner` (user, library or flowyarn) and `file`, too; one of the
    user's also the `line` where it was.
    """
    root = _Node({"name": job.name})
    vertices = {vertex.id: vertex for vertex in job.vertices}
    for answer in answers:
        for stack in answer.stacks:
            if vertex_id not in (None, stack.vertex_id):
                continue
            vertex = vertices.get(stack.vertex_id)
            part = f"subtask {stack.subtask_index + 1}/{vertex.parallelism}" if vertex else ""
            way: list[tuple[Hashable, Json]] = [
                (stack.vertex_id, {"name": vertex.name if vertex else "other threads"}),
                (part or stack.thread, {"name": part or stack.thread}),
                *_calls(answer, stack),
            ]
            node = root
            _spend(node, stack)
            for key, label in way:
                node = node.children.setdefault(key, _Node(label))
                _spend(node, stack)
    return root.told(root.wall_ms * SHARE_MIN)


def _spend(node: _Node, stack: pb.Stack) -> None:
    node.wall_ms += stack.wall_ms
    node.cpu_ms += stack.cpu_ms


def _calls(answer: pb.Profiled, stack: pb.Stack) -> Iterator[tuple[Hashable, Json]]:
    for index in stack.lines:
        one = answer.lines[index]
        label: Json = {"name": one.function, "file": one.file}
        if one.line:
            label["line"] = one.line
        label["owner"] = pb.CodeOwner.Name(one.owner).lower()
        yield (one.file, one.function, one.line), label
