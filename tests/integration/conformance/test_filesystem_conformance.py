"""Comparison of the filesystem connector with Flink's. See tests/flink/README.md."""

from __future__ import annotations

import bz2
import gzip
import os
import re
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from tests.flink.conformance import Difference, LikeFlink
from tests.flink.engines import ERROR, Engine

pytestmark = pytest.mark.slow

BOM = b"\xef\xbb\xbf"
MODIFIED_NS = 1_700_000_000_123_000_000


@dataclass(frozen=True)
class Case:
    """A table `t`, the files that its directory contains at first, and a statement."""

    format: str
    columns: str
    files: Mapping[str, bytes] = field(default_factory=dict)
    statement: str = "SELECT * FROM t"
    keys: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    batch: bool = False
    differs: Difference | None = None

    def prepare(self, directory: Path) -> str:
        """Create the files and return the CREATE TABLE statement."""
        directory.mkdir()
        for name, content in self.files.items():
            path = directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            os.utime(path, ns=(MODIFIED_NS, MODIFIED_NS))
        options = {"connector": "filesystem", "path": "{path}", "format": self.format}
        entries = [f"'{key}' = '{value}'" for key, value in {**options, **self.options}.items()]
        partitioning = f"PARTITIONED BY ({self.keys})" if self.keys else ""
        statement = f"CREATE TABLE t ({self.columns}) {partitioning} WITH ({', '.join(entries)})"
        return statement.replace("{path}", str(directory))


def cases(**named_cases: Case) -> Callable[[Any], Any]:
    return pytest.mark.parametrize("case", named_cases.values(), ids=named_cases.keys())


def contents(directory: Path) -> list[list[str]]:
    """Return the name and the content of each visible file, without the unique part of names."""
    files = []
    for path in directory.rglob("*"):
        name = str(path.relative_to(directory))
        if path.is_file() and not any(part.startswith(".") for part in name.split("/")):
            content = path.read_bytes().decode("latin-1")
            files.append([re.sub("part-[^/]*$", "part", name), content])
    return sorted(files)


def numbered(*names: str) -> dict[str, bytes]:
    """Return CSV files that each contain their position in `names`."""
    return {name: b"%d\n" % number for number, name in enumerate(names)}


def compressed(content: bytes) -> dict[str, bytes]:
    return {
        "a.gz": gzip.compress(content),
        "b.gzip": gzip.compress(content),
        "c.bz2": bz2.compress(content),
        "e.deflate": zlib.compress(content),
        "members.gz": gzip.compress(content) * 2,
    }


PAIR = "a INT, b STRING"
NAMED = "a INT, name STRING METADATA FROM 'file.name'"
REGEX = "source.path.regex-pattern"
SUCCESS = {"sink.partition-commit.policy.kind": "success-file"}
DEBEZIUM = (
    b'{"before":null,"after":{"a":1,"b":"x"},"op":"c"}\r\n\n'
    b'{"before":{"a":1,"b":"x"},"after":{"a":1,"b":"y"},"op":"u"}\n'
    b'{"before":null,"after":{"a":2,"b":"z"},"op":"r"}\n'
    b'{"before":{"a":2,"b":"z"},"after":null,"op":"d"}'
)
CANAL = (
    b'{"data":[{"a":1,"b":"x"},{"a":2,"b":"z"}],"type":"INSERT"}\n\n'
    b'{"data":[{"a":1,"b":"y"}],"old":[{"b":"x"}],"type":"UPDATE"}\r\n'
    b'{"data":[{"a":2,"b":"z"}],"type":"DELETE"}\n'
)
MAXWELL = (
    b'{"data":{"a":1,"b":"x"},"type":"insert"}\n'
    b'{"data":{"a":1,"b":"y"},"old":{"b":"x"},"type":"update"}\n'
)
OGG = b'{"after":{"a":1,"b":"x"},"op_type":"I"}\n{"before":{"a":1,"b":"x"},"op_type":"D"}\n'


