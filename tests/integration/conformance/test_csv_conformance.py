"""The `csv` format reads and writes messages as Flink does."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from tests.flink.conformance import Difference, LikeFlink
from tests.flink.engines import ERROR, Engine

_LENIENT: Final = {"ignore-parse-errors": "true"}
_MODES: Final = {"strict": {}, "lenient": _LENIENT}


def _items(text: str) -> list[str]:
    """Split fields at ` | ` and at line breaks."""
    return [item for line in text.strip().splitlines() for item in line.strip().split(" | ")]


_SCALARS: Final = [
    "",
    " ",
    " 12 ",
    "\t7",
    "\xa07",
    " true ",
    *_items(
        """
        "" | "12" | null | NULL | true | TRUE | false | 0 | -0 | 1 | +12 | 012 | 12.0 | 12.50 | 1e2
        1_000 | 0x10 | n/a | ١٢ | - | --1
        """
    ),
]
_INTEGERS: Final = _SCALARS + _items("""
    127 | 128 | -128 | -129 | 32768 | 2147483647 | 2147483648 | 9223372036854775807
    9223372036854775808 | -9223372036854775808 | 1L
""")
_FLOATS: Final = _SCALARS + _items("""
    NaN | nan | -NaN | Infinity | -Infinity | inf | INF | infinity | 1.5f | 1.5D | .5 | 5. | 0x1.8p1
    1e999 | 1e-999 | 3.5e38 | 0.1 | 16777217 | 1e | nan(1)
""")
_DECIMALS: Final = _SCALARS + _items("""
    1.005 | -1.005 | 999.994 | 999.995 | 0.123456789012345678 | 1e30 | 1e-30 | -0.001 | NaN | .5
    99999999999999999999.999999999999999999 | Infinity
