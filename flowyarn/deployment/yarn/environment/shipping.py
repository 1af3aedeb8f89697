"""Shipping of the client's Python environment, which is packed once and cached on the cluster."""

from __future__ import annotations

import json
import os
import platform
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from flowyarn.client.packaging.archive import FASTEST, ArchiveResult, Member, write_archive
from flowyarn.deployment.archive_store import SUFFIX, ArchiveStore, Report, throttle_reports
from flowyarn.deployment.yarn.environment.contents import (
    ENVIRONMENT,
    SOURCES,
    environment_members,
    kerberos_libraries,
    source_members,
)
from flowyarn.deployment.yarn.environment.glibc import LAUNCHER, glibc_files
from flowyarn.deployment.yarn.environment.installation import (
    find_installation,
    fingerprint,
)
from flowyarn.errors import ProgramError
from flowyarn.system.cache_directory import cache_directory

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

    from flowyarn.common.configuration import Configuration

#: The maximum number of files in a local cache directory. Above this limit, the older half of the
#: files is deleted. At the limit, cached bytecode takes about 30 MB.
_CACHED_FILES_MAX: Final = 3000
#: The number of archives retained on this machine. An environment takes about 200 MB, and a source
#: archive about 6 MB.
_ARCHIVES_MAX: Final = 4
#: The gzip level for the sources, which are small and are uploaded after each change.
_SOURCES_LEVEL: Final = 6
#: The version of the archive format, which is part of every cache key. Increment it when the
#: content or format of the archives changes, to invalidate cached archives.
_FORMAT: Final = "5"


@dataclass(frozen=True)
class ShippedEnvironment:
    """The files and settings that containers need to run flowyarn.

    Attributes:
        files: Archive URLs, keyed by the name under which YARN unpacks them in the container.
        command: The shell command that starts the interpreter, relative to the container's
            directory.
        environ: Environment variables for the container.
    """

    files: Mapping[str, str]
    command: str
    environ: Mapping[str, str] = field(default_factory=dict)


def ship_environment(
    filesystem: AbstractFileSystem, base_url: str, configuration: Configuration, report: Report
) -> ShippedEnvironment:
    """Make this process's Python environment available on the cluster's file system.

    There are two archives, each named after the SHA-256 of its content. The first contains the
    interpreter and the installed packages. The second contains the sources of flowyarn and of
    editable packages. An archive that is already on the cluster is not packed or uploaded again.

    Args:
        filesystem: The cluster's file system.
        base_url: The user's flowyarn directory on the cluster. Archives are stored in its `envs/`
            subdirectory.
        configuration: The client's configuration.
        report: A callback that receives progress messages for slow operations, one line per call.

    Raises:
        ProgramError: If this Python environment cannot be packed.
        ClusterError: If the file system is unreachable or rejects a request.
    """
    return upload_environment(ArchiveStore(filesystem, base_url, report), report)


def upload_environment(store: ArchiveStore, report: Report) -> ShippedEnvironment:
    """Pack this process's Python environment, and upload the archives that `store` lacks."""
    if not sys.platform.startswith("linux"):
        raise ProgramError(
            f"this machine's Python cannot run on the cluster: it is built for {sys.platform}",
            hint="submit from a Linux machine that matches the cluster's nodes, or use an "
            "environment that was published there (`flow publish-env`)",
        )
    if platform.machine() != "x86_64":
        raise ProgramError(
            f"YARN deployment is not supported on {platform.machine()}",
            detail="skein's ApplicationMaster and the shipped glibc run on x86-64 only",
            hint="submit from an x86-64 machine, or use an environment that was published there "
            "(`flow publish-env`)",
        )
    store.make_directory()  # fail early, before the slow packing
    cache = _ArchiveCache(cache_directory("envs"))
    installation = find_installation(cache.directory)
    kerberos = {name: str(path) for name, path in kerberos_libraries(installation).items()}
    files = installation.environment | glibc_files() | kerberos
    key = fingerprint(files, _FORMAT, sys.version, str(installation.interpreter))
    environment = cache.find_or_make(
        store,
        key,
        lambda: environment_members(installation, cache.byte_code),
        "the Python environment",
        report,
    )
    sources = cache.find_or_make(
        store,
        fingerprint(installation.sources, _FORMAT, sys.version),
        lambda: source_members(installation, cache.byte_code),
        "flowyarn and editable packages",
        report,
        _SOURCES_LEVEL,
    )
    return environment_from({ENVIRONMENT: store.url(environment), SOURCES: store.url(sources)})


