"""Tests that the connector checks detect common bugs and pass the guide's connector."""

from __future__ import annotations

import re
import runpy
import tomllib
from pathlib import Path
from typing import Any

import pytest

from flowyarn.io.base import Sink, SinkWriter
from flowyarn.io.number_seq import NumberSequenceSource, _NumberReader
from flowyarn.table import connectors
from flowyarn.testing import check_sink, check_source

GUIDE = Path(__file__).parents[4] / "docs" / "guides" / "writing-a-connector.md"


class ReadNotGiven(_NumberReader):
    """A faulty reader that snapshots its read position instead of its emitted position."""

    def snapshot_state(self, checkpoint_id: int) -> Any:
        for one in self._open:
            if one.block is not None:
                one.emitted = len(one.block.batch)
        return super().snapshot_state(checkpoint_id)


class Forgetful(NumberSequenceSource):
    def create_reader(self, context: Any) -> Any:
        return ReadNotGiven(context)


class Late(Sink, SinkWriter):
    """A faulty sink that ignores checkpoints and writes its buffer only at the end of input."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def create_writer(self, context: Any, recovered: Any = ()) -> SinkWriter:
        writer = Late(self.path)
        writer.waiting = []
        return writer

    def write(self, value: Any, context: Any) -> None:
        self.waiting.append(value)

    def flush(self, end_of_input: bool) -> None:
        if end_of_input:
            with open(self.path, "a") as file:
                file.writelines(f"{one}\n" for one in self.waiting)


def lines(path: Path) -> list[int]:
    return [int(line) for line in path.read_text().split()]


def test_source_checker_detects_a_source_that_loses_records() -> None:
    with pytest.raises(AssertionError, match=r"lost \d+ \("):
        for seed in range(5):
            check_source(Forgetful(1, 200), range(1, 201), seed)


def test_sink_checker_detects_a_sink_that_does_not_flush_at_checkpoints(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"lost \d+ \("):
        for seed in range(5):
            path = tmp_path / str(seed)
            check_sink(Late(path), range(100), lambda path=path: lines(path), seed)


def test_connector_guide_example_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = re.findall(r'```\w+ title="(.*?)"\n(.*?)```', GUIDE.read_text(), re.S)
    for name, text in blocks:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text.replace("/tmp/mail", str(tmp_path)))
    project = tomllib.loads((tmp_path / "pyproject.toml").read_text())["project"]
    info = tmp_path / "flowyarn_mail-0.1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: {project['name']}\nVersion: {project['version']}\n")
    lines = [
        f"[{group}]\n{name} = {place}\n"
        for group, entries in project["entry-points"].items()
        for name, place in entries.items()
    ]
    (info / "entry_points.txt").write_text("".join(lines))
    monkeypatch.syspath_prepend(tmp_path)

    inbox, urgent = tmp_path / "inbox", tmp_path / "urgent"
    inbox.mkdir()
    urgent.mkdir()
    test = runpy.run_path(str(tmp_path / "tests" / "test_mail.py"))["test_no_mail_is_lost"]
    for seed in range(5):
        directory = tmp_path / str(seed)
        directory.mkdir()
        test(directory, seed)
    (inbox / "0.mbox").write_text(
        "From a\nTo: b\nSubject: Now!\n\nFrom a\nTo: b\nSubject: Soon\n\n"
    )
    runpy.run_path(str(tmp_path / "job.py"))
    assert re.findall("subject: .*", (urgent / "0.mbox").read_text()) == ["subject: Now!"]
    connectors._connector.cache_clear()
