"""Tests for merging the profiles of a job's slots into one flame graph."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from flowyarn_engine.rest.profile_responses import flame_graph
from flowyarn_engine.rpc import control_pb2 as pb

MAP = SimpleNamespace(id="m", name="Map", parallelism=2)
JOB: Any = SimpleNamespace(name="prices", vertices=(MAP,))

PARSE = pb.CodeLine(function="parse", file="job.py", line=12)
LOADS = pb.CodeLine(function="loads", file="json/__init__.py", owner=pb.LIBRARY)


def stack(lines: list[int], wall_ms: float, **other: Any) -> pb.Stack:
    return pb.Stack(lines=lines, wall_ms=wall_ms, cpu_ms=wall_ms / 2, **other)


FIRST = pb.Profiled(
    lines=[PARSE, LOADS],
    stacks=[
        stack([0, 1], 60, vertex_id="m"),
        stack([0], 20, vertex_id="m"),
        stack([1], 0.01, vertex_id="m"),
        stack([1], 10, thread="mine"),
    ],
)
SECOND = pb.Profiled(lines=[PARSE], stacks=[stack([0], 10, vertex_id="m", subtask_index=1)])


def test_flame_graph_groups_call_stacks_by_vertex_and_subtask() -> None:
    root = flame_graph(JOB, [FIRST, SECOND], None)
    assert (root["name"], root["time"], root["cpu"]) == ("prices", 100.0, 50.0)
    of_map, others = root["children"]
    assert (of_map["name"], of_map["time"]) == ("Map", 90.0)
    assert [child["name"] for child in of_map["children"]] == ["subtask 0", "subtask 1"]
    [parse] = of_map["children"][0]["children"]  # negligible stacks are omitted
    [loads] = parse.pop("children")
    assert parse == {
        **{"name": "parse", "file": "job.py", "line": 12, "owner": "user"},
        **{"time": 80.0, "cpu": 40.0},
    }
    assert (loads["name"], loads["owner"], loads["time"]) == ("loads", "library", 60.0)
    assert (others["name"], others["children"][0]["name"]) == ("other threads", "mine")


def test_flame_graph_filters_by_vertex() -> None:
    assert [child["name"] for child in flame_graph(JOB, [FIRST], "m")["children"]] == ["Map"]
    assert flame_graph(JOB, [FIRST], "x")["children"] == []