""")
_TIMESTAMPS: Final = [
    "",
    " 2024-01-02 03:04:05 ",
    " 2024-01-02 03:04:05Z ",
    *_items(
        """
        1704164645000 | 2024-01-02 | 0000-00-00 00:00:00 | 2024-01-02 03:04:05
        "2024-01-02 03:04:05"
        2024-01-02T03:04:05 | 2024-01-02T03:04:05Z | 2024-01-02 03:04 | 2024-01-02 03:04:05.
        2024-01-02 03:04:05.123456 | 2024-01-02 03:04:05Z | 2024-01-02 03:04:05.123456Z
        2024-01-02 03:04:05+08:00 | 2024-1-2 3:4:5 | 2023-02-29 00:00:00 | 2023-04-31 00:00:00Z
        2023-12-31 24:00:00 | 0001-01-01 00:00:00 | 9999-12-31 23:59:59.999
        1969-12-31 23:59:59.999Z
        """
    ),
]
_TIMES: Final = [
    "",
    " 03:04:05",
    *_items(
        """
        03:04:05 | 03:04 | 3:04:05 | 030405 | 03 | 24:00:00 | 03:04:05Z | 03:04:05. | 03:04:05.6789
        """
    ),
]

#: Test ID -> the type of a column, and the strings of its field.
_FIELDS: Final = {
    "tinyint": ("TINYINT", _INTEGERS),
    "smallint": ("SMALLINT", _INTEGERS),
    "int": ("INT", _INTEGERS),
    "bigint": ("BIGINT", _INTEGERS),
    "float": ("FLOAT", _FLOATS),
    "double": ("DOUBLE", _FLOATS),
    "decimal": ("DECIMAL(5, 2)", _DECIMALS),
    "wide-decimal": ("DECIMAL(38, 18)", _DECIMALS),
    "boolean": ("BOOLEAN", _SCALARS),
    "string": ("STRING", [*_SCALARS, "上海😀", "a\0b", "a\\b"]),
    "char": ("CHAR(3)", ["a", "abcdef"]),
    "bytes": ("BYTES", ["", " aGk= ", *_items("aGk= | aGk | aA== | aGk=aGk= | -_8= | 1;2 | é")]),
    "date": (
        "DATE",
        [
            "",
            " 2024-01-02",
            *_items(
                """
                2024-01-02 | 2024-1-2 | 20240102 | 2023-02-29 | 2023-04-31 | 2023-01-32 | 0000-00-00
                0001-01-01 | 9999-12-31 | 24-01-02 | 2024-01-02 03:04:05 | 2024-W01-2 | 2024-13-01
                """
            ),
        ],
    ),
    "time": ("TIME", _TIMES),
    "time-3": ("TIME(3)", _TIMES),
    "timestamp": ("TIMESTAMP(6)", _TIMESTAMPS),
    "timestamp-ltz": ("TIMESTAMP_LTZ(6)", _TIMESTAMPS),
    "array": ("ARRAY<INT>", ["", " ", "1; 2", *_items('1 | 1;2 | "1;2" | 1;x;3 | 1; | ;1 | ""')]),
    "string-array": ("ARRAY<STRING>", ["", " ", " a ; b ", *_items('; | a;;b | a; | "a,b;c"')]),
    "bytes-array": ("ARRAY<BYTES>", ["aGk=;aA=="]),
    "row": ("ROW<a INT, b STRING>", ["", *_items("1;x | 1 | 1; | 1;x;y | x;y | ;")]),
    "time-row": ("ROW<t TIMESTAMP_LTZ(3), d DECIMAL(3, 1)>", ["2024-01-02 03:04:05Z;1.25"]),
}


def _by_input(inputs: Sequence[Any], results: Any) -> Any:
    """Label each result with its input, so that a failure shows the input."""
    return ERROR if results == ERROR else dict(zip(map(str, inputs), results, strict=True))


def _read(engine: Engine, columns: str, messages: Sequence[Any], options: dict[str, str]) -> Any:
    return _by_input(messages, engine.decode("csv", columns, messages, options))


def _write(engine: Engine, sql_type: str, values: Sequence[Any], options: dict[str, str]) -> Any:
    rows = [[value, value] for value in values]
    return _by_input(values, engine.encode("csv", f"a {sql_type}, b {sql_type}", rows, options))


@pytest.mark.slow(except_for=["tinyint-*", "smallint-*", "int-*", "bigint-strict"])
@pytest.mark.parametrize("mode", _MODES)
@pytest.mark.parametrize("case", _FIELDS)
def test_csv_reads_field(like_flink: LikeFlink, case: str, mode: str) -> None:
    sql_type, strings = _FIELDS[case]
    messages = [f"1,{text},2" for text in strings]
    like_flink(lambda engine: _read(engine, f"a INT, v {sql_type}, b INT", messages, _MODES[mode]))


_LINES: Final[list[str | bytes | None]] = [
    *["", " ", "\n", "\na,b", " a , b ", "a,b\n", "a,b\r\n", "a,b\rc,d", "a,b\nc,d", "a\nb"],
    *["a,b, ", "a,b,\n", 'a,"b\nc"', 'a,"b\r\nc"', ' "a",b', '"a" ,b', 'a, "b"', 'a,"b" '],
    *["#x\na,b", " #x\r#y\na,b", "#x\n\n a,b", "a\\\nb,c", '"a"\t,b', "\ta,b"],
    *_items(r"""
        a | a, | ,b | , | a,b | a,b, | a,b,, | a,b,c | a,b,"" | "a,b",c | "a""b",c | a"b,c" | "",""
        "a"b,c | "a,b | a,"b | a,#b | 'a,b',c | 'a''b',"c" | a\,b,c | "a\"b",c | a\\,b | a,b\
        a\n\t\r\0\x,b | "a\n\x",b | \"a,b | \N,b | "\N",null | n/a,"n/a" | a;b | 上,海 | \n,\,
    """),
    *["\ufeffa,b", b"\xff,b", b"a,b\n\xff", b"\xe4\xb8,b", "a,b".encode("utf-16"), None],
]
_DIALECTS: Final = {
    "default": {},
    "lenient": _LENIENT,
    "comments": {"allow-comments": "true"},
    "lenient-comments": {"allow-comments": "true", **_LENIENT},
    "quote": {"quote-character": "'"},
    "no-quote": {"disable-quote-character": "true"},
    "escape": {"escape-character": "\\"},
    "escape-no-quote": {"escape-character": "\\", "disable-quote-character": "true"},
    "escape-is-quote": {"escape-character": '"'},
    "null-literal": {"null-literal": "n/a"},
    "empty-null-literal": {"null-literal": ""},
    "escaped-null-literal": {"null-literal": "\\N", "escape-character": "\\"},
    "semicolon": {"field-delimiter": ";"},
    "space": {"field-delimiter": " "},
    "tab": {"field-delimiter": "\\t"},
}


@pytest.mark.slow(except_for=["default", "lenient", "comments"])
@pytest.mark.parametrize("dialect", _DIALECTS)
def test_csv_reads_line(like_flink: LikeFlink, dialect: str) -> None:
    like_flink(lambda engine: _read(engine, "a STRING, b STRING", _LINES, _DIALECTS[dialect]))


@pytest.mark.parametrize("mode", _MODES)
def test_csv_reads_single_column(like_flink: LikeFlink, mode: str) -> None:
    messages = ["", " ", "\n", '""', ",", "a,", "a,b"]
    like_flink(lambda engine: _read(engine, "a STRING", messages, _MODES[mode]))


def test_csv_reads_comment_character(like_flink: LikeFlink) -> None:
    like_flink(lambda engine: _read(engine, "a STRING, b STRING", ["#a,b", " #a,b"], {}))


@pytest.mark.parametrize("mode", _MODES)
def test_csv_skips_comment_message(like_flink: LikeFlink, mode: str) -> None:
    messages, options = ["#a", " #a", "#x\n#y\n"], {"allow-comments": "true", **_MODES[mode]}
    skipped = Difference("csv-comment-message", {message: [] for message in messages})
    like_flink(
        lambda engine: _read(engine, "a STRING", messages, options),
        differs=skipped if mode == "strict" else None,
    )


def test_csv_reads_null_literal_as_null_array(like_flink: LikeFlink) -> None:
    like_flink(
        lambda engine: engine.decode("csv", "a ARRAY<INT>", ["null"], {"null-literal": "null"}),
        differs=Difference("csv-null-array", [[["+I", [None]]]]),
    )


@pytest.mark.parametrize("literal", ["null", ""])
def test_csv_reads_nested_null_literal(like_flink: LikeFlink, literal: str) -> None:
    columns = "a INT, l ARRAY<STRING>, r ROW<x INT, y STRING>"
    messages = [text.replace("?", literal) for text in ["?,,", "1,?|a|?,?|?", " ? ,a,1|b"]]
    options = {"null-literal": literal, "array-element-delimiter": "|"}
    like_flink(lambda engine: _read(engine, columns, messages, options))


_STRINGS: Final = [
    *["", " ", "a", "a b", "a,b", 'a"b', "a'b", "a\\b", "a\nb", "a\tb", "a;b", "a|b", "#a", "a-b"],
    *["A1", "n/a", "上海", "x" * 24, "x" * 25, "😀" * 12, "😀" * 13, "a\0", None],
]
_WRITTEN_TIMESTAMPS: Final = [
    "2024-01-02T03:04:00",
    "2024-01-02T03:04:05.100",
    "2024-01-02T03:04:05.123456",
    "0001-01-01T00:00:00",
]
_WRITTEN_FLOATS: Final = [0.0, -0.0, 0.1, 1e-4, 9999999.0, 1e7, 1.5e20, "NaN", "-Infinity", None]
_WRITTEN_DECIMALS: Final = (
    "DECIMAL(20, 8)",
    ["0.00000000", "1.50000000", "100.00000000", "-0.00000010", None],
)
_NESTED: Final = (
    "ARRAY<STRING>",
    [[], [""], ["a"], ["a", None, "b"], [None], ["a;b", "c,d"], None],
)
_NOTATION: Final = "write-bigdecimal-in-scientific-notation"

#: Test ID -> the type of two columns, their values, and the format options.
_VALUES: Final[dict[str, tuple[str, Sequence[Any], dict[str, str]]]] = {
    **{
        f"string-{name}": ("STRING", _STRINGS, options)
        for name, options in _DIALECTS.items()
        if "lenient" not in name
    },
    "string-pipe": ("STRING", _STRINGS, {"field-delimiter": "|"}),
    "string-control": ("STRING", _STRINGS, {"field-delimiter": "\\u0001", "quote-character": "\2"}),
    "boolean": ("BOOLEAN", [True, False, None], {}),
    "bigint": ("BIGINT", [-(2**63), 0, None], {"field-delimiter": "|"}),
    "null-literal": ("INT", [None], {"null-literal": "no value"}),
    "float": ("FLOAT", _WRITTEN_FLOATS, {}),
    "double": ("DOUBLE", _WRITTEN_FLOATS, {"field-delimiter": "|"}),
    "decimal": (*_WRITTEN_DECIMALS, {}),
    "decimal-pipe": (*_WRITTEN_DECIMALS, {"field-delimiter": "|"}),
    "scientific-decimal": (*_WRITTEN_DECIMALS, {_NOTATION: "true"}),
    "plain-decimal": (*_WRITTEN_DECIMALS, {_NOTATION: "false"}),
    "bytes": ("BYTES", ["", "6869", "fbff", "ab" * 70, None], {}),
    "date": ("DATE", ["2024-01-02", "0001-01-01", None], {}),
    "date-pipe": ("DATE", ["2024-01-02"], {"field-delimiter": "|"}),
    "time": ("TIME(3)", ["00:00", "03:04:05", "03:04:05.670"], {}),
    "timestamp": ("TIMESTAMP(6)", _WRITTEN_TIMESTAMPS, {}),
    "timestamp-ltz": ("TIMESTAMP_LTZ(6)", [f"{text}Z" for text in _WRITTEN_TIMESTAMPS], {}),
    "array": (*_NESTED, {}),
    "array-options": (*_NESTED, {"array-element-delimiter": "|", "null-literal": "null"}),
    "float-array": ("ARRAY<FLOAT>", [[0.1, None, 1e10]], {}),
    "tinyint-array": ("ARRAY<TINYINT NOT NULL>", [[1, -2]], {}),
    "row": (
        "ROW<b BOOLEAN, d DECIMAL(5, 2), y BYTES, t TIMESTAMP(3)>",
        [[True, "10.00", "6869", "2024-01-02T03:04:05"], [None] * 4, None],
        {},
    ),
}


@pytest.mark.slow(except_for=["string-default", "string-comments", "*-quote", "string-escape"])
@pytest.mark.parametrize("case", _VALUES)
def test_csv_writes_field(like_flink: LikeFlink, case: str) -> None:
    like_flink(lambda engine: _write(engine, *_VALUES[case]))


def test_csv_writes_single_column(like_flink: LikeFlink) -> None:
    like_flink(lambda engine: engine.encode("csv", "a STRING", [[None], [""], ["a"]]))


_UNSUPPORTED_TYPES: Final = {
    "map": "MAP<STRING, INT>",
    "multiset": "MULTISET<STRING>",
    "array-of-arrays": "ARRAY<ARRAY<INT>>",
    "array-of-rows": "ARRAY<ROW<a INT>>",
    "row-of-arrays": "ROW<a ARRAY<INT>>",
    "row-of-rows": "ROW<a ROW<b INT>>",
}


@pytest.mark.parametrize("case", _UNSUPPORTED_TYPES)
def test_csv_rejects_type(like_flink: LikeFlink, case: str) -> None:
    sql_type = _UNSUPPORTED_TYPES[case]
    like_flink(
        lambda engine: [
            _read(engine, f"a {sql_type}", ["1"], {}),
            _write(engine, sql_type, [None], {}),
        ]
    )


_OPTIONS: Final = {
    "octal-delimiter": {"field-delimiter": "\\001"},
    "short-octal-delimiter": {"field-delimiter": "\\1"},
    "unicode-delimiter": {"field-delimiter": "\\u0001"},
    "control-delimiter": {"field-delimiter": "\1"},
    "hexadecimal-delimiter": {"field-delimiter": "\\x01"},
    "escaped-delimiter": {"field-delimiter": "\\|"},
    "backslash-delimiter": {"field-delimiter": "\\\\"},
    "lone-backslash-delimiter": {"field-delimiter": "\\"},
    "non-ascii-delimiter": {"field-delimiter": "§"},
    "long-delimiter": {"field-delimiter": "||"},
    "empty-delimiter": {"field-delimiter": ""},
    "long-array-delimiter": {"array-element-delimiter": "||"},
    "escaped-array-delimiter": {"array-element-delimiter": "\\t"},
    "empty-array-delimiter": {"array-element-delimiter": ""},
    "long-quote": {"quote-character": "''"},
    "empty-quote": {"quote-character": ""},
    "long-escape": {"escape-character": "\\\\"},
    "quote-and-disabled": {"quote-character": "'", "disable-quote-character": "true"},
    "quote-and-enabled": {"quote-character": "'", "disable-quote-character": "false"},
    "tab-null-literal": {"null-literal": "\\t"},
    "line-delimiter": {"line-delimiter": "\n"},
}


@pytest.mark.slow(
    except_for=[
        "octal-delimiter",
        "short-octal-delimiter",
        "unicode-delimiter",
        "control-delimiter",
    ]
)
@pytest.mark.parametrize("case", _OPTIONS)
def test_csv_validates_options(like_flink: LikeFlink, case: str) -> None:
    messages = [f"a{delimiter}b" for delimiter in ",\1|\\§"]
    like_flink(
        lambda engine: {
            "read": _read(engine, "a STRING, b STRING", messages, _OPTIONS[case]),
            "written": _write(engine, "INT", [1, None], _OPTIONS[case]),
        }
    )


_FILE_COLUMNS: Final = """
    y BYTES, d DECIMAL(20, 8), t TIME, e DATE, s STRING, l ARRAY<DOUBLE>, w ARRAY<TIMESTAMP(3)>,
    r ROW<b BOOLEAN, y BYTES, d DECIMAL(5, 2), t TIMESTAMP_LTZ(3)>
