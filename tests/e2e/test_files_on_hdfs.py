"""Tests on a real HDFS for all file formats and for sinks with killed or unreachable writers."""

from __future__ import annotations

import pickle
import subprocess
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from file_format_cases import *  # noqa: F403
from hadoop import Hadoop

from flowyarn.common.serialization import Encoder
from flowyarn.datastream.connectors.file_system import BucketAssigner, FileSink
from flowyarn.io import filesystems as fs

# CI samples the formats, because test_file_formats.py runs the same cases on other file systems.

#: Writes a record, prints its checkpoint state, then writes more for each line on stdin.
WRITER = """
import pickle, sys
from types import SimpleNamespace
from flowyarn.system.clock import SystemClock
from flowyarn.records.batch import RecordBatch

sink = pickle.loads(bytes.fromhex(sys.argv[1]))
writer = sink.create_writer(SimpleNamespace(
    sink_id="sink", attempt_id="attempt", subtask_index=0, clock=SystemClock(), input_type=None,
    checkpointed=True, call_later=lambda *_: None,
))
writer.write_batch(RecordBatch.from_rows(["kept"]), 0)
writer.flush(False)
print(pickle.dumps(writer.snapshot_state(1)).hex(), flush=True)
for _ in sys.stdin:
    writer.write_batch(RecordBatch.from_rows(["lost" * 100_000]), 0)
    writer.flush(False)
    print("flushed", flush=True)
"""


@pytest.fixture
def directory_url(hadoop: Hadoop, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv("HADOOP_CONF_DIR", str(hadoop.conf_dir))
    directory = f"{hadoop.default_fs}/tmp/{uuid.uuid4().hex}"
    yield directory
    for name in fs.names(directory):
        fs.remove(fs.join(directory, name))
    fs.remove(directory)


@pytest.fixture
def compacted_url(directory_url: str) -> str:
    return directory_url


@pytest.fixture
def sink(directory_url: str) -> FileSink:
    builder = FileSink.for_row_format(directory_url, Encoder.simple_string_encoder())
    return builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner()).build()


def start_writer(sink: FileSink) -> tuple[subprocess.Popen[str], list[Any]]:
    """Start a writer in a subprocess and return the process and its checkpoint state."""
    writer = subprocess.Popen(
        [sys.executable, "-c", WRITER, pickle.dumps(sink).hex()],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    return writer, pickle.loads(bytes.fromhex(read_line(writer)))


def read_line(writer: subprocess.Popen[str]) -> str:
    assert writer.stdout is not None
    return writer.stdout.readline().strip()


def try_write_more(writer: subprocess.Popen[str]) -> bool:
    assert writer.stdin is not None
    writer.stdin.write("go on\n")
    writer.stdin.flush()
    return read_line(writer) == "flushed"


@pytest.mark.parametrize("killed", [True, False])
def test_file_sink_cleanup_commits_only_checkpointed_data(sink: FileSink, killed: bool) -> None:
    writer, state = start_writer(sink)
    with writer:
        try:
            assert try_write_more(writer), "a checkpoint must not close the file"
            if killed:
                writer.kill()
                writer.wait()
            sink.clean_up("sink", state, lambda _: False)
            assert killed or not try_write_more(writer), (
                "HDFS must reject a writer that lost its lease"
            )
        finally:
            writer.kill()
    [name] = fs.names(sink.base_path)
    assert not name.startswith(".")
    assert fs.open_input(fs.join(sink.base_path, name)).read() == b"kept\n"
    sink.clean_up("sink", state, lambda _: False)
    assert fs.names(sink.base_path) == [name], "clean_up must be idempotent"
