"""Tests for reading Hadoop TFiles: chunks, blocks, compression and invalid files."""

from __future__ import annotations

import random
import struct
import zlib
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.aggregated import AggregatedLogs, UnknownFormatError
from flowyarn.deployment.yarn.logs.tfile import MAGIC, TFile, TFileError
from flowyarn.errors import ClusterError


def vint(number: int) -> bytes:
    """Encode a variable-length integer as specified by Hadoop's `Utils.writeVLong`."""
    if -32 <= number < 128:
        return struct.pack(">b", number)
    if -20 << 8 <= number < 20 << 8:
        return struct.pack(">bB", (number >> 8) - 52, number & 0xFF)
    if -16 << 16 <= number < 16 << 16:
        return struct.pack(">bH", (number >> 16) - 88, number & 0xFFFF)
    if -8 << 24 <= number < 8 << 24:
        low = number & 0xFFFFFF
        return struct.pack(">bB", (number >> 24) - 112, low >> 16) + struct.pack(">H", low & 0xFFFF)
    size = next(n for n in range(4, 9) if -1 << (8 * n - 1) <= number < 1 << (8 * n - 1))
    return struct.pack(">b", size - 129) + number.to_bytes(size, "big", signed=True)


def text(value: str) -> bytes:
    return struct.pack(">H", len(value.encode())) + value.encode()


def chunks(data: bytes, size: int) -> bytes:
    parts = [data[start : start + size] for start in range(0, len(data), size)]
    *most, last = parts or [b""]
    return b"".join(vint(-len(part)) + part for part in most) + vint(len(last)) + last


def tfile(
    records: list[tuple[bytes, bytes]], *, compression: str = "none", chunk: int = 1000, block: int
) -> bytes:
    """Build a complete TFile, ending each block once it has at least `block` bytes."""

    def name(value: str) -> bytes:
        return vint(len(value)) + value.encode()

    def packed(data: bytes) -> bytes:
        return zlib.compress(data) if compression == "gz" else data

    out, regions, pending = bytearray(MAGIC), b"", b""
    count = 0
    for number, (key, value) in enumerate(records):
        pending += chunks(key, chunk) + chunks(value, chunk)
        if len(pending) >= block or number == len(records) - 1:
            stored = packed(pending)
            regions += vint(len(out)) + vint(len(stored)) + vint(len(pending))
            out += stored
            count, pending = count + 1, b""
    index = name(compression) + vint(count) + regions
    place = len(out)
    out += packed(index)
    meta = len(out)
    size = len(packed(index))
    out += vint(1) + name("data:BCFile.index") + name(compression)
    out += vint(place) + vint(size) + vint(len(index))
    return bytes(out + struct.pack(">qhh", meta, 1, 0) + MAGIC)


def opened(data: bytes) -> TFile:
    return TFile(lambda offset, size: data[offset : offset + size], len(data))


def log_value(files: dict[str, bytes]) -> bytes:
    return b"".join(text(name) + text(str(len(data))) + data for name, data in files.items())


@pytest.mark.parametrize("compression", ["none", "gz"])
@pytest.mark.parametrize(("chunk", "block"), [(1, 1), (7, 10_000), (1 << 20, 300), (1000, 5000)])
def test_tfile_records_round_trip(compression: str, chunk: int, block: int) -> None:
    chance = random.Random(chunk)
    records = [
        (f"key {n}".encode(), chance.randbytes(chance.choice((0, 1, 900)))) for n in range(9)
    ]
    file = opened(tfile(records, compression=compression, chunk=chunk, block=block))
    assert file.compression == compression
    assert [(key, value.read(10_000)) for key, value in file.records()] == records


def test_tfile_values_are_readable_from_any_offset() -> None:
    data = random.Random(1).randbytes(300_000)
    ((_, value),) = opened(tfile([(b"k", data)], chunk=65_536, block=1)).records()
    for start in (0, 1, 65_535, 65_536, 200_000, 299_999, 300_000):
        place = value.clone()
        place.skip(start)
        assert place.read(70_000) == data[start : start + 70_000]


@pytest.mark.parametrize(
    "number",
    [0, 127, -32, -33, 128, 5119, -5120, 5120, -5121, 1 << 20, -(1 << 20), -(1 << 20) - 1]
    + [1 << 27, -(1 << 27), (1 << 27) - 1, 1 << 31, -(1 << 40), (1 << 62) + 3],
)
def test_variable_length_integers_of_every_size_are_decoded(number: int) -> None:
    from flowyarn.deployment.yarn.logs.tfile import _Block, _Cursor

    data = vint(number)
    cursor = _Cursor(_Block(lambda at, size: data[at : at + size], 0, len(data)), 0)
    assert (cursor.vint(), cursor.position) == (number, len(data))


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "too short"),
        (b"IndexedLog" * 9, "does not end with the TFile magic number"),
        (tfile([(b"k", b"v")], block=1)[:-20] + struct.pack(">hh", 7, 0) + MAGIC, "version 7.0"),
        (tfile([(b"k", b"v")], compression="lzo", block=1), r"unsupported compression \(lzo\)"),
    ],
)
def test_invalid_or_unsupported_tfile_is_rejected(data: bytes, message: str) -> None:
    with pytest.raises(TFileError, match=message):
        opened(data)


