"""The directories in which a TaskManager keeps its jobs' files for local recovery.

The tasks fill them (see `checkpoint/local_state.py`). A job's directories outlive its slots after a
failure, because the job's next attempt is about to return.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.state.rocks.directories import configured_directories

#: How long the files of a job are kept after it has lost its last slot on the TaskManager, in
#: seconds. The TaskManager is not notified if such a job ends or continues elsewhere.
RETENTION_S: Final = 300.0


class LocalStateDirectories:
    """Creates and deletes the directories. Must be used from a single asyncio event loop.

    Args:
        remove_at_end: Registers a directory for removal in case this process is killed.
    """

    def __init__(self, remove_at_end: Callable[[Path], None]) -> None:
        self._remove_at_end = remove_at_end
        self._directories: dict[str, list[str]] = {}
        self._removals: dict[str, asyncio.TimerHandle] = {}

    def acquire(self, job: pb.JobInformation, parent: Path) -> list[str]:
        """Return a job's directories, creating them if necessary.

        There is one in `parent` and one in each of RocksDB's configured directories, because hard
        links cannot cross file systems.
        """
        self._cancel_removal(job.job_id)
        settings = Configuration(dict(job.configuration))
        if job.batch or not settings.get(options.LOCAL_RECOVERY):
            return []
        if job.job_id not in self._directories:
            directories = self._directories[job.job_id] = [_create(parent)]
            # A task that uses RocksDB reports an invalid directory itself.
            with suppress(ConfigurationError, OSError):
                if settings.get(options.STATE_BACKEND) in options.ROCKSDB_BACKENDS:
                    for disk in configured_directories(settings):
                        directories.append(_create(Path(disk)))
                        self._remove_at_end(Path(directories[-1]))
        return self._directories[job.job_id]

    def release(self, job_id: str, *, may_return: bool) -> None:
        """Delete the directories of a job that has no slot left, at once or after `RETENTION_S`."""
        self._cancel_removal(job_id)
        loop = asyncio.get_running_loop()
        if may_return:
            self._removals[job_id] = loop.call_later(
                RETENTION_S, lambda: self.release(job_id, may_return=False)
            )
        elif directories := self._directories.pop(job_id, None):
            try:
                loop.run_in_executor(None, _remove, directories)
            except RuntimeError:  # an embedded cluster closes while the interpreter is exiting
                _remove(directories)

    def close(self) -> None:
        """Delete the directories of all jobs."""
        while self._directories:
            job_id, directories = self._directories.popitem()
            self._cancel_removal(job_id)
            _remove(directories)

    def _cancel_removal(self, job_id: str) -> None:
        if removal := self._removals.pop(job_id, None):
            removal.cancel()


def _create(parent: Path) -> str:
    parent.mkdir(parents=True, exist_ok=True)
    return tempfile.mkdtemp(prefix="flowyarn-local-state-", dir=parent.absolute())


def _remove(directories: Iterable[str]) -> None:
    for directory in directories:
        shutil.rmtree(directory, ignore_errors=True)
