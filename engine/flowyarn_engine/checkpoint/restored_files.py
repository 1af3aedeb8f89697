"""Download of a checkpoint's shared files for the task that restores them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.shared import name_of, shared_directory_of


def check_files(checkpoint: str, paths: Iterable[str]) -> None:
    """Check whether a failed read was caused by a missing checkpoint file.

    A missing file is a permanent failure, so the job must not retry. In contrast, an unreachable
    file system may recover.

    Args:
        checkpoint: The directory of the checkpoint that refers to the files.
        paths: The paths of the files.

    Raises:
        StateError: If a file is missing.
        FlowyarnError: If the file system cannot be queried.
    """
    for path in paths:
        if not files_of(path).exists(path):
            raise StateError(
                f"the checkpoint {checkpoint} cannot be read",
                detail=f"a state file is missing: {path}",
                hint="start the job from another checkpoint, if there is one",
            )


class RestoredFiles:
    """The files that a restored state needs from the checkpoints' `shared` directory.

    Implements `state.snapshot.PieceFiles`.

    Args:
        directory: The checkpoint's directory.
        files: The shared files listed in the metadata.
    """

    def __init__(self, directory: str, files: Iterable[str]) -> None:
        self._checkpoint = directory
        self._directory = shared_directory_of(directory)
        self._files = {name_of(file): file for file in files}

    @property
    def names(self) -> Collection[str]:
        """The file names without the prefix that they have in the `shared` directory."""
        return self._files.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Copy files to local paths, using hard links where possible.

        Raises:
            FlowyarnError: If a file cannot be read or written.
        """
        pairs = [(join(self._directory, self._files[name]), path) for name, path in paths.items()]
        try:
            copy_files(files_of(self._directory), LocalFiles(), pairs)
        except FlowyarnError:
            check_files(self._checkpoint, (path for path, _ in pairs))
            raise
