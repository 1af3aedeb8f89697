"""Comparison of dirty CSV and JSON files with Flink. See tests/flink/README.md."""

from __future__ import annotations

import itertools
import json
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.flink.conformance import Difference, LikeFlink
from tests.flink.engines import Engine

pytestmark = pytest.mark.slow

IGNORE = {"ignore-parse-errors": "true"}
BLANKS = ["", '""', " "]
INTEGERS = ["1", " 1\t", "+1", "-0", "007", "1.0", "1e3", "0x1F", "1_0", "128", "2147483648", "٣"]
FLOATS = ["1.5", " +1.5 ", "1e3", ".5", "5.", "1d", "2F", "0x1p3", "0x1F", "1e39", "1e999", "NaN"]
FLOATS += ["nan", "-Infinity", "inf", "INFINITY"]
DECIMALS = ["1.5", "1.005", "-1.005", "+1", " 1", "1e2", "1e-9", ".5", "5.", "999.995", "1000"]
DECIMALS += ["1e99", "NaN", "0x1", "0." + "1" * 80, "."]
DATES = ["2026-03-01", " 2026-03-01", "2026-3-1", "2026-04-31", "2026-13-01", "20260301"]
DATES += ["2026/03/01", "2026-03-01 09:30:00"]
TIMES = ["09:30:00", "09:30", "09:30:00.789", " 09:30:00", "9:30:00", "24:00:00", "09:30:00Z", "09"]
TIMESTAMPS = ["2026-03-01 09:30:00", "2026-03-01 09:30:00.123", " 2026-03-01 09:30:00 "]
TIMESTAMPS += ["2026-03-01T09:30:00", "2026-03-01 09:30", "2026-03-01", "2026-04-31 24:00:00"]
TIMESTAMPS += ["2026-03-01 09:30:00+01:00", "9999-12-31 23:59:59", "2026-03-01 09:30:00."]
ZONED = [*TIMESTAMPS[:1], *(f"{text}Z" for text in TIMESTAMPS)]
VALUES = {
    "TINYINT": INTEGERS,
    "INT": INTEGERS,
    "BIGINT": [*INTEGERS, "9223372036854775808"],
    "FLOAT": FLOATS,
    "DOUBLE": FLOATS,
    "DECIMAL(5, 2)": DECIMALS,
    "BOOLEAN": ["true", "TRUE", "tRuE", " true ", "false", "1", "0", "yes"],
    "STRING": ["a", " a ", "null", '"a,b"', 'a"b'],
    "DATE": DATES,
    "TIME": TIMES,
    "TIMESTAMP(3)": TIMESTAMPS,
    "TIMESTAMP_LTZ(3)": ZONED,
    "ARRAY<INT>": ["1;2", "+1; 2", "0x1;2", "1;;2", "1.0"],
    "ARRAY<DOUBLE>": ["1;2.5", "nan;1", "1d;NaN"],
    "ARRAY<STRING>": ["a;b", "a; b", "a;;b", "a;"],
    "ARRAY<DATE>": ["2026-3-1;20260301"],
}
COLUMNS = ", ".join(f"c{index} {name}" for index, name in enumerate(VALUES))


def read(
    directory: Path, format: str, columns: str, files: Sequence[str], options: Mapping[str, str]
) -> Callable[[Engine], Any]:
    """Return a function that reads all rows of a table with the specified file contents."""

    def observe(engine: Engine) -> Any:
        path = Path(tempfile.mkdtemp(dir=directory))
        for index, content in enumerate(files):
            (path / f"part-{index}").write_bytes(content.encode())
        entries = "".join(f", '{format}.{key}' = '{value}'" for key, value in options.items())
        return engine.rows(
            f"CREATE TABLE t ({columns}) WITH "
            f"('connector' = 'filesystem', 'path' = '{path}', 'format' = '{format}'{entries})",
            "SELECT * FROM t",
        )

    return observe


@pytest.mark.parametrize("layout", ["one-file", "file-per-line"])
def test_csv_values(like_flink: LikeFlink, tmp_path: Path, layout: str) -> None:
    """A value has the same result whether or not Arrow rejects another value of its column."""
    rows = itertools.zip_longest(*(BLANKS + values for values in VALUES.values()), fillvalue="")
    lines = [f"{index},{','.join(row)}\n" for index, row in enumerate(rows)]
    files = ["".join(lines)] if layout == "one-file" else lines
    like_flink(read(tmp_path, "csv", f"id INT, {COLUMNS}", files, IGNORE))


