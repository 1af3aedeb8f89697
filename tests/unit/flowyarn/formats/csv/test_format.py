import csv as python_csv
import datetime
import io
import random
from decimal import Decimal

import pyarrow as pa
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.csv.format import (
    CsvBulkWriters,
    CsvReaderFormat,
    CsvRowDeserializationSchema,
    CsvRowSerializationSchema,
    CsvSchema,
)
from flowyarn.formats.csv.reader import last_record_end
from flowyarn.io import file_format as file_formats
from flowyarn.io import file_splits
from flowyarn.io.file_source import FileSource
from flowyarn.records.batch import RecordBatch
from flowyarn.table import DataTypes

PAIR = CsvSchema.builder().add_string_column("a").add_number_column("b").build()
TEXTS = CsvSchema.builder().add_string_column("a").add_string_column("b").build()


def source(schema, path):
    return FileSource.for_record_stream_format(
        CsvReaderFormat.for_schema(schema), str(path)
    ).build()


@pytest.fixture
def read(tmp_path, read_all):
    def read(schema, text, **options):
        path = tmp_path / "a.csv"
        path.write_text(text, newline="")
        return [tuple(row) for row in read_all(source(schema, path), **options)]

    return read


@pytest.fixture
def blocks(monkeypatch):
    def use(size):
        monkeypatch.setattr(file_formats.LineBlocks.__init__, "__defaults__", (size,))

    return use


def test_reader_emits_named_and_typed_rows(tmp_path, read_all):
    path = tmp_path / "a.csv"
    path.write_text("x,1\r\ny,\r\n,3")
    batches = []
    rows = read_all(source(PAIR, path), batches=batches)
    assert rows == [Row(a="x", b=1), Row(a="y", b=None), Row(a="", b=3)]
    assert batches[0].has_columns
    assert source(PAIR, path).get_produced_type().get_field_names() == ["a", "b"]


@pytest.mark.parametrize(
    ("declared", "text"),
    [
        (DataTypes.INT(), "3000000000"),
        (DataTypes.FLOAT(), "1e300"),
        (DataTypes.DECIMAL(5, 2), "123456.78"),
    ],
)
def test_reader_rejects_number_too_large_for_column(read, declared, text):
    schema = CsvSchema.builder().add_number_column("a", declared).build()
    with pytest.raises(InputError, match=r"line 2 .*") as caught:
        read(schema, f"1\n{text}\n")
    assert text in str(caught.value)


def test_reader_parses_all_column_types(read):
    schema = (
        CsvSchema.builder()
        .add_number_column("byte", DataTypes.TINYINT())
        .add_number_column("float", Types.FLOAT())
        .add_number_column("decimal", DataTypes.DECIMAL(4, 1))
        .add_number_column("big", Types.BIG_DEC())
        .add_boolean_column("boolean")
        .add_array_column("ints", element_type=DataTypes.INT())
        .add_array_column("texts", "|")
        .add_column("date", DataTypes.DATE())
        .add_column("at", Types.SQL_TIMESTAMP())
        .build()
    )
    (row,) = read(schema, "127,3e38,-1.25,1.25,true,1;2;3,x|y,2020-02-29,2020-02-29 12:30:00\n")
    assert row == (
        127,
        pytest.approx(3e38),
        Decimal("-1.3"),
        Decimal("1.25"),
        True,
        [1, 2, 3],
        ["x", "y"],
        datetime.date(2020, 2, 29),
        datetime.datetime(2020, 2, 29, 12, 30),
    )
    assert read(schema, ",,,,,,,,\n") == [(None, None, None, None, None, [], [], None, None)]


def test_reader_ignores_spaces_around_timestamps(read):
    at = CsvSchema.builder().add_string_column("a").add_column("at", Types.SQL_TIMESTAMP()).build()
    rows = read(at, "x, 2020-02-29 12:30:00.5\n,2020-02-29 12:30:00 \ny,\n")
    noon = datetime.datetime(2020, 2, 29, 12, 30)
    assert rows == [("x", noon.replace(microsecond=500_000)), ("", noon), ("y", None)]
    with pytest.raises(InputError, match="line 2"):
        read(at, "x,2020-02-29 12:30:00\nx, noon\n")


