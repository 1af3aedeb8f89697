"""The client's own Python on the cluster: packed once, found there ever after."""

from __future__ import annotations

import json
import os
import platform
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from flowyarn.client.packaging.archive import FASTEST, ArchiveResult, Member, write_archive
from flowyarn.deployment.archive_store import SUFFIX, ArchiveStore, Report, now_and_then
from flowyarn.deployment.yarn.environment.contents import (
    ENVIRONMENT,
    SOURCES,
    environment_members,
    native_files,
    source_members,
)
from flowyarn.deployment.yarn.environment.glibc import GlibcRequirement, glibc_requirement
from flowyarn.deployment.yarn.environment.installation import (
    Installation,
    find_installation,
    fingerprint,
)
from flowyarn.errors import ProgramError
from flowyarn.system.cache_directory import cache_directory

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

    from flowyarn.common.configuration import Configuration

#: The cache of compiled files is cut to half when it has this many; their byte code takes about 30
#: MB.
_KEPT_MAX: Final = 3000
#: The number of archives that are kept on this machine: environments (some 200 MB each), and
#: sources (6 MB each).
_ARCHIVES_MAX: Final = 4
#: gzip's level for the sources: there are few, and they are uploaded after each change.
_SOURCES_LEVEL: Final = 6
#: A part of every fingerprint. It must be raised when the content or the format of archives
#: changes.
_FORMAT: Final = "2"


@dataclass(frozen=True)
class ShippedEnvironment:
    """What containers need to run flowyarn.

    Attributes:
        files: name in the container -> URL of an archive, to be unpacked under that name by
            YARN, with visibility PRIVATE so that its cache keeps it for the user's next container.
        command: shell words that start the interpreter, relative to the container's directory.
        environ: environment variables for the container.
        glibc: What the nodes must provide.
    """

    files: Mapping[str, str]
    command: str
    environ: Mapping[str, str] = field(default_factory=dict)
    glibc: GlibcRequirement = GlibcRequirement()


def ship_environment(
    filesystem: AbstractFileSystem, base_url: str, configuration: Configuration, report: Report
) -> ShippedEnvironment:
    """Have the Python that this process runs on the cluster's file system.

    Two archives, each named by the sha256 of its bytes: the interpreter with the installed
    packages, and the sources of flowyarn and of editable packages. What is there already is not
    packed again, nor uploaded.

    Args:
        filesystem: of the cluster.
        base_url: the user's directory of flowyarn's there; archives go to `envs/` below.
        configuration: of the client.
        report: told what takes long, a line each.

    Raises:
        ProgramError: this Python cannot be packed.
        ClusterError: the file system cannot be reached, or refuses.
    """
    if not sys.platform.startswith("linux"):
        raise ProgramError(
            f"the Python of this machine cannot run on the cluster: it is {sys.platform}'s",
            hint="submit from a Linux machine of the nodes' kind",
        )
    if platform.machine() != "x86_64":
        raise ProgramError(
            f"YARN deployment is not supported on {platform.machine()}",
            detail="skein's ApplicationMaster runs on x86-64 only",
            hint="submit from an x86-64 machine",
        )
    store = ArchiveStore(filesystem, base_url, report)
    store.make_directory()  # raises an error now, not only after the packing, which takes long
    known = _Known(cache_directory("envs"))
    installation = find_installation(known.directory)
    key = fingerprint(installation.environment, _FORMAT, sys.version, str(installation.interpreter))
    environment = known.find_or_make(
        store,
        key,
        lambda: environment_members(installation, known.byte_code),
        "the Python environment",
        report,
    )
    sources = known.find_or_make(
        store,
        fingerprint(installation.sources, _FORMAT, sys.version),
        lambda: source_members(installation, known.byte_code),
        "flowyarn and editable packages",
        report,
        _SOURCES_LEVEL,
    )
    return ShippedEnvironment(
        files={ENVIRONMENT: store.url(environment), SOURCES: store.url(sources)},
        # With -P Python does not import from the container's directory.
        command=f"{ENVIRONMENT}/bin/python -P",
        environ={"PYTHONNOUSERSITE": "1"},
        glibc=known.glibc(key, installation),
    )


class _Known:
    """Which archive a fingerprint stands for, kept on this machine.

    Args:
        directory: exists.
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
        what: str,
        report: Report,
        level: int = FASTEST,
    ) -> str:
        """The sha256 of an archive that is in the store."""
        note = self.directory / f"{key}.json"
        try:
            sha256 = str(json.loads(note.read_text())["sha256"])
        except (FileNotFoundError, ValueError, KeyError):
            sha256 = ""
        if sha256 and store.has(sha256):
            return sha256
        if sha256 and (kept := self.directory / f"{sha256}{SUFFIX}").exists():
            # The archive was packed for another cluster, or is in another user's directory: it only
            # has to be uploaded.
            store.keep(sha256, SUFFIX, kept, what)
            return sha256
        self._prune()
        with tempfile.NamedTemporaryFile(dir=self.directory, prefix="packing-") as packed:
            written = _pack(members, Path(packed.name), what, report, level)
            store.keep(written.sha256, SUFFIX, Path(packed.name), what)
            self._keep_archive(Path(packed.name), written.sha256)
        partial = note.with_name(f"{note.name}.{os.getpid()}")
        partial.write_text(json.dumps({"sha256": written.sha256, "bytes": written.size}))
        partial.rename(note)
        return written.sha256

    def glibc(self, key: str, installation: Installation) -> GlibcRequirement:
        """Return the glibc that the installation with this fingerprint needs."""
        note = self.directory / f"{key}.glibc.json"
        with suppress(FileNotFoundError, msgspec.DecodeError):
            return msgspec.json.decode(note.read_bytes(), type=GlibcRequirement)
        binaries, libraries = native_files(installation)
        requirement = glibc_requirement([*binaries, *libraries.values()])
        note.write_bytes(msgspec.json.encode(requirement))
        return requirement

    def _keep_archive(self, packed: Path, sha256: str) -> None:
        """Keep an archive on this machine; older ones go, but for the newest."""
        kept = self.directory / f"{sha256}{SUFFIX}"
        kept.unlink(missing_ok=True)
        kept.hardlink_to(packed)
        archives = sorted(self.directory.glob(f"*{SUFFIX}"), key=lambda path: path.stat().st_mtime)
        for archive in archives[:-_ARCHIVES_MAX]:
            archive.unlink(missing_ok=True)

    def _prune(self) -> None:
        """Forget old things: each change of a source leaves its byte code and a note here."""
        for directory in (self.directory, self.byte_code):
            files = [path for path in directory.iterdir() if path.is_file()]
            if len(files) > _KEPT_MAX:
                files.sort(key=lambda one: one.stat().st_mtime)
                for file in files[: len(files) // 2]:
                    file.unlink(missing_ok=True)


def _pack(
    members: Callable[[], list[Member]], path: Path, what: str, report: Report, level: int
) -> ArchiveResult:
    report(f"packing {what} (once)")
    started = time.monotonic()
    tell = now_and_then(report)
    try:
        written = write_archive(
            members(), path, lambda done: tell(f"packing {what}: {done >> 20} MB"), level
        )
    except ValueError as error:
        raise ProgramError(
            f"{what} cannot be packed: {sys.executable}",
            detail=str(error),
            hint="name a Python that is on all nodes with -pyexec",
        ) from error
    report(
        f"packed {what}: {written.files} files, {written.size >> 20} MB "
        f"({time.monotonic() - started:.1f} s)"
    )
    return written
