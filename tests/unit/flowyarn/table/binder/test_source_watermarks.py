"""Tests that a table's source generates watermarks from the expressions in its DDL."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.common.watermark_strategy import WatermarkAlignment, WatermarkStrategy
from flowyarn.datastream.operator_specs import SourceSpec, TimestampsAndWatermarksSpec
from flowyarn.datastream.transformations import walk
from flowyarn.errors import SqlError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.udf import udf

KAFKA = "'topic' = 't', 'properties.bootstrap.servers' = 'nowhere:1'"
EARLIEST = "'scan.startup.mode' = 'earliest-offset'"
CONNECTORS = {
    "files": "'connector' = 'filesystem', 'path' = '/nowhere', 'format' = 'json'",
    "kafka": f"'connector' = 'kafka', {KAFKA}, {EARLIEST}, 'format' = 'json'",
    "debezium": f"'connector' = 'kafka', {KAFKA}, {EARLIEST}, 'format' = 'debezium-json'",
    "upsert": f"'connector' = 'upsert-kafka', {KAFKA}, 'key.format' = 'json', "
    "'value.format' = 'json'",
    "jdbc": "'connector' = 'jdbc', 'url' = 'jdbc:mysql://nowhere:1/d', 'table-name' = 't'",
}
TYPE = Types.ROW_NAMED(["id", "ms", "text"], [Types.INT(), Types.LONG(), Types.STRING()])


@udf(result_type="BIGINT")
def doubled(number: int | None) -> int | None:
    return None if number is None else number * 2


def strategy_of(time: str, watermark: str = "ts", options: str = CONNECTORS["files"]) -> Any:
    """Return the watermark strategy of a source with the columns `id`, `ms` and `text`."""
    tables = StreamTableEnvironment.create()
    tables.create_temporary_function("doubled", doubled)
    key = "" if options.startswith(CONNECTORS["kafka"]) else ", PRIMARY KEY (id) NOT ENFORCED"
    tables.execute_sql(f"""CREATE TABLE t (id INT, ms BIGINT, text STRING, ts AS {time},
        WATERMARK FOR ts AS {watermark}{key}) WITH ({options})""")
    steps = walk([tables.to_changelog_stream(tables.from_path("t"))._transformation])
    specs = [step.spec for step in steps if hasattr(step, "spec")]
    assert not any(isinstance(spec, TimestampsAndWatermarksSpec) for spec in specs)
    (source,) = [spec for spec in specs if isinstance(spec, SourceSpec)]
    strategy = source.watermark_strategy
    assert isinstance(strategy, WatermarkStrategy)
    return strategy


@pytest.mark.parametrize("options", CONNECTORS.values(), ids=CONNECTORS)
def test_watermark_strategy_is_pushed_into_source(options: str) -> None:
    strategy = strategy_of("TO_TIMESTAMP_LTZ(ms, 3)", "ts - INTERVAL '5' SECOND", options)
    assert strategy.batch_times.fields == {(1,)}
    assert strategy.max_out_of_orderness_ms == 4999, "the watermark must lag by exactly 5 s"


@pytest.mark.parametrize(
    ("drift", "expected"), [("1 min", WatermarkAlignment("g", 60_000, 1000)), ("0", None)]
)
def test_watermark_alignment_is_pushed_into_source(
    drift: str, expected: WatermarkAlignment | None
) -> None:
    options = f"""{CONNECTORS["kafka"]}, 'scan.watermark.alignment.group' = 'g',
        'scan.watermark.alignment.max-drift' = '{drift}'"""
    assert strategy_of("TO_TIMESTAMP_LTZ(ms, 3)", "ts", options).alignment == expected


@pytest.mark.parametrize(
    ("time", "watermark", "expected"),
    [
        ("TO_TIMESTAMP_LTZ(ms, 3)", "ts", [2000, NO_TIMESTAMP, 7500]),
        ("TO_TIMESTAMP_LTZ(doubled(ms), 3)", "ts", [4000, NO_TIMESTAMP, 15000]),
        ("TO_TIMESTAMP(text)", "ts", [60_000, 0, NO_TIMESTAMP]),
        ("TO_TIMESTAMP('1970-01-01 00:00:01')", "ts", [1000] * 3),
        (
            "TO_TIMESTAMP_LTZ(ms, 3)",
            "CASE WHEN id = 3 THEN ts - INTERVAL '1' SECOND ELSE ts END",
            [2000, NO_TIMESTAMP, 6500],
        ),
    ],
)
def test_watermark_of_each_row_is_computed_from_the_sql_watermark_expression(
    time: str, watermark: str, expected: list[int]
) -> None:
    times = strategy_of(time, watermark).batch_times
    rows = [
        Row(id=1, ms=2000, text="1970-01-01 00:01:00"),
        Row(id=2, ms=None, text="1970-01-01 00:00:00"),
        Row(id=3, ms=7500, text="noon"),
    ]
    assert list(times.of(RecordBatch.from_rows(rows))) == expected
    columns = RecordBatch.from_columns(columns_from_rows(rows, TYPE), TYPE)
    assert list(times.of(columns)) == expected
    assert not columns.has_rows, "the columnar batch must not be converted to rows"


def test_invalid_watermark_expression_is_rejected() -> None:
    with pytest.raises(SqlError, match="must have type TIMESTAMP_LTZ"):
        strategy_of("TO_TIMESTAMP_LTZ(ms, 3)", "ms")
    with pytest.raises(SqlError, match="filesystem does not generate source watermarks"):
        strategy_of("TO_TIMESTAMP_LTZ(ms, 3)", "SOURCE_WATERMARK()")
