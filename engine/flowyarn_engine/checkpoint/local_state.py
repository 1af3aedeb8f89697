"""The local copies of checkpoint files on a TaskManager, for local recovery.

    <directory>/chk-<n>/<name>.<crc32>             the copy
                        <name>.<size>-<mtime>.stamp  an empty file, only for RocksDB's files
    <directory>/corrupt                              an empty file that disables the stamps

All tasks of a job on one TaskManager share the directories, which outlive their slot processes. A
name is never reused for other content. A file is therefore valid for every checkpoint that refers
to its name, whichever subtask has stored it. RocksDB's files are hard links, which take no space
while the database still uses the files.

The copies are only a cache. If a copy cannot be written, is missing or has a wrong checksum, the
task reads the file from the checkpoint.

Verifying all checksums would make the time of a recovery grow with the state. A *stamp* therefore
records the size and modification time of a copy, and a restore skips the checksum if they match.
Later checkpoints retain the stamp. A restore deletes the stamps of its files, in case a damaged
file crashes the process. The next checkpoint creates new stamps.

A stamp reveals neither corruption by the disk nor a modification between a restore and the next
checkpoint. RocksDB detects such damage when it reads the affected block, and the task then disables
all stamps. Uploads bypass RocksDB's checks, so they call `verify`.
"""

from __future__ import annotations

import logging
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from zlib_ng import zlib_ng

from flowyarn.io.filesystems import is_local, local_path
from flowyarn_engine.checkpoint.files import crc32_of
from flowyarn_engine.checkpoint.store import CHECKPOINT
from flowyarn_engine.state.corruption import CorruptFileError

logger = logging.getLogger(__name__)

_READ_BYTES: Final = 1 << 20
_CORRUPT: Final = "corrupt"
_STAMP: Final = ".stamp"


