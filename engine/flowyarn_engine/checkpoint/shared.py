"""Tracking of the state files that a job's incremental checkpoints share.

An immutable file is stored once, by the first checkpoint that contains it, and later checkpoints
refer to it. Its name identifies the checkpoint and the subtask that stored it:

    <job directory>/shared/<checkpoint>.<subtask>-<name>

This module performs no I/O. The tasks and the store write and delete the files.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata

#: The name of the directory of files that checkpoints share.
SHARED: Final = "shared"


def shared_directory_of(checkpoint: str) -> str:
    """Return the directory of a checkpoint's shared files.

    Args:
        checkpoint: The absolute path or URL of the checkpoint's directory.
    """
    return f"{checkpoint.rstrip('/').rpartition('/')[0]}/{SHARED}"


def needed_by(content: CheckpointMetadata) -> set[str]:
    """Return the shared files that a checkpoint refers to."""
    subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
    return {file for subtask in subtasks for section in subtask.sections for file in section.shared}


def prefix_of(checkpoint_id: int) -> str:
    """Return the name prefix of the shared files that a checkpoint stores."""
    return f"{checkpoint_id}."


def name_of(file: str) -> str:
    """Return a shared file's name without its `<checkpoint>.<subtask>-` prefix.

    This original name is never reused for a different file.
    """
    return file.partition("-")[2]


class SharedFileNames(NamedTuple):
    """The names of a task's files in the shared directory, keyed by original name.

    Attributes:
        files: All files of the task.
        new: The files that still have to be stored.
    """

    files: dict[str, str]
    new: dict[str, str]


class StoredFiles:
    """The shared files that one task has stored, by checkpoint.

    An incremental checkpoint reuses files only from its base checkpoint, whose ID is in the
    barrier. The base is complete and is retained until the new checkpoint ends. The task cannot
    rely on other checkpoints, because notifications about them may arrive too late.

    Args:
        subtask: The subtask index. It is part of the file names because several subtasks may
            restore the same file and store it concurrently.
        restored_id: The checkpoint of this job that the task was restored from, or 0 for none.
        files: The task's shared files in the restored checkpoint.
    """

    def __init__(self, subtask: int, restored_id: int = 0, files: Iterable[str] = ()) -> None:
        self._subtask = subtask
        self._stored = {restored_id: {name_of(file): file for file in files}}

    def take(self, checkpoint_id: int, base_id: int, names: Iterable[str]) -> SharedFileNames:
        """Register a checkpoint's files, and return their shared names and the files to store.

        Args:
            checkpoint_id: The checkpoint that the files belong to.
            base_id: The base checkpoint named in the barrier.
            names: The original file names, which must never be reused for other files.
        """
        base = self._stored.get(base_id, {})
        names = set(names)
        new = {name: f"{checkpoint_id}.{self._subtask}-{name}" for name in names - base.keys()}
        files = new | {name: base[name] for name in names & base.keys()}
        self._stored = {
            stored_id: stored_files
            for stored_id, stored_files in self._stored.items()
            if stored_id >= base_id
        }
        self._stored.setdefault(checkpoint_id, {}).update(files)
        return SharedFileNames(files, new)
