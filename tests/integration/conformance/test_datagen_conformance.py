"""Comparison of the datagen connector with Flink's. See tests/flink/README.md."""

from __future__ import annotations

import pytest

from tests.flink.conformance import Difference, LikeFlink


def datagen(columns: str, options: str) -> str:
    """Return a CREATE TABLE statement. `options` has the form `key=value key=value`."""
    entries = [entry.split("=") for entry in f"connector=datagen {options}".split()]
    pairs = [f"'{key}' = '{value}'" for key, value in entries]
    return f"CREATE TABLE t ({columns}) WITH ({', '.join(pairs)})"


def sequence(column: str, start: int, end: int) -> str:
    return f"fields.{column}.kind=sequence fields.{column}.start={start} fields.{column}.end={end}"


def test_datagen_generates_sequence(like_flink: LikeFlink) -> None:
    table = """CREATE TABLE t (id INT) WITH ('connector' = 'datagen',
        'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '3')"""
    like_flink(lambda engine: engine.rows(table, "SELECT * FROM t"))


@pytest.mark.slow
def test_engines_use_one_notation_for_values(like_flink: LikeFlink) -> None:
    query = """SELECT 1, CAST(0.1 AS FLOAT), CAST('NaN' AS DOUBLE), 1.50, x'ff',
        MAP['b', 1, 'a', 2], ROW(ARRAY[TRUE], 'é'), DATE '2024-01-02', TIME '10:00:00',
        TIMESTAMP '2024-01-02 10:00:00', TIMESTAMP '2024-01-02 10:00:01.12',
        TO_TIMESTAMP_LTZ(60000, 3)"""
    like_flink(lambda engine: engine.changes(query, zone="Asia/Kolkata"))


