"""Tests of event time for Iceberg and Delta tables: overlapping files must not make rows late."""

from __future__ import annotations

import datetime
from collections import Counter
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from copied_table import kill_a_slot
from deadline import DEADLINE_S
from deltalake import DeltaTable, write_deltalake
from iceberg import catalog_in, place_of
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.common import RestartStrategies, WatermarkStrategy
from flowyarn.connectors.iceberg.catalog import TableLoader
from flowyarn.connectors.iceberg.history import ScanOptions, Snapshots
from flowyarn.connectors.lake.time_column import TimeColumn
from flowyarn.datastream import ProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.delta import DeltaSource
from flowyarn.datastream.connectors.iceberg import IcebergSource
from flowyarn.errors import FlowyarnError
from flowyarn.table import StreamTableEnvironment

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.slow,
]

SCHEMA = pa.schema([("part", pa.string()), ("ms", pa.int64()), ("ts", pa.timestamp("us"))])
COLUMNS = "part STRING, ms BIGINT, ts TIMESTAMP(3)"
GROWING = {
    "iceberg": "'streaming' = 'true', 'monitor-interval' = '50 ms', "
    "'starting-strategy' = 'TABLE_SCAN_THEN_INCREMENTAL'",
    "delta": "'mode' = 'streaming', 'updateCheckIntervalMillis' = '50'",
}
#: Maximum time by which a commit's rows lag behind the newest previously committed row.
DELAY_MS = 2_000
WINDOW_MS = 10_000