def test_tfile_truncated_at_any_offset_is_rejected() -> None:
    whole = tfile([(b"key", b"value" * 50)] * 3, chunk=20, block=100)
    for size in range(len(whole)):
        with pytest.raises(TFileError):
            list(opened(whole[:size]).records())


CONTAINER = "container_1795475686483_0042_01_000002"


def collected(directory: Path, user: str = "anna", **settings: str) -> AggregatedLogs:
    values = {"yarn.nodemanager.remote-app-log-dir": directory.as_uri(), **settings}
    hadoop = HadoopConfiguration(directory, values, user)
    return AggregatedLogs(hadoop, "application_1795475686483_0042", user)


@pytest.mark.parametrize(
    "place",
    [
        "anna/bucket-logs-tfile/0042/application_1795475686483_0042",
        "anna/logs-tfile/application_1795475686483_0042",
        "anna/logs/application_1795475686483_0042",
    ],
)
def test_aggregated_logs_are_found_in_every_directory_layout(tmp_path: Path, place: str) -> None:
    directory = tmp_path / place
    directory.mkdir(parents=True)
    files = {"taskmanager.log": b"line\n" * 1000, "empty.err": b"", "taskmanager.out": b"\xff\xfe"}
    records = [
        (text("VERSION"), b"\0\0\0\1"),
        (text("APPLICATION_OWNER"), text("anna")),
        (text(CONTAINER), log_value(files)),
    ]
    (directory / "node-1_8041").write_bytes(tfile(records, block=200))
    (directory / "node-2_8041.tmp").write_bytes(b"not whole yet")
    log_files = collected(tmp_path).files()
    assert {file.name: b"".join(file.read(0)) for file in log_files} == files
    assert {(file.container, file.node) for file in log_files} == {(CONTAINER, "node-1")}
    assert b"".join(log_files[0].read(4990)) == b"line\nline\n"


def test_missing_aggregated_logs_return_no_files(tmp_path: Path) -> None:
    assert collected(tmp_path).files() == []


@pytest.mark.parametrize("parent", ["logs", "logs-ifile", "bucket-logs-ifile/0042"])
def test_unknown_log_format_error_names_file(tmp_path: Path, parent: str) -> None:
    directory = tmp_path / "anna" / parent / "application_1795475686483_0042"
    directory.mkdir(parents=True)
    (directory / "node-1_8041").write_bytes(b"IndexedLogs are something else altogether" * 3)
    with pytest.raises(UnknownFormatError, match="cannot be read") as caught:
        collected(tmp_path).files()
    assert "node-1_8041: the file does not end with the TFile magic number" in (
        caught.value.detail or ""
    )


def test_aggregated_log_directories_are_derived_from_the_yarn_configuration(tmp_path: Path) -> None:
    directories = collected(
        tmp_path,
        **{
            "fs.defaultFS": "hdfs://nn:9000",
            "yarn.nodemanager.remote-app-log-dir": "/logs",
            "yarn.nodemanager.remote-app-log-dir-suffix": "kept",
            "yarn.log-aggregation.file-formats": "IndexedFormat, TFile",
            "yarn.log-aggregation.IndexedFormat.remote-app-log-dir": "hdfs://other/app-logs/",
        },
    ).directories
    assert [path.removesuffix("/application_1795475686483_0042") for path in directories] == [
        "hdfs://other/app-logs/anna/bucket-kept-indexedformat/0042",
        "hdfs://other/app-logs/anna/kept-indexedformat",
        "hdfs://nn:9000/logs/anna/bucket-kept-tfile/0042",
        "hdfs://nn:9000/logs/anna/kept-tfile",
        "hdfs://nn:9000/logs/anna/bucket-kept-ifile/0042",
        "hdfs://nn:9000/logs/anna/kept-ifile",
        "hdfs://nn:9000/logs/anna/kept",
    ]


def test_log_truncated_after_listing_raises_cluster_error(tmp_path: Path) -> None:
    directory = tmp_path / "anna/logs/application_1795475686483_0042"
    directory.mkdir(parents=True)
    path = directory / "node-1_8041"
    whole = tfile([(text(CONTAINER), log_value({"a.log": b"x" * 500_000}))], block=1)
    path.write_bytes(whole)
    (file,) = collected(tmp_path).files()
    path.write_bytes(whole[: len(whole) // 2])
    with pytest.raises(ClusterError, match=f"a.log of {CONTAINER} cannot be read"):
        list(file.read(0))
