"""Tests that the connector checks detect common bugs and pass the documented connector."""

from __future__ import annotations

import runpy
import tomllib
from pathlib import Path
from typing import Any

import pytest
from doc_pages import DOCS, blocks_of, run_page

from flowyarn.io.base import Sink, SinkWriter
from flowyarn.io.number_seq import NumberSequenceSource, _NumberReader
from flowyarn.testing import check_sink, check_source

PAGE = DOCS / "connectors" / "custom.md"


class ReadNotGiven(_NumberReader):
    """A faulty reader that snapshots its read position instead of its emitted position."""

    def snapshot_state(self, checkpoint_id: int) -> Any:
        for split in self._open:
            if split.block is not None:
                split.emitted = len(split.block.batch)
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
                file.writelines(f"{record}\n" for record in self.waiting)


def lines(path: Path) -> list[int]:
    return [int(line) for line in path.read_text().split()]


def test_source_checker_detects_a_source_that_loses_records() -> None:
    with pytest.raises(AssertionError, match=r"lost \d+ \("):
        for seed in range(5):
            check_source(Forgetful(1, 200), range(1, 201), seed)


def test_source_checker_detects_a_reader_that_does_not_report_pending_splits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_NumberReader, "pending_splits", lambda self: [])
    with pytest.raises(AssertionError, match="idle timeout would make unread records late"):
        check_source(NumberSequenceSource(1, 200), range(1, 201))


def test_sink_checker_detects_a_sink_that_does_not_flush_at_checkpoints(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"lost \d+ \("):
        for seed in range(5):
            path = tmp_path / str(seed)
            check_sink(Late(path), range(100), lambda path=path: lines(path), seed)


@pytest.fixture
def package(tmp_path: Path) -> Path:
    """Write the files of the page's package, with the metadata that pip would install."""
    for block in blocks_of(PAGE):
        if block.is_file:
            (tmp_path / block.title).parent.mkdir(exist_ok=True)
            (tmp_path / block.title).write_text(block.text)
    project = tomllib.loads((tmp_path / "pyproject.toml").read_text())["project"]
    info = tmp_path / "flowyarn_lines-0.1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: {project['name']}\nVersion: {project['version']}\n")
    sections = [
        f"[{group}]\n{name} = {target}\n"
        for group, entries in project["entry-points"].items()
        for name, target in entries.items()
    ]
    (info / "entry_points.txt").write_text("".join(sections))
    return tmp_path


@pytest.mark.slow
def test_documented_connector_passes_its_checks(
    package: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(package)
    tests = runpy.run_path(str(package / "tests" / "test_lines.py"))
    for seed in range(5):
        directory = package / str(seed)
        directory.mkdir()
        tests["test_lines_are_written_and_read_exactly_once"](directory, seed)


@pytest.mark.extended
def test_documented_connector_and_format_work_in_sql(package: Path) -> None:
    run_page(PAGE, package, available=["flowyarn-lines"])