def test_timestamp_ltz_requires_time_zone(read):
    at = CsvSchema.builder().add_column("at", DataTypes.TIMESTAMP_LTZ(3)).add_string_column("a")
    rows = read(at.build(), "1969-12-31 23:59:59.5Z,x\n 2020-02-29 12:30:00+01:00 ,y\n,z\n")
    assert rows == [(Instant(-1, 500_000_000), "x"), (Instant(1582975800, 0), "y"), (None, "z")]
    with pytest.raises(InputError, match="line 1 .*"):
        read(at.build(), "2020-02-29 12:30:00,x\n")


def test_reader_honors_separator_quote_escape_null_and_comment_options(read):
    schema = (
        CsvSchema.builder()
        .add_columns_from(TEXTS)
        .set_column_separator("|")
        .set_quote_char("`")
        .set_escape_char("\\")
        .set_null_value("null")
        .set_allow_comments()
        .build()
    )
    text = "# no\n`a|``b`|c\n# no\nnull|\\|\n"
    assert read(schema, text) == [("a|`b", "c"), (None, "|")]
    unquoted = CsvSchema.builder().add_columns_from(TEXTS).disable_quote_char().build()
    assert read(unquoted, '"a,b"\n') == [('"a', 'b"')]


def test_reader_skips_and_validates_headers(read):
    builder = CsvSchema.builder().add_columns_from(PAIR).set_use_header()
    assert read(builder.build(), "h1,h2\nx,1\n", restore_after=1) == [("x", 1)]
    assert read(builder.build(), "h1,h2\n") == []
    strict = builder.set_strict_headers().build()
    assert read(strict, '"a",b\r\nx,1\n') == [("x", 1)]
    with pytest.raises(InputError, match="the header of .*a.csv"):
        read(strict, "a,c\nx,1\n")
    skipping = CsvSchema.builder().add_columns_from(PAIR).set_skip_first_data_row().build()
    assert read(skipping, "junk\nx,1\n") == [("x", 1)]


@pytest.mark.parametrize("bad", ["y,z", "y", "y,1,2", "y,99999999999999999999"])
@pytest.mark.parametrize("block", [10, 1 << 20])
def test_parse_error_reports_line_number_offset_and_content(read, blocks, bad, block):
    blocks(block)
    lines = [f"x{i},{i}" for i in range(100)]
    lines[41] = bad
    with pytest.raises(InputError) as raised:
        read(PAIR, "\n".join(lines))
    error = raised.value
    offset = sum(len(line) + 1 for line in lines[:41])
    assert f"a.csv: line 42 (at byte {offset})" in error.message
    assert f"line: {bad}\n" in error.detail
    assert "expected: a: String, b: Long" in error.detail


@pytest.mark.parametrize("block", [7, 64, 1 << 20])
@pytest.mark.parametrize("seed", range(5))
def test_ignore_parse_errors_skips_corrupt_lines(tmp_path, read_all, blocks, block, seed):
    rng = random.Random(seed)
    good = ["x,1\n", "y,\n", '"two\nlines",3\n', '"a ""quote""",4\n']
    bad = ["x,one\n", "x\n", "x,1,2\n", '"x\n",y\n']
    lines = [rng.choice(rng.choice((good, bad))) for _ in range(rng.choice((1, 10, 100)))]
    path = tmp_path / "a.csv"
    path.write_text("".join(lines))
    blocks(block)
    form = CsvReaderFormat.for_schema(PAIR).with_ignore_parse_errors()
    rows = read_all(FileSource.for_record_stream_format(form, str(path)).build())
    values = {good[0]: ("x", 1), good[1]: ("y", None)}
    values |= {good[2]: ("two\nlines", 3), good[3]: ('a "quote"', 4)}
    assert list(map(tuple, rows)) == [values[line] for line in lines if line in values]


def test_split_boundaries_do_not_corrupt_lines(tmp_path, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 50)
    path = tmp_path / "a.csv"
    path.write_text("".join(f"x{i},{i}\n" for i in range(200)))
    driver = drive(source(PAIR, path), parallelism=2, batch=True)
    splits = driver.splits()
    assert len(splits) == 8
    rows = [row for split in splits for row in driver.read([split], restore_after=2, max_rows=3)]
    assert [row.b for row in rows] == list(range(200))


def test_files_with_quotes_are_not_split(tmp_path, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 50)
    path = tmp_path / "a.csv"
    path.write_text("".join(f'"x\n{i}",{i}\n' for i in range(200)))
    driver = drive(source(PAIR, path), parallelism=2, batch=True)
    assert len(driver.splits()) == 1
    rows = driver.read(driver.splits())
    assert [row.a for row in rows] == [f"x\n{i}" for i in range(200)]


