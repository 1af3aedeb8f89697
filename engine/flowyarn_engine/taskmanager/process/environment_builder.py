"""Builds a directory of a job's environment by unpacking archives or running pip.

    python -m flowyarn_engine.taskmanager.process.environment_builder < instructions

The builder is a separate process because it can be slow, use much memory and load a file system
client, and the caller must keep running meanwhile. It reads a `BuildRequest` as JSON from standard
input. On failure, it writes a `BuildFailure` as JSON to standard output.
"""

from __future__ import annotations

import ctypes
import fcntl
import hashlib
import json
import os
import shutil
import signal
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final, TypedDict

from flowyarn.errors import ClusterError, FlowyarnError, InputError
from flowyarn.system.cache_directory import cache_directory
from flowyarn.system.pip import pip_install

_PR_SET_PDEATHSIG: Final = 1
_BLOCK_BYTES: Final = 4 * 1024 * 1024


class Source(TypedDict):
    """A file that was shipped with a job.

    Attributes:
        sha256: The digest of the file's content.
        name: The file name that the user specified.
        path: The path on this machine, or "" if the file must be fetched from `url`.
        url: The remote location of the file.
        target: The path to unpack into, relative to the directory being built.
    """

    sha256: str
    name: str
    path: str
    url: str
    target: str


class BuildRequest(TypedDict):
    """The specification of a directory to build.

    Attributes:
        directory: The directory to create atomically.
        archives: The archives to unpack into `directory`.
        requirements: A requirements.txt for pip, optionally followed by a zip of the only packages
            that pip may use. If set, `directory` is ignored and the installation directory is
            printed instead.
        python: The interpreter that runs pip.
    """

    directory: str
    archives: list[Source]
    requirements: list[Source]
    python: str


class BuildFailure(TypedDict):
    """The fields of the `FlowyarnError` that caused a build to fail."""

    error_class: str
    message: str
    detail: str | None
    hint: str | None