"""
_FILE_ROWS: Final = r"""
    SELECT x'fbff', d, TIME '03:04:00', DATE '2024-01-02', s, ARRAY[1e0, 1e10],
        ARRAY[TIMESTAMP '2024-01-02 03:04:05.100'],
        ROW(TRUE, x'6869', 10.00, TO_TIMESTAMP_LTZ(5, 3))
    FROM (VALUES (0.0, 'a\b'), (1.50, 'A1'), (100, 'a"b'), (-0.0000001, '#')) AS v (d, s)
"""
_FILE_OPTIONS: Final = {
    "default": "",
    "delimiters": ", 'csv.field-delimiter' = '\\001', 'csv.array-element-delimiter' = '|'",
    "pipe": ", 'csv.field-delimiter' = '|', 'csv.null-literal' = 'null'",
    "escape": ", 'csv.escape-character' = '\\'",
    "lenient": ", 'csv.ignore-parse-errors' = 'true'",
}


def _file_table(path: Path, columns: str, options: str = "") -> str:
    return f"""
        CREATE TABLE t ({columns})
        WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv' {options})
    """


@pytest.mark.extended(except_for=["default", "delimiters"])
@pytest.mark.slow
@pytest.mark.parametrize("case", _FILE_OPTIONS)
def test_csv_file_retains_all_types(like_flink: LikeFlink, case: str, tmp_path: Path) -> None:
    def observe(engine: Engine) -> Any:
        path = tmp_path / type(engine).__name__
        table = _file_table(path, _FILE_COLUMNS, _FILE_OPTIONS[case])
        rows = engine.rows(table, f"INSERT INTO t {_FILE_ROWS}", "SELECT * FROM t", batch=True)
        lines = [line for file in path.glob("part-*") for line in file.read_text().splitlines()]
        return {"rows": rows, "lines": sorted(lines)}

    like_flink(observe)


@pytest.mark.slow
def test_csv_file_reads_invalid_nested_fields(like_flink: LikeFlink, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("?,x;y,1;?\n,,\naGk=,1\naGk=\n")
    columns = "y BYTES, r ROW<a INT, b STRING>, l ARRAY<DECIMAL(3, 1)>"
    table = _file_table(tmp_path, columns, _FILE_OPTIONS["lenient"])
    like_flink(lambda engine: engine.rows(table, "SELECT * FROM t"))


def test_csv_file_rejects_map(like_flink: LikeFlink, tmp_path: Path) -> None:
    table = _file_table(tmp_path, "m MAP<STRING, INT>")
    like_flink(lambda engine: engine.rows(table, "INSERT INTO t SELECT MAP['a', 1]"))


def test_csv_reads_date_in_calendar_gap(like_flink: LikeFlink) -> None:
    like_flink(
        lambda engine: engine.decode("csv", "d DATE", ["1582-10-10"]),
        Difference("csv-calendar-gap", [[["+I", ["1582-10-10"]]]]),
    )
