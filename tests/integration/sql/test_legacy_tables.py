"""Legacy table definitions of PyFlink 1.13 and earlier: descriptors and CSV sources and sinks."""

from __future__ import annotations

import datetime
import json
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
from kafka_server import KafkaServer

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError, ProgramError, SqlError
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment, Table
from flowyarn.table.descriptors import (
    Csv,
    CustomConnectorDescriptor,
    FileSystem,
    Json,
    Kafka,
    OldCsv,
    Rowtime,
    Schema,
)
from flowyarn.table.sinks import CsvTableSink, WriteMode
from flowyarn.table.sources import CsvTableSource
from flowyarn.table.window import Over, Tumble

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
    tables.connect(FileSystem().path(str(source))).with_format(
        OldCsv().field("line", STRING)
    ).with_schema(Schema().field("word", STRING)).create_temporary_table("words")
    tables.connect(FileSystem(str(target))).with_format(OldCsv().field_delimiter("\t")).with_schema(
        Schema().field("word", "VARCHAR").field("count", "LONG")
    ).in_append_mode().register_table_sink("counts")
    tables.insert_into("counts", tables.scan("words").group_by("word").select("word, count(1)"))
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


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("parallelism", [1, 2, 3])
def test_rowtime_descriptor_reads_epoch_milliseconds(tmp_path: Path, parallelism: int) -> None:
    events = [("a", 1000, 1), ("b", 1500, 2), ("a", 1200, 4), ("a", 61_000, 8)]
    lines = [json.dumps({"k": key, "millis": ms, "n": n}) for key, ms, n in events]
    (tmp_path / "in").write_text("\n".join(lines))
    tables = tables_at(parallelism)
    tables.get_config().set_local_timezone("Asia/Tokyo")
    time = Rowtime().timestamps_from_field("millis").watermarks_periodic_bounded(500)
    schema = Schema().field("key", STRING).from_origin_field("k").field("millis", "LONG")
    schema.field("ts", "SQL_TIMESTAMP").rowtime(time).field("n", INT)
    described = tables.connect(FileSystem(str(tmp_path / "in"))).with_format(Json().derive_schema())
    described.with_schema(schema).create_temporary_table("events")
    table = tables.from_path("events")
    assert table.get_schema().get_field_names() == ["key", "millis", "ts", "n"]
    minutes = table.window(Tumble.over("1.minutes").on("ts").alias("w")).group_by("w, key")
    first, second = [datetime.datetime(1970, 1, 1, 0, minute) for minute in (0, 1)]
    expected = [("a", first, 5), ("a", second, 8), ("b", first, 2)]
    assert rows(minutes.select("key, w.start, n.sum")) == expected
    before = Over.partition_by("key").order_by("ts").preceding("1.rows").alias("w")
    sums = table.over_window(before).select("n, n.sum over w")
    assert rows(sums) == [(1, 1), (2, 2), (4, 5), (8, 12)]


def test_kafka_descriptor_reads_and_writes_topics(kafka: KafkaServer) -> None:
    source_topic, sink_topic = kafka.new_topic(), kafka.new_topic()
    kafka.write(
        source_topic, [json.dumps({"n": n, "time": f"2026-01-02T03:04:0{n}Z"}) for n in range(3)]
    )
    tables = tables_at(1)
    tables.get_config().set_local_timezone("Asia/Tokyo")

    def topic(name: str) -> Kafka:
        servers = {"bootstrap.servers": kafka.address, "zookeeper.connect": "nowhere:2181"}
        return Kafka().version("universal").topic(name).properties(servers)

    time = Rowtime().timestamps_from_field("time").watermarks_periodic_ascending()
    tables.connect(topic(source_topic).start_from_specific_offset(0, 1)).with_format(
        Json().fail_on_missing_field(True).json_schema("{type: 'object'}")
    ).with_schema(
        Schema().field("ts", DataTypes.TIMESTAMP(3)).rowtime(time).field("n", INT)
    ).create_temporary_table("given")
    with tables.from_path("given").execute().collect() as results:
        read = [tuple(row) for row in islice(results, 2)]
    assert read == [(datetime.datetime(2026, 1, 2, 3, 4, n), n) for n in (1, 2)]

    tables.connect(topic(sink_topic).sink_partitioner_fixed()).with_format(
        Csv().field_delimiter(";")
    ).with_schema(
        Schema().field("n", INT).field("s", STRING).field("now", "SQL_TIMESTAMP").proctime()
    ).create_temporary_table("made")
    tables.execute_sql("INSERT INTO made VALUES (1, 'a')").wait()
    (message,) = kafka.read(sink_topic)
    assert message.value() == b"1;a"

    of_source = Rowtime().timestamps_from_source().watermarks_periodic_ascending()
    fields = DataTypes.ROW([DataTypes.FIELD("n", INT), DataTypes.FIELD("s", STRING)])
    tables.connect(topic(sink_topic).start_from_earliest()).with_format(
        Csv(fields, ";")
    ).with_schema(
        Schema().field("s", STRING).field("ts", "SQL_TIMESTAMP").rowtime(of_source)
    ).create_temporary_table("again")
    with tables.from_path("again").execute().collect() as results:
        since = datetime.timedelta(milliseconds=message.timestamp()[1])
        sent = datetime.datetime(1970, 1, 1, 9) + since  # in the session time zone
        assert tuple(next(results)) == ("a", sent)


def test_custom_connector_descriptor_selects_connector_by_name() -> None:
    tables = tables_at(1)
    numbers = CustomConnectorDescriptor("datagen", 1, False).property("number-of-rows", "2")
    tables.connect(numbers).with_schema(Schema(fields={"n": INT})).register_table_source("t")
    assert len(rows(tables.from_path("t"))) == 2


def test_invalid_legacy_table_definitions_are_rejected(tmp_path: Path) -> None:
    tables = tables_at(1)
    files = tables.connect(FileSystem(str(tmp_path))).with_format(OldCsv().field("n", STRING))
    with pytest.raises(ProgramError, match="with_schema"):
        files.create_temporary_table("t")
    with pytest.raises(ProgramError, match="do not match the table's column types"):
        files.with_schema(Schema().field("n", INT)).create_temporary_table("t")
    half = Schema().field("n", STRING).rowtime(Rowtime().timestamps_from_field("n"))
    with pytest.raises(ProgramError, match="requires both timestamps and watermarks"):
        files.with_schema(half).create_temporary_table("t")
    quoted = {"line_delim": ";", "quote_character": "'"}
    for options in ({"field_delim": "::"}, {"line_delim": "ä"}, {"ignore_comments": "//"}, quoted):
        with pytest.raises(SqlError, match="SPLIT_INDEX"):
            rows(tables.from_table_source(CsvTableSource(tmp_path, ["n"], [INT], **options)))
