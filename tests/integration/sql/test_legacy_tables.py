"""The legacy `CsvTableSource` and `CsvTableSink`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment, Table
from flowyarn.table.sinks import CsvTableSink, WriteMode
from flowyarn.table.sources import CsvTableSource

pytestmark = [pytest.mark.integration, pytest.mark.slow]

INT, STRING = DataTypes.INT(), DataTypes.STRING()


def tables_at(parallelism: int, batch: bool = False) -> StreamTableEnvironment:
    env = StreamExecutionEnvironment.create_local_environment(parallelism)
    return StreamTableEnvironment.create(
        env, EnvironmentSettings.in_batch_mode() if batch else None
    )


def rows(table: Table) -> list[tuple[Any, ...]]:
    with table.execute().collect() as results:
        return sorted(map(tuple, results))


@pytest.mark.parametrize("parallelism", [1, 3])
def test_word_count_writes_one_file_per_subtask(tmp_path: Path, parallelism: int) -> None:
    source, target = tmp_path / "words", tmp_path / "counts"
    source.write_text('to\nbe\n"or\nto\n')
    tables = tables_at(parallelism, batch=True)
    tables.register_table_source("words", CsvTableSource(source, ["word"], [STRING]))
    sink = CsvTableSink(["word", "count"], [STRING, DataTypes.BIGINT()], target, "\t")
    tables.register_table_sink("counts", sink)
    words = tables.scan("words")
    tables.insert_into("counts", words.group_by(words.word).select(words.word, words.word.count))
    tables.execute("count")
    files = [target] if parallelism == 1 else [target / name for name in "123"]
    lines = [line for file in files for line in file.read_text().splitlines()]
    assert sorted(lines) == ['"or\t1', "be\t1", "to\t2"]


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ('1,a,more\r\n2,"b\r\n3,,x,y,z', {}, [(1, "a"), (2, '"b'), (3, "")]),
        ("n|s\n#1|a\n2|\n", {"field_delim": "|", "ignore_first_line": True, "ignore_comments": "#",
                             "empty_column_as_null": True}, [(2, None)]),
        ("1,'a,''b\n,c,d'\n2,c,'d\ne,f'\n", {"quote_character": "'"},
         [(1, "a,'b\n,c,d"), (2, "c")]),
        ("n,s 1,a,x 2,b\n", {"line_delim": " ", "ignore_first_line": True}, [(1, "a"), (2, "b")]),
        ("1,a,b\nx,c\n3\n4,d\n", {"lenient": True}, [(1, "a"), (4, "d")]),
    ],
)  # fmt: skip
def test_csv_table_source_applies_parsing_options(
    tmp_path: Path, text: str, options: Any, expected: Any
) -> None:
    (tmp_path / "in").write_bytes(text.encode())
    source = CsvTableSource(tmp_path / "in", ["n", "s"], [INT, STRING], **options)
    assert rows(tables_at(1).from_table_source(source)) == expected


def test_csv_table_source_reports_line_with_too_few_columns(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("1,a,b\n2\n3,c\n")
    source = CsvTableSource(tmp_path / "in", ["n", "s"], [INT, STRING])
    with pytest.raises(FlowyarnError, match="line 2 .* does not match the declared columns"):
        rows(tables_at(1).from_table_source(source))


def test_csv_table_sink_replaces_file_only_in_overwrite_mode(tmp_path: Path) -> None:
    tables, target = tables_at(2), tmp_path / "out"
    target.write_text("older")
    names, types = ["n", "s", "t"], [INT, STRING, DataTypes.TIMESTAMP(3)]
    table = tables.sql_query("VALUES (1, CAST(NULL AS STRING), TIMESTAMP '2026-01-02 03:04:05')")
    tables.register_table_sink("keeps", CsvTableSink(names, types, target, num_files=1))
    with pytest.raises(FlowyarnError, match="already exists"):
        table.execute_insert("keeps").wait()
    tables.register_table_sink(
        "o", CsvTableSink(names, types, target, "::", 1, WriteMode.OVERWRITE)
    )
    table.execute_insert("o").wait()
    assert target.read_text() == "1::::2026-01-02 03:04:05.0\n"


def test_csv_table_source_rejects_unsupported_delimiters(tmp_path: Path) -> None:
    tables = tables_at(1)
    quoted = {"line_delim": ";", "quote_character": "'"}
    for options in ({"field_delim": "::"}, {"line_delim": "ä"}, {"ignore_comments": "//"}, quoted):
        with pytest.raises(SqlError, match="SPLIT_INDEX"):
            rows(tables.from_table_source(CsvTableSource(tmp_path, ["n"], [INT], **options)))
