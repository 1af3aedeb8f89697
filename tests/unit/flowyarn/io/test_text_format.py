import bz2
import gzip
import io
import lzma
import zlib

import pyarrow as pa
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io import file_format as file_formats
from flowyarn.io import file_splits
from flowyarn.io import text_format as text
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import FileSource, StreamFormat

TEXT = "first\n\nsecond äöü\n日本語 text\nlast"


def source(*paths, charset="UTF-8"):
    text_format = StreamFormat.text_line_format(charset)
    return FileSource.for_record_stream_format(text_format, *map(str, paths)).build()


@pytest.fixture
def small_blocks(monkeypatch):
    def use(size):
        monkeypatch.setattr(file_formats.LineBlocks.__init__, "__defaults__", (size,))

    return use


def split_at(path, *cuts):
    bounds = [0, *cuts, path.stat().st_size]
    return [
        FileSplit(f"{a}", path=str(path), start=a, end=b)
        for a, b in zip(bounds, bounds[1:], strict=False)
    ]


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("last", ["", "ending"])
def test_lines_are_read_with_any_line_ending(tmp_path, read_all, ending, last):
    path = tmp_path / "a.txt"
    path.write_bytes((TEXT + ("\n" if last else "")).replace("\n", ending).encode())
    assert read_all(source(path)) == TEXT.split("\n")
    columns = []
    assert read_all(source(path), columns=True, batches=columns) == TEXT.split("\n")
    assert columns[0].has_columns


def test_split_boundary_at_any_byte_preserves_lines(tmp_path, drive):
    path = tmp_path / "a.txt"
    path.write_bytes(TEXT.encode())
    driver = drive(source(path))
    for cut in range(path.stat().st_size + 1):
        first, second = split_at(path, cut)
        assert driver.read([first]) + driver.read([second]) == TEXT.split("\n"), cut


