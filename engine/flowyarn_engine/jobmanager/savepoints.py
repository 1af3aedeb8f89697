"""Savepoints that somebody asks for, from the wish to its answer; on the JobManager's loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from secrets import token_hex
from typing import Final

from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import ClusterError, ConfigurationError, StateError
from flowyarn.io.filesystems import absolute, join
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.messages import Savepoint, SavepointEnded
from flowyarn_engine.checkpoint.savepoint_directory import SAVEPOINT, SavepointDirectory
from flowyarn_engine.checkpoint.store import METADATA
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster

#: The name of a savepoint's directory has this many digits of the job's id, and this many random
#: ones, as in Flink.
_JOB_DIGITS: Final = 6
_RANDOM_BYTES: Final = 6


class Savepoints:
    """Takes savepoints of jobs.

    Args:
        master: gives a job's master; raises where there is no such job.
        want: passes a wish on to a job.
        is_over: whether a job has ended, and no later JobManager would go on with it.
        wait_changed: waits until a job's status changes.
        slots_for: while it is entered, a job has the slots within reach that it needs for a
            parallelism.
    """

    def __init__(
        self,
        master: Callable[[str], JobMaster],
        want: Callable[[str, Savepoint], None],
        is_over: Callable[[str], bool],
        wait_changed: Callable[[str], Awaitable[None]],
        slots_for: Callable[[str, int], AbstractAsyncContextManager[None]],
    ) -> None:
        self._master = master
        self._want = want
        self._is_over = is_over
        self._wait_changed = wait_changed
        self._slots_for = slots_for
        self._asked: dict[str, asyncio.Future[SavepointEnded]] = {}

    def answered(self, answer: SavepointEnded) -> None:
        """A wish has come to its end."""
        asked = self._asked.pop(answer.savepoint.request_id, None)
        if asked is not None and not asked.done():
            asked.set_result(answer)

    async def take(self, job_id: str, directory: str | None = None) -> str:
        """Take a savepoint; the job goes on.

        Args:
            job_id: the job.
            directory: where the savepoint's directory is made; None: where the job's options say,
                or the cluster's.

        Returns:
            its directory.

        Raises:
            FlowyarnError: the job is not there, does not run, or cannot have a savepoint now.
        """
        path = self._directory(job_id, directory)
        await self._ask(job_id, Savepoint(token_hex(8), path))
        return path

    async def stop(
        self,
        job_id: str,
        directory: str | None = None,
        *,
        drain: bool = False,
        cancel: bool = False,
    ) -> str:
        """End a job with a savepoint, behind which it emits nothing.

        Args:
            job_id: the job.
            directory: see `take`.
            drain: its sources end first, so that all windows and timers fire.
            cancel: it is CANCELED then; else FINISHED.

        Returns:
            the savepoint's directory, when the job is over.

        Raises:
            FlowyarnError: see `take`: then the job goes on. Or it did not end well.
        """
        path = self._directory(job_id, directory)
        master = self._master(job_id)
        restarts = master.restarts
        await self._ask(
            job_id, Savepoint(token_hex(8), path, stop=not drain, drain=drain, cancel=cancel)
        )
        while not self._is_over(job_id):
            if master.restarts > restarts:
                raise self._not_stopped(master, path, "it was restarted, and goes on")
            await self._wait_changed(job_id)
        if master.status is JobStatus.FAILED:
            raise self._not_stopped(master, path, "it failed")
        return path

    async def checkpoint(self, job_id: str) -> int:
        """Take a checkpoint now; gives its id.

        Raises:
            FlowyarnError: see `take`.
        """
        self._checked(job_id)
        return (await self._ask(job_id, Savepoint(token_hex(8)))).checkpoint_id

    async def rescale(self, job_id: str, parallelism: int, reason: str = "") -> None:
        """Restart a job with another parallelism, from a checkpoint that is taken for it.

        Where TaskManagers have to be started for it, the job goes on until they are there. It is
        done when all tasks run. Operators that the program gives one keep theirs. A job that
        waits for slots has no new checkpoint, and begins with the last one.

        Args:
            job_id: the job.
            parallelism: what it is to have.
            reason: why, for whoever looks at its restarts; "": it was asked for.

        Raises:
            FlowyarnError: the job cannot have it, and goes on as it was.
        """
        self._checked(job_id)
        wish = Savepoint(token_hex(8), stop=True, parallelism=parallelism, reason=reason)
        async with self._slots_for(job_id, parallelism):
            await self._ask(job_id, wish)

    async def dispose(self, path: str) -> None:
        """Delete a savepoint, given by its directory or the `_metadata` in it.

        Raises:
            FlowyarnError: it is none, or cannot be deleted.
        """
        directory = absolute(path.rstrip("/").removesuffix("/" + METADATA))
        await asyncio.to_thread(SavepointDirectory(files_of(directory), directory).dispose)

    def _directory(self, job_id: str, directory: str | None) -> str:
        """A new directory's path."""
        usual = self._checked(job_id)
        directory = directory or usual
        if not directory:
            raise ConfigurationError(
                "nobody says where savepoints go",
                hint=f"name a directory, or set {options.SAVEPOINT_DIR.key}",
            )
        name = f"{SAVEPOINT}{job_id[:_JOB_DIGITS]}-{token_hex(_RANDOM_BYTES)}"
        return join(absolute(directory), name)

    def _checked(self, job_id: str) -> str:
        """Where savepoints of a job go that can have some; "": nobody says it."""
        master = self._master(job_id)
        if master.status.is_terminal_state():
            raise StateError(f"job {job_id} is over: it is {master.status.name}")
        if master.graph.batch:
            raise StateError(
                f"job {job_id} runs in BATCH mode, where there are neither checkpoints nor "
                "savepoints",
                hint="wait for its end, or cancel it; in STREAMING mode it can have them",
            )
        assert master.checkpoints is not None, "all others can have checkpoints"
        return master.checkpoints.settings.savepoints

    async def _ask(self, job_id: str, savepoint: Savepoint) -> SavepointEnded:
        asked = asyncio.get_running_loop().create_future()
        self._asked[savepoint.request_id] = asked
        self._want(job_id, savepoint)
        answer: SavepointEnded = await asked
        if answer.failure:
            what = "has no new savepoint" if savepoint.directory else "has no new checkpoint"
            if savepoint.parallelism:
                what = "keeps its parallelism"
            raise ClusterError(f"job {job_id} {what}", detail=answer.failure)
        return answer

    def _not_stopped(self, master: JobMaster, directory: str, what: str) -> ClusterError:
        assert master.failures.root is not None, "it had a reason"
        return ClusterError(
            f"the savepoint of job {master.job_id} is complete, but the job did not stop: {what}",
            detail=f"{master.failures.root.failure.message}\nsavepoint: {directory}",
            hint="if it goes on, stop it again: a job that starts from that savepoint repeats what "
            "this one has done since",
        )
