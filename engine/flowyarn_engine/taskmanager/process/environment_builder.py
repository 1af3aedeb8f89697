"""Makes a directory of a job's environment: packages from an archive or by pip, archives unpacked.

    python -m flowyarn_engine.taskmanager.process.environment_builder < instructions

A process of its own: it may take long and much memory, loads a file system's client, and whoever
asked goes on meanwhile. Instructions are JSON, see `BuildRequest`; what went wrong is JSON on
standard output, see `BuildFailure`.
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
    """A file that travelled with a job.

    sha256: of its bytes. name: as the user called it. path: where it is on this machine, or empty:
    it is fetched from `url`. target: where it is unpacked, below the directory.
    """

    sha256: str
    name: str
    path: str
    url: str
    target: str


class BuildRequest(TypedDict):
    """What to make.

    directory: is made, complete or not at all. archives: are unpacked into it. requirements: a
    requirements.txt and maybe a zip of the only packages to use, to be installed by pip with
    `python`; then nothing is made in `directory`, which is printed instead.
    """

    directory: str
    archives: list[Source]
    requirements: list[Source]
    python: str


class BuildFailure(TypedDict):
    """Why nothing was made: a FlowyarnError's parts."""

    error_class: str
    message: str
    detail: str | None
    hint: str | None


def build(instructions: BuildRequest) -> Path:
    """Carry instructions out; the directory that was made.

    Raises:
        InputError: an archive cannot be unpacked.
        ClusterError: a file cannot be fetched, or the requirements cannot be installed.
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
    """Unpack an archive below a directory, into its target there."""
    name = source["name"]
    target = directory / source["target"]
    if not target.resolve().is_relative_to(directory.resolve()):
        raise InputError(
            f"the archive {name} would be unpacked outside of the job's directory: "
            f"{source['target']}",
            hint="give a relative target directory without ..",
        )
    target.mkdir(parents=True, exist_ok=True)
    path = Path(source["path"]) if source["path"] else _fetch(source, directory)
    try:
        if name.endswith((".zip", ".jar", ".whl")):
            with zipfile.ZipFile(path) as archive:
                for info in archive.infolist():
                    # A name in the archive may lead out of the directory (`/etc/x`); `extract`
                    # corrects it and returns the path of the file it has written.
                    written = Path(archive.extract(info, target))
                    mode = info.external_attr >> 16
                    if mode & 0o111 and not info.is_dir():
                        written.chmod(mode & 0o755)
        else:
            with tarfile.open(path) as archive_tar:
                # Links in the archive may lead anywhere, as the python of a virtual environment
                # does: the archive belongs to the job's owner, who may run any code here anyway.
                # Files stay within the directory.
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
    """What tarfile's filter "tar" lets through, and as it changes it.

    Each member is checked when those before it are unpacked: one may have been a link.
    """
    for member in archive:
        member.name = member.name.lstrip("/")
        if not (directory / member.name).resolve().is_relative_to(directory.resolve()):
            raise tarfile.TarError(f"{member.name!r} would be extracted outside the destination")
        member.mode &= 0o755
        yield member


def _fetch(source: Source, directory: Path) -> Path:
    """Copy a file to this machine; what arrives is what was named."""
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
            f"{source['name']} is gone: {source['url']}",
            detail="it was there when the job was submitted",
            hint="submit the job again: that uploads it",
        ) from error
    except OSError as error:
        raise ClusterError(f"{source['url']} cannot be fetched", detail=str(error)) from error
    if digest.hexdigest() != source["sha256"]:
        raise ClusterError(
            f"{source['url']} is not what its name says",
            detail=f"its sha256 is {digest.hexdigest()}",
            hint="remove it and submit the job again: that uploads it",
        )
    return path


def install(sources: list[Source], python: str) -> Path:
    """Install requirements once on this machine; the directory to import them from."""
    requirements, *packages = sources
    key = hashlib.sha256(
        # The key includes the kind of machine, since several kinds may share a home directory.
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
        trouble = pip_install(python, Path(requirements["path"]), directory, partial / "site")
        if trouble is not None:
            raise ClusterError(
                f"the requirements in {requirements['name']} cannot be installed",
                detail=trouble[-4000:],
                hint="check the names and versions, or ship the packages with the requirements",
            )
        (partial / "site").rename(target)
        shutil.rmtree(partial, ignore_errors=True)
    return target


def main() -> int:
    """Carry out the instructions on standard input; the exit code."""
    # The builder is killed with the process that asked for it: nobody else waits for its result.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    instructions: BuildRequest = json.load(sys.stdin)
    try:
        directory = build(instructions)
    except (FlowyarnError, OSError) as error:
        known = isinstance(error, FlowyarnError)
        trouble: BuildFailure = {
            "error_class": "InputError" if isinstance(error, InputError) else "ClusterError",
            "message": error.message if isinstance(error, FlowyarnError) else str(error),
            "detail": getattr(error, "detail", None) if known else None,
            "hint": getattr(error, "hint", None) if known else None,
        }
        print(json.dumps(trouble))
        return 1
    print(json.dumps({"directory": str(directory)}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
