"""Shared files of a checkpoint, on their way to whoever goes on with them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.shared import directory_beside, name_of


def check_files(checkpoint: str, paths: Iterable[str]) -> None:
    """See that files are there, after one of them could not be read.

    A file that is missing stays so, and the job is not to try again. A file system that cannot be
    reached may come back.

    Args:
        checkpoint: the directory of the checkpoint that has them.
        paths: theirs.

    Raises:
        StateError: a file is missing.
        FlowyarnError: the file system does not tell.
    """
    for path in paths:
        if not files_of(path).exists(path):
            raise StateError(
                f"the checkpoint {checkpoint} cannot be read",
                detail=f"a file of its state is missing: {path}",
                hint="start the job from another checkpoint, if there is one",
            )


class RestoredFiles:
    """What belongs to a piece of state, as `state.snapshot.PieceFiles` wants it.

    Args:
        directory: the checkpoint's.
        files: those that its metadata names.
    """

    def __init__(self, directory: str, files: Iterable[str]) -> None:
        self._checkpoint = directory
        self._directory = directory_beside(directory)
        self._files = {name_of(file): file for file in files}

    @property
    def names(self) -> Collection[str]:
        """What they are called."""
        return self._files.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Bring files to local paths; on one disk they are linked.

        Raises:
            FlowyarnError: a file cannot be read or written.
        """
        pairs = [(join(self._directory, self._files[name]), path) for name, path in paths.items()]
        try:
            copy_files(files_of(self._directory), LocalFiles(), pairs)
        except FlowyarnError:
            check_files(self._checkpoint, (path for path, _ in pairs))
            raise
