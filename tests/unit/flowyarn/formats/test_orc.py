import datetime
import io
from decimal import Decimal

import pyarrow.orc
import pytest

from flowyarn.common import Configuration
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.orc import OrcBulkWriters, OrcColumnarRowInputFormat
from flowyarn.io import file_splits
from flowyarn.io.file_source import FileSource
from flowyarn.records.batch import RecordBatch
from flowyarn.table import DataTypes

ROW_TYPE = DataTypes.ROW(
    [
        DataTypes.FIELD("text", DataTypes.STRING()),
        DataTypes.FIELD("decimal", DataTypes.DECIMAL(2, 0)),
        DataTypes.FIELD("at", DataTypes.TIMESTAMP(3)),
        DataTypes.FIELD("ints", DataTypes.ARRAY(DataTypes.INT())),
    ]
)


def written(*rows):
    factory = OrcBulkWriters.for_row_type(ROW_TYPE)
    stream = io.BytesIO()
    writer = factory.create(stream, None)
    if rows:
        writer.write_batch(
            RecordBatch.from_rows(list(rows), type_info=factory.get_row_type()).columns()
        )
    writer.finish()
    return pyarrow.orc.ORCFile(io.BytesIO(stream.getvalue())).read()


def test_writer_stores_string_decimal_timestamp_and_array_fields():
    at = datetime.datetime(1970, 1, 2, 3, 4, 5, 600000)
    table = written(Row(text="a", decimal=Decimal("1.5"), at=at, ints=[1, 2]))
    row = table.to_pylist()[0]
    assert (row["text"], row["decimal"], row["ints"]) == ("a", Decimal(2), [1, 2])
    assert row["at"].replace(tzinfo=None) == at


def test_file_written_without_rows_still_has_all_columns():
    assert written().column_names == ["text", "decimal", "at", "ints"]


def test_writer_properties_are_applied_and_validated():
    for name, kind in [(None, "ZLIB"), ("snappy", "SNAPPY"), ("NONE", "UNCOMPRESSED")]:
        properties = None if name is None else {"orc.compress": name, "orc.stripe.size": 1 << 20}
        stream = io.BytesIO()
        OrcBulkWriters.for_row_type(ROW_TYPE, properties).create(stream, None).finish()
        assert pyarrow.orc.ORCFile(io.BytesIO(stream.getvalue())).compression == kind
    with pytest.raises(ConfigurationError, match="orc.encrypt is not supported"):
        OrcBulkWriters.for_row_type(ROW_TYPE, {"orc.encrypt": "pii"})
    with pytest.raises(ConfigurationError, match="orc.stripe.size cannot be 'large'"):
        OrcBulkWriters.for_row_type(ROW_TYPE, Configuration({"orc.stripe.size": "large"}))


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("orc.compress", "zstd", "LZO"),
        ("orc.compress.size", 65_536, 32_768),
        ("orc.compress.size", 127 * 65_536, 128 * 65_536),
        ("orc.compression.strategy", "COMPRESSION", "FAST"),
        ("orc.row.index.stride", 1, 0),
        ("orc.stripe.size", 1, 0),
    ],
)
def test_value_that_pyarrow_cannot_use_is_rejected_before_writing(name, valid, invalid):
    OrcBulkWriters.for_row_type(ROW_TYPE, {name: valid}).create(io.BytesIO(), None).finish()
    with pytest.raises(ConfigurationError, match=f"{name} cannot be {invalid!r}"):
        OrcBulkWriters.for_row_type(ROW_TYPE, {name: invalid})


READING = Types.ROW_NAMED(["id", "temperature"], [Types.STRING(), Types.DOUBLE()])
EXPECTED = [Row(id=f"s{i}", temperature=float(i)) for i in range(5000)]


def source(path, row_type=READING, **options):
    form = OrcColumnarRowInputFormat(row_type, **options)
    return FileSource.for_bulk_file_format(form, str(path)).build()


@pytest.fixture
def readings(tmp_path):
    path = tmp_path / "a.orc"
    with pyarrow.orc.ORCWriter(path, stripe_size=1024, compression="zlib") as writer:
        for begin in range(0, 5000, 1000):
            numbers = range(begin, begin + 1000)
            temperatures = [float(i) for i in numbers]
            names = [f"s{i}" for i in numbers]
            writer.write(pyarrow.table({"temperature": temperatures, "id": names}))
    return path


@pytest.mark.parametrize("restore", [None, 1, 3])
def test_reader_returns_all_rows_when_restored_from_a_checkpoint(readings, read_all, restore):
    assert read_all(source(readings), max_rows=300, restore_after=restore) == EXPECTED


def test_stripes_are_distributed_across_splits(readings, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 1000)
    driver = drive(source(readings), parallelism=2, batch=True)
    splits = driver.splits()
    assert len(splits) > 2
    assert [row for split in splits for row in driver.read([split])] == EXPECTED


def test_reader_rejects_missing_column_wrong_type_and_truncated_file(readings, read_all):
    with pytest.raises(InputError, match="a.orc has no column ID"):
        read_all(source(readings, Types.ROW_NAMED(["ID"], [Types.STRING()])))
    with pytest.raises(InputError, match="cannot read column temperature of .*a.orc as type"):
        read_all(source(readings, Types.ROW_NAMED(["temperature"], [Types.SQL_DATE()])))
    readings.write_bytes(readings.read_bytes()[:-100])
    with pytest.raises(InputError, match="a.orc cannot be read as ORC"):
        read_all(source(readings))
