"""Exactly-once tests of checkpointed file sinks that are killed at arbitrary points."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from flowyarn.common.serialization import Encoder
from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import BucketAssigner, RollingPolicy
from flowyarn.io.base import Sink
from flowyarn.io.text_sinks import TextFileSink
from flowyarn.testing.sinks import SinkRun

RECORDS = 100


def to_parts(directory: Path, rng: Random) -> Sink:
    size, age_ms = rng.choice((1, 20, 10_000)), rng.choice((30, 10_000))
    builder = FileSink.for_row_format(str(directory / "out"), Encoder.simple_string_encoder())
    builder.with_rolling_policy(RollingPolicy.default_rolling_policy(size, age_ms, age_ms))
    builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
    return builder.build()


def to_text(directory: Path, rng: Random) -> Sink:
    return TextFileSink(str(directory / "out"), overwrite=rng.random() < 0.5)


@pytest.mark.extended(except_for=["to_parts-True-*", "to_parts-False-0"])
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("bounded", [True, False])
@pytest.mark.parametrize("make", [to_parts, to_text])
def test_file_sink_writes_each_record_exactly_once(
    make: Any, bounded: bool, seed: int, tmp_path: Path
) -> None:
    rng = Random(seed)
    job = SinkRun(make(tmp_path, rng), range(RECORDS), rng, bounded=bounded)
    try:
        job.run()
        files = [path for path in tmp_path.rglob("*") if path.is_file()]
        hidden = [path.name for path in files if path.name.startswith(".")]
        if make is to_text:  # earlier jobs need their hidden files to remain restorable
            hidden = [name for name in hidden if f".job{job.jobs}-" in name]
        assert not hidden
        seen = [path for path in files if not path.name.startswith(".")]
        written: dict[str, Counter[str]] = {}
        for path in seen:
            # A job does not modify the previous job's in-progress file, which may contain records
            # written after the restored checkpoint.
            of_job = re.search(r"/out\.\d+-(job\d+)", str(path)) if make is to_text else None
            lines = written.setdefault(of_job[1] if of_job else "job0", Counter())
            lines.update(path.read_text().split())
        assert {number for lines in written.values() for number in lines} == set(
            map(str, range(RECORDS))
        )
        assert all(count == 1 for lines in written.values() for count in lines.values())
    finally:
        job.close()
