"""Tests for rendering a profile as an SVG flame graph, folded stacks and a table."""

from __future__ import annotations

from typing import Any
from xml.etree import ElementTree

from flowyarn.tools import flame_graph

SVG = "{http://www.w3.org/2000/svg}"


def call(name: str, time: float, *children: Any, cpu: float | None = None, **more: Any) -> Any:
    cpu = time if cpu is None else cpu
    return {"name": name, "time": time, "cpu": cpu, "children": list(children), **more}


def of_user(name: str, line: int, time: float, *children: Any, cpu: float | None = None) -> Any:
    more = {"file": "job.py", "line": line, "owner": "user"}
    return call(name, time, *children, cpu=cpu, **more)


ENCODE = call("encode", 100, file="flowyarn/codec.py", owner="flowyarn")
LOADS = call("loads", 300, file="json/__init__.py", owner="library")
PROFILE = call(
    "a <b> & c;d",
    1000,
    of_user("parse", 41, 400, LOADS),
    of_user("parse", 42, 100),
    of_user("look up", 7, 400, cpu=0),
    ENCODE,
    cpu=600,
)


def test_profile_table_counts_time_in_callees_toward_the_calling_function() -> None:
    assert flame_graph.table(PROFILE).splitlines() == [
        " share  waits  function, at the line that took most",
        " 50.0%     0%  parse (job.py:41)",
        " 40.0%   100%  look up (job.py:7)",
        " 10.0%     0%  flowyarn itself",
    ]


def test_folded_stacks_include_milliseconds() -> None:
    job = "a <b> & c,d"
    assert flame_graph.folded(PROFILE).splitlines() == [
        f"{job};parse (job.py:41) 100",
        f"{job};parse (job.py:41);loads (json/__init__.py) 300",
        f"{job};parse (job.py:42) 100",
        f"{job};look up (job.py:7) 400",
        f"{job};encode (flowyarn/codec.py) 100",
    ]


def test_svg_frame_width_is_proportional_to_time() -> None:
    picture = ElementTree.fromstring(flame_graph.svg(PROFILE, 5000))
    [calls] = picture.findall(f"{SVG}svg")
    drawn = {call.findtext(f"{SVG}text"): call for call in calls}
    assert drawn["a <b> & c;d"].get("width") == "100.0000%"
    waits = drawn["look up (job.py:7)"]
    assert (waits.get("x"), waits.get("width")) == ("50.0000%", "40.0000%")
    title = waits.findtext(f"{SVG}rect/{SVG}title") or ""
    assert title.endswith("40.0% of the time, 100% of that waiting")
    assert drawn["loads (json/__init__.py)"].get("y") == "36"


def test_empty_profile_renders_in_all_formats() -> None:
    empty = call("job", 0)
    ElementTree.fromstring(flame_graph.svg(empty, 1000))
    assert flame_graph.folded(empty) == ""
    assert len(flame_graph.table(empty).splitlines()) == 1