FIELDS = st.text(st.sampled_from('ab,"\n\\'), max_size=6)


@pytest.mark.extended
@settings(
    max_examples=200, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(
    rows=st.lists(st.tuples(FIELDS, FIELDS), max_size=12),
    block=st.integers(1, 60),
    restore=st.sampled_from([None, 1, 2]),
)
def test_reader_reads_output_of_python_csv_writer(tmp_path_factory, drive, rows, block, restore):
    # Arrow skips empty lines. Python never writes any, because it quotes a single empty field.
    path = tmp_path_factory.mktemp("any") / "a.csv"
    with path.open("w", newline="") as file:
        python_csv.writer(file, lineterminator="\n").writerows(rows)
    defaults = file_formats.LineBlocks.__init__.__defaults__
    file_formats.LineBlocks.__init__.__defaults__ = (block,)
    try:
        driver = drive(source(TEXTS, path))
        read = driver.read(driver.splits(), max_rows=2, restore_after=restore)
    finally:
        file_formats.LineBlocks.__init__.__defaults__ = defaults
    assert [tuple(row) for row in read] == rows


@pytest.mark.parametrize(
    "data,end",
    [
        (b'a,b\nc,"d\n', 4),
        (b'a,"b\nc"\nd,"', 8),
        (b'5" disk,x\n6" disk,y\nz', 20),
        (b'5" disk,"x\ny"\n7" d', 14),
        (b'"a""\nb', 0),
        (b'"""a""\n""b"\nc', 12),
        (b"abc", 0),
    ],
)
def test_search_for_the_end_of_the_last_record_ignores_newlines_inside_quotes(data, end):
    assert last_record_end(data, TEXTS) == end


class Stream(io.BytesIO):
    pass


def written(schema, rows):
    from flowyarn.records.batch import RecordBatch

    stream = Stream()
    factory = CsvBulkWriters.for_schema(schema)
    type_info = factory.get_row_type()
    writer = factory.create(stream, type_info)
    columns = RecordBatch.from_rows(rows, type_info=type_info).columns()
    writer.write_batch(columns)
    writer.write_batch(columns.slice(1))
    writer.finish()
    return stream.getvalue().decode()


def test_writer_quotes_strings_like_flink():
    rows = [Row("x", "y"), Row("a b", 'say "hi"'), Row("a" * 25, ""), Row(None, "1-2")]
    lines = ["x,y", '"a b","say ""hi"""', "a" * 25 + ",", ",1-2"]
    lines[2] = '"' + "a" * 25 + '",'
    assert written(TEXTS, rows) == "\n".join(lines + lines[1:]) + "\n"
    bar = CsvSchema.builder().add_columns_from(TEXTS).set_column_separator("|").build()
    assert written(bar, [Row("string", "~")]) == '"string"|~\n'


def test_writer_formats_numbers_like_java():
    schema = (
        CsvSchema.builder()
        .add_number_column("f", Types.FLOAT())
        .add_number_column("d", Types.DOUBLE())
        .add_boolean_column("b")
        .add_array_column("l", element_type=Types.INT())
        .set_use_header()
        .build()
    )
    rows = [Row(3e38, 2e-308, True, [1, 2]), Row(0.5, 100.0, False, []), Row(0.0, 1e7, None, None)]
    lines = ["3.0E38,2.0E-308,true,1;2", "0.5,100.0,false,", "0.0,1.0E7,,"]
    lines[0] = "3.0E38,2.0E-308,true,1;2"
    assert written(schema, rows) == "\n".join(["f,d,b,l", *lines, *lines[1:]]) + "\n"


def test_schema_builder_rejects_invalid_settings():
    with pytest.raises(ConfigurationError, match="at least one column"):
        CsvSchema.builder().build()
    with pytest.raises(ConfigurationError, match="already has a column named 'a'"):
        CsvSchema.builder().add_string_column("a").add_string_column("a")
    with pytest.raises(ConfigurationError, match="must differ"):
        CsvSchema.builder().add_string_column("a").set_quote_char(",").build()
    with pytest.raises(ValueError, match="must be a single char, got ab"):
        CsvSchema.builder().set_quote_char("ab")


def row_schemas(field_info):
    row_info = Types.ROW([Types.STRING(), field_info, Types.STRING()])
    builders = (
        CsvRowSerializationSchema.Builder(row_info),
        CsvRowDeserializationSchema.Builder(row_info),
    )
    return [
        builder.set_escape_character("*")
        .set_quote_character("'")
        .set_array_element_delimiter(":")
        .set_field_delimiter(";")
        .build()
        for builder in builders
    ]


@pytest.mark.parametrize(
    "field_info,text,value",
    [
        (Types.STRING(), "'123''4**'", "123'4*"),
        (Types.STRING(), "'a;b''c'", "a;b'c"),
        (Types.INT(), "12", 12),
        (Types.ROW([Types.STRING(), Types.STRING()]), "'1:hello world'", Row("1", "hello world")),
        (Types.BASIC_ARRAY(Types.INT()), "'1:2'", [1, 2]),
    ],
)
def test_row_serialization_round_trips(field_info, text, value):
    serialization, deserialization = row_schemas(field_info)
    line = f"BEGIN;{text};END\n".encode()
    assert serialization.serialize(Row("BEGIN", value, "END")) == line
    back = list(deserialization.deserialize(line))
    assert back[0] == "BEGIN" and back[2] == "END"
    assert (list(back[1]) if isinstance(value, Row) else back[1]) == (
        list(value) if isinstance(value, Row) else value
    )


def test_deserializer_rejects_corrupt_rows_unless_parse_errors_are_ignored():
    _, schema = row_schemas(Types.INT())
    with pytest.raises(InputError, match="cannot parse CSV line as"):
        schema.deserialize(b"a;b;c")
    with pytest.raises(InputError, match="cannot parse CSV line as"):
        schema.deserialize(b"a;1")
    info = Types.ROW([Types.INT()])
    lenient = CsvRowDeserializationSchema.Builder(info).set_ignore_parse_errors(True).build()
    assert list(lenient.deserialize(b"x")) == [None]
    assert lenient.deserialize(b"\xff") is None


def test_deserializer_preserves_quotes_if_quoting_is_disabled():
    info = Types.ROW([Types.STRING(), Types.INT()])
    schema = CsvRowDeserializationSchema.Builder(info).disable_quote_character().build()
    assert list(schema.deserialize(b'3" pipe,1')) == ['3" pipe', 1]
    assert list(schema.deserialize(b'"a",1')) == ['"a"', 1]


#: Raw field values, including edge cases.
VALUES = (
    *(
        "1",
        "-0",
        "+1",
        " 1",
        "1 ",
        "1.0",
        "1e2",
        "2147483648",
        "9223372036854775808",
        "0.1",
        "1e400",
    ),
    *("", "nan", "NaN", "inf", "-Infinity", "1_000", "0x10", "0X1", "true", "01", ".5", "5."),
    *(
        "NULL",
        "null",
        "N/A",
        "ä",
        "'a'",
        '"a"',
        '"a,b"',
        'a"b',
        "a,b",
        "a\\b",
        "#1",
        "a\nb",
        "1\r",
        "\t1",
    ),
)


def _outcome(read):
    """Return the rows as lists of (type, value) pairs, or None if they cannot be parsed."""
    try:
        return [
            [(type(value), value if value == value else "NaN") for value in row] for row in read()
        ]
    except InputError:
        return None


@pytest.mark.parametrize("field", ["STRING", "INT", "LONG", "DOUBLE"])
def test_vectorized_deserialization_matches_row_deserialization(field):
    type_info = Types.ROW([Types.INT(), getattr(Types, field)()])
    schema = CsvRowDeserializationSchema.Builder(type_info).build()
    by_columns = 0
    for value in VALUES:
        odd = f"7,{value}".encode()
        for extra in ([odd], [odd, b""], [odd + b"\n"], [b"\xff" + odd], [odd] * 2):
            messages = [b"5,5"] * 60 + extra
            columns = schema.deserialize_columns(messages)
            if columns is not None:
                by_columns += 1
                rows = RecordBatch.from_columns(columns, type_info).rows()
                expected = _outcome(lambda: schema.deserialize_all(messages))  # noqa: B023
                assert _outcome(lambda: rows) == expected, (value, extra)  # noqa: B023
    assert by_columns


@pytest.mark.parametrize(
    "kind", [pa.large_string(), pa.string_view(), pa.dictionary(pa.int32(), pa.string())], ids=str
)
def test_writer_quotes_strings_in_every_arrow_layout(kind):
    stream = Stream()
    factory = CsvBulkWriters.for_schema(CsvSchema.builder().add_string_column("a").build())
    writer = factory.create(stream, factory.get_row_type())
    writer.write_batch(pa.record_batch([pa.array(["x", "a,b"], kind)], ["a"]))
    assert stream.getvalue() == b'x\n"a,b"\n'