@settings(
    max_examples=150, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(
    lines=st.lists(st.text(st.characters(codec="utf-8", exclude_characters="\r\n"), max_size=9)),
    trailing=st.booleans(),
    cuts=st.lists(st.integers(0, 60), max_size=4),
    block=st.integers(1, 40),
)
def test_each_line_is_read_once_for_any_split_boundaries_and_read_buffer_size(
    tmp_path_factory, drive, lines, trailing, cuts, block
):
    data = ("\n".join(lines) + ("\n" if trailing and lines else "")).encode()
    path = tmp_path_factory.mktemp("any") / "a.txt"
    path.write_bytes(data)
    expected = data.decode().split("\n")
    if not expected[-1]:
        expected.pop()
    defaults = file_formats.LineBlocks.__init__.__defaults__
    file_formats.LineBlocks.__init__.__defaults__ = (block,)
    try:
        driver = drive(source(path))
        splits = split_at(path, *sorted(min(cut, len(data)) for cut in cuts))
        assert [line for split in splits for line in driver.read([split])] == expected
        assert driver.read(splits, max_rows=1, restore_after=1) == expected
    finally:
        file_formats.LineBlocks.__init__.__defaults__ = defaults


@pytest.mark.parametrize("polls", [1, 2, 3, 7])
@pytest.mark.parametrize("max_rows", [1, 3, 100])
def test_reader_resumes_after_restore_between_batches(
    tmp_path, read_all, small_blocks, polls, max_rows
):
    small_blocks(64)
    path = tmp_path / "a.txt"
    lines = [f"line {i}" for i in range(100)]
    path.write_text("\n".join(lines))
    assert read_all(source(path), max_rows=max_rows, restore_after=polls) == lines


def test_restored_reader_resumes_at_the_same_line_for_any_read_buffer_size(
    tmp_path, drive, small_blocks
):
    path = tmp_path / "a.txt"
    lines = [f"line {i}" for i in range(50)]
    path.write_text("\n".join(lines))
    driver = drive(source(path))
    split = FileSplit("a", path=str(path), end=path.stat().st_size, skip=33)
    for block in (10, 50, 1000):
        small_blocks(block)
        assert driver.read([split], restore_after=1) == lines[33:]


COMPRESSED = {
    ".gz": gzip.compress,
    ".bz2": bz2.compress,
    ".xz": lzma.compress,
    ".deflate": zlib.compress,
    ".zst": lambda data: _zstd(data),
}


def _zstd(data):
    sink = io.BytesIO()
    with pa.CompressedOutputStream(pa.PythonFile(sink, "w"), "zstd") as out:
        out.write(data)
        out.flush()
        return sink.getvalue() if sink.closed else _close(out, sink)


def _close(out, sink):
    sink.close = lambda: None  # keep the bytes
    out.close()
    return sink.getvalue()


@pytest.mark.parametrize("extension", COMPRESSED)
def test_compressed_files_are_one_split(tmp_path, drive, small_blocks, extension):
    small_blocks(50)
    lines = [f"line {i} äöü" for i in range(40)]
    path = tmp_path / f"a.txt{extension}"
    path.write_bytes(COMPRESSED[extension]("\n".join(lines).encode()))
    driver = drive(source(path), parallelism=4, batch=True)
    assert len(driver.splits()) == 1
    assert driver.read(driver.splits(), max_rows=7, restore_after=2) == lines


def test_all_members_of_a_concatenated_gzip_file_are_read(tmp_path, read_all):
    path = tmp_path / "a.gz"
    path.write_bytes(gzip.compress(b"a\nb\n") + gzip.compress(b"c\n"))
    assert read_all(source(path)) == ["a", "b", "c"]


def test_error_for_a_corrupt_compressed_file_includes_the_file_name(tmp_path, read_all):
    path = tmp_path / "a.gz"
    path.write_bytes(gzip.compress(b"a\n" * 1000)[:-10])
    with pytest.raises(InputError, match="a.gz"):
        read_all(source(path))


@pytest.mark.parametrize("charset", ["UTF-16", "utf-16-le", "utf-32", "utf-8-sig", "cp500"])
def test_lines_are_read_in_charsets_whose_newline_is_not_the_ascii_byte(
    tmp_path, read_all, charset
):
    path = tmp_path / "a.txt"
    content = "Ċ first ਊ\nzwei\r\ndrei" if charset != "cp500" else "first\nzwei\r\ndrei"
    path.write_bytes(content.encode(charset))
    expected = content.replace("\r", "").split("\n")
    assert read_all(source(path, charset=charset)) == expected
    assert read_all(source(path, charset=charset), max_rows=1, restore_after=1) == expected


def test_latin_1_file_yields_replacement_characters_unless_its_charset_is_given(tmp_path, read_all):
    path = tmp_path / "a.txt"
    path.write_bytes("grün\nß".encode("latin-1"))
    assert read_all(source(path, charset="ISO-8859-1")) == ["grün", "ß"]
    assert read_all(source(path, charset="ISO-8859-1"), columns=True) == ["grün", "ß"]
    assert read_all(source(path)) == ["gr\ufffdn", "\ufffd"]
    assert read_all(source(path), columns=True) == ["gr\ufffdn", "\ufffd"]


def test_unknown_charset_is_rejected():
    with pytest.raises(ConfigurationError, match="klingon"):
        StreamFormat.text_line_format("klingon")


def test_directory_is_read_in_order_without_hidden_and_empty_files(tmp_path, read_all):
    (tmp_path / "b").mkdir()
    (tmp_path / ".git").mkdir()
    for name, content in {
        "a": "1\n",
        "b/x": "2",
        "c": "3\n",
        "empty": "",
        ".hidden": "no",
        "_SUCCESS": "no",
        ".git/y": "no",
    }.items():
        (tmp_path / name).write_text(content)
    assert read_all(source(tmp_path)) == ["1", "2", "3"]


def test_large_files_are_split_for_parallel_readers(tmp_path, drive, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 100)
    path = tmp_path / "a.txt"
    lines = [f"line {i}" for i in range(500)]
    path.write_text("\n".join(lines))
    driver = drive(source(path), parallelism=2, batch=True)
    splits = driver.splits()
    assert len(splits) == 8
    assert [line for split in splits for line in driver.read([split])] == lines
    assert len(drive(source(path), parallelism=1, batch=True).splits()) == 1


def test_missing_file_raises_an_input_error_with_a_hint(drive):
    with pytest.raises(InputError, match="/nowhere/at/all.txt does not exist") as raised:
        drive(source("/nowhere/at/all.txt")).splits()
    assert raised.value.hint


def test_text_files_are_read_from_fsspec_urls(read_all):
    import fsspec

    memory = fsspec.filesystem("memory")
    memory.pipe("/text/a.txt", b"a\nb\n")
    memory.pipe("/text/b.txt", b"c")
    try:
        assert read_all(source("memory://text")) == ["a", "b", "c"]
        assert read_all(source("memory://text/a.txt"), max_rows=1, restore_after=1) == ["a", "b"]
    finally:
        memory.rm("/text", recursive=True)


def test_unknown_url_scheme_raises_an_input_error(drive):
    with pytest.raises(InputError, match="no file system for nosuch://"):
        drive(source("nosuch://x")).splits()


def test_file_urls_with_percent_encoding_resolve_to_local_files(tmp_path, read_all):
    (tmp_path / "a b.txt").write_text("x")
    assert read_all(source(f"file://{tmp_path}/a%20b.txt")) == ["x"]
    assert read_all(source(f"file:{tmp_path}/a%20b.txt")) == ["x"]
    # Spark and Hive use percent-encoding in the names of partition directories.
    (tmp_path / "at=10%3A00").mkdir()
    (tmp_path / "at=10%3A00" / "c.txt").write_text("y")
    assert read_all(source(f"file:{tmp_path}/at=10%3A00/c.txt")) == ["y"]


def test_empty_bytes_are_parsed_into_an_arrow_batch_with_no_lines():
    assert text.line_columns(b"", "utf-8").num_rows == 0
    assert text.line_columns(b"\n", "utf-8").column(0).to_pylist() == [""]
