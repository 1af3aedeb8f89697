from __future__ import annotations

import hashlib
import io
import json
import os
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from flowyarn.errors import ClusterError, FlowyarnError, InputError
from flowyarn_engine.taskmanager.process import environment_builder
from flowyarn_engine.taskmanager.process.environment_builder import BuildRequest, Source, build


def zipped(**files: str) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return buffer.getvalue()


def tarred(name: str, data: bytes, link: str = "") -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        info = tarfile.TarInfo(name)
        info.size = len(data)
        info.mode = 0o755
        archive.addfile(info, io.BytesIO(data))
        if link:
            linking = tarfile.TarInfo("link")
            linking.type, linking.linkname = tarfile.SYMTYPE, link
            archive.addfile(linking)
    return buffer.getvalue()


def source(directory: Path, name: str, data: bytes, target: str, *, stored: bool = False) -> Source:
    sha256 = hashlib.sha256(data).hexdigest()
    path = directory / sha256
    path.write_bytes(data)
    where = {"path": "", "url": path.as_uri()} if stored else {"path": str(path), "url": ""}
    return Source(sha256=sha256, name=name, target=target, **where)  # type: ignore[typeddict-item]


def instructions(directory: Path, *archives: Source) -> BuildRequest:
    return {
        "directory": str(directory),
        "archives": list(archives),
        "requirements": [],
        "python": "",
    }


@pytest.mark.parametrize("stored", [False, True])
def test_archives_are_unpacked_into_one_directory(tmp_path: Path, stored: bool) -> None:
    first = source(tmp_path, "a.zip", zipped(**{"words.txt": "words"}), "data", stored=stored)
    second = source(
        tmp_path, "b.tar.gz", tarred("bin/x", b"x", link="/usr"), "data/b", stored=stored
    )
    directory = build(instructions(tmp_path / "made", first, second))
    assert (directory / "data/words.txt").read_text() == "words"
    assert os.access(directory / "data/b/bin/x", os.X_OK)
    assert (directory / "data/b/link").readlink() == Path("/usr")
    assert sorted(path.name for path in directory.rglob("*") if path.name.startswith(".")) == []


@pytest.mark.parametrize(
    ("name", "data", "target"),
    [
        ("a.zip", zipped(x="x"), "../outside"),
        ("a.zip", zipped(x="x"), "/outside"),
        ("a.zip", b"no zip", "data"),
        ("a.tar.gz", b"no tar", "data"),
        ("a.tar.gz", tarred("../../outside", b"x"), "data"),
    ],
)
def test_corrupt_or_path_traversing_archives_are_rejected(
    tmp_path: Path, name: str, data: bytes, target: str
) -> None:
    archive = source(tmp_path, name, data, target)
    with pytest.raises(InputError, match="archive"):
        build(instructions(tmp_path / "made", archive))
    assert [path.name for path in tmp_path.iterdir()] == [archive["sha256"]]


def test_zip_archive_cannot_change_file_permissions_outside_the_target_directory(
    tmp_path: Path,
) -> None:
    secret = tmp_path / "secret"
    secret.write_text("ours")
    secret.chmod(0o600)
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name in (str(secret), "../../../secret"):
            info = zipfile.ZipInfo(name)
            info.external_attr = 0o100755 << 16
            archive.writestr(info, "theirs")
    directory = build(
        instructions(tmp_path / "made", source(tmp_path, "a.zip", buffer.getvalue(), "data"))
    )
    assert (secret.read_text(), secret.stat().st_mode & 0o777) == ("ours", 0o600)
    assert os.access(directory / "data/secret", os.X_OK)


def test_tar_writes_only_inside_target_directory(tmp_path: Path) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, mode in ((f"{tmp_path}/absolute", 0o644), ("program", 0o6777)):
            info = tarfile.TarInfo(name)
            info.mode = mode
            archive.addfile(info)
    directory = build(
        instructions(tmp_path / "made", source(tmp_path, "a.tgz", buffer.getvalue(), "data"))
    )
    assert not (tmp_path / "absolute").exists()
    assert (directory / f"data/{tmp_path}/absolute").is_file()
    assert (directory / "data/program").stat().st_mode & 0o7777 == 0o755


def test_tar_cannot_write_through_symlink(tmp_path: Path) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        link = tarfile.TarInfo("way-out")
        link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path)
        archive.addfile(link)
        archive.addfile(tarfile.TarInfo("way-out/planted"))
    archive_source = source(tmp_path, "a.tgz", buffer.getvalue(), "data")
    with pytest.raises(InputError, match="cannot be unpacked"):
        build(instructions(tmp_path / "made", archive_source))
    assert not (tmp_path / "planted").exists()


def test_archive_that_was_deleted_or_modified_in_remote_storage_is_rejected(tmp_path: Path) -> None:
    archive = source(tmp_path, "a.zip", zipped(x="x"), "data", stored=True)
    (tmp_path / archive["sha256"]).write_bytes(zipped(x="y"))
    with pytest.raises(ClusterError, match="does not match the checksum in its name"):
        build(instructions(tmp_path / "made", archive))
    (tmp_path / archive["sha256"]).unlink()
    with pytest.raises(ClusterError, match="no longer exists"):
        build(instructions(tmp_path / "made", archive))
    assert list(tmp_path.iterdir()) == []


def test_builder_process_prints_its_error_as_json(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(environment_builder.ctypes, "CDLL", lambda _: _NoPrctl())
    archive = source(tmp_path, "a.zip", b"no zip", "data")
    monkeypatch.setattr(
        sys, "stdin", io.StringIO(json.dumps(instructions(tmp_path / "made", archive)))
    )
    assert environment_builder.main() == 1
    report = json.loads(capsys.readouterr().out)
    assert report["error_class"] == "InputError"
    assert "a.zip cannot be unpacked" in report["message"]


class _NoPrctl:
    def prctl(self, *_: int) -> None:
        """Do nothing, so that the test process is not killed when its parent exits."""


def test_pip_failure_is_reported_with_its_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    pip = tmp_path / "python"
    pip.write_text("#!/bin/sh\necho no such package >&2\nexit 1\n")
    pip.chmod(0o755)
    request: BuildRequest = {
        "directory": "",
        "archives": [],
        "requirements": [source(tmp_path, "requirements.txt", b"no-such", "")],
        "python": str(pip),
    }
    with pytest.raises(FlowyarnError, match=r"requirements\.txt cannot be installed") as caught:
        build(request)
    assert caught.value.detail == "no such package"


def test_requirements_are_installed_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    pip = tmp_path / "python"
    # The fake pip logs its arguments and creates the --target directory.
    pip.write_text(
        f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\n'
        'while [ "$1" != --target ]; do shift; done\nmkdir "$2"; touch "$2/wanted.py"\n'
    )
    pip.chmod(0o755)
    request: BuildRequest = {
        "directory": "",
        "archives": [],
        "requirements": [
            source(tmp_path, "requirements.txt", b"wanted", ""),
            source(tmp_path, "packages.zip", zipped(**{"wanted.whl": "w"}), "packages"),
        ],
        "python": str(pip),
    }
    directory = build(request)
    assert (directory / "wanted.py").exists()
    assert build(request) == directory
    (call,) = (tmp_path / "calls").read_text().splitlines()
    assert "--no-index --find-links" in call