def test_json_values(like_flink: LikeFlink, tmp_path: Path) -> None:
    scalars = [values for name, values in VALUES.items() if not name.startswith("ARRAY")]
    lines = [
        json.dumps({"id": number, **{f"c{index}": text for index, text in enumerate(row)}})
        for number, row in enumerate(itertools.zip_longest(*scalars))
    ]
    like_flink(read(tmp_path, "json", f"id INT, {COLUMNS}", ["\n".join(lines)], IGNORE))


PAIR = "a INT, b STRING"
CSV_FILES: dict[str, tuple[str, str, Mapping[str, str]]] = {
    "java-numbers": ("a INT, b DOUBLE, c DECIMAL(3, 1)", "+1,1d,100\n 2 ,NaN,0.25\n", {}),
    "booleans": ("a INT, b BOOLEAN", "1,yes\n2,1\n3,\n4,tRUE\n", {}),
    "lenient-dates": ("a DATE, b TIME", "2026-4-31,09:30\n", {}),
    "hexadecimal": (PAIR, "0x1F,a\n", {}),
    "fraction": (PAIR, "1.0,a\n", {}),
    "lower-case-nan": ("a DOUBLE", "nan\n", {}),
    "iso-timestamp": ("a TIMESTAMP(3)", "2026-03-01T09:30:00\n", {}),
    "padded-date": ("a DATE", " 2026-03-01\n", {}),
    "too-few": (PAIR, "1,a\n2\n", {}),
    "too-many": (PAIR, "1,a\n2,b,c\n", {}),
    "trailing-delimiter": (PAIR, "1,a,\n2,b, \n3,c\n", {}),
    "ragged-ignored": (PAIR, "1\n2,b,c\n3,c,\n4,d,,\n\n5,e", IGNORE),
    "space-after-quote": (PAIR, '"1" ,"a" \r\n2, "b"\r\n', {}),
    "text-after-quote": (PAIR, '1,"a"b\n', {}),
    "unclosed-quote": (PAIR, '1,a\n2,"b\n', {}),
    "escapes": (PAIR, '1,a\\nb\n2,"\\t\\""\n3,a\\,b\n', {"escape-character": "\\"}),
    "comments": (PAIR, '#"\n1,"a\n#b"\n  #c\n2,#d\n', {"allow-comments": "true"}),
    "null-literal": (PAIR, 'N,N\n"N","N"\n1, N\n2,\n', {"null-literal": "N"}),
    "null-literal-empty-number": (PAIR, ",a\n", {"null-literal": "N"}),
    "empty-null-literal": ("a INT, b STRING, c BOOLEAN", ',,\n"","",""\n', {"null-literal": ""}),
}


@pytest.mark.extended(
    except_for=[
        "java-numbers",
        "hexadecimal",
        "iso-timestamp",
        "too-many",
        "space-after-quote",
        "escapes",
        "null-literal-empty-number",
    ]
)
@pytest.mark.parametrize("name", CSV_FILES)
def test_csv_file(like_flink: LikeFlink, tmp_path: Path, name: str) -> None:
    columns, content, options = CSV_FILES[name]
    like_flink(read(tmp_path, "csv", columns, [content], options))


def test_empty_csv_fields_are_null(like_flink: LikeFlink, tmp_path: Path) -> None:
    observe = read(tmp_path, "csv", "a INT, b DATE, c STRING", [',,\n"","",a\n'], {})
    like_flink(observe, Difference("csv-file-empty-field", [[None, None, ""], [None, None, "a"]]))


JSON_FILES: dict[str, tuple[str, Mapping[str, str]]] = {
    "coerced": ('{"a":"+1","b":2}\r\n{"a":1.9,"b":true}\n{"c":1}', {}),
    "hexadecimal": ('{"a":"0x1F"}\n', {}),
    "malformed-ignored": ('{"a":1}\n{"a":\n\n[1]\n{"a":"x","b":"y"}\n{"a":2}{"a":3}\n', IGNORE),
}


@pytest.mark.parametrize("name", JSON_FILES)
def test_json_file(like_flink: LikeFlink, tmp_path: Path, name: str) -> None:
    content, options = JSON_FILES[name]
    like_flink(read(tmp_path, "json", PAIR, [content], options))
