"""Savepoint directories, which are user-owned copies of a checkpoint's files.

    <target directory>/savepoint-<job>-<random>/_metadata, *.state, _committed

A savepoint is self-contained and can be moved. The job neither depends on it nor deletes it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from flowyarn.errors import StateError
from flowyarn.io.filesystems import absolute, join
from flowyarn.system.ids import is_id
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.files import COPIES_MAX, PRIVATE, Files, copy_files, files_of
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.checkpoint.shared import SHARED, needed_by, shared_directory_of
from flowyarn_engine.checkpoint.store import (
    CHECKPOINT,
    COMMITTED,
    METADATA,
    CheckpointStore,
    mark_committed,
)

#: The name prefix of savepoint directories.
SAVEPOINT: Final = "savepoint-"


class SavepointDirectory:
    """The directory of one savepoint.

    Args:
        files: The file system.
        path: The path of the directory.
        copies_max: The maximum number of concurrent file copies.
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
        """Copy a checkpoint's state files, then write the metadata to complete the savepoint.

        Args:
            source: The file system of the checkpoint.
            checkpoint: The checkpoint's directory, whose files must no longer change.
            content: The contents of the savepoint's `_metadata`.
            names: The files to copy, or None for all files.
        """
        names = source.names(checkpoint) if names is None else names
        paths = [(join(checkpoint, name), join(self.path, name)) for name in names]
        copy_files(source, self._files, paths, self._copies_max)
        partial = join(self.path, f".{METADATA}")
        self._files.create(partial, content)
        self._files.rename(partial, join(self.path, METADATA))

    def mark_committed(self) -> None:
        """Write the marker that shows that the sinks have committed the savepoint's results."""
        mark_committed(self._files, self.path)

    def discard(self) -> None:
        """Delete the directory of a failed savepoint."""
        self._files.remove(self.path)

    def dispose(self) -> None:
        """Delete the savepoint, leaving any unrelated files in its directory.

        Raises:
            StateError: If the directory is not a savepoint. Nothing is deleted in that case.
        """
        file = join(self.path, METADATA)
        if not self._files.exists(file):
            raise StateError(f"{self.path} is not a savepoint", detail=f"{file} does not exist")
        content = metadata.read(self._files.read(file), file)
        if not content.savepoint:
            raise StateError(
                f"{self.path} is a checkpoint, not a savepoint",
                detail="a job deletes its own checkpoints, except those retained after it "
                "terminates",
                hint="delete the directory manually if no job still needs it",
            )
        names = self._files.names(self.path)
        savepoint_files = {name for name in names if name.endswith(".state") and is_id(name[:-6])}
        savepoint_files |= {METADATA, COMMITTED, *files_in(content)}
        if savepoint_files.issuperset(names):
            self._files.remove(self.path)
            return
        for name in savepoint_files.intersection(names):
            self._files.remove(join(self.path, name))


def find_savepoint(path: str) -> tuple[str, CheckpointMetadata]:
    """Locate a savepoint or checkpoint and read its metadata.

    Args:
        path: A savepoint or checkpoint directory, its `_metadata` file, or a job's directory. A
            job's directory selects the latest completed checkpoint.

    Returns:
        The directory and the parsed metadata.

    Raises:
        FlowyarnError: If no savepoint or checkpoint is found, or it cannot be read.
    """
    directory = path.rstrip("/").removesuffix("/" + METADATA)
    file = join(directory, METADATA)
    files = files_of(directory)
    entries = files.names(directory)
    if METADATA in entries:
        content = metadata.read(files.read(file), file)
        missing = sorted(files_in(content) - set(entries))
        shared = needed_by(content)
        if shared:
            existing = files.names(shared_directory_of(absolute(directory)))
            missing += [f"../{SHARED}/{entry}" for entry in sorted(shared.difference(existing))]
        if missing:
            raise StateError(
                f"{directory} is incomplete",
                detail=f"missing files: {', '.join(missing[:3])}"
                + (f" and {len(missing) - 3} more" if len(missing) > 3 else ""),
                hint="copy the job's whole directory, because its checkpoints share files"
                if shared
                else "copy all files in the directory",
            )
        return directory, content
    complete = [
        entry for entry in CheckpointStore(files, directory, epoch=0).stored() if entry.complete
    ]
    if complete:
        return find_savepoint(join(directory, f"{CHECKPOINT}{complete[-1].checkpoint_id}"))
    savepoints = [entry for entry in entries if entry.startswith(SAVEPOINT)]
    raise StateError(
        f"{path} is not a checkpoint or savepoint",
        detail=f"{file} does not exist",
        hint=f"the directory contains savepoints: {', '.join(savepoints[-3:])}"
        if savepoints
        else "specify a checkpoint directory such as .../chk-17, or a job's directory to use "
        "its latest checkpoint",
    )


def files_in(content: CheckpointMetadata) -> set[str]:
    """Return the names of the state files in the checkpoint's own directory."""
    subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
    return {section.file for subtask in subtasks for section in subtask.sections if section.file}
