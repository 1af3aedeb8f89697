import io

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import InputError
from flowyarn.formats.json.format import (
    JsonBulkWriters,
    JsonReaderFormat,
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.io import file_splits
from flowyarn.io.file_source import FileSource

READING = Types.ROW_NAMED(["id", "temperature"], [Types.STRING(), Types.DOUBLE()])
EXPECTED = [Row(id=f"s{i}", temperature=i / 2) for i in range(3000)]
LINES = "".join(f'{{"id": "s{i}", "temperature": {i / 2}}}\n' for i in range(3000))


def source(path, ignore_parse_errors=False):
    builder = JsonRowDeserializationSchema.builder().type_info(READING)
    if ignore_parse_errors:
        builder.ignore_parse_errors()
    form = JsonReaderFormat.for_schema(builder.build())
    return FileSource.for_record_stream_format(form, str(path)).build()


@pytest.mark.parametrize("columns", [True, False])
@pytest.mark.parametrize("restore", [None, 2])
def test_reader_reads_one_object_per_line(tmp_path, read_all, columns, restore):
    (tmp_path / "a.json").write_text(f"\n{LINES}  \r\n")
    rows = read_all(source(tmp_path), columns=columns, max_rows=700, restore_after=restore)
    assert rows == EXPECTED


def test_large_file_is_divided_into_splits(tmp_path, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 1000)
    (tmp_path / "a.json").write_text(LINES)
    driver = drive(source(tmp_path), parallelism=2, batch=True)
    splits = driver.splits()
    assert len(splits) > 2
    assert [row for split in splits for row in driver.read([split])] == EXPECTED


def test_corrupt_line_raises_an_error_unless_parse_errors_are_ignored(tmp_path, read_all):
    path = tmp_path / "a.json"
    path.write_text(LINES + "\n{\n" + LINES)
    with pytest.raises(InputError, match=r"a\.json: line 3002 \(at byte \d+\) is not a record"):
        read_all(source(path))
    assert read_all(source(path, ignore_parse_errors=True)) == EXPECTED * 2


def test_writer_writes_one_object_per_line():
    schema = JsonRowSerializationSchema.builder().with_type_info(READING).build()
    stream = io.BytesIO()
    writer = JsonBulkWriters.for_schema(schema).create(stream, READING)
    writer.write_rows(EXPECTED[:2])
    writer.write_rows([])
    writer.write_rows([("ä", None)])
    writer.finish()
    assert stream.getvalue().decode().splitlines() == [
        '{"id":"s0","temperature":0.0}',
        '{"id":"s1","temperature":0.5}',
        '{"id":"ä","temperature":null}',
    ]