@pytest.mark.extended(
    except_for=[
        "hidden_and_nested",
        "single_file",
        "regex_of_whole_path",
        "statistics_invalid",
        "metadata_of_single_file",
        "csv_compressed",
        "deflate_members",
        "partition_default_name",
        "partition_stray_file",
        "csv_quoted_line_breaks",
        "csv_blank_line_of_strings",
        "csv_blank_line_of_one_number",
        "json_line_endings",
        "json_blank_line",
        "json_errors_ignored",
        "raw_invalid_utf8",
        "raw_number",
    ]
)
@cases(
    hidden_and_nested=Case(
        "csv", NAMED, numbered("a", ".b", "_c", "d/e/f", "_g/h", ".i/j", "d/_k", "l.tmp", "é x")
    ),
    empty_directory=Case("csv", "a INT"),
    missing_directory=Case("csv", "a INT", options={"path": "{path}/missing"}),
    single_file=Case("csv", "a INT", numbered("a", "b"), options={"path": "file://{path}/b"}),
    glob=Case("csv", "a INT", numbered("a.csv"), options={"path": "{path}/*.csv"}),
    regex=Case(
        "csv",
        NAMED,
        numbered("a.csv", "a.csv.bak", "b.txt", "d/c.csv", "_e.csv", "_f/g.csv", "h.csv/i"),
        options={REGEX: r".*/\p{Alpha}+\.csv"},
    ),
    regex_of_whole_path=Case(
        "csv", NAMED, numbered("a", "d/a"), options={"path": "file://{path}", REGEX: "{path}/d/.|a"}
    ),
    regex_invalid=Case("csv", "a INT", numbered("a"), options={REGEX: "*.csv"}),
    statistics=Case("csv", "a INT", numbered("a"), options={"source.report-statistics": "none"}),
    statistics_invalid=Case("csv", "a INT", options={"source.report-statistics": "some"}),
    unknown_option=Case("csv", "a INT", options={"source.recursive": "true"}),
    metadata=Case(
        "csv",
        "`file.path` STRING NOT NULL METADATA, a INT, `file.name` STRING METADATA VIRTUAL, "
        "`file.size` BIGINT METADATA, `file.modification-time` TIMESTAMP_LTZ(3) METADATA",
        numbered("d/a b.csv"),
        "SELECT REGEXP_REPLACE(`file.path`, '^/.*/d/', ''), a, `file.name`, `file.size`, "
        "`file.modification-time` FROM t",
        options={"path": "file://{path}"},
    ),
    metadata_of_single_file=Case(
        "csv",
        "a INT, p STRING METADATA FROM 'file.path'",
        numbered("a"),
        "SELECT LEFT(p, 1) FROM t",
        options={"path": "file://{path}/a"},
    ),
    metadata_cast=Case(
        "csv",
        "a INT, size INT METADATA FROM 'file.size', "
        "modified TIMESTAMP(3) METADATA FROM 'file.modification-time'",
        numbered("a"),
    ),
    metadata_unknown=Case("csv", "a INT, owner STRING METADATA FROM 'file.owner'"),
    csv_compressed=Case("csv", NAMED, compressed(b"1\n")),
    json_compressed=Case("json", NAMED, compressed(b'{"a":1}\n')),
    json_truncated_gzip=Case("json", "a INT", {"a.gz": gzip.compress(b'{"a":1}\n' * 9)[:15]}),
    deflate_members=Case(
        "csv",
        "a INT",
        {"a.deflate": zlib.compress(b"1\n") * 2},
        differs=Difference("deflate-members", [[1], [1]]),
    ),
    partition_types=Case(
        "csv",
        "b BOOLEAN, a INT, i TINYINT, l BIGINT, f FLOAT, d DOUBLE, dt DATE, ts TIMESTAMP(3)",
        numbered(
            "b=true/i=-1/l=9223372036854775807/f=0.1/d=1.0E10/dt=2024-02-29/ts=2024-01-02T03%3A04/a",
            "b=false/i=7/l=0/f=-2.5/d=0.25/dt=0001-01-01/ts=2024-01-02T03%3A04%3A05.120/a",
        ),
        keys="b, i, l, f, d, dt, ts",
    ),
    partition_escaping=Case(
        "json",
        "a INT, p STRING",
        {
            f"p={value}/a": b'{"a":1,"p":"ignored"}'
            for value in ("a%2Fb%3D%25", "é 上", "a+b", "%7B%7D", "__DEFAULT_PARTITION__x", "x/d")
        },
        keys="p",
    ),
    partition_default_name=Case(
        "csv",
        "a INT, p INT",
        numbered("p=__DEFAULT_PARTITION__/a", "p=1/a"),
        keys="p",
        differs=Difference("unreadable-partitions", [[0, None], [1, 1]]),
    ),
    partition_filter=Case(
        "csv",
        "a INT, p INT",
        {"p=1/a": b"1\n", "p=2/a": b"2\n", "p=1/_SUCCESS": b"", "_SUCCESS": b""},
        "SELECT a FROM t WHERE p = 1",
        keys="p",
    ),
    partition_invalid=Case("csv", "a INT, p INT", numbered("p=x/a"), keys="p"),
    partition_stray_file=Case("csv", "a INT, p INT", numbered("p=1/a", "b"), keys="p"),
    partition_missing_directory=Case(
        "csv", "a INT, p INT", keys="p", options={"path": "{path}/missing"}
    ),
    csv_line_endings=Case(
        "csv", PAIR, {"crlf": b"1,a\r\n2,b\r\n", "cr": b"3,c\r4,d", "open": b"5,e", "empty": b""}
    ),
    csv_quoted_line_breaks=Case("csv", PAIR, {"a": b'1,"a\nb"\n2,"c\r\n\r\nd"\r\n3,"e""f"'}),
    csv_bom=Case("csv", PAIR, {"a": BOM + "1,é\n".encode()}),
    csv_blank_line=Case(
        "csv",
        PAIR,
        {"a": b"1,a\n\n2,b\n"},
        differs=Difference("csv-file-blank-lines", [[1, "a"], [2, "b"]]),
    ),
    csv_blank_line_of_strings=Case(
        "csv",
        "a STRING, b STRING",
        {"a": b"1,a\n\n2,b\n\n"},
        differs=Difference("csv-file-blank-lines", [["1", "a"], ["2", "b"]]),
    ),
    csv_blank_line_of_one_column=Case("csv", "a STRING", {"a": b"a\n\nb\n"}),
    csv_blank_line_ignored=Case(
        "csv", PAIR, {"a": b"1,a\n\n2,b\n"}, options={"csv.ignore-parse-errors": "true"}
    ),
    csv_blank_line_of_one_number=Case(
        "csv",
        "a INT",
        {"a": b"1\n\n2\n"},
        differs=Difference("csv-file-blank-lines", [[1], [2], [None]]),
    ),
    csv_header_ignored=Case(
        "csv", PAIR, {"a": b"a,b\n1,x\n"}, options={"csv.ignore-parse-errors": "true"}
    ),
    csv_comments=Case("csv", PAIR, {"a": b"#a,b\n1,#x\n"}, options={"csv.allow-comments": "true"}),
    json_line_endings=Case(
        "json", "a INT", {"crlf": b'{"a":1}\r\n{"a":2}\r\n', "open": b'{"a":3}', "empty": b""}
    ),
    json_carriage_return=Case("json", PAIR, {"a": b'{"a":1,\r"b":"x"}\n'}),
    json_bom=Case("json", "a INT", {"a": BOM + b'{"a":1}\n{"a":2}\n'}),
    json_blank_line=Case("json", "a INT", {"a": b'{"a":1}\n\n{"a":2}\n'}),
    json_multiple_lines=Case("json", "a INT", {"a": b'{\n"a":1\n}\n'}),
    json_array=Case("json", "a INT", {"a": b'[{"a":1},{"a":2}]\n{"a":3}\n'}),
    json_errors_ignored=Case(
        "json",
        "a INT",
        {"a": b'{"a":1}\n\n \nbroken\n{"a":"x"}\n{"a":'},
        options={"json.ignore-parse-errors": "true"},
    ),
    raw_lines=Case("raw", "a STRING", {"a": "a\r\n\n b\rc \né\r\r\nd\r".encode()}),
    raw_bom=Case("raw", "a STRING", {"a": BOM + b"a\n"}),
    raw_invalid_utf8=Case("raw", "a STRING", {"a": b"a\xffb\n"}),
    raw_charset=Case("raw", "a STRING", {"a": b"\xe9\n"}, options={"raw.charset": "ISO-8859-1"}),
    raw_bytes=Case("raw", "a BYTES", {"a": b"\x00\xff\r\n\n\x01"}),
    raw_number=Case("raw", "a INT", {"a": b"\x00\x00\x01\x00\n\xff\xff\xff\xff"}),
    raw_partitioned=Case("raw", "a STRING, p INT", {"p=1/a": b"x\n"}, keys="p"),
    avro_invalid=Case("avro", "a INT", {"a": b"not avro"}),
)
def test_read(like_flink: LikeFlink, tmp_path: Path, case: Case) -> None:
    def observe(engine: Engine) -> Any:
        table = case.prepare(tmp_path / type(engine).__name__)
        return engine.rows(table, case.statement, batch=case.batch, zone="Asia/Kolkata")

    like_flink(observe, case.differs)


