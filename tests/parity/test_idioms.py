"""Idioms that are common in PyFlink programs."""

from __future__ import annotations

import socketserver
import threading

import pytest

from flowyarn.common import Configuration, Duration, Time, Types, WatermarkStrategy
from flowyarn.common.serialization import SimpleStringEncoder
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import DataStream, FlatMapFunction
from flowyarn.datastream.connectors import StreamingFileSink
from flowyarn.datastream.state import StateTtlConfig, ValueStateDescriptor
from flowyarn.datastream.window import DeltaTrigger, GlobalWindows, TimeEvictor
from flowyarn.table import DataTypes, Schema, StreamTableEnvironment, TableDescriptor
from flowyarn.util.java_utils import get_j_env_configuration

pytestmark = pytest.mark.slow


class ReadingTime(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[3]


def test_delta_trigger_fires_a_global_window_without_its_evicted_records(env, collect) -> None:
    """After every 20 liters that a pump delivers, emit its highest pressure of the last 5 s."""
    readings = [(7, 3, 0, 0), (7, 9, 15, 1000), (7, 4, 25, 4000), (7, 6, 35, 8000)]
    readings += [(7, 2, 50, 8500), (8, 11, 0, 0)]
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(ReadingTime())
    peaks = (
        env.from_collection(readings, Types.TUPLE([Types.INT()] * 4))
        .assign_timestamps_and_watermarks(strategy)
        .set_parallelism(1)  # keeps each pump's records in order
        .key_by(lambda reading: reading[0])
        .window(GlobalWindows.create())
        .evictor(TimeEvictor.of(Time.seconds(5)))
        .trigger(DeltaTrigger.of(20, lambda old, new: new[2] - old[2]))
        .max_by(1)
    )
    assert collect(peaks) == [(7, 6, 35, 8000), (7, 9, 15, 1000)]


class Sentences(FlatMapFunction):
    def open(self, runtime_context):
        descriptor = ValueStateDescriptor("words", Types.PICKLED_BYTE_ARRAY())
        ttl = StateTtlConfig.new_builder(Duration.of_hours(1)).build()
        descriptor.enable_time_to_live(ttl)
        self.words = runtime_context.get_state(descriptor)

    def flat_map(self, value):
        speaker, word = value
        self.words.update((*(self.words.value() or ()), word))
        if word.endswith("."):
            yield speaker, " ".join(self.words.value())
            self.words.clear()


def test_flat_map_function_keeps_pickled_state_with_a_ttl(env, collect) -> None:
    words = env.from_collection([(1, word) for word in ("Come", "in.", "Sit", "down.", "Now")])
    sentences = words.key_by(lambda pair: pair[0]).flat_map(Sentences())
    assert collect(sentences) == [(1, "Come in."), (1, "Sit down.")]


def test_file_sink_accepts_legacy_class_names(env, tmp_path) -> None:
    """The 1.12 documentation used these names, and old programs still do."""
    rows = env.from_collection([(1, "a")], Types.ROW([Types.INT(), Types.STRING()]))
    sink = StreamingFileSink.for_row_format(str(tmp_path / "out"), SimpleStringEncoder()).build()
    rows.add_sink(sink)
    env.execute("tutorial")
    texts = [path.read_text() for path in (tmp_path / "out").rglob("*") if path.is_file()]
    assert texts == ["+I[1, a]\n"]


class Lines(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(b"to be\nor not\n")


def test_common_uses_of_pyflink_java_internals_work(env, collect) -> None:
    j_env = env._j_stream_execution_environment
    config = Configuration(j_configuration=get_j_env_configuration(j_env))
    config.set_integer("python.fn-execution.bundle.size", 10)
    env.add_jars("file:///opt/flink-sql-connector-kafka.jar")
    with socketserver.TCPServer(("127.0.0.1", 0), Lines) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        lines = DataStream(j_env.socketTextStream("127.0.0.1", server.server_address[1]))
        assert collect(lines.flat_map(str.split)) == ["be", "not", "or", "to"]
        server.shutdown()


def test_datagen_table_converts_to_data_stream(env, collect) -> None:
    tables = StreamTableEnvironment.create(env)
    schema = Schema.new_builder().column("word_id", DataTypes.INT()).build()
    source = TableDescriptor.for_connector("datagen").schema(schema)
    source.option("fields.word_id.kind", "sequence")
    source.option("fields.word_id.start", "0").option("fields.word_id.end", "3")
    tables.create_temporary_table("source", source.build())
    words = tables.to_data_stream(tables.from_path("source"))
    assert collect(words.map(lambda row: "abcd"[row.word_id])) == ["a", "b", "c", "d"]


def test_data_stream_is_inserted_into_print_table(env, parallelism, capfd) -> None:
    tables = StreamTableEnvironment.create(env)
    tables.execute_sql("CREATE TABLE sink (a INT, b VARCHAR) WITH ('connector' = 'print')")
    pairs = env.from_collection([(1, "a"), (2, None)], Types.TUPLE([Types.INT(), Types.STRING()]))
    tables.from_data_stream(pairs).execute_insert("sink").wait()
    lines = sorted(line.rpartition("> ")[2] for line in capfd.readouterr().out.splitlines())
    assert lines == ["+I[1, a]", "+I[2, null]"]


@pytest.mark.extended(except_for=["1-csv", "2-parquet"])
@pytest.mark.parametrize("form", ["csv", "parquet"])
def test_rows_written_to_a_filesystem_table_are_read_back_unchanged(
    env, collect, tmp_path, form
) -> None:
    tables = StreamTableEnvironment.create(env)
    columns = f"(a BIGINT, b STRING) WITH ('connector'='filesystem', 'path'='{tmp_path}/t'"
    tables.execute_sql(f"CREATE TABLE results {columns}, 'format'='{form}')")
    regions = tables.from_elements([(1, "north"), (2, "south")], ["a", "b"])
    regions.execute_insert("results").wait()
    rows = collect(tables.to_data_stream(tables.from_path("results")))
    assert [(row.a, row.b) for row in rows] == [(1, "north"), (2, "south")]


def test_raw_format_reads_and_writes_lines(env, collect, tmp_path) -> None:
    tables = StreamTableEnvironment.create(env)
    (tmp_path / "in.txt").write_text("to be, or\r\n\nnot to be")
    for name in ("in.txt", "out"):
        columns = f"(line STRING) WITH ('connector'='filesystem', 'path'='{tmp_path}/{name}'"
        tables.execute_sql(f"CREATE TABLE `{name[:3]}` {columns}, 'format'='raw')")
    tables.execute_sql("INSERT INTO `out` SELECT UPPER(line) FROM `in.`").wait()
    rows = collect(tables.to_data_stream(tables.from_path("out")))
    assert sorted([row.line for row in rows]) == ["", "NOT TO BE", "TO BE, OR"]
