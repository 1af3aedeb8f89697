"""Jobs that go on when their JobManager does not: kept as they come, taken over by the next one."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from functools import partial

from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.retained import goes_on_from
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.dispatcher import Dispatcher
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobEnd, Recovered
from flowyarn_engine.jobmanager.monitoring.archive import Archive
from flowyarn_engine.jobmanager.monitoring.archive import read as read_archive
from flowyarn_engine.jobmanager.storage.blob_store import BlobStore
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_storages import JobStorages
from flowyarn_engine.jobmanager.storage.job_store import StoredJob
from flowyarn_engine.rpc.commands import failure

logger = logging.getLogger(__name__)


class JobRecovery:
    """Keeps new jobs, and takes over those of earlier JobManagers; on the JobManager's loop.

    Args:
        kept: the jobs that outlive their JobManager.
        dispatcher: judges graphs, and has the masters of jobs that were submitted.
        blobs: the files of jobs that run.
        storages: the jobs' checkpoints.
        checkpoint_settings: where a job's checkpoints go; None for a job without any.
        post: has an event handled by the control plane.
        now_ms: the time.
    """

    def __init__(
        self,
        kept: JobPersistence,
        dispatcher: Dispatcher,
        blobs: BlobStore,
        storages: JobStorages,
        checkpoint_settings: Callable[[graph_pb.JobGraph], JobCheckpointSettings | None],
        post: Callable[[cp.Event], None],
        now_ms: Callable[[], int],
    ) -> None:
        self._kept = kept
        self._dispatcher = dispatcher
        self._blobs = blobs
        self._storages = storages
        self._checkpoint_settings = checkpoint_settings
        self._post = post
        self._now_ms = now_ms

    async def keep(self, graph: graph_pb.JobGraph) -> None:
        """Keep a new job, with the place of its checkpoints: a later JobManager may have another.

        Raises:
            FlowyarnError: it cannot be kept.
        """
        checkpoints = self._checkpoint_settings(graph)
        if checkpoints is not None:
            graph.configuration[options.CHECKPOINT_DIR.key] = checkpoints.directory.rpartition("/")[
                0
            ]
            if not checkpoints.shared:
                graph.configuration[options.CHECKPOINT_STORAGE.key] = "jobmanager"
        blobs: Mapping[str, bytes] = {
            digest: self._blobs.get(digest) or b"" for digest in graph.blobs
        }
        try:
            await self._kept.add(graph, blobs, checkpoints, self._now_ms())
        except FlowyarnError:
            self._blobs.drop(graph.job_id)
            raise

    async def recover(self, *, begins_empty: bool, is_failure: bool) -> dict[str, Archive]:
        """Submit the jobs that earlier JobManagers have left, and show those that have ended.

        Args:
            begins_empty: jobs that would go on are suspended instead.
            is_failure: See `Recovered`.

        Returns:
            by job: what there is to tell of those that have ended.

        Raises:
            FlowyarnError: one of them cannot be read. Then none has begun, and all stay there.
        """
        jobs = await self._kept.read_all()
        for job in jobs:
            self._dispatcher.check(job.graph)
            if job.end is None and not begins_empty:
                blobs = await self._kept.read_blobs(job.graph.job_id)
                self._blobs.add(job.graph.job_id, job.graph.blobs, blobs)
        archives, now_ms = {}, self._now_ms()
        for job in sorted(jobs, key=lambda job: job.end.ended_ms if job.end else now_ms):
            if job.end is not None:
                self._show(job, job.end, now_ms)
                if job.archive:
                    archives[job.graph.job_id] = read_archive(job.archive)
            elif begins_empty:
                self._suspend(job, now_ms)
            else:
                logger.info("job of an earlier JobManager goes on job=%s", job.graph.job_id)
                recovered = Recovered(job.restarts + 1, None, job.past, is_failure)
                self._post(cp.SubmitJob(job.graph, now_ms, recovered))
        return archives

    def _show(self, job: StoredJob, end: JobEnd, now_ms: int) -> None:
        """Have a job listed that has ended, whose checkpoints may not have been removed yet."""
        self._storages.clean_up(job.graph, self._checkpoint_settings(job.graph), end)
        self._post(cp.SubmitJob(job.graph, now_ms, Recovered(job.restarts, end, job.past)))

    def _suspend(self, job: StoredJob, now_ms: int) -> None:
        """End a job that nobody goes on with."""
        checkpoints = self._checkpoint_settings(job.graph)
        hint = goes_on_from(checkpoints.directory) if checkpoints and checkpoints.enabled else ""
        cause = failure("JobSuspended", "its cluster has started empty", hint=hint)
        logger.warning("job suspended job=%s cause=%s\n%s", job.graph.job_id, cause.message, hint)
        end = JobEnd(JobStatus.SUSPENDED, now_ms, now_ms, cause, True)
        self._post(cp.SubmitJob(job.graph, now_ms, Recovered(job.restarts, end, job.past)))
        clean_up = partial(self._storages.clean_up, job.graph, checkpoints, end)
        self._kept.ended(self._dispatcher.master(job.graph.job_id), end.retained, clean_up)
