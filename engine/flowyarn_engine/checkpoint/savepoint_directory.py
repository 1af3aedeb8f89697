"""The directory of a savepoint: a copy of a checkpoint's files, which is the user's alone.

    <where the user wants it>/savepoint-<job>-<random>/_metadata, *.state, _committed

Nothing in it refers to anything outside, so it can be moved. The job neither needs nor deletes it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from flowyarn.errors import StateError
from flowyarn.io.filesystems import absolute, join
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.files import COPIES_MAX, PRIVATE, Files, copy_files, files_of
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.checkpoint.shared import SHARED, directory_beside, needed_by
from flowyarn_engine.checkpoint.store import (
    CHECKPOINT,
    COMMITTED,
    METADATA,
    CheckpointStore,
    mark_committed,
)

#: The prefix of the names of savepoints' directories.
SAVEPOINT: Final = "savepoint-"


class SavepointDirectory:
    """One savepoint, where it is kept.

    Args:
        files: the file system.
        path: the savepoint's directory.
        copies_max: files that are copied at the same time.
    """

    def __init__(self, files: Files, path: str, copies_max: int = COPIES_MAX) -> None:
        self.path = path
        self._files = files
        self._copies_max = copies_max

    def make(self, mode: int = PRIVATE) -> None:
        """Create the directory with these permissions, and its missing parents."""
        self._files.make_directories(self.path, mode)

    def write(
        self, source: Files, checkpoint: str, content: bytes, names: Iterable[str] | None = None
    ) -> None:
        """Copy a checkpoint's state, then make the savepoint complete.

        Args:
            source: the file system of the checkpoint.
            checkpoint: its directory, in which no file changes any more.
            content: what the savepoint's `_metadata` is to say.
            names: the files to copy; None: all.
        """
        names = source.names(checkpoint) if names is None else names
        paths = [(join(checkpoint, name), join(self.path, name)) for name in names]
        copy_files(source, self._files, paths, self._copies_max)
        partial = join(self.path, f".{METADATA}")
        self._files.create(partial, content)
        self._files.rename(partial, join(self.path, METADATA))

    def mark_committed(self) -> None:
        """Note that all is committed that the savepoint holds."""
        mark_committed(self._files, self.path)

    def discard(self) -> None:
        """Delete what is there of a savepoint that failed."""
        self._files.remove(self.path)

    def dispose(self) -> None:
        """Delete the savepoint. Other files in its directory are left alone.

        Raises:
            StateError: the directory is not that of a savepoint: nothing was deleted.
        """
        file = join(self.path, METADATA)
        if not self._files.exists(file):
            raise StateError(f"{self.path} is no savepoint", detail=f"there is no {file}")
        content = metadata.read(self._files.read(file), file)
        if not content.savepoint:
            raise StateError(
                f"{self.path} is a checkpoint, and no savepoint",
                detail="a job deletes its checkpoints by itself, but those that are to outlive it",
                hint="delete the directory by hand if no job needs it any more",
            )
        names = self._files.names(self.path)
        own = {name for name in names if name.endswith(".state") and name[:-6].isalnum()}
        own |= {METADATA, COMMITTED, *files_in(content)}
        if own.issuperset(names):
            self._files.remove(self.path)
            return
        for name in own.intersection(names):
            self._files.remove(join(self.path, name))


def find_savepoint(path: str) -> tuple[str, CheckpointMetadata]:
    """A savepoint or checkpoint by its directory, by the `_metadata` in it, or a job's newest.

    Returns:
        its directory, and what it says.

    Raises:
        FlowyarnError: there is none, or it cannot be read.
    """
    directory = path.rstrip("/").removesuffix("/" + METADATA)
    file = join(directory, METADATA)
    files = files_of(directory)
    inside = files.names(directory)
    if METADATA in inside:
        content = metadata.read(files.read(file), file)
        missing = sorted(files_in(content) - set(inside))
        shared = needed_by(content)
        if shared:
            there = files.names(directory_beside(absolute(directory)))
            missing += [f"../{SHARED}/{one}" for one in sorted(shared.difference(there))]
        if missing:
            raise StateError(
                f"{directory} is not whole",
                detail=f"files that are missing: {', '.join(missing[:3])}"
                + (f" and {len(missing) - 3} more" if len(missing) > 3 else ""),
                hint="copy the job's whole directory: its checkpoints share files"
                if shared
                else "copy all that is in the directory",
            )
        return directory, content
    complete = [one for one in CheckpointStore(files, directory, epoch=0).stored() if one.complete]
    if complete:
        return find_savepoint(join(directory, f"{CHECKPOINT}{complete[-1].checkpoint_id}"))
    others = [one for one in inside if one.startswith(SAVEPOINT)]
    raise StateError(
        f"{path} is no checkpoint or savepoint",
        detail=f"there is no {file}",
        hint=f"there are savepoints in it: {', '.join(others[-3:])}"
        if others
        else "it is given by its directory, .../chk-17 say, or by a job's: then it is the newest",
    )


def files_in(content: CheckpointMetadata) -> set[str]:
    """The files of a checkpoint's own directory that its state is in."""
    subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
    return {section.file for subtask in subtasks for section in subtask.sections if section.file}
