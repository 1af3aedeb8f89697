"""Reading of pytest's JUnit reports, and the table of the time per test file."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal
from xml.etree import ElementTree


@dataclass(frozen=True)
class Case:
    """The result of one test.

    Attributes:
        file: The path of the test's file, relative to its project.
        duration_s: The wall time, including the fixtures that the test was the first to use.
        properties: The names and values in the test's `user_properties`.
    """

    file: str
    name: str
    outcome: Literal["passed", "failed", "skipped"]
    duration_s: float
    skip_reason: str
    properties: tuple[tuple[str, str], ...]


def read_cases(report: Path) -> Iterator[Case]:
    """Yield the finished tests of a JUnit report."""
    for element in ElementTree.parse(report).iter("testcase"):
        skipped, skip_reason = element.find("skipped"), ""
        outcome: Literal["passed", "failed", "skipped"]
        if element.find("failure") is not None or element.find("error") is not None:
            outcome = "failed"
        elif skipped is not None and skipped.get("type") != "pytest.xfail":
            outcome, skip_reason = "skipped", skipped.get("message", "")
        elif element.get("name"):
            outcome = "passed"
        else:  # an unfinished test has no name
            continue
        # xdist appends the test's group to its name.
        name = re.sub(r"@\w+$", "", element.get("name", ""))
        # A module that cannot be imported has no class name, and is reported as the test's name.
        module = re.sub(r"\.Test\w*$", "", element.get("classname") or name)
        properties = tuple((p.attrib["name"], p.attrib["value"]) for p in element.iter("property"))
        duration_s = float(element.get("time", 0))
        file = module.replace(".", "/") + ".py"
        yield Case(file, name, outcome, duration_s, skip_reason, properties)


def time_table(cases_by_stage: Mapping[str, Iterable[Case]]) -> list[str]:
    """Return a header and one line per test file, with the slowest file first."""
    durations_s: dict[tuple[str, str], list[float]] = defaultdict(list)
    for stage, cases in cases_by_stage.items():
        for case in cases:
            durations_s[stage, case.file].append(case.duration_s)
    slowest_first = sorted(durations_s.items(), key=lambda entry: -sum(entry[1]))
    return [f"{'seconds':>9}{'tests':>7}  {'stage':<21}file"] + [
        f"{sum(seconds):>9.1f}{len(seconds):>7}  {stage:<21}{file}"
        for (stage, file), seconds in slowest_first
    ]