class LocalState:
    """The local copies of one job. Methods may be called from any thread, and raise no `OSError`.

    Args:
        directories: One directory on each disk that holds state. Empty disables local recovery.
    """

    def __init__(self, directories: Sequence[str] = ()) -> None:
        self._directories = list(map(Path, directories))

    @staticmethod
    def of(directories: Iterable[str], checkpoints: str) -> LocalState:
        """Return the copies of a job with this checkpoint directory, which may be "" for none.

        No copies are stored on the disk that holds the checkpoints themselves.
        """
        if not checkpoints:
            return LocalState()
        device = _device(local_path(checkpoints)) if is_local(checkpoints) else None
        return LocalState([path for path in directories if _device(path) != device])

    def new_checksums(self) -> dict[str, int] | None:
        """Return a dict in which `copy_files` collects checksums, if any are needed."""
        return {} if self._directories else None

    def verify(self, paths: Mapping[str, str], checksums: Mapping[str, int]) -> None:
        """Compare the checksums of an upload with the recorded checksums. See `add`.

        Raises:
            CorruptFileError: If a file has changed since its copy was added.
        """
        copies = self._copies()
        for name in copies.keys() & paths.keys():
            checksum = checksums.get(paths[name])
            if checksum is not None and _suffix(checksum) != copies[name].suffix:
                raise CorruptFileError(
                    f"the local RocksDB file {paths[name]} is corrupt",
                    hint="check the TaskManager's disk; to replace the file, run `flow cancel "
                    "--retain-checkpoint` and resume the job from that checkpoint",
                )

    def add(
        self,
        checkpoint_id: int,
        paths: Mapping[str, str],
        checksums: Mapping[str, int] | None = None,
    ) -> None:
        """Link the RocksDB files that already have a copy or are listed in `checksums`.

        Other files are skipped. A checksum computed now could certify a file that has been
        corrupted since its upload.

        Args:
            paths: The path of each file, by name.
            checksums: The CRC-32 of the files that were just uploaded or downloaded, by path.
        """
        copies = self._copies()
        stamps = _stamps_by_name(copies.values())
        for name, path in paths.items():
            if name in copies:
                file_name = copies[name].name
            elif checksums and path in checksums:
                file_name = name + _suffix(checksums[path])
            else:
                continue
            for directory in self._directories:
                # A link cannot cross file systems. Linking also fails if the copy exists, so that a
                # restore does not recreate the stamp that `find` has deleted.
                with suppress(OSError):
                    copy = _checkpoint_directory(directory, checkpoint_id) / file_name
                    os.link(path, copy)
                    for stamp in stamps.get(name) or [_stamp(copy)]:
                        copy.with_name(stamp).touch()
                    break

    @contextmanager
    def writing(self, checkpoint_id: int, name: str) -> Iterator[Callable[[bytes], None]]:
        """Yield a function that appends to a new copy. An exception discards the copy."""
        file, checksum = None, 0

        def discard() -> None:
            nonlocal file
            if file is not None:
                with suppress(OSError), closing(file):
                    os.unlink(file.name)
            file = None

        def write(data: bytes) -> None:
            nonlocal checksum
            if file is not None:
                checksum = zlib_ng.crc32(data, checksum)
                try:
                    file.write(data)
                except OSError:
                    discard()

        with suppress(OSError):
            for directory in self._directories[:1]:
                path = _checkpoint_directory(directory, checkpoint_id) / f"{name}.partial"
                file = path.open("xb")
        try:
            yield write
            with suppress(OSError):
                if file is not None:
                    file.close()
                    path.rename(path.with_suffix(_suffix(checksum)))
        finally:
            discard()

    def disable_stamps(self) -> None:
        """Verify the checksum of every copy from now on, because a file was corrupt."""
        for directory in self._directories:
            with suppress(OSError):
                (directory / _CORRUPT).touch()

    def find(self, names: Iterable[str]) -> dict[str, str]:
        """Return the paths of the intact copies by name, and delete the damaged copies."""
        copies, paths = self._copies(), {}
        uses_stamps = not any(os.path.exists(parent / _CORRUPT) for parent in self._directories)
        stamps = _stamps_by_name(copies.values())
        for name in copies.keys() & names:
            path = copies[name]
            removed_stamps = [stamp for stamp in stamps.get(name, ()) if self._remove(stamp)]
            with suppress(OSError):
                is_unmodified = uses_stamps and _stamp(path) in removed_stamps
                if is_unmodified or _suffix(_crc32(path)) == path.suffix:
                    paths[name] = str(path)
            if name not in paths:
                logger.warning("The local copy %s is damaged; reading the checkpoint instead", path)
                self._remove(path.name)
        return paths

    def _remove(self, file_name: str) -> bool:
        """Delete a file from the directories of all checkpoints, and return whether it existed."""
        has_existed = False
        for directory in self._checkpoint_directories():
            with suppress(OSError):
                (directory / file_name).unlink()
                has_existed = True
        return has_existed

    def remove_before(self, checkpoint_id: int, base_id: int = 0) -> None:
        """Delete the copies of the checkpoints before `checkpoint_id`, except for `base_id`."""
        for directory in self._checkpoint_directories():
            number = int(directory.name.removeprefix(CHECKPOINT))
            if number < checkpoint_id and number != base_id:
                shutil.rmtree(directory, ignore_errors=True)

    def _checkpoint_directories(self) -> list[Path]:
        paths = (path for directory in self._directories for path in _entries(directory))
        return [path for path in paths if path.name != _CORRUPT]

    def _copies(self) -> dict[str, Path]:
        paths = (path for parent in self._checkpoint_directories() for path in _entries(parent))
        return {path.stem: path for path in paths}


def _entries(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except OSError:  # another task has just deleted the directory
        return []


def _checkpoint_directory(parent: Path, checkpoint_id: int) -> Path:
    directory = parent / f"{CHECKPOINT}{checkpoint_id}"
    directory.mkdir(mode=0o700, exist_ok=True)
    return directory


def _device(path: str) -> int:
    """Return the device of a path that may not exist yet, or -1 if it is not accessible."""
    for candidate in (Path(path), *Path(path).parents):
        with suppress(OSError):
            return candidate.stat().st_dev
    return -1


def _crc32(path: Path) -> int:
    with open(path, "rb") as file:
        return crc32_of(iter(partial(file.read, _READ_BYTES), b""))


def _stamp(copy: Path) -> str:
    """Return the name of the stamp that matches the copy's current size and modification time."""
    status = copy.stat()
    return f"{copy.stem}.{status.st_size}-{status.st_mtime_ns}{_STAMP}"


def _stamps_by_name(paths: Iterable[Path]) -> dict[str, list[str]]:
    """Return the file names of the stamps among the paths, by the name of the stamped file."""
    stamps: dict[str, list[str]] = {}
    for path in paths:
        if path.suffix == _STAMP:
            stamps.setdefault(Path(path.stem).stem, []).append(path.name)
    return stamps


def _suffix(checksum: int) -> str:
    return f".{checksum:08x}"
