"""Tests for the compressed blocks of Avro files."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import fastavro
import pytest

from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.avro.files import AvroReaderFormat, AvroSchema, AvroWriterFactory
from flowyarn.formats.avro.messages import AvroDeserializationSchema

SCHEMA = AvroSchema.parse_string(
    '{"type": "record", "name": "r", "fields": [{"name": "s", "type": "string"}]}'
)
RECORDS = [{"s": text} for text in ["a" * 20_000, "", *map(str, range(100))]]

each_codec = pytest.mark.parametrize(
    "codec", ["null", "deflate", "snappy", "bzip2", "xz", "zstandard"]
)


def write(codec: str) -> bytes:
    stream, factory = io.BytesIO(), AvroWriterFactory(SCHEMA, codec)
    writer = factory.create(stream, factory.get_row_type())
    writer.write_rows(RECORDS)
    writer.finish()
    return stream.getvalue()


def read(data: bytes, directory: Path) -> list[Any]:
    path = directory / "records.avro"
    path.write_bytes(data)
    split = mock.Mock(path=str(path), position=None)
    context = mock.Mock(output_type=AvroReaderFormat(SCHEMA).get_produced_type())
    reader = AvroReaderFormat(None).open(split, context)
    records: list[Any] = []
    try:
        while (batch := reader.fetch()[0]) is not None:
            records += batch.rows()
    finally:
        reader.close()
    return records


@each_codec
def test_codec_round_trips(codec: str, tmp_path: Path) -> None:
    data = write(codec)
    assert fastavro.reader(io.BytesIO(data)).codec == codec
    assert read(data, tmp_path) == RECORDS


@each_codec
def test_files_are_joined(codec: str, tmp_path: Path) -> None:
    stream, files = io.BytesIO(), [io.BytesIO(write("snappy")), io.BytesIO(write(codec))]
    AvroWriterFactory(SCHEMA, codec).join(files, stream)
    assert read(stream.getvalue(), tmp_path) == RECORDS * 2


@each_codec
@pytest.mark.parametrize("missing_bytes", [1, 16, 30])
def test_truncated_file_is_rejected(codec: str, missing_bytes: int, tmp_path: Path) -> None:
    with pytest.raises(InputError, match="cannot be read as Avro"):
        read(write(codec)[:-missing_bytes], tmp_path)


@pytest.mark.parametrize("codec", ["deflate", "snappy", "bzip2", "xz", "zstandard"])
def test_corrupt_block_is_rejected(codec: str, tmp_path: Path) -> None:
    data = bytearray(write(codec))
    start = next(iter(fastavro.block_reader(io.BytesIO(data)))).offset + 3
    data[start : start + 8] = b"\xff" * 8
    with pytest.raises(InputError, match=r"records\.avro"):
        read(bytes(data), tmp_path)


def test_snappy_checksum_is_verified(tmp_path: Path) -> None:
    data = bytearray(write("snappy"))
    data[-17] ^= 1
    with pytest.raises(InputError, match="checksum"):
        read(bytes(data), tmp_path)


def test_missing_codec_package_has_install_hint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = write("snappy")
    monkeypatch.setitem(sys.modules, "cramjam", None)
    with pytest.raises(ConfigurationError, match="pip install"):
        write("snappy")
    with pytest.raises(ConfigurationError, match="pip install"):
        read(data, tmp_path)


@pytest.mark.parametrize(
    "operation",
    [
        pytest.param(lambda: AvroSchema.parse_string(SCHEMA.text), id="parse"),
        pytest.param(lambda: AvroDeserializationSchema(SCHEMA).deserialize(b"\0"), id="decode"),
        pytest.param(lambda: write("null"), id="write"),
    ],
)
def test_missing_fastavro_has_install_hint(
    operation: Callable[[], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in list(sys.modules):
        if name.partition(".")[0] == "fastavro":
            monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(ConfigurationError, match="pip install 'fastavro"):
        operation()
