"""Where all jobs keep their checkpoints, as the JobManager's loop has it."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from typing import Final

from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import close_storage
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobEnd
from flowyarn_engine.jobmanager.jobmaster.storage_messages import (
    CloseStorage,
    StorageAction,
    StorageAnswer,
)
from flowyarn_engine.jobmanager.storage.checkpoint_storage import JobStorage
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence

#: At the JobManager's end, the interval at which it checks whether all checkpoints are removed (s).
POLL_S: Final = 0.005


class JobStorages:
    """Has each job's desired_state carried out by a storage of its own, made with the first.

    Args:
        settings: where a job's checkpoints are, by its id.
        answered: takes a job's id and an answer; called on the loop.
        now_ms: the time.
        kept: the jobs that outlive this JobManager; None: none does.
    """

    def __init__(
        self,
        settings: Callable[[str], JobCheckpointSettings],
        answered: Callable[[str, StorageAnswer], None],
        now_ms: Callable[[], int],
        kept: JobPersistence | None,
    ) -> None:
        self._settings = settings
        self._answered = answered
        self._now_ms = now_ms
        self._kept = kept
        self._storages: dict[str, JobStorage] = {}
        self._closing: dict[str, CloseStorage] = {}

    def use(self, job_id: str, action: StorageAction) -> None:
        """Have something done with a job's checkpoints.

        To close a storage may remove them. Where another JobManager could go on with the job, that
        waits for `job_settled`.
        """
        if not isinstance(action, CloseStorage):
            self._carry_out(job_id, action)
        elif self._kept is not None:
            self._closing[job_id] = action
        elif job_id in self._storages:  # a job without a storage never had a checkpoint
            self._carry_out(job_id, action)

    def retains(self, job_id: str) -> bool:
        """Whether checkpoints of a job that has ended, and is kept, stay."""
        closing = self._closing.get(job_id)
        return closing is not None and (closing.keep or closing.unfinished)

    def job_settled(self, job_id: str) -> None:
        """No other JobManager would go on with a job: its storage may be closed."""
        closing = self._closing.pop(job_id, None)
        if closing is not None:
            self._carry_out(job_id, closing)

    def clean_up(
        self, graph: graph_pb.JobGraph, settings: JobCheckpointSettings | None, end: JobEnd
    ) -> None:
        """Remove checkpoints of a job that has ended: an earlier JobManager may not have got to."""
        if settings is not None and settings.enabled:
            storage = JobStorage(
                graph.job_id, settings, lambda answer: None, self._now_ms, self._kept
            )
            storage.carry_out(close_storage(graph, end.status, end.retained))

    def forget(self, job_id: str) -> None:
        """Nobody will ask for a job any more that has ended."""
        self._storages.pop(job_id, None)

    async def wait_idle(self, grace_s: float) -> None:
        """Let checkpoints of ended jobs be removed, if that takes no longer than `grace_s`."""
        deadline = time.monotonic() + grace_s
        while any(storage.busy for storage in self._storages.values()):
            if time.monotonic() > deadline:
                return
            await asyncio.sleep(POLL_S)

    def _carry_out(self, job_id: str, action: StorageAction) -> None:
        if job_id not in self._storages:
            loop = asyncio.get_running_loop()

            def answer(answer: StorageAnswer) -> None:
                with contextlib.suppress(RuntimeError):  # the event loop has ended meanwhile
                    loop.call_soon_threadsafe(self._answered, job_id, answer)

            self._storages[job_id] = JobStorage(
                job_id, self._settings(job_id), answer, self._now_ms, self._kept
            )
        self._storages[job_id].carry_out(action)
