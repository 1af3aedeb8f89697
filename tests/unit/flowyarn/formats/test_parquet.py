import datetime
import io
from decimal import Decimal
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError, TypeMismatchError
from flowyarn.formats import column_files
from flowyarn.formats.parquet import (
    ParquetBulkWriters,
    ParquetColumnarRowInputFormat,
    ParquetReader,
)
from flowyarn.io import file_splits
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import FileSource
from flowyarn.records.batch import RecordBatch
from flowyarn.table import DataTypes

READING = Types.ROW_NAMED(["id", "temperature"], [Types.STRING(), Types.DOUBLE()])


def source(path, row_type=READING, **options):
    form = ParquetColumnarRowInputFormat(row_type, **options)
    return FileSource.for_bulk_file_format(form, str(path)).build()


@pytest.fixture
def readings(tmp_path):
    path = tmp_path / "a.parquet"
    table = pa.table(
        {
            "temperature": [float(i) for i in range(1000)],
            "other": list(range(1000)),
            "id": [f"s{i}" for i in range(1000)],
        }
    )
    pq.write_table(table, path, row_group_size=70)
    return path


EXPECTED = [Row(id=f"s{i}", temperature=float(i)) for i in range(1000)]


def test_reader_projects_columns_and_emits_columnar_batches(readings, read_all):
    batches = []
    assert read_all(source(readings), columns=True, batches=batches) == EXPECTED
    assert all(batch.has_columns for batch in batches)
    assert batches[0].columns().schema.names == ["id", "temperature"]


@pytest.mark.parametrize("restore", [1, 2, 5])
def test_reader_returns_all_rows_when_restored_from_a_checkpoint_between_batches(
    readings, read_all, monkeypatch, restore
):
    monkeypatch.setattr(column_files, "BLOCK_ROWS_MIN", 30)
    rows = read_all(source(readings, batch_size=30), max_rows=17, restore_after=restore)
    assert rows == EXPECTED


def test_row_groups_are_distributed_across_splits(readings, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 1000)
    driver = drive(source(readings), parallelism=2, batch=True)
    splits = driver.splits()
    assert len(splits) > 2
    assert [row for split in splits for row in driver.read([split])] == EXPECTED


def test_column_names_can_match_case_insensitively(readings, read_all):
    upper = Types.ROW_NAMED(["ID"], [Types.STRING()])
    assert read_all(source(readings, upper, is_case_sensitive=False))[0] == Row(ID="s0")
    with pytest.raises(InputError, match="has no column ID"):
        read_all(source(readings, upper))


def test_reader_rejects_non_parquet_file(tmp_path, read_all):
    path = tmp_path / "a.parquet"
    path.write_text("no")
    with pytest.raises(InputError, match="a.parquet cannot be read as Parquet"):
        read_all(source(path))


@pytest.mark.parametrize("left", [0.1, 0.5, 0.999])
def test_reader_rejects_truncated_file(readings, read_all, left):
    data = readings.read_bytes()
    readings.write_bytes(data[: int(len(data) * left)])
    with pytest.raises(InputError, match="a.parquet cannot be read as Parquet"):
        read_all(source(readings))


def test_reader_detects_corruption_in_middle_of_file(readings, read_all):
    data = readings.read_bytes()
    readings.write_bytes(data[:100] + b"?" * 4000 + data[4100:])
    with pytest.raises(InputError, match="a.parquet"):
        read_all(source(readings))


def test_reader_reads_remote_files(readings, read_all):
    import fsspec

    memory = fsspec.filesystem("memory")
    memory.pipe("/a.parquet", readings.read_bytes())
    try:
        assert read_all(source("memory://a.parquet")) == EXPECTED
    finally:
        memory.rm("/a.parquet")


