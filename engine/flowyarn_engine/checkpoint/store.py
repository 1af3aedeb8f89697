"""The checkpoint store of a job, with fencing against former leader JobManagers.

    <job directory>/leader-<epoch>/     one per job; its owner may add and delete checkpoints
                    chk-<n>/_metadata   exists only if the checkpoint is complete
                    chk-<n>/_committed  all results of the checkpoint are committed
                    shared/             files of several checkpoints, see shared.py
                    failed-calls/       arguments of user function calls that raised; written
                                        when the job terminates, see
                                        jobmanager/storage/failed_call_store.py

The leader directory acts as a fencing token. It is created once, at job submission, and a new
leader takes it over by renaming it. Checkpoint directories and `_metadata` files are added by
renaming them out of the leader directory. Checkpoints and shared files are removed by renaming them
into it. A former leader's directory no longer exists, so the file system rejects both operations,
however late they arrive. For this to work, the store must never recreate a missing directory.

After an error or a timeout, the outcome is unknown because the request may still be executed (see
`settle`). Calls to one store are made sequentially and block on the file system.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.files import PRIVATE, Files
from flowyarn_engine.checkpoint.retained import StoredCheckpoint, superseded
from flowyarn_engine.checkpoint.shared import SHARED, needed_by, prefix_of

#: The name of the file that marks a checkpoint as complete.
METADATA: Final = "_metadata"
#: The name of the empty file that marks all results of a checkpoint as committed.
COMMITTED: Final = "_committed"
#: The name prefix of checkpoint directories.
CHECKPOINT: Final = "chk-"
_LEADER: Final = "leader-"
_OWN_ENTRY: Final = re.compile(rf"({CHECKPOINT}|{_LEADER})\d+|{SHARED}|failed-calls")


class NotLeaderError(ClusterError):
    """Another JobManager is the job's leader, or the job has terminated."""