#: Test ID -> columns, options and the select list.
TABLES = {
    "sequence_types": (
        "a TINYINT, b SMALLINT, c BIGINT, d FLOAT, e DOUBLE, g STRING, h BYTES",
        " ".join(sequence(column, -1, 1) for column in "abcdegh"),
        "*, CAST(e AS STRING)",
    ),
    "decimal_sequence": ("a DECIMAL(5, 2)", sequence("a", 1, 2), "a, CAST(a AS STRING)"),
    "shortest_sequence": ("a INT, b INT", f"{sequence('a', 1, 9)} {sequence('b', 5, 6)}", "*"),
    "row_limit": ("a INT", f"{sequence('a', 1, 9)} number-of-rows=2 rows-per-second=5", "*"),
    "empty_sequence": ("a INT", f"{sequence('a', 1, 0)} number-of-rows=2", "*"),
    "descending_sequence": ("a INT", f"{sequence('a', 5, 1)} number-of-rows=2", "*"),
    "parallelism": ("a INT", f"{sequence('a', 1, 4)} scan.parallelism=2", "*"),
    "default_ranges": (
        "a DECIMAL(4, 2), b DECIMAL(38, 0), c DOUBLE, d FLOAT, e DECIMAL(2, 2)",
        "number-of-rows=200",
        "COUNT(a), COUNT(b), COUNT(e), MIN(a) >= 0, MAX(b) > 1e30, MIN(c) >= 0, MIN(d) >= 0",
    ),
    "bounds": (
        "a INT, b DOUBLE, c DECIMAL(3, 1)",
        "number-of-rows=200 fields.a.min=-1 fields.a.max=1 fields.b.max=2 fields.c.min=99 "
        "fields.c.max=1000",
        "MIN(a), MAX(a), MIN(b) >= 0, MAX(b) <= 2, COUNT(c), MIN(c) >= 99",
    ),
    "lengths": (
        "a STRING, b VARCHAR(120), c CHAR(130), d STRING, e ARRAY<STRING>, f ROW<g STRING>",
        "number-of-rows=1 fields.d.length=7 fields.e.length=2 fields.e.element.length=4 "
        "fields.f.g.length=5",
        "CHAR_LENGTH(a), CHAR_LENGTH(b), CHAR_LENGTH(c), CHAR_LENGTH(d), CARDINALITY(e), "
        "CHAR_LENGTH(e[1]), CHAR_LENGTH(t.f.g)",
    ),
    "variable_length": (
        "a VARCHAR(3)",
        "number-of-rows=200 fields.a.var-len=TRUE",
        "MIN(CHAR_LENGTH(a)), MAX(CHAR_LENGTH(a))",
    ),
    "null_rate": (
        "a INT, b STRING, c ARRAY<INT>, d TIMESTAMP(3)",
        "number-of-rows=1 " + " ".join(f"fields.{column}.null-rate=1" for column in "abcd"),
        "*",
    ),
    "max_past": (
        "a TIMESTAMP_LTZ(3)",
        "number-of-rows=200 fields.a.max-past=10d",
        "MIN(a) < MAX(a) - INTERVAL '5' DAY, MIN(a) > MAX(a) - INTERVAL '11' DAY",
    ),
}
#: Test ID -> a column type and its options.
COLUMNS = {
    "min_above_max": ("INT", "fields.a.min=2 fields.a.max=1"),
    "double_min_above_max": ("DOUBLE", "fields.a.min=2 fields.a.max=1"),
    "decimal_min_above_max": ("DECIMAL(5, 2)", "fields.a.min=2 fields.a.max=1"),
    "min_equals_max": ("INT", "fields.a.min=2 fields.a.max=2"),
    "fractional_min": ("INT", "fields.a.min=1.5"),
    "max_out_of_range": ("INT", "fields.a.max=3000000000"),
    "min_of_string": ("STRING", "fields.a.min=1"),
    "var_len_typo": ("STRING", "fields.a.var-len=ture"),
    "var_len_of_char": ("CHAR(3)", "fields.a.var-len=true"),
    "length_of_char": ("CHAR(3)", "fields.a.length=2"),
    "length_above_type": ("VARCHAR(3)", "fields.a.length=4"),
    "negative_length": ("STRING", "fields.a.length=-1"),
    "unknown_kind": ("INT", "fields.a.kind=series"),
    "unknown_column": ("INT", "fields.b.min=1"),
    "sequence_without_end": ("INT", "fields.a.kind=sequence fields.a.start=1"),
    "sequence_out_of_range": ("INT", sequence("a", 3000000000, 3000000001)),
    "sequence_of_arrays": ("ARRAY<INT>", sequence("a", 1, 2)),
    "sequence_with_null_rate": ("INT", f"{sequence('a', 1, 2)} fields.a.null-rate=0.5"),
    "start_of_random": ("INT", "fields.a.start=1"),
    "invalid_rate": ("INT", "rows-per-second=none"),
}
DIFFERENCES: dict[str, Difference] = {
    "descending_sequence": Difference("datagen-descending-sequence", "error"),
    "decimal_sequence": Difference(
        "datagen-decimal-sequence", [["1.00", "1.00"], ["2.00", "2.00"]]
    ),
}


@pytest.mark.extended(
    except_for=["sequence_types", "row_limit", "parallelism", "lengths", "max_past"]
)
@pytest.mark.slow(except_for=["sequence_types"])
@pytest.mark.parametrize("name", TABLES)
def test_datagen_generates_values(like_flink: LikeFlink, name: str) -> None:
    columns, options, values = TABLES[name]
    statements = datagen(columns, options), f"SELECT {values} FROM t"
    like_flink(lambda engine: engine.rows(*statements), DIFFERENCES.get(name))


@pytest.mark.parametrize("name", COLUMNS)
def test_datagen_validates_options(like_flink: LikeFlink, name: str) -> None:
    data_type, options = COLUMNS[name]
    table = datagen(f"a {data_type}", f"number-of-rows=1 {options}")
    like_flink(lambda engine: engine.rows(table, "SELECT * FROM t"), DIFFERENCES.get(name))
