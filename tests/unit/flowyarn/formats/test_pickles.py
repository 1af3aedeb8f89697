"""Tests that reading an untrusted file never executes code, regardless of the declared type."""

import datetime
import io
import pickle

import pyarrow as pa
import pyarrow.orc
import pyarrow.parquet
import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.csv.format import CsvReaderFormat, CsvSchema
from flowyarn.formats.json.format import (
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.formats.orc import OrcColumnarRowInputFormat
from flowyarn.formats.parquet import ParquetBulkWriters, ParquetColumnarRowInputFormat
from flowyarn.io.file_source import FileSource
from flowyarn.table import DataTypes

INTERVAL = DataTypes.INTERVAL(DataTypes.DAY(), DataTypes.SECOND())
ran = []


class Evil:
    """An object that calls a function chosen by the attacker when it is unpickled."""

    def __reduce__(self):
        return ran.append, ("it",)


def csv(kind):
    return CsvReaderFormat.for_schema(CsvSchema.builder().add_column("a", kind).build())


def parquet(kind):
    return ParquetColumnarRowInputFormat(DataTypes.ROW([DataTypes.FIELD("a", kind)]))


def orc(kind):
    return OrcColumnarRowInputFormat(DataTypes.ROW([DataTypes.FIELD("a", kind)]))


def source(form, path):
    make = FileSource.for_record_stream_format
    if not isinstance(form, CsvReaderFormat):
        make = FileSource.for_bulk_file_format
    return make(form, str(path)).build()


@pytest.mark.parametrize("form", [csv, parquet, orc])
def test_interval_column_is_read_as_milliseconds_and_is_never_unpickled(form, tmp_path, read_all):
    path, evil = tmp_path / "a", pa.table({"a": pa.array([pickle.dumps(Evil())], pa.binary())})
    for milliseconds in (True, False):
        table = pa.table({"a": pa.array([1500, None], pa.int64())}) if milliseconds else evil
        if form is csv:
            text = pickle.dumps(Evil(), 0).replace(b'"', b'""')  # Protocol 0 is text-based.
            path.write_bytes(b"1500\n" if milliseconds else b'"' + text + b'"\n')
        elif form is parquet:
            pa.parquet.write_table(table, path)
        else:
            pa.orc.write_table(table, path)
        if milliseconds:
            rows = read_all(source(form(INTERVAL), path))
            assert rows[0] == Row(a=datetime.timedelta(seconds=1.5))
        else:
            with pytest.raises(InputError):
                read_all(source(form(INTERVAL), path))
    assert ran == []


def test_interval_round_trips_through_json():
    row = Types.ROW_NAMED(["a"], [INTERVAL.to_type_info()])
    value = Row(a=datetime.timedelta(days=1, milliseconds=7))
    written = JsonRowSerializationSchema.builder().with_type_info(row).build().serialize(value)
    assert written == b'{"a":86400007}'
    read = JsonRowDeserializationSchema.builder().type_info(row).build()
    assert read.deserialize(written) == value


@pytest.mark.parametrize(
    "kind",
    [
        Types.PICKLED_BYTE_ARRAY(),
        Types.LIST(Types.PICKLED_BYTE_ARRAY()),
        Types.MAP(Types.STRING(), Types.PICKLED_BYTE_ARRAY()),
        Types.ROW([Types.PICKLED_BYTE_ARRAY()]),
    ],
)
def test_file_readers_reject_pickled_columns(kind):
    row = Types.ROW_NAMED(["a"], [kind])
    for make in (
        lambda: ParquetColumnarRowInputFormat(row),
        lambda: OrcColumnarRowInputFormat(row),
        lambda: CsvReaderFormat.for_schema(CsvSchema.builder().add_column("a", kind).build()),
    ):
        with pytest.raises(ConfigurationError, match="cannot read column a from files"):
            make()
    # Writing is allowed because it only pickles the user's own objects.
    ParquetBulkWriters.for_row_type(row).create(io.BytesIO(), row)
