"""Tests that errors for full disks, denied permissions and deleted files include the path."""

from __future__ import annotations

import os
import random
import resource

import pytest
from file_format_cases import CASES, ROWS

from flowyarn.common import Encoder
from flowyarn.connectors.files.sink import FileSink
from flowyarn.errors import InputError, OutputError
from flowyarn.formats import column_files
from flowyarn.formats.avro import parquet
from flowyarn.formats.avro.files import AvroReaderFormat, AvroSchema
from flowyarn.io.file_source import FileSource, StreamFormat
from flowyarn.records.batch import RecordBatch

NOBODY = 65534


def sink_of(name, directory):
    write = CASES[name].write
    if isinstance(write, Encoder):
        return FileSink.for_row_format(str(directory), write).build()
    return FileSink.for_bulk_format(str(directory), write).build()


@pytest.fixture
def small_disk():
    """Simulate a full disk by limiting the file size to 100,000 bytes."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_FSIZE, limits)


@pytest.mark.parametrize("name", CASES)
def test_full_disk_error_includes_path(name, tmp_path, writer_context, small_disk, monkeypatch):
    for module in (column_files, parquet):
        monkeypatch.setattr(module, "ROW_GROUP_ROWS", 1000)  # Writers buffer a whole row group.
    writer = sink_of(name, tmp_path / "out").create_writer(writer_context())
    digits = random.Random(1)
    with pytest.raises(OutputError, match=f"writing {tmp_path}/out/.*/part-.* failed: File too"):
        for _ in range(5):
            rows = [(f"{digits.getrandbits(400)}", value) for _, value in ROWS]
            records = list(map(CASES[name].record, rows))
            writer.write_batch(RecordBatch.from_rows(records), 0)
        writer.flush(True)
    writer.close()


@pytest.fixture
def closed(tmp_path):
    """Yield a directory that only root can open, and run the test as an unprivileged user."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    (tmp_path / "closed" / "in").mkdir(parents=True)
    (tmp_path / "closed").chmod(0o700)
    os.seteuid(NOBODY)
    yield tmp_path / "closed"
    os.seteuid(0)


def test_permission_error_includes_path(closed, writer_context, read_all):
    sink = FileSink.for_row_format(str(closed / "out"), Encoder.simple_string_encoder()).build()
    writer = sink.create_writer(writer_context())
    with pytest.raises(OutputError, match=f"writing {closed}/out/.* failed: Permission denied"):
        writer.write_batch(RecordBatch.from_rows(["a"]), 0)
    text = StreamFormat.text_line_format()
    with pytest.raises(InputError, match=f"listing {closed}/in failed: Permission denied"):
        read_all(FileSource.for_record_stream_format(text, str(closed / "in")).build())


@pytest.mark.parametrize("name", CASES)
def test_file_deleted_before_read_is_reported(name, tmp_path, drive):
    (tmp_path / "gone").write_text("x")
    read = CASES[name].read
    stream = isinstance(read, StreamFormat)
    build = FileSource.for_record_stream_format if stream else FileSource.for_bulk_file_format
    driver = drive(build(read, str(tmp_path)).build())
    splits = driver.splits()
    (tmp_path / "gone").unlink()
    with pytest.raises(InputError, match=f"{tmp_path}/gone does not exist"):
        driver.read(splits)


def test_avro_schema_mismatch_is_reported(tmp_path, writer_context, read_all):
    sink = sink_of("avro", tmp_path)
    writer = sink.create_writer(writer_context())
    writer.write_batch(RecordBatch.from_rows([{"id": "a", "temperature": 1.0}]), 0)
    writer.flush(True)
    sink.create_committer().commit(writer.prepare_commit())
    other = AvroSchema.parse_string(
        '{"type": "record", "name": "reading", "fields": [{"name": "id", "type": "int"}]}'
    )
    form = AvroReaderFormat.for_generic_record(other)
    with pytest.raises(InputError, match="part-.* cannot be read as Avro"):
        read_all(FileSource.for_record_stream_format(form, str(tmp_path)).build())