@pytest.mark.extended(except_for=["debezium", "maxwell", "partitioned", "errors_ignored"])
@cases(
    debezium=Case("debezium-json", PAIR, {"a": DEBEZIUM}),
    canal=Case("canal-json", PAIR, {"a": CANAL}),
    maxwell=Case("maxwell-json", PAIR, {"a.gz": gzip.compress(MAXWELL)}),
    ogg=Case("ogg-json", PAIR, {"a": OGG}),
    partitioned=Case(
        "debezium-json",
        f"p INT, {PAIR}, name STRING METADATA FROM 'file.name'",
        {"p=7/a": DEBEZIUM},
        keys="p",
    ),
    invalid=Case("debezium-json", PAIR, {"a": b"broken\n"}),
    errors_ignored=Case(
        "maxwell-json",
        PAIR,
        {"a": b"broken\n" + MAXWELL},
        options={"maxwell-json.ignore-parse-errors": "true"},
    ),
    batch=Case("debezium-json", PAIR, {"a": DEBEZIUM}, batch=True),
)
def test_read_changelog(like_flink: LikeFlink, tmp_path: Path, case: Case) -> None:
    def observe(engine: Engine) -> Any:
        table = case.prepare(tmp_path / type(engine).__name__)
        return engine.changes(table, case.statement, batch=case.batch)

    like_flink(observe, case.differs)