class CheckpointStore:
    """Access to the stored checkpoints of one job, for the leading JobManager.

    Args:
        files: The file system.
        directory: The job's directory under `execution.checkpointing.dir`.
        epoch: The leader's epoch. Later leaders have higher epochs.
    """

    def __init__(self, files: Files, directory: str, epoch: int) -> None:
        self._files = files
        self._directory = directory
        self._epoch = epoch
        self._leader = join(directory, f"{_LEADER}{epoch}")
        self._shared = join(directory, SHARED)

    # ---------------------------------------------------------------------------------- leadership

    def submit(self, mode: int = PRIVATE) -> None:
        """Create the directories of a new job. Safe to retry after a failure.

        Only the job's first leader calls this method, before any other process knows of the job.

        Args:
            mode: The permissions of the directories.
        """
        for path in (self._directory, self._shared, self._leader):
            self._files.make_directories(path, mode)

    def take_over(self) -> None:
        """Acquire or confirm leadership of the job, and fence off unfinished metadata writes.

        Call this method before restoring a job. Afterward, completed checkpoints remain complete,
        and no pending checkpoint can complete. It is safe to retry after a failure.

        Raises:
            NotLeaderError: If another JobManager is the leader, or the job has terminated.
        """
        epochs = self._numbered(_LEADER)
        if not epochs:
            raise NotLeaderError(
                f"the job's checkpoints are gone from {self._directory}",
                detail="the directory was deleted, or the job has terminated",
                hint="resubmit the job",
            )
        if epochs[-1] > self._epoch:
            raise NotLeaderError(
                f"this JobManager (epoch {self._epoch}) is no longer the job's leader",
                detail=f"{self._directory} belongs to epoch {epochs[-1]}",
            )
        if epochs[-1] < self._epoch:
            self._files.rename(join(self._directory, f"{_LEADER}{epochs[-1]}"), self._leader)
        self._empty()

    def _numbered(self, prefix: str) -> list[int]:
        """Return the sorted numbers of the `<prefix><number>` entries in the job's directory."""
        names = self._files.names(self._directory)
        numbers = [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
        return sorted(int(number) for number in numbers if number.isdecimal())

    def _empty(self) -> None:
        for name in self._files.names(self._leader):
            self._files.remove(join(self._leader, name))

    # ------------------------------------------------------------------------ checkpoint lifecycle

    def path(self, checkpoint_id: int) -> str:
        """Return the directory of a checkpoint, to which tasks write their state."""
        return join(self._directory, f"{CHECKPOINT}{checkpoint_id}")

    def make_directory(self, checkpoint_id: int) -> None:
        """Create a checkpoint's directory, which reserves its ID."""
        prepared = join(self._leader, f"{CHECKPOINT}{checkpoint_id}")
        self._files.make_directory(prepared)
        self._files.rename(prepared, self.path(checkpoint_id))

    def publish(self, checkpoint_id: int, metadata: bytes) -> None:
        """Complete a checkpoint. After an error, call `settle` to determine the outcome."""
        source = self._source(checkpoint_id)
        self._files.create(source, metadata)
        self._files.rename(source, join(self.path(checkpoint_id), METADATA))

    def settle(self, checkpoint_id: int) -> bool:
        """Return whether a checkpoint completed although `publish` raised an error.

        The result is final. `publish` renames a temporary file to `_metadata`, and a rename that
        timed out could still take effect later. To prevent that, this method deletes the temporary
        file before it checks for `_metadata`. Retry this method until it succeeds.
        """
        self._files.remove(self._source(checkpoint_id))
        return self._files.exists(join(self.path(checkpoint_id), METADATA))

    def _source(self, checkpoint_id: int) -> str:
        return join(self._leader, f"{self._epoch}-{checkpoint_id}")

    def mark_committed(self, checkpoint_id: int) -> None:
        """Record that all results of a checkpoint are committed."""
        mark_committed(self._files, self.path(checkpoint_id))

    # ------------------------------------------------------------------------- listing and cleanup

    def stored(self) -> list[StoredCheckpoint]:
        """Return all checkpoints that have a directory, oldest first."""
        checkpoints = []
        for checkpoint_id in self._numbered(CHECKPOINT):
            entries = self._files.names(self.path(checkpoint_id))
            complete, committed = METADATA in entries, COMMITTED in entries
            checkpoints.append(StoredCheckpoint(checkpoint_id, complete, committed))
        return checkpoints

    def read(self, checkpoint_id: int) -> bytes:
        """Return the metadata of a completed checkpoint."""
        return self._files.read(join(self.path(checkpoint_id), METADATA))

    def sweep(self, newest: int, retained: int = 1) -> None:
        """Delete the checkpoints and shared files that checkpoint `newest` has made obsolete.

        Files that cannot be deleted now are deleted by the next call.
        """
        stored = self.stored()
        old = superseded(stored, newest, retained)
        self._delete(f"{CHECKPOINT}{checkpoint}" for checkpoint in old)
        complete = {checkpoint.checkpoint_id for checkpoint in stored if checkpoint.complete}
        self._delete_unneeded(complete.difference(old))

    def remove_aborted(self, stored: Sequence[StoredCheckpoint]) -> None:
        """Delete aborted checkpoints before a restart, because a failing job may never `sweep`.

        The newest directory stays, because it reserves the highest checkpoint ID. Its shared files
        stay too, because a delayed request to an object store can still complete that checkpoint.

        Args:
            stored: The result of `stored` after `take_over`.
        """
        aborted = [entry.checkpoint_id for entry in stored[:-1] if not entry.complete]
        if aborted:
            self._delete(f"{CHECKPOINT}{checkpoint_id}" for checkpoint_id in aborted)
            complete = [entry.checkpoint_id for entry in stored if entry.complete]
            self._delete_unneeded(complete, tuple(map(prefix_of, aborted)))

    def _delete_unneeded(
        self, retained_ids: Iterable[int], prefixes: tuple[str, ...] = ("",)
    ) -> None:
        """Delete the shared files with these name prefixes that no retained checkpoint refers to.

        This cannot delete files of a pending checkpoint, because the next checkpoint's directory is
        created only after this call.
        """
        files = [file for file in self._files.names(self._shared) if file.startswith(prefixes)]
        if not files:
            return
        needed: set[str] = set()
        for checkpoint_id in retained_ids:
            path = join(self.path(checkpoint_id), METADATA)
            needed |= needed_by(metadata.read(self._files.read(path), path))
        self._delete(join(SHARED, file) for file in files if file not in needed)

    def retain(self, retained: int = 1) -> None:
        """Clean up after a terminated job, keeping its last `retained` completed checkpoints.

        This JobManager then gives up leadership of the job. If no checkpoint has completed, the
        job's directory is removed. Safe to retry after a failure.
        """
        if not self._numbered(_LEADER):
            return
        self.take_over()
        stored = self.stored()
        complete = [checkpoint.checkpoint_id for checkpoint in stored if checkpoint.complete]
        if not complete:
            self.remove_job()
            return
        retained_ids = complete[-retained:]
        others = (
            checkpoint.checkpoint_id
            for checkpoint in stored
            if checkpoint.checkpoint_id not in retained_ids
        )
        self._delete(f"{CHECKPOINT}{other}" for other in others)
        self._delete_unneeded(retained_ids)
        if not self._files.names(self._shared):
            self._files.remove(self._shared)
        self._files.remove(self._leader)

    def remove_job(self) -> None:
        """Delete all checkpoints and the job's directory. Safe to retry after a failure.

        Raises:
            NotLeaderError: If another JobManager is the leader. That JobManager will clean up.
        """
        # If the leader directory is gone, an earlier call has already deleted the checkpoints.
        if self._numbered(_LEADER):
            self.take_over()
            self._delete(f"{CHECKPOINT}{checkpoint.checkpoint_id}" for checkpoint in self.stored())
            self._files.remove(self._leader)
        # Delete only the store's own files. The user may have put a savepoint or other files into
        # the job's directory.
        names = self._files.names(self._directory)
        store_entries = [name for name in names if _OWN_ENTRY.fullmatch(name)]
        for path in (
            [self._directory]
            if store_entries == names
            else [join(self._directory, name) for name in store_entries]
        ):
            self._files.remove(path)

    def _delete(self, names: Iterable[str]) -> None:
        """Delete the named entries of the job's directory."""
        self._empty()
        for name in names:
            trash_path = join(self._leader, name.rpartition("/")[2])
            self._files.move_away(join(self._directory, name), trash_path)
        self._empty()


def mark_committed(files: Files, directory: str) -> None:
    """Write the `_committed` marker, unless it exists or the directory has been deleted."""
    marker = join(directory, COMMITTED)
    if files.exists(directory) and not files.exists(marker):
        files.create(marker, b"")