class Table:
    """An externally written table with one file per partition and commit."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.kind = kind
        self.options = place_of(kind, directory)
        self.path = str(directory / "orders")
        if kind == "delta":
            DeltaTable.create(self.path, SCHEMA, partition_by=["part"])
            return
        lake = catalog_in(directory)
        with lake.load().create_table("sales.orders", SCHEMA).update_spec() as spec:
            spec.add_identity("part")
        self.loader = TableLoader.from_catalog(lake, "sales.orders")

    def append(self, rows: list[tuple[str, int]]) -> None:
        """Commit rows of the form (partition, timestamp in milliseconds)."""
        begin = datetime.datetime(1970, 1, 1)
        values = [
            {"part": part, "ms": ms, "ts": begin + datetime.timedelta(milliseconds=ms)}
            for part, ms in rows
        ]
        if self.kind == "delta":
            write_deltalake(self.path, pa.Table.from_pylist(values, SCHEMA), mode="append")
        else:
            self.loader.load().append(pa.Table.from_pylist(values, SCHEMA))


@pytest.fixture(params=["iceberg", "delta"])
def table(request: pytest.FixtureRequest, tmp_path: Path) -> Table:
    return Table(request.param, tmp_path)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("parallelism", "computed", "column"),
    [
        (1, ", at AS TO_TIMESTAMP_LTZ(ms + 0, 3)", "at"),
        (2, ", at AS TO_TIMESTAMP_LTZ(ms, 3)", "at"),
        (3, ", at AS ts + INTERVAL '0' SECOND", "at"),
    ],
)
def test_windows_over_a_streaming_read_are_complete_when_slot_processes_are_killed(
    parallelism: int,
    computed: str,
    column: str,
    table: Table,
    shared_cluster: StandaloneCluster,
    tmp_path: Path,
) -> None:
    rng, rows, out = Random(parallelism), [("a", 10_000)], tmp_path / "windows"

    def grow() -> None:
        """Append rows whose timestamps span the whole next minute in each partition."""
        begin = max([ms for _, ms in rows]) - DELAY_MS + 1
        parts = "abcd"[: rng.randint(1, 4)]
        new = [(rng.choice(parts), begin + rng.randrange(60_000)) for _ in range(200)]
        table.append(new)
        rows.extend(new)

    def are_all_windows_there() -> bool:
        closed_ms = max([ms for _, ms in rows]) - DELAY_MS
        ends = [(part, ms - ms % WINDOW_MS + WINDOW_MS) for part, ms in rows]
        expected = Counter([end for end in ends if end[1] <= closed_ms + 1])
        lines = [line for path in out.glob("part-*") for line in path.read_text().splitlines()]
        windows = [line.split(",") for line in lines]
        for part, ms, count in windows:
            assert int(count) == ends.count((part, int(ms) - int(ms) % WINDOW_MS + WINDOW_MS))
        return len(windows) == len(expected)

    table.append(rows)
    for _ in range(2):
        grow()
    env = shared_cluster.environment(parallelism)
    env.enable_checkpointing(200)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(20, 50))
    tables = StreamTableEnvironment.create(env)
    tables.get_config().set("table.local-time-zone", "UTC")
    tables.execute_sql(
        f"CREATE TABLE orders ({COLUMNS}{computed}, "
        f"WATERMARK FOR {column} AS {column} - INTERVAL '2' SECOND) "
        f"WITH ({table.options}, {GROWING[table.kind]})"
    )
    tables.execute_sql(
        "CREATE TABLE windows (part STRING, ms BIGINT, n BIGINT) WITH ('connector' = 'filesystem', "
        f"'path' = '{out}', 'format' = 'csv', 'sink.rolling-policy.file-size' = '1 b')"
    )
    job = tables.execute_sql(
        "INSERT INTO windows SELECT part, MIN(ms), COUNT(*) "
        f"FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR({column}), INTERVAL '10' SECOND)) "
        "GROUP BY part, window_start, window_end"
    ).get_job_client()
    assert job is not None
    try:
        await_condition(are_all_windows_there, 60, 0.1)
        grow()
        kill_a_slot(shared_cluster, rng)
        for _ in range(2):
            grow()
        await_condition(are_all_windows_there, 60, 0.1)
    finally:
        job.cancel().result(DEADLINE_S)


@pytest.mark.extended(except_for=["delta"])
def test_sql_source_derives_watermarks_from_the_earliest_event_time_in_each_file(
    table: Table,
) -> None:
    """With SOURCE_WATERMARK(), the table is read in event-time order, not in commit order."""
    for ms in (30_000, 10_000, 20_000):
        table.append([("a", ms), ("a", ms + 15_000)])
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    tables.get_config().set("table.local-time-zone", "UTC")

    def read(time: str, options: str = "") -> list[tuple[int, float]]:
        tables.execute_sql("DROP TABLE IF EXISTS t")
        tables.execute_sql(
            f"CREATE TABLE t ({COLUMNS}, at AS {time}, WATERMARK FOR at AS SOURCE_WATERMARK()) "
            f"WITH ({table.options}{options})"
        )
        query = "SELECT ms, CAST(CURRENT_WATERMARK(at) AS TIMESTAMP(3)) FROM t"
        with tables.execute_sql(query).collect() as rows:
            return [(ms, (at - datetime.datetime(1970, 1, 1)).total_seconds()) for ms, at in rows]

    begins = (10_000, 20_000, 30_000)
    expected = [(ms + delay_ms, (ms - 1) / 1000) for ms in begins for delay_ms in (0, 15_000)]
    assert read("ts") == read("TO_TIMESTAMP_LTZ(ms, 3)", ", 'watermark-column' = 'ms'") == expected
    by_zone = "TO_TIMESTAMP(FROM_UNIXTIME(ms / 1000))"
    with pytest.raises(FlowyarnError, match="does not generate source watermarks"):
        read(by_zone)
    with pytest.raises(FlowyarnError, match="column 'at' does not match watermark-column 'ms'"):
        read(by_zone, ", 'watermark-column' = 'ms'")


@pytest.mark.extended(except_for=["iceberg"])
def test_rows_of_commits_that_exist_at_startup_are_not_late(table: Table) -> None:
    for ms in (30_000, 10_000, 20_000, 5_000):
        table.append([("a", ms)])
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    start = {
        "iceberg": "'streaming' = 'true', "
        "'starting-strategy' = 'INCREMENTAL_FROM_EARLIEST_SNAPSHOT'",
        "delta": "'mode' = 'streaming', 'startingVersion' = '0'",
    }
    tables.execute_sql(
        f"CREATE TABLE t ({COLUMNS}, at AS TO_TIMESTAMP_LTZ(ms + 0, 3), WATERMARK FOR at AS at) "
        f"WITH ({table.options}, {start[table.kind]})"
    )
    with tables.execute_sql("SELECT CURRENT_WATERMARK(at) FROM t").collect() as rows:
        assert [row[0] for row in islice(rows, 4)] == [None] * 4


@pytest.mark.extended
def test_union_and_join_of_timestamp_precisions_3_and_6_keep_event_time(table: Table) -> None:
    """Lake tables use microsecond precision, whereas most other tables use milliseconds."""
    table.append([("a", 1_000), ("b", 5_000)])
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    for digits in (3, 6):
        tables.execute_sql(
            f"CREATE TABLE t{digits} (part STRING, ts TIMESTAMP({digits}), WATERMARK FOR ts AS ts) "
            f"WITH ({table.options})"
        )
    near = (
        "a.part = b.part AND a.ts BETWEEN b.ts - INTERVAL '1' SECOND AND b.ts + INTERVAL '1' SECOND"
    )
    for query, counts in (
        ("(SELECT * FROM t6 UNION ALL SELECT * FROM t3)", [2, 2]),
        (f"(SELECT a.ts FROM t6 a, t3 b WHERE {near})", [1, 1]),
        (f"(SELECT a.ts FROM t3 a, t6 b WHERE {near})", [1, 1]),
    ):
        windows = f"SELECT COUNT(*) FROM {query} GROUP BY TUMBLE(ts, INTERVAL '2' SECOND)"
        with tables.execute_sql(windows).collect() as rows:
            assert [row[0] for row in rows] == counts


class WithWatermark(ProcessFunction):
    def process_element(self, value: Any, ctx: ProcessFunction.Context) -> Any:
        yield value.ms, ctx.timer_service().current_watermark()


@pytest.mark.extended(except_for=["delta"])
def test_datastream_source_derives_watermarks_from_the_earliest_event_time_in_each_file(
    table: Table,
) -> None:
    for ms in (30, -10, 20):
        table.append([("a", ms)])
    if table.kind == "delta":
        source: Any = DeltaSource.for_bounded_row_data(table.path)
        source.watermark_column("ms", "MILLISECONDS")
    else:
        source = IcebergSource.for_row_data().table_loader(table.loader).watermark_column("ms")
        source.watermark_column_time_unit("MILLISECONDS")
    env = StreamExecutionEnvironment.create_local_environment(1)
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "orders")
    with stream.process(WithWatermark()).execute_and_collect() as rows:
        assert list(rows) == [(-10, -11), (20, 19), (30, 29)]
    with pytest.raises(
        FlowyarnError, match="watermark-column 'part' .* has unsupported type string"
    ):
        source.watermark_column("part").build().history().since(None)


def test_source_finds_the_earliest_event_time_of_each_newly_committed_file(table: Table) -> None:
    """For Delta, later commits are parsed from the log, and the library reads the initial table."""
    if table.kind == "delta":
        history = (
            DeltaSource.for_continuous_row_data(table.path).watermark_column("ts").build().history()
        )
    else:
        reading = ScanOptions(interval_ms=1, time_column=TimeColumn("ts"))
        history = Snapshots(table.loader, ["ms"], reading, None)
    seen = history.since(None).seen
    table.append([("a", 5), ("a", -1_500), ("b", 7)])
    table.append([("a", 1_797_955_200_123)])
    commits = history.since(seen).commits
    earliest = [sorted([file.earliest_ms for file in files]) for files in commits]
    assert earliest == [[-1_500, 7], [1_797_955_200_123]]