def build(instructions: BuildRequest) -> Path:
    """Execute a build request and return the resulting directory.

    Raises:
        InputError: If an archive cannot be unpacked.
        ClusterError: If a file cannot be fetched or the requirements cannot be installed.
    """
    if instructions["requirements"]:
        return install(instructions["requirements"], instructions["python"])
    directory = Path(instructions["directory"])
    partial = directory.with_name(f"{directory.name}.partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(mode=0o700, parents=True)
    try:
        for source in instructions["archives"]:
            unpack(source, partial)
        partial.rename(directory)
    finally:
        shutil.rmtree(partial, ignore_errors=True)
    return directory


def unpack(source: Source, directory: Path) -> None:
    """Unpack an archive into its target path under `directory`."""
    name = source["name"]
    target = directory / source["target"]
    if not target.resolve().is_relative_to(directory.resolve()):
        raise InputError(
            f"the archive {name} would be unpacked outside of the job's directory: "
            f"{source['target']}",
            hint="specify a relative target directory that does not contain '..'",
        )
    target.mkdir(parents=True, exist_ok=True)
    path = Path(source["path"]) if source["path"] else _fetch(source, directory)
    try:
        if name.endswith((".zip", ".jar", ".whl")):
            with zipfile.ZipFile(path) as archive:
                for info in archive.infolist():
                    # A member name may point outside the directory (`/etc/x`). `extract` sanitizes
                    # the name and returns the path that it wrote.
                    written = Path(archive.extract(info, target))
                    mode = info.external_attr >> 16
                    if mode & 0o111 and not info.is_dir():
                        written.chmod(mode & 0o755)
        else:
            with tarfile.open(path) as archive_tar:
                # The "tar" filter keeps files within the target directory but allows links that
                # point anywhere, such as the `python` link of a virtual environment. Such links are
                # acceptable because the archive belongs to the job's owner, who can already run
                # arbitrary code here.
                if hasattr(tarfile, "tar_filter"):
                    archive_tar.extractall(target, filter="tar")
                else:  # Python before 3.11.4 has no extraction filters
                    archive_tar.extractall(target, _tar_filter(archive_tar, target))
    except (zipfile.BadZipFile, tarfile.TarError, OSError, EOFError) as error:
        raise InputError(f"the archive {name} cannot be unpacked", detail=str(error)) from error
    finally:
        if not source["path"]:
            path.unlink()


def _tar_filter(archive: tarfile.TarFile, directory: Path) -> Iterator[tarfile.TarInfo]:
    """Yield the archive's members, checked and modified as by tarfile's "tar" filter.

    Each member is checked only after the previous members are extracted, because one of them may be
    a link.
    """
    for member in archive:
        member.name = member.name.lstrip("/")
        if not (directory / member.name).resolve().is_relative_to(directory.resolve()):
            raise tarfile.TarError(f"{member.name!r} would be extracted outside the destination")
        member.mode &= 0o755
        yield member


def _fetch(source: Source, directory: Path) -> Path:
    """Download a file to this machine and verify its SHA-256 digest."""
    from flowyarn.hadoop.hdfs import filesystem

    path = directory / f".{source['sha256']}"
    digest = hashlib.sha256()
    try:
        with (
            filesystem(source["url"]).open(source["url"], "rb") as remote,
            open(path, "wb") as file,
        ):
            while block := remote.read(_BLOCK_BYTES):
                digest.update(block)
                file.write(block)
    except FileNotFoundError as error:
        raise ClusterError(
            f"{source['name']} no longer exists: {source['url']}",
            detail="the file existed when the job was submitted",
            hint="resubmit the job to upload the file again",
        ) from error
    except OSError as error:
        raise ClusterError(f"{source['url']} cannot be fetched", detail=str(error)) from error
    if digest.hexdigest() != source["sha256"]:
        raise ClusterError(
            f"{source['url']} does not match the checksum in its name",
            detail=f"its sha256 is {digest.hexdigest()}",
            hint="delete the file and resubmit the job to upload it again",
        )
    return path


def install(sources: list[Source], python: str) -> Path:
    """Install requirements once per machine and return the directory to import them from."""
    requirements, *packages = sources
    key = hashlib.sha256(
        # The cache key includes the CPU architecture, because machines with different architectures
        # may share the cache through a common home directory.
        ":".join(
            [*(source["sha256"] for source in sources), os.uname().machine, sys.version, python]
        ).encode()
    ).hexdigest()
    base = cache_directory("requirements")
    target = base / key
    with open(base / f"{key}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if target.exists():
            return target
        partial = base / f"{key}.partial"
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir()
        directory = partial / "packages" if packages else None
        for package in packages:
            unpack({**package, "name": "packages.zip", "target": "packages"}, partial)
        pip_error = pip_install(python, Path(requirements["path"]), directory, partial / "site")
        if pip_error is not None:
            raise ClusterError(
                f"the requirements in {requirements['name']} cannot be installed",
                detail=pip_error[-4000:],
                hint="check the names and versions, or ship the packages with the requirements",
            )
        (partial / "site").rename(target)
        shutil.rmtree(partial, ignore_errors=True)
    return target


def main() -> int:
    """Execute the build request on standard input and return the exit code."""
    # Kill the builder when its parent exits, because no other process needs the result.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    instructions: BuildRequest = json.load(sys.stdin)
    try:
        directory = build(instructions)
    except (FlowyarnError, OSError) as error:
        is_flowyarn_error = isinstance(error, FlowyarnError)
        failure: BuildFailure = {
            "error_class": "InputError" if isinstance(error, InputError) else "ClusterError",
            "message": error.message if isinstance(error, FlowyarnError) else str(error),
            "detail": getattr(error, "detail", None) if is_flowyarn_error else None,
            "hint": getattr(error, "hint", None) if is_flowyarn_error else None,
        }
        print(json.dumps(failure))
        return 1
    print(json.dumps({"directory": str(directory)}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
