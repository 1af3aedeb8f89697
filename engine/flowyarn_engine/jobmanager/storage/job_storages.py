"""Access to the checkpoint storage of all jobs from the JobManager's event loop."""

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
    StorageResponse,
)
from flowyarn_engine.jobmanager.storage.checkpoint_storage import JobStorage
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence

#: The interval in seconds at which a stopping JobManager polls for the end of checkpoint cleanup.
POLL_S: Final = 0.005


class JobStorages:
    """Dispatches storage actions to one `JobStorage` per job, which is created on first use.

    Args:
        settings: Returns the checkpoint settings for a job ID.
        answered: Receives a job ID and the result of an action. Called on the event loop.
        now_ms: Returns the current time.
        persistence: The persistence layer for jobs, or None if jobs do not outlive this JobManager.
    """

    def __init__(
        self,
        settings: Callable[[str], JobCheckpointSettings],
        answered: Callable[[str, StorageResponse], None],
        now_ms: Callable[[], int],
        persistence: JobPersistence | None,
    ) -> None:
        self._settings = settings
        self._answered = answered
        self._now_ms = now_ms
        self._persistence = persistence
        self._storages: dict[str, JobStorage] = {}
        self._closing: dict[str, CloseStorage] = {}

    def use(self, job_id: str, action: StorageAction) -> None:
        """Submit an action to a job's checkpoint storage.

        Closing a storage may remove the checkpoints. If another JobManager could resume the job,
        closing is therefore deferred until `job_settled` is called.
        """
        if not isinstance(action, CloseStorage):
            self._execute(job_id, action)
        elif self._persistence is not None:
            self._closing[job_id] = action
        elif job_id in self._storages:  # otherwise there are no checkpoints to clean up
            self._execute(job_id, action)

    def retains(self, job_id: str) -> bool:
        """Return whether a terminated, persisted job has asked to retain its checkpoints.

        The storage may also retain a checkpoint in which it finds uncommitted results.
        """
        closing = self._closing.get(job_id)
        return closing is not None and (closing.keep or closing.unfinished)

    def job_settled(self, job_id: str) -> None:
        """Close a terminated job's checkpoint storage, if closing was deferred.

        Call this once the job's final result is persisted, so that no other JobManager can resume
        the job.
        """
        closing = self._closing.pop(job_id, None)
        if closing is not None:
            self._execute(job_id, closing)

    def clean_up(
        self, graph: graph_pb.JobGraph, settings: JobCheckpointSettings | None, end: JobEnd
    ) -> None:
        """Clean up a terminated job's checkpoints, in case the previous JobManager did not."""
        if settings is not None and settings.enabled:
            storage = JobStorage(
                graph.job_id, settings, lambda answer: None, self._now_ms, self._persistence
            )
            storage.execute(close_storage(graph, end.status, end.retained))

    def discard(self, job_id: str) -> None:
        """Drop the storage of a terminated job that clients will no longer query."""
        self._storages.pop(job_id, None)

    async def wait_idle(self, grace_s: float) -> None:
        """Wait up to `grace_s` for the checkpoint cleanup of terminated jobs to finish."""
        deadline = time.monotonic() + grace_s
        while any(storage.busy for storage in self._storages.values()):
            if time.monotonic() > deadline:
                return
            await asyncio.sleep(POLL_S)

    def _execute(self, job_id: str, action: StorageAction) -> None:
        if job_id not in self._storages:
            loop = asyncio.get_running_loop()

            def respond(response: StorageResponse) -> None:
                with contextlib.suppress(RuntimeError):  # the event loop is already closed
                    loop.call_soon_threadsafe(self._answered, job_id, response)

            self._storages[job_id] = JobStorage(
                job_id, self._settings(job_id), respond, self._now_ms, self._persistence
            )
        self._storages[job_id].execute(action)
