"""Which files of state a job's checkpoints share, and which of them may go.

A file that never changes is stored once, by the first checkpoint that has it, and later ones refer
to it. It lies beside their directories, and is named after who has stored it:

    <directory of the job>/shared/<checkpoint>.<subtask>-<name>

Pure: tasks and the store carry out what is decided here.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata

#: The name of the directory of files that checkpoints share.
SHARED: Final = "shared"


def directory_beside(checkpoint: str) -> str:
    """The directory of the files that a checkpoint shares.

    Args:
        checkpoint: its own directory; not relative to the working directory.
    """
    return f"{checkpoint.rstrip('/').rpartition('/')[0]}/{SHARED}"


def needed_by(content: CheckpointMetadata) -> set[str]:
    """The shared files that a checkpoint refers to."""
    subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
    return {file for subtask in subtasks for section in subtask.sections for file in section.shared}


def name_of(file: str) -> str:
    """What a shared file is called where it comes from: that is its name alone for ever."""
    return file.partition("-")[2]


class TakenFiles(NamedTuple):
    """What a task's files are called where they are shared, by their names.

    Attributes:
        files: all of them.
        new: those that are to be stored.
    """

    files: dict[str, str]
    new: dict[str, str]


class StoredFiles:
    """What is stored of one task's files, by checkpoint.

    A checkpoint refers to files of the one that its barrier names, and of no other: that one is
    complete, and is kept until this one is over. What the task hears of others may be too late.

    Args:
        subtask: the task's index: several may go on from one file, and store it at the same time.
        restored_id: the checkpoint of this job that the task began with; 0: none.
        files: the shared ones that the task had there.
    """

    def __init__(self, subtask: int, restored_id: int = 0, files: Iterable[str] = ()) -> None:
        self._subtask = subtask
        self._stored = {restored_id: {name_of(file): file for file in files}}

    def take(self, checkpoint_id: int, base_id: int, names: Iterable[str]) -> TakenFiles:
        """Where the files of a checkpoint are, and which of them it has to store.

        Args:
            checkpoint_id: whose files they are.
            base_id: the checkpoint that its barrier names.
            names: theirs alone for ever.
        """
        base = self._stored.get(base_id, {})
        names = set(names)
        new = {name: f"{checkpoint_id}.{self._subtask}-{name}" for name in names - base.keys()}
        files = new | {name: base[name] for name in names & base.keys()}
        self._stored = {one: known for one, known in self._stored.items() if one >= base_id}
        self._stored.setdefault(checkpoint_id, {}).update(files)
        return TakenFiles(files, new)
