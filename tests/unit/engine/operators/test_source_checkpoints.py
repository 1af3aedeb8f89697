"""Tests that built-in sources emit each record exactly once across checkpoints and failures."""

from __future__ import annotations

import random

import pytest

from flowyarn.common.time import Duration
from flowyarn.io.collection import CollectionSource
from flowyarn.io.file_source import FileSource, StreamFormat
from flowyarn.io.number_seq import NumberSequenceSource
from flowyarn.testing import check_source
from flowyarn.testing.sources import SourceRun


@pytest.mark.parametrize("seed", range(8))
def test_number_sequence_source_is_exactly_once(seed):
    check_source(NumberSequenceSource(0, 99), range(100), seed)


@pytest.mark.parametrize("seed", range(8))
def test_collection_source_is_exactly_once(seed):
    check_source(CollectionSource(range(100)), range(100), seed)


@pytest.mark.parametrize("seed", range(8))
def test_file_source_is_exactly_once(tmp_path, seed):
    for number in range(10):
        (tmp_path / str(number)).write_text("".join(f"{n}\n" for n in range(number, 100, 10)))
    lines = StreamFormat.text_line_format()
    source = FileSource.for_record_stream_format(lines, str(tmp_path)).build()
    check_source(source, map(str, range(100)), seed)


@pytest.mark.extended(except_for=["0"])
@pytest.mark.parametrize("seed", range(8))
def test_continuous_file_source_reads_new_files_exactly_once(tmp_path, seed):
    lines = StreamFormat.text_line_format()
    builder = FileSource.for_record_stream_format(lines, str(tmp_path))
    source = builder.monitor_continuously(Duration.of_millis(10)).build()

    def add(number):
        if number % 40 == 0:
            (tmp_path / str(number)).write_text(f"{number}\n{number + 1}\n")

    tmp_path.joinpath("empty").write_text("")
    run = SourceRun(source, random.Random(seed))
    run.steps(400, add)
    run.finish(20)
    expected = [number + more for number in range(0, 400, 40) for more in (0, 1)]
    assert sorted(map(int, run.records)) == expected
    assert not any(run.ended)
    run.close()
