from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.log_files import handle_log_request


@pytest.fixture
def directory(tmp_path: Path) -> str:
    logs = tmp_path / "log"
    logs.mkdir()
    (logs / "tm.log").write_text("0123456789")
    (logs / "tm.out").write_text("")
    (tmp_path / "secret").write_text("secret")
    (logs / "launch_container.sh").write_text("export PASSWORD=secret")
    (logs / "link").symlink_to(tmp_path / "secret")
    return str(logs)


def test_files_are_listed_with_their_sizes(directory: str) -> None:
    chunk = handle_log_request(pb.LogRequest(request_id="7", list=True), directory)
    assert chunk.request_id == "7"
    assert list(chunk.names) == ["tm.log", "tm.out"]
    assert list(chunk.sizes) == [10, 0]
    assert all(mtime > 0 for mtime in chunk.mtimes_ms)


@pytest.mark.parametrize(
    ("offset", "length", "data"),
    [(0, 0, b"0123456789"), (3, 4, b"3456"), (-2, 0, b"89"), (-99, 1, b"0"), (20, 5, b"")],
)
def test_log_request_reads_byte_range(
    directory: str, offset: int, length: int, data: bytes
) -> None:
    request = pb.LogRequest(name="tm.log", offset=offset, length=length)
    chunk = handle_log_request(request, directory)
    assert (chunk.data, chunk.total, chunk.missing) == (data, 10, False)


@pytest.mark.parametrize(
    "name",
    [
        "../secret",
        "link",
        "launch_container.sh",
        "nothing",
        "/etc/passwd",
        "..",
        "",
        "a" * 300,
        "a\0b",
    ],
)
def test_log_request_rejects_names_other_than_log_files(directory: str, name: str) -> None:
    chunk = handle_log_request(pb.LogRequest(name=name), directory)
    assert chunk.missing
    assert chunk.data == b""


def test_log_request_finds_no_files_if_no_log_directory_is_configured() -> None:
    assert handle_log_request(pb.LogRequest(name="tm.log"), "").missing
    assert not handle_log_request(pb.LogRequest(list=True), "").names


def test_file_removed_during_request_is_reported_missing(
    directory: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client may be unauthenticated, so an error must not terminate the TaskManager."""

    def rotated(self: Path, mode: str) -> None:
        raise FileNotFoundError(self)

    monkeypatch.setattr(Path, "open", rotated)
    assert handle_log_request(pb.LogRequest(name="tm.log"), directory).missing