def test_monitored_directory_is_read(like_flink: LikeFlink, tmp_path: Path) -> None:
    case = Case("csv", "a INT", numbered("d/a", "_b"), options={"source.monitor-interval": "1 s"})

    def observe(engine: Engine) -> Any:
        return engine.rows(case.prepare(tmp_path / type(engine).__name__), case.statement, limit=1)

    like_flink(observe)


INSERT = "INSERT INTO t VALUES (1, 'x'), (2, 'y'), (3, 'x')"
UPDATES = "INSERT INTO t SELECT SUM(a), b FROM (VALUES (1, 'x'), (2, 'x')) v (a, b) GROUP BY b"
NULL_TEXT = "CAST(NULL AS STRING)"
OLD = {"b=x/old": b"8\n", "b=z/old": b"9\n"}


@pytest.mark.extended(
    except_for=[
        "csv",
        "raw_null",
        "debezium",
        "no_rows",
        "partition_types",
        "partition_default_name",
        "overwrite",
        "overwrite_streaming",
        "compaction",
        "shuffle_without_partitions",
        "success_file_upper_case",
        "trigger_without_policy",
        "metastore_policy",
    ]
)
@cases(
    csv=Case(
        "csv", PAIR, statement=f"INSERT INTO t VALUES (1, 'é,\"'), (2, {NULL_TEXT}), (3, 'a\nb')"
    ),
    json=Case("json", PAIR, statement=f"INSERT INTO t VALUES (1, 'é\n'), (2, {NULL_TEXT})"),
    raw=Case("raw", "a STRING", statement="INSERT INTO t VALUES ('é'), (''), ('a\nb')"),
    raw_null=Case(
        "raw",
        "a STRING",
        statement=f"INSERT INTO t VALUES ({NULL_TEXT})",
        differs=Difference("raw-file-null", [["part", "\n"]]),
    ),
    raw_bytes=Case("raw", "a BYTES", statement="INSERT INTO t VALUES (x'00ff')"),
    raw_number=Case(
        "raw",
        "a INT",
        statement="INSERT INTO t VALUES (258)",
        options={"raw.endianness": "little-endian"},
    ),
    debezium=Case("debezium-json", PAIR, statement=UPDATES),
    canal_partitioned=Case("canal-json", PAIR, statement=UPDATES, keys="b"),
    updates=Case("csv", PAIR, statement=UPDATES),
    no_rows=Case(
        "csv", PAIR, statement="INSERT INTO t SELECT * FROM (VALUES (1, 'x')) v (a, b) WHERE a > 1"
    ),
    metadata=Case("csv", f"{PAIR}, `file.name` STRING METADATA VIRTUAL", statement=INSERT),
    metadata_not_virtual=Case("csv", "a INT, `file.name` STRING METADATA", statement=INSERT),
    partition_types=Case(
        "json",
        "a INT, b BOOLEAN, i TINYINT, f FLOAT, d DOUBLE, n DECIMAL(5, 2), ts TIMESTAMP(6)",
        statement="""INSERT INTO t VALUES
            (1, TRUE, CAST(-1 AS TINYINT), 0.1, 1e10, 1.5, TIMESTAMP '2024-01-02 03:04:00'),
            (2, FALSE, CAST(7 AS TINYINT), 2, 0.25, 0, TIMESTAMP '2024-01-02 03:04:05.12'),
            (3, FALSE, CAST(7 AS TINYINT), 2, 0.25, 0, TIMESTAMP '2024-01-02 03:04:00.0001')""",
        keys="b, i, f, d, n, ts",
    ),
    partition_date=Case(
        "csv",
        "a INT, p DATE",
        statement="INSERT INTO t VALUES (1, DATE '2024-01-02')",
        keys="p",
        differs=Difference("unreadable-partitions", [["p=2024-01-02/part", "1\n"]]),
    ),
    partition_escaping=Case(
        "csv",
        "a INT, `p:q` STRING",
        statement=f"""INSERT INTO t VALUES (1, '"#%''*/:=?\\{{}}[]^'), (2, 'é 上+&~|<>'),
            (3, ''), (4, {NULL_TEXT}), (5, '\t'), (6, ' ')""",
        keys="`p:q`",
    ),
    partition_default_name=Case(
        "csv",
        PAIR,
        statement=f"INSERT INTO t VALUES (1, {NULL_TEXT})",
        keys="b",
        options={"partition.default-name": "n/a"},
    ),
    static_partition=Case(
        "csv",
        "p INT, a INT, b STRING",
        statement="INSERT INTO t PARTITION (p = 7) VALUES (1, 'x'), (2, 'y')",
        keys="p, b",
        batch=True,
    ),
    append=Case("csv", PAIR, OLD, INSERT, keys="b", batch=True),
    overwrite=Case("csv", PAIR, {"old": b"9,z\n"}, INSERT.replace("INTO", "OVERWRITE"), batch=True),
    overwrite_dynamic=Case(
        "csv", PAIR, OLD, INSERT.replace("INTO", "OVERWRITE"), keys="b", batch=True
    ),
    overwrite_static_without_rows=Case(
        "csv",
        PAIR,
        OLD,
        "INSERT OVERWRITE t PARTITION (b = 'x') SELECT * FROM (VALUES 1) v (a) WHERE a > 1",
        keys="b",
        differs=Difference("overwrite-without-rows", [["b=z/old", "9\n"]]),
        batch=True,
    ),
    overwrite_streaming=Case("csv", PAIR, OLD, INSERT.replace("INTO", "OVERWRITE"), keys="b"),
    rolling=Case(
        "csv",
        PAIR,
        statement=INSERT,
        options={
            "sink.rolling-policy.file-size": "1MB",
            "sink.rolling-policy.rollover-interval": "1 h",
            "sink.rolling-policy.inactivity-interval": "10min",
            "sink.rolling-policy.check-interval": "5 s",
        },
    ),
    rolling_invalid=Case("csv", PAIR, {}, INSERT, options={"sink.rolling-policy.file-size": "big"}),
    compaction=Case(
        "csv", PAIR, {}, INSERT, options={"auto-compaction": "true", "compaction.file-size": "1MB"}
    ),
    compaction_parallelism=Case("csv", PAIR, {}, INSERT, options={"compaction.parallelism": "1"}),
    shuffle=Case(
        "csv",
        PAIR,
        statement=INSERT,
        keys="b",
        options={"sink.shuffle-by-partition.enable": "true", "sink.parallelism": "1"},
    ),
    shuffle_without_partitions=Case(
        "csv", PAIR, {}, INSERT, options={"sink.shuffle-by-partition.enable": "true"}
    ),
    success_file=Case(
        "csv",
        PAIR,
        {},
        INSERT,
        "b",
        {**SUCCESS, "sink.partition-commit.success-file.name": "_DONE"},
    ),
    success_file_batch=Case("csv", PAIR, {}, INSERT, "b", SUCCESS, batch=True),
    success_file_upper_case=Case(
        "csv", PAIR, {}, INSERT, "b", {"sink.partition-commit.policy.kind": "SUCCESS-FILE"}
    ),
    success_file_without_partitions=Case("csv", PAIR, {}, INSERT, options=SUCCESS),
    partition_time=Case(
        "csv",
        PAIR,
        statement="INSERT INTO t VALUES (1, '20240102')",
        keys="b",
        options={
            **SUCCESS,
            "sink.partition-commit.trigger": "partition-time",
            "sink.partition-commit.delay": "1 h",
            "sink.partition-commit.watermark-time-zone": "Asia/Shanghai",
            "partition.time-extractor.kind": "default",
            "partition.time-extractor.timestamp-pattern": "$b",
            "partition.time-extractor.timestamp-formatter": "yyyyMMdd",
        },
    ),
    trigger_without_policy=Case(
        "csv",
        PAIR,
        {},
        INSERT,
        "b",
        {"sink.partition-commit.trigger": "partition-time", "sink.partition-commit.delay": "1h"},
    ),
    trigger_invalid=Case(
        "csv", PAIR, {}, INSERT, "b", {**SUCCESS, "sink.partition-commit.trigger": "never"}
    ),
    time_zone_invalid=Case(
        "csv", PAIR, {}, INSERT, "b", {"sink.partition-commit.watermark-time-zone": "Nowhere"}
    ),
    metastore_policy=Case(
        "csv", PAIR, {}, INSERT, "b", {"sink.partition-commit.policy.kind": "metastore"}
    ),
)
def test_write(like_flink: LikeFlink, tmp_path: Path, case: Case) -> None:
    def observe(engine: Engine) -> Any:
        directory = tmp_path / type(engine).__name__
        result = engine.rows(case.prepare(directory), case.statement, batch=case.batch)
        return ERROR if result == ERROR else contents(directory)

    like_flink(observe, case.differs)


