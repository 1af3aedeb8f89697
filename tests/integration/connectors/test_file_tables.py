"""Filesystem tables: partitions, CSV options and directory monitoring."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Any

import pytest

from flowyarn.errors import JobFailedError, ProgramError, SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.udf import udf

FORMATS = ("avro", "csv", "json", "orc", "parquet")


def environment(batch: bool = True) -> TableEnvironment:
    settings = EnvironmentSettings
    return TableEnvironment.create(
        settings.in_batch_mode() if batch else settings.in_streaming_mode()
    )


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as results:
        return sorted(map(tuple, results), key=str)


@pytest.mark.extended
@pytest.mark.parametrize("form", FORMATS)
def test_partition_columns_are_encoded_in_directory_names(form: str, tmp_path: Path) -> None:
    tables = environment()
    tables.execute_sql(f"""
        CREATE TABLE sales (bought DATE, id INT, city STRING, at_ TIMESTAMP(3), paid BOOLEAN)
        PARTITIONED BY (city, bought)
        WITH ('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = '{form}')""")
    tables.execute_sql("""
        INSERT INTO sales VALUES
        (DATE '2026-12-21', 1, 'Köln/Süd', TIMESTAMP '2026-12-21 08:00:01.5', TRUE),
        (DATE '2026-12-21', 2, 'a=b', CAST(NULL AS TIMESTAMP(3)), FALSE),
        (CAST(NULL AS DATE), 3, '', TIMESTAMP '2026-12-21 08:00:03', TRUE),
        (DATE '2026-12-21', 4, 'a=b', TIMESTAMP '2026-12-21 08:00:04', TRUE)""").wait()
    directories = {str(path.parent.relative_to(tmp_path)) for path in tmp_path.rglob("part-*")}
    assert directories == {  # the same layout as in Flink and Hive
        "city=Köln%2FSüd/bought=2026-12-21",
        "city=a%3Db/bought=2026-12-21",
        "city=__DEFAULT_PARTITION__/bought=__DEFAULT_PARTITION__",
    }
    day, time = datetime.date(2026, 12, 21), datetime.datetime(2026, 12, 21, 8)
    second = datetime.timedelta(seconds=1)
    assert rows(tables, "SELECT id, city, bought, at_, paid FROM sales") == [
        (1, "Köln/Süd", day, time + 1.5 * second, True),
        (2, "a=b", day, None, False),
        (3, None, None, time + 3 * second, True),
        (4, "a=b", day, time + 4 * second, True),
    ]
    # Read only some columns. Their positions in the table differ from those in the file.
    assert rows(tables, "SELECT id FROM sales WHERE city = 'a=b' AND paid") == [(4,)]
    tables.execute_sql("INSERT INTO sales PARTITION (city = 'Bonn') SELECT bought, id, at_, paid "
                       "FROM sales WHERE id = 1").wait()  # fmt: skip
    assert rows(tables, "SELECT id, city FROM sales WHERE city = 'Bonn'") == [(1, "Bonn")]


@pytest.mark.slow
def test_missing_or_invalid_partition_directory_fails_job(tmp_path: Path) -> None:
    (tmp_path / "part-0").write_text("1\n")
    tables = environment()
    tables.execute_sql(f"""CREATE TABLE t (id INT, k INT) PARTITIONED BY (k)
        WITH ('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'csv')""")
    with pytest.raises(JobFailedError, match="part-0 has no value for partition column k"):
        rows(tables, "SELECT * FROM t")
    (tmp_path / "k=x").mkdir()
    (tmp_path / "part-0").rename(tmp_path / "k=x" / "part-0")
    with pytest.raises(JobFailedError, match="'x' is not a valid value for column k of type"):
        rows(tables, "SELECT * FROM t")


@pytest.mark.slow
def test_metadata_columns_describe_source_file(tmp_path: Path) -> None:
    (tmp_path / "k=7").mkdir()
    (tmp_path / "k=7" / "a.csv").write_text("1\n2\n")
    tables = environment()
    options = f"('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'csv')"
    tables.execute_sql(f"""CREATE TABLE t (`file.path` STRING NOT NULL METADATA, id INT, k INT,
        called STRING METADATA FROM 'file.name', size BIGINT METADATA FROM 'file.size' VIRTUAL)
        PARTITIONED BY (k) WITH {options}""")
    path = str(tmp_path / "k=7" / "a.csv")
    assert rows(tables, "SELECT * FROM t") == [(path, n, 7, "a.csv", 4) for n in (1, 2)]
    assert rows(tables, "SELECT called, id FROM t WHERE id = 2") == [("a.csv", 2)]
    with pytest.raises(SqlError, match="can only be read"):
        tables.execute_sql("INSERT INTO t VALUES ('', 1, 2, '')")
    with pytest.raises(SqlError, match="metadata 'file"):
        tables.execute_sql(f"CREATE TABLE u (id INT, `file.owner` STRING METADATA) WITH {options}")
    tables.execute_sql(f"CREATE TABLE u (id INT, `file.size` STRING METADATA) WITH {options}")
    assert rows(tables, "SELECT * FROM u") == [(1, "4"), (2, "4")]


@pytest.mark.slow
def test_csv_format_options_are_applied(tmp_path: Path) -> None:
    tables = environment()
    options = f"""'connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'csv',
        'csv.field-delimiter' = ';', 'csv.null-literal' = 'n/a', 'csv.quote-character' = '''',
        'csv.array-element-delimiter' = '|'"""
    tables.execute_sql(f"CREATE TABLE t (id INT, name STRING, xs ARRAY<INT>) WITH ({options})")
    tables.execute_sql("INSERT INTO t VALUES (1, 'a;b', ARRAY[1, 2]), "
                       "(CAST(NULL AS INT), CAST(NULL AS STRING), ARRAY[3])").wait()  # fmt: skip
    lines = [line for path in tmp_path.iterdir() for line in path.read_text().splitlines()]
    assert sorted(lines) == ["1;'a;b';'1|2'", "n/a;n/a;'3'"]
    expected = [(1, "a;b", [1, 2]), (None, None, [3])]
    assert rows(tables, "SELECT * FROM t") == expected

    (tmp_path / "other").write_text("# a comment\nx;y;1\n7;'two\nlines';8\nno record\n9;c;\n")
    with pytest.raises(JobFailedError, match="does not match the declared columns"):
        rows(tables, "SELECT * FROM t")
    hints = "OPTIONS('csv.ignore-parse-errors' = 'true', 'csv.allow-comments' = 'true')"
    actual = rows(tables, f"SELECT * FROM t /*+ {hints} */")
    expected += [(None, "y", [1]), (7, "two\nlines", [8]), (None, None, None), (9, "c", [])]
    assert actual == sorted(expected, key=str)


@pytest.mark.extended(except_for=["csv"])
@pytest.mark.slow
@pytest.mark.parametrize("form", ["csv", "json"])
def test_decimals_use_declared_precision_and_scale(form: str, tmp_path: Path) -> None:
    lines = {"csv": '1\n2.345\n""\n123456', "json": '{"n":1}\n{"n":"2.345"}\n{}\n{"n":123456}'}
    (tmp_path / "numbers").write_text(lines[form])
    tables = environment()
    tables.execute_sql(f"""
        CREATE TABLE numbers (n DECIMAL(5, 2))
        WITH ('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = '{form}')""")
    numbers = [("1.00",), ("2.35",), (None,), (None,)]  # 123456 exceeds the precision
    assert rows(tables, "SELECT CAST(n AS STRING) FROM numbers") == numbers
    plain = sorted([str(n) for (n,) in rows(tables, "SELECT n FROM numbers")])
    assert plain == ["1.00", "2.35", "None", "None"]


@pytest.mark.slow
def test_windows_count_all_rows_of_files_that_overlap_in_time(tmp_path: Path) -> None:
    for number in range(4):
        seconds = range(number, 180, 4)
        (tmp_path / f"part-{number}").write_text("".join(f"{second}\n" for second in seconds))
    tables = environment(batch=False)
    tables.get_config().set("parallelism.default", "1")
    tables.execute_sql(f"""CREATE TABLE t (s INT, ts AS TO_TIMESTAMP_LTZ(s, 0),
        WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', 'path' = '{tmp_path}',
        'format' = 'csv', 'scan.watermark.emit.strategy' = 'on-event')""")
    query = """SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
        GROUP BY window_start, window_end"""
    assert rows(tables, query) == [(60,)] * 3


def test_table_with_monitor_interval_reads_newly_added_files(tmp_path: Path) -> None:
    (tmp_path / "1.json").write_text('{"id": 1}\n{"id": "?"}\n')
    tables = environment(batch=False)
    tables.execute_sql(f"""CREATE TABLE t (id INT) WITH ('connector' = 'filesystem',
        'path' = '{tmp_path}', 'format' = 'json', 'source.monitor-interval' = '100 ms',
        'json.ignore-parse-errors' = 'true')""")
    with tables.execute_sql("SELECT id FROM t").collect() as results:
        assert [next(results)[0], next(results)[0]] == [1, None]
        (tmp_path / ".2").write_text('{"id": 2}\n')
        (tmp_path / ".2").rename(tmp_path / "2.json")
        assert next(results)[0] == 2


@pytest.mark.slow
def test_shuffle_by_partition_writes_each_partition_from_one_subtask(tmp_path: Path) -> None:
    tables = environment()
    tables.get_config().set("parallelism.default", "2")
    tables.execute_sql("""CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen',
        'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '99')""")
    for shuffles in ("false", "true"):
        tables.execute_sql(f"""CREATE TABLE t_{shuffles} (n INT, k INT) PARTITIONED BY (k) WITH (
            'connector' = 'filesystem', 'path' = '{tmp_path}/{shuffles}', 'format' = 'csv',
            'sink.shuffle-by-partition.enable' = '{shuffles}')""")
        tables.execute_sql(f"INSERT INTO t_{shuffles} SELECT n, n / 25 FROM numbers").wait()
        files = list((tmp_path / shuffles).glob("k=*/part-*"))
        assert len(files) == (4 if shuffles == "true" else 8)
        assert len(rows(tables, f"SELECT n FROM t_{shuffles}")) == 100


@pytest.mark.slow
def test_auto_compaction_merges_small_files(tmp_path: Path) -> None:
    tables = environment()
    tables.execute_sql(f"""CREATE TABLE t (id INT) WITH ('connector' = 'filesystem',
        'path' = '{tmp_path}', 'format' = 'csv', 'sink.parallelism' = '3',
        'auto-compaction' = 'true')""")
    tables.execute_sql("INSERT INTO t VALUES (1), (2), (3), (4), (5), (6)").wait()
    [file] = tmp_path.iterdir()
    assert sorted(file.read_text().split()) == ["1", "2", "3", "4", "5", "6"]


@pytest.mark.extended
@pytest.mark.parametrize("more", ["", ", 'auto-compaction' = 'true'"])
def test_insert_overwrite_replaces_partitions(more: str, tmp_path: Path) -> None:
    """The partitions that receive rows and a fully specified partition are replaced at job end."""
    tables = environment()
    tables.get_config().set("parallelism.default", "2")
    tables.execute_sql(f"""CREATE TABLE t (n INT, day_ DATE, kind INT) PARTITIONED BY (day_, kind)
        WITH ('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'csv'{more})""")
    first, second = "DATE '2026-12-21'", "DATE '2026-12-22'"
    tables.execute_sql(
        f"INSERT INTO t VALUES (1, {first}, 1), (2, {first}, 2), (3, {second}, 1)"
    ).wait()
    query = "SELECT n FROM t"
    # The query reads the partition that it overwrites.
    tables.execute_sql("INSERT OVERWRITE t SELECT n + 10, day_, kind FROM t WHERE kind = 2").wait()
    assert rows(tables, query) == [(1,), (12,), (3,)]
    tables.execute_sql("INSERT OVERWRITE t PARTITION (day_ = '2026-12-21') "
                       "SELECT n + 20, kind FROM t WHERE n = 1").wait()  # fmt: skip
    assert rows(tables, query) == [(12,), (21,), (3,)]
    tables.execute_sql("INSERT OVERWRITE t PARTITION (day_ = '2026-12-21', kind = '1') "
                       "SELECT n FROM t WHERE n = 0").wait()  # fmt: skip
    assert rows(tables, query) == [(12,), (3,)]


@pytest.mark.extended
def test_insert_overwrite_replaces_table_only_on_success(tmp_path: Path) -> None:
    def fails(number: int) -> int:
        raise ValueError("never")

    tables = environment()
    tables.create_temporary_function("fails", udf(fails, result_type="INT"))
    tables.execute_sql(f"""CREATE TABLE t (n INT) WITH ('connector' = 'filesystem',
        'path' = '{tmp_path}', 'format' = 'json', 'sink.rolling-policy.file-size' = '1 b')""")
    tables.from_elements([(1,), (2,)], ["n"]).execute_insert("t").wait()
    with pytest.raises(JobFailedError, match="never"):
        tables.execute_sql("INSERT OVERWRITE t SELECT fails(n) FROM t").wait()
    assert rows(tables, "SELECT n FROM t") == [(1,), (2,)]
    statements = tables.create_statement_set()
    statements.add_insert("t", tables.from_elements([(3,), (4,)], ["n"]), overwrite=True)
    statements.execute().wait()
    assert rows(tables, "SELECT n FROM t") == [(3,), (4,)]
    tables.execute_sql("INSERT OVERWRITE t SELECT n FROM t WHERE n = 0").wait()
    assert rows(tables, "SELECT n FROM t") == []


def test_insert_overwrite_is_rejected_for_blackhole_and_streaming_mode(tmp_path: Path) -> None:
    for batch, connector, message in (
        (True, "'blackhole'", "'t' cannot be overwritten: blackhole only appends rows"),
        (False, f"'filesystem', 'path' = '{tmp_path}', 'format' = 'csv'", "requires batch mode"),
    ):
        tables = environment(batch)
        tables.execute_sql(f"CREATE TABLE t (n INT) WITH ('connector' = {connector})")
        with pytest.raises(SqlError, match=message):
            tables.execute_sql("INSERT OVERWRITE t VALUES (1)")


@pytest.mark.extended
@pytest.mark.parametrize("compaction", ["false", "true"])
def test_success_file_marks_partition_as_complete(compaction: str, tmp_path: Path) -> None:
    """No data is written after the success file, even if the job fails and restarts."""
    out, failed = tmp_path / "out", tmp_path / "failed"
    tables = environment(batch=False)
    tables.get_config().set("execution.checkpointing.interval", "100 ms")
    tables.get_config().set("parallelism.default", "2")

    def fails_once(number: int) -> int:
        if number == 130 and not failed.exists():
            failed.touch()
            raise ValueError("not yet")
        return number

    tables.create_temporary_function("fails_once", udf(fails_once, result_type="BIGINT"))
    tables.execute_sql("""CREATE TABLE numbers (
        n BIGINT, at_ AS TO_TIMESTAMP_LTZ(n * 60000, 3), WATERMARK FOR at_ AS at_
        ) WITH ('connector' = 'datagen', 'rows-per-second' = '100', 'fields.n.kind' = 'sequence',
        'fields.n.start' = '0', 'fields.n.end' = '249')""")
    tables.execute_sql(f"""CREATE TABLE t (n BIGINT, day_ STRING, hour_ STRING)
        PARTITIONED BY (day_, hour_) WITH ('connector' = 'filesystem', 'path' = '{out}',
        'format' = 'json', 'auto-compaction' = '{compaction}',
        'partition.time-extractor.timestamp-pattern' = '$day_ $hour_:00:00',
        'sink.partition-commit.trigger' = 'partition-time', 'sink.partition-commit.delay' = '1 h',
        'sink.partition-commit.policy.kind' = 'success-file')""")
    tables.execute_sql("""INSERT INTO t SELECT fails_once(n), DATE_FORMAT(at_, 'yyyy-MM-dd'),
        DATE_FORMAT(at_, 'HH') FROM numbers""").wait()
    assert failed.exists()
    assert [n for (n,) in sorted(rows(tables, "SELECT n FROM t"))] == list(range(250))
    directories = [out / "day_=1970-01-01" / f"hour_=0{hour}" for hour in range(5)]
    assert sorted(out.glob("*/*")) == directories
    for directory in directories:
        complete_ns = (directory / "_SUCCESS").stat().st_mtime_ns
        assert max(path.stat().st_mtime_ns for path in directory.glob("*part-*")) <= complete_ns
    assert len({(directory / "_SUCCESS").stat().st_mtime_ns for directory in directories}) > 2, (
        "commits were not incremental"
    )


@pytest.mark.extended
def test_files_roll_by_size_or_age(tmp_path: Path) -> None:
    """Rolling also works for an unbounded stream without checkpoints."""
    for index, rule in enumerate(("file-size' = '10 b", "rollover-interval' = '100 ms")):
        directory = tmp_path / str(index)
        tables = environment(batch=False)
        tables.execute_sql("""CREATE TABLE numbers (id INT) WITH ('connector' = 'datagen',
            'rows-per-second' = '100')""")
        tables.execute_sql(f"""CREATE TABLE t (id INT) WITH ('connector' = 'filesystem',
            'path' = '{directory}', 'format' = 'csv', 'sink.rolling-policy.{rule}',
            'sink.rolling-policy.check-interval' = '100 ms')""")
        tables.execute_sql(f"""CREATE TABLE seen (id INT) WITH ('connector' = 'filesystem',
            'path' = '{directory}', 'format' = 'csv', 'source.monitor-interval' = '100 ms')""")
        client = tables.execute_sql("INSERT INTO t SELECT id FROM numbers").get_job_client()
        assert client is not None
        directory.mkdir(exist_ok=True)
        with tables.execute_sql("SELECT id FROM seen").collect() as results:
            next(results)
        client.cancel().result()


@pytest.mark.parametrize(
    ("columns", "options", "message"),
    [
        ("(x TIME, k INT) PARTITIONED BY (x)", "", "cannot partition files by column 'x'"),
        ("(k INT) PARTITIONED BY (k)", "", "needs at least one physical column"),
        (
            "(k INT)",
            ", 'json.ignore-parse-errors' = 'true'",
            "has no option 'json.ignore-parse-errors'",
        ),
        ("(k INT)", ", 'csv.ignore-errors' = 'true'", "has no option 'csv.ignore-errors'"),
        ("(k INT)", ", 'sink.parallelism' = '0'", "must be an integer of at least 1"),
        ("(k INT)", ", 'sink.partition-commit.delay' = 'soon'", "sink.partition-commit.delay"),
        (
            "(x INT, k STRING) PARTITIONED BY (k)",
            ", 'sink.partition-commit.policy.kind' = 'metastore'",
            "must be success-file for files",
        ),
    ],
)
def test_invalid_table_definitions_are_rejected(columns: str, options: str, message: str) -> None:
    with pytest.raises((SqlError, ProgramError), match=message):
        environment().execute_sql(
            f"CREATE TABLE t {columns} WITH ('connector' = 'filesystem', 'path' = '/x', "
            f"'format' = 'csv'{options})"
        )


def test_partition_time_is_extracted_from_a_timestamp_key(tmp_path: Path) -> None:
    tables = environment(batch=False)
    tables.get_config().set("parallelism.default", "1")
    tables.execute_sql(f"""CREATE TABLE t (n INT, at_ TIMESTAMP(3)) PARTITIONED BY (at_)
        WITH ('connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'json',
        'sink.partition-commit.trigger' = 'partition-time',
        'sink.partition-commit.policy.kind' = 'success-file')""")
    tables.execute_sql("""INSERT INTO t VALUES (1, TIMESTAMP '2026-12-21 09:00:00'),
        (2, TIMESTAMP '2026-12-21 09:00:01'), (3, TIMESTAMP '2026-12-21 09:00:01.5')""").wait()
    assert len(list(tmp_path.glob("*/_SUCCESS"))) == 3