def test_written_rows_round_trip(tmp_path, read_all):
    row_type = DataTypes.ROW(
        [
            DataTypes.FIELD("text", DataTypes.STRING()),
            DataTypes.FIELD("bytes", DataTypes.BYTES()),
            DataTypes.FIELD("decimal", DataTypes.DECIMAL(2, 0)),
            DataTypes.FIELD("date", DataTypes.DATE()),
            DataTypes.FIELD("at", DataTypes.TIMESTAMP(3)),
            DataTypes.FIELD("instant", DataTypes.TIMESTAMP_LTZ(3)),
            DataTypes.FIELD("ints", DataTypes.ARRAY(DataTypes.INT())),
        ]
    )
    row = Row(
        text="a",
        bytes=b"b",
        decimal=Decimal("1.5"),
        date=datetime.date(1970, 1, 1),
        at=datetime.datetime(1970, 1, 2, 3, 4, 5, 600000),
        instant=Instant.of_epoch_milli(1234),
        ints=[1, 2, 3],
    )
    factory = ParquetBulkWriters.for_row_type(row_type)
    stream = io.BytesIO()
    writer = factory.create(stream, None)
    columns = RecordBatch.from_rows([row], type_info=factory.get_row_type()).columns()
    writer.write_batch(columns)
    writer.write_batch(columns)
    writer.finish()
    (tmp_path / "a.parquet").write_bytes(stream.getvalue())
    assert pq.ParquetFile(tmp_path / "a.parquet").num_row_groups == 1
    row["decimal"] = Decimal(2)
    assert read_all(source(tmp_path, row_type)) == [row, row]


@pytest.mark.parametrize(
    ("column", "declared"),
    [
        (pa.array([3_000_000_000]), Types.INT()),
        (pa.array([1e300]), Types.FLOAT()),
        (pa.array([2**62], pa.timestamp("ms")), Types.SQL_TIMESTAMP()),
    ],
)
def test_reader_rejects_values_out_of_range_for_declared_type(tmp_path, read_all, column, declared):
    pq.write_table(pa.table({"a": column}), tmp_path / "a.parquet")
    with pytest.raises(InputError, match="column a of"):
        read_all(source(tmp_path / "a.parquet", Types.ROW_NAMED(["a"], [declared])))


def test_writer_rejects_decimal_exceeding_column_precision():
    row_type = DataTypes.ROW([DataTypes.FIELD("price", DataTypes.DECIMAL(5, 2))])
    factory = ParquetBulkWriters.for_row_type(row_type)
    writer = factory.create(io.BytesIO(), None)
    rows = [Row(Decimal("1.50")), Row(Decimal("123456.789"))]
    batch = RecordBatch.from_rows(rows, type_info=factory.get_row_type())
    with pytest.raises(TypeMismatchError, match=r"123456\.789.* in price does not fit"):
        writer.write_batch(batch.columns())


@pytest.mark.parametrize("codec", ["UNCOMPRESSED", "SNAPPY", "GZIP"])
def test_writer_uses_configured_compression(codec):
    kind, file = Types.ROW_NAMED(["a"], [Types.LONG()]), io.BytesIO()
    factory = ParquetBulkWriters.for_row_type(kind, {"parquet.compression": codec.lower()})
    writer = factory.create(file, None)
    writer.write_batch(RecordBatch.from_rows([Row(1)], type_info=kind).columns())
    writer.finish()
    assert pq.ParquetFile(file).metadata.row_group(0).column(0).compression == codec
    with pytest.raises(ConfigurationError, match="parquet.compression cannot be 'ZIP'"):
        ParquetBulkWriters.for_row_type(kind, {"parquet.compression": "zip"})


def test_reader_skips_unused_columns(tmp_path, monkeypatch):
    """Skipped columns are filled with None, and a wrongly declared type still raises an error."""
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"id": ["a", "b"], "temp": [1.0, 2.0], "more": [3, 2**40]}), path)
    requested = []
    batches = ParquetReader.batches
    monkeypatch.setattr(
        ParquetReader, "batches", lambda *args: requested.append(args[-1]) or batches(*args)
    )

    def read(looked_at, kind=None):
        types = [Types.STRING(), Types.DOUBLE(), kind or Types.LONG()]
        form = ParquetColumnarRowInputFormat(Types.ROW_NAMED(["id", "temp", "more"], types))
        split = FileSplit("1", path=str(path))
        return form.open(split, SimpleNamespace(fields_read=looked_at)).fetch().batch.rows()

    whole = [Row(id="a", temp=1.0, more=3), Row(id="b", temp=2.0, more=2**40)]
    assert read(None) == read(frozenset({-1})) == whole
    assert read(frozenset({"temp", 2}))[1] == Row(id=None, temp=2.0, more=2**40)
    assert len(read(frozenset())) == 2
    assert requested == [["id", "temp", "more"]] * 2 + [["temp", "more"], []]
    with pytest.raises(InputError, match="cannot read column .* as type"):
        read(frozenset({"temp"}), Types.INT())
