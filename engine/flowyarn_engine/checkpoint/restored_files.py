"""Download of a snapshot's RocksDB files for the task that restores them."""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Mapping

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.shared import name_of, shared_directory_of
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore

logger = logging.getLogger(__name__)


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
    """The files of a database in a checkpoint or a native savepoint.

    Implements `state.snapshot.PieceFiles`.

    Args:
        restore: The snapshot that the task restores.
        section: The section that lists the files.
        local_state: The copies that the TaskManager has.
    """

    def __init__(
        self, restore: TaskRestore, section: StateSection, local_state: LocalState
    ) -> None:
        self._restore = restore
        self._local_state = local_state
        shared = shared_directory_of(restore.directory)
        self._paths = {name_of(file): join(shared, file) for file in section.shared}
        self._paths |= {name_of(file): join(restore.directory, file) for file in section.files}
        self._checksums = {
            join(restore.directory, file): checksum for file, checksum in section.checksums.items()
        }

    @property
    def names(self) -> Collection[str]:
        """The file names without the prefix that they have in the snapshot."""
        return self._paths.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Link the local copies to their paths, and download the other files.

        Raises:
            FlowyarnError: If a file cannot be read or written, or is damaged.
        """
        directory, copies = self._restore.directory, self._local_state.find(paths)
        links = [(copies[name], paths[name]) for name in copies]
        working_files = LocalFiles(durable=False)
        copy_files(working_files, working_files, links)
        downloads = [(self._paths[name], paths[name]) for name in paths if name not in copies]
        checksums = {} if self._checksums else self._local_state.new_checksums()
        if downloads:  # importing the HDFS client takes longer than a local recovery
            try:
                copy_files(files_of(directory), working_files, downloads, checksums=checksums)
            except FlowyarnError:
                check_files(directory, (path for path, _ in downloads))
                raise
        self._verify(checksums or {})
        self._local_state.add(self._restore.checkpoint_id, paths, checksums)
        logger.info(
            "Restored %d of %d RocksDB files: %d from local copies, %d from %s",
            len(paths),
            len(self._paths),
            len(links),
            len(downloads),
            directory,
        )

    def _verify(self, checksums: Mapping[str, int]) -> None:
        """Compare files with a savepoint's checksums. RocksDB verifies only blocks in use."""
        for path in self._checksums.keys() & checksums.keys():
            if checksums[path] != self._checksums[path]:
                raise StateError(
                    f"the savepoint file {path} is damaged",
                    detail="its checksum is wrong",
                    hint="if the savepoint is a copy, copy it again; otherwise, use another one",
                )
