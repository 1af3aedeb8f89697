"""Tests of columnar changelogs at the edges of a query, and of skipping unused nested fields."""

from __future__ import annotations

from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import parquet

from flowyarn.common import Row, RowKind, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.errors import TypeMismatchError
from flowyarn.formats.parquet import ParquetColumnarRowInputFormat, ParquetReader
from flowyarn.records.batch import RecordBatch, join
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf
from flowyarn_engine.network.codec import Decoder, Encoder

TYPE = Types.ROW_NAMED(["n"], [Types.INT()])
ROWS = [Row.of_kind(RowKind(n % 4), n=n) for n in range(400)]
START = datetime(2026, 1, 1)


def changelog() -> RecordBatch:
    return RecordBatch.from_changelog(RecordBatch.from_rows(ROWS, type_info=TYPE).changelog(), TYPE)


def changes(rows: Any) -> list[tuple[Any, ...]]:
    return [(row.get_row_kind().value, *row) for row in rows]


def test_changelog_is_never_exposed_as_columns() -> None:
    batch = changelog()
    assert batch.has_changelog and not batch.has_columns
    with pytest.raises(TypeMismatchError, match="update or delete"):
        batch.columns()
    assert RecordBatch.from_changelog(changelog().changelog().slice(0, 1), TYPE).has_columns


def test_changelog_keeps_row_kinds_when_sliced_joined_and_sent() -> None:
    inserts = RecordBatch.from_changelog(changelog().changelog().slice(0, 1), TYPE)
    joined = join([inserts, changelog().take([3, 1]), changelog().slice(2, 1)])
    decoder = Decoder()
    *_, received = [
        decoder.decode(frame.kind, frame.flags, frame.records, b"".join(frame.parts))
        for frame in Encoder().encode(joined.with_watermarks(((1, 5),)))
    ]
    assert isinstance(received, RecordBatch) and received.has_changelog
    assert changes(received.rows()) == [(0, 0), (3, 3), (1, 1), (2, 2)]


def environments() -> tuple[StreamExecutionEnvironment, StreamTableEnvironment]:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    return env, StreamTableEnvironment.create(env)


def test_query_keeps_the_row_kinds_of_a_columnar_changelog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    parquet.write_table(pa.table({"n": pa.array(range(400), pa.int32())}), tmp_path / "rows")
    monkeypatch.setattr(ParquetReader, "make_batch", lambda *_: changelog())
    env, t_env = environments()
    source = FileSource.for_bulk_file_format(ParquetColumnarRowInputFormat(TYPE), str(tmp_path))
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "changes")
    t_env.create_temporary_view("t", t_env.from_changelog_stream(stream))
    result = t_env.to_changelog_stream(t_env.sql_query("SELECT n + 1 AS m FROM t WHERE n <> 5"))
    result.print()
    env.execute()
    expected = [f"{RowKind(n % 4)}[{n + 1}]" for n in range(400) if n != 5]
    assert capfd.readouterr().out.splitlines() == expected


@pytest.mark.parametrize("strategy", ["on-periodic", "on-event"])
def test_parquet_source_skips_unused_nested_fields(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    strategy: str,
) -> None:
    bids = [
        {"price": n, "url": "u", "note": "c" * (n % 3), "ts": START + timedelta(seconds=n)}
        for n in range(400)
    ]
    parquet.write_table(pa.table({"bid": bids}), tmp_path / "events")
    read, batches = [], ParquetReader.batches

    def recorded(reader: ParquetReader, file: Any, group: int, rows: int, names: list[str]) -> Any:
        read.extend(names)
        return batches(reader, file, group, rows, names)

    monkeypatch.setattr(ParquetReader, "batches", recorded)
    env, t_env = environments()
    t_env.create_temporary_function("size", udf(lambda s: len(s), result_type=DataTypes.INT()))
    t_env.execute_sql(
        "CREATE TABLE events (bid ROW<price BIGINT, url STRING, note STRING, ts TIMESTAMP(3)>, "
        "ts AS bid.ts, WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', "
        f"'format' = 'parquet', 'path' = '{tmp_path}', "
        f"'scan.watermark.emit.strategy' = '{strategy}')"
    )
    t_env.execute_sql("CREATE VIEW bids AS SELECT bid.price, bid.url, bid.note FROM events")
    query = t_env.sql_query("SELECT price * 2 AS p, size(note) AS s FROM bids WHERE price > 9")
    t_env.to_data_stream(query).print()
    env.execute()
    expected = [f"+I[{2 * n}, {n % 3}]" for n in range(10, 400)]
    assert capfd.readouterr().out.splitlines() == expected
    assert read == ["bid.price", "bid.note", "bid.ts"]


@pytest.mark.parametrize("divisor", [2, 50])
def test_nested_fields_are_filtered_with_their_rows(tmp_path: Path, divisor: int) -> None:
    pages = [
        None if n % 7 == 0 else {"url": f"u{n}", "owner": None if n % 5 == 0 else {"id": -n}}
        for n in range(400)
    ]
    parquet.write_table(pa.table({"n": range(400), "page": pages}), tmp_path / "events")
    _, t_env = environments()
    t_env.execute_sql(
        "CREATE TABLE events (n BIGINT, page ROW<url STRING, owner ROW<id BIGINT>>) "
        f"WITH ('connector' = 'filesystem', 'format' = 'parquet', 'path' = '{tmp_path}')"
    )
    result = t_env.execute_sql(
        "SELECT page.url, page.owner.id, CASE WHEN n > 99 THEN 1 / (page.owner.id + 1) END "
        f"FROM events WHERE MOD(n, {divisor}) <> 0"
    )
    assert list(map(tuple, result.collect())) == [
        (page and page["url"], owner and -n, 0 if owner and n > 99 else None)
        for n, page in enumerate(pages)
        for owner in [page and page["owner"]]
        if n % divisor
    ]
