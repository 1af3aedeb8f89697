"""Tests for bounded replay, which lets several jobs read the same files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from flowyarn.common import Duration
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.io.base import Boundedness
from flowyarn.testing import check_source


def test_bounded_copy_of_a_continuous_file_source_ignores_files_added_later(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("1\n2\n")
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(tmp_path))
    endless = source.monitor_continuously(Duration.of_millis(1)).build()
    ends: dict[str, Any] = {}
    first = endless.bounded_replay(ends)
    (tmp_path / "b").write_text("3\n")
    for replay in (first, endless.bounded_replay(ends)):
        assert replay.boundedness is Boundedness.BOUNDED
        check_source(replay, ["1", "2"])
    check_source(endless.bounded_replay({}), ["1", "2", "3"])
