"""Where a job's checkpoints are kept, and who may publish and delete them.

    <directory of the job>/leader-<epoch>/     one a job: whoever has it may publish and delete
                        chk-<n>/_metadata   complete, or not there
                        chk-<n>/_committed  all that it was to commit is committed
                        shared/             files of several checkpoints, see shared.py
                        failed-calls/       left at the job's end, see
                        jobmanager/storage/failed_call_store.py

The leader's directory is made once, at the job's submission, and passed on by renaming it. Whatever
appears in the job's directory is renamed out of it, whatever goes is renamed into it: the file
system refuses both to a leader that was deposed, however late it wakes up. So nothing here may make
a directory that is missing.

An error, or silence, says nothing about the outcome: the request may still be carried out, see
`settle`. Calls of one store come one at a time, and take as long as the file system does.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.files import PRIVATE, Files
from flowyarn_engine.checkpoint.retained import StoredCheckpoint, superseded
from flowyarn_engine.checkpoint.shared import SHARED, needed_by

#: The name of the file that makes a checkpoint complete.
METADATA: Final = "_metadata"
#: The name of an empty file that says that all results of the checkpoint are committed.
COMMITTED: Final = "_committed"
#: The prefix of the names of checkpoints' directories.
CHECKPOINT: Final = "chk-"
_LEADER: Final = "leader-"
_OWN_ENTRY: Final = re.compile(rf"({CHECKPOINT}|{_LEADER})\d+|{SHARED}|failed-calls")


class NotLeaderError(ClusterError):
    """Another JobManager leads the job, or the job has ended."""


class CheckpointStore:
    """The checkpoints of one job, as its leader sees them.

    Args:
        files: the file system.
        directory: the job's own, below `execution.checkpointing.dir`.
        epoch: the leader's; a later leader has a higher one.
    """

    def __init__(self, files: Files, directory: str, epoch: int) -> None:
        self._files = files
        self._directory = directory
        self._epoch = epoch
        self._leader = join(directory, f"{_LEADER}{epoch}")
        self._shared = join(directory, SHARED)

    # ------------------------------------------------------------------ who leads

    def submit(self, mode: int = PRIVATE) -> None:
        """Make the directories of a new job; it may be called again if it failed.

        Only the job's first leader does this, before anybody else knows of the job.

        Args:
            mode: The permissions of the directories.
        """
        for path in (self._directory, self._shared, self._leader):
            self._files.make_directories(path, mode)

    def take_over(self) -> None:
        """Become, or prove to be, the job's leader, and take back what is being published.

        Whoever restores a job calls this first: then what is complete stays so, and nothing else
        can become it. It may be called again if it failed.

        Raises:
            NotLeaderError: another JobManager leads, or the job has ended.
        """
        epochs = self._numbered(_LEADER)
        if not epochs:
            raise NotLeaderError(
                f"the job's checkpoints are gone from {self._directory}",
                detail="somebody removed that directory, or the job has ended",
                hint="start the job anew",
            )
        if epochs[-1] > self._epoch:
            raise NotLeaderError(
                f"this JobManager (epoch {self._epoch}) does not lead the job any more",
                detail=f"{self._directory} belongs to epoch {epochs[-1]}",
            )
        if epochs[-1] < self._epoch:
            self._files.rename(join(self._directory, f"{_LEADER}{epochs[-1]}"), self._leader)
        self._empty()

    def _numbered(self, prefix: str) -> list[int]:
        """The numbers of what is called so in the job's directory, in order."""
        names = self._files.names(self._directory)
        numbers = [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
        return sorted(int(number) for number in numbers if number.isdecimal())

    def _empty(self) -> None:
        for name in self._files.names(self._leader):
            self._files.remove(join(self._leader, name))

    # ------------------------------------------------------------------ a checkpoint's way

    def path(self, checkpoint_id: int) -> str:
        """The directory of a checkpoint; tasks write their state there."""
        return join(self._directory, f"{CHECKPOINT}{checkpoint_id}")

    def make_directory(self, checkpoint_id: int) -> None:
        """Make a checkpoint's directory, which takes its id."""
        prepared = join(self._leader, f"{CHECKPOINT}{checkpoint_id}")
        self._files.make_directory(prepared)
        self._files.rename(prepared, self.path(checkpoint_id))

    def publish(self, checkpoint_id: int, metadata: bytes) -> None:
        """Make a checkpoint complete. After an error, `settle` says whether it is."""
        source = self._source(checkpoint_id)
        self._files.create(source, metadata)
        self._files.rename(source, join(self.path(checkpoint_id), METADATA))

    def settle(self, checkpoint_id: int) -> bool:
        """Whether a checkpoint is complete whose publication failed: from now on that is certain.

        The source is taken away before the target is looked for: else a renaming that was given up
        could still be carried out after the look. Repeat this until it answers.
        """
        self._files.remove(self._source(checkpoint_id))
        return self._files.exists(join(self.path(checkpoint_id), METADATA))

    def _source(self, checkpoint_id: int) -> str:
        return join(self._leader, f"{self._epoch}-{checkpoint_id}")

    def mark_committed(self, checkpoint_id: int) -> None:
        """Note that all is committed that a checkpoint holds."""
        mark_committed(self._files, self.path(checkpoint_id))

    # ------------------------------------------------------------------ what there is

    def stored(self) -> list[StoredCheckpoint]:
        """All checkpoints that there are directories of, the oldest first."""
        checkpoints = []
        for checkpoint_id in self._numbered(CHECKPOINT):
            inside = self._files.names(self.path(checkpoint_id))
            complete, committed = METADATA in inside, COMMITTED in inside
            checkpoints.append(StoredCheckpoint(checkpoint_id, complete, committed))
        return checkpoints

    def read(self, checkpoint_id: int) -> bytes:
        """The metadata of a complete checkpoint."""
        return self._files.read(join(self.path(checkpoint_id), METADATA))

    def sweep(self, newest: int, retained: int = 1) -> None:
        """Delete what a published checkpoint has made superfluous.

        What cannot be deleted now goes with the next sweep.
        """
        stored = self.stored()
        old = superseded(stored, newest, retained)
        self._delete(f"{CHECKPOINT}{one}" for one in old)
        complete = {one.checkpoint_id for one in stored if one.complete}
        self._delete_unneeded(complete.difference(old))

    def _delete_unneeded(self, kept: Iterable[int]) -> None:
        """Delete the shared files that none of the checkpoints refers to which are kept.

        No other is being taken: the next one's directory is made when this is done.
        """
        files = self._files.names(self._shared)
        if not files:
            return
        needed: set[str] = set()
        for checkpoint_id in kept:
            path = join(self.path(checkpoint_id), METADATA)
            needed |= needed_by(metadata.read(self._files.read(path), path))
        self._delete(join(SHARED, file) for file in files if file not in needed)

    def retain(self, retained: int = 1) -> None:
        """The job is over: leave its last complete checkpoints, and nobody who leads it.

        Without any, all is removed. It may be called again if it failed.
        """
        if not self._numbered(_LEADER):
            return
        self.take_over()
        stored = self.stored()
        complete = [one.checkpoint_id for one in stored if one.complete]
        if not complete:
            self.remove_job()
            return
        kept = complete[-retained:]
        others = (one.checkpoint_id for one in stored if one.checkpoint_id not in kept)
        self._delete(f"{CHECKPOINT}{other}" for other in others)
        self._delete_unneeded(kept)
        if not self._files.names(self._shared):
            self._files.remove(self._shared)
        self._files.remove(self._leader)

    def remove_job(self) -> None:
        """Delete all checkpoints, and the job's directory; it may be called again if it failed.

        Raises:
            NotLeaderError: another JobManager leads; it will do this.
        """
        # If the leader's directory is gone, an earlier call has already done this part.
        if self._numbered(_LEADER):
            self.take_over()
            self._delete(f"{CHECKPOINT}{one.checkpoint_id}" for one in self.stored())
            self._files.remove(self._leader)
        # The user may have put a savepoint or other files into the job's directory.
        names = self._files.names(self._directory)
        own = [name for name in names if _OWN_ENTRY.fullmatch(name)]
        for path in (
            [self._directory] if own == names else [join(self._directory, name) for name in own]
        ):
            self._files.remove(path)

    def _delete(self, names: Iterable[str]) -> None:
        """Delete what is in the job's directory under these names."""
        self._empty()
        for name in names:
            aside = join(self._leader, name.rpartition("/")[2])
            self._files.move_away(join(self._directory, name), aside)
        self._empty()


def mark_committed(files: Files, directory: str) -> None:
    """Note that all is committed; what is deleted already needs no mark."""
    mark = join(directory, COMMITTED)
    if files.exists(directory) and not files.exists(mark):
        files.create(mark, b"")