@pytest.mark.extended(except_for=["avro", "static_timestamp"])
@cases(
    avro=Case(
        "avro",
        "a INT, n DECIMAL(5, 2), ts TIMESTAMP(3), m MAP<STRING, INT>, p STRING",
        statement="INSERT INTO t VALUES (1, 1.5, TIMESTAMP '2024-01-02 03:04:05.12', "
        "MAP['é', 1], 'x')",
        keys="p",
    ),
    decimal_partition=Case(
        "json",
        "a INT, p DECIMAL(5, 2)",
        statement="INSERT INTO t VALUES (1, 1.5)",
        keys="p",
        differs=Difference("unreadable-partitions", [[1, "1.50"]]),
    ),
    static_timestamp=Case(
        "csv",
        "a INT, p TIMESTAMP(3)",
        statement="INSERT INTO t PARTITION (p = '2024-01-02 03:04:05') VALUES (1)",
        keys="p",
    ),
    default_name=Case(
        "csv",
        PAIR,
        statement="INSERT INTO t VALUES (1, ''), (2, 'x')",
        keys="b",
        options={"partition.default-name": "none"},
        differs=Difference("unreadable-partitions", [[1, None], [2, "x"]]),
    ),
)
def test_write_and_read(like_flink: LikeFlink, tmp_path: Path, case: Case) -> None:
    def observe(engine: Engine) -> Any:
        table = case.prepare(tmp_path / type(engine).__name__)
        return engine.rows(table, case.statement, "SELECT * FROM t")

    like_flink(observe, case.differs)