def environment_from(files: Mapping[str, str]) -> ShippedEnvironment:
    """Return the container settings for the archives of a packed or published environment."""
    return ShippedEnvironment(
        files=files,
        # With -P Python does not import from the container's directory.
        command=f"{ENVIRONMENT}/{LAUNCHER} -P",
        environ={"PYTHONNOUSERSITE": "1"},
    )


class _ArchiveCache:
    """A local cache of packed archives, which avoids packing unchanged files again.

    The cache key is a fingerprint: a digest of the files' names, sizes and modification times.

    Args:
        directory: The cache directory, which must exist.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.byte_code = directory / "byte-code"
        self.byte_code.mkdir(exist_ok=True)

    def find_or_make(
        self,
        store: ArchiveStore,
        key: str,
        members: Callable[[], list[Member]],
        description: str,
        report: Report,
        level: int = FASTEST,
    ) -> str:
        """Pack and upload an archive unless it is already on the cluster; return its SHA-256."""
        metadata_file = self.directory / f"{key}.json"
        try:
            sha256 = str(json.loads(metadata_file.read_text())["sha256"])
        except (FileNotFoundError, ValueError, KeyError):
            sha256 = ""
        if sha256 and store.has(sha256):
            return sha256
        if sha256 and (cached_archive := self.directory / f"{sha256}{SUFFIX}").exists():
            # The archive was already packed for another cluster or another user's directory, so it
            # only has to be uploaded.
            store.keep(sha256, SUFFIX, cached_archive, description)
            return sha256
        self._prune()
        with tempfile.NamedTemporaryFile(dir=self.directory, prefix="packing-") as packed:
            written = _pack(members, Path(packed.name), description, report, level)
            store.keep(written.sha256, SUFFIX, Path(packed.name), description)
            self._keep_archive(Path(packed.name), written.sha256)
        partial = metadata_file.with_name(f"{metadata_file.name}.{os.getpid()}")
        partial.write_text(json.dumps({"sha256": written.sha256, "bytes": written.size}))
        partial.rename(metadata_file)
        return written.sha256

    def _keep_archive(self, packed: Path, sha256: str) -> None:
        """Cache an archive locally and delete all but the newest `_ARCHIVES_MAX` archives."""
        cached_archive = self.directory / f"{sha256}{SUFFIX}"
        cached_archive.unlink(missing_ok=True)
        cached_archive.hardlink_to(packed)
        archives = sorted(self.directory.glob(f"*{SUFFIX}"), key=lambda path: path.stat().st_mtime)
        for archive in archives[:-_ARCHIVES_MAX]:
            archive.unlink(missing_ok=True)

    def _prune(self) -> None:
        """Delete the older half of the files in each cache directory that has too many.

        The cache would otherwise grow indefinitely, because each source change adds bytecode and a
        metadata file.
        """
        for directory in (self.directory, self.byte_code):
            files = [path for path in directory.iterdir() if path.is_file()]
            if len(files) > _CACHED_FILES_MAX:
                files.sort(key=lambda path: path.stat().st_mtime)
                for file in files[: len(files) // 2]:
                    file.unlink(missing_ok=True)


def _pack(
    members: Callable[[], list[Member]], path: Path, description: str, report: Report, level: int
) -> ArchiveResult:
    report(f"packing {description} (once)")
    started = time.monotonic()
    report_progress = throttle_reports(report)
    try:
        written = write_archive(
            members(),
            path,
            lambda size: report_progress(f"packing {description}: {size >> 20} MB"),
            level,
        )
    except ValueError as error:
        raise ProgramError(
            f"cannot pack {description}: {sys.executable}",
            detail=str(error),
            hint="use -pyexec to specify a Python interpreter that is installed on all nodes",
        ) from error
    report(
        f"packed {description}: {written.files} files, {written.size >> 20} MB "
        f"({time.monotonic() - started:.1f} s)"
    )
    return written
