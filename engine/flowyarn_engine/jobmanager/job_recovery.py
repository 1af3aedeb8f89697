"""Job recovery: persists submitted jobs so that the next JobManager can take them over."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from functools import partial

from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.retained import resume_hint
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.dispatcher import Dispatcher
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobEnd, Recovered, RemoveShuffleFiles
from flowyarn_engine.jobmanager.monitoring.archive import Archive
from flowyarn_engine.jobmanager.monitoring.archive import read as read_archive
from flowyarn_engine.jobmanager.storage.blob_store import BlobStore
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_storages import JobStorages
from flowyarn_engine.jobmanager.storage.job_store import StoredJob
from flowyarn_engine.jobmanager.storage.shuffle_directories import ShuffleDirectories
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure

logger = logging.getLogger(__name__)


class JobRecovery:
    """Persists new jobs and recovers the jobs of previous JobManagers.

    Runs on the JobManager's event loop.

    Args:
        persistence: The store of jobs that outlive their JobManager.
        dispatcher: Validates graphs and owns the JobMasters of submitted jobs.
        blobs: The files of running jobs.
        storages: The checkpoint storage of each job.
        shuffle: The directories for shuffle files.
        checkpoint_settings: Returns a job's checkpoint settings, or None if it has no checkpoints.
        post: Posts an event to the control plane.
        now_ms: Returns the current time.
    """

    def __init__(
        self,
        persistence: JobPersistence,
        dispatcher: Dispatcher,
        blobs: BlobStore,
        storages: JobStorages,
        shuffle: ShuffleDirectories,
        checkpoint_settings: Callable[[graph_pb.JobGraph], JobCheckpointSettings | None],
        post: Callable[[cp.Event], None],
        now_ms: Callable[[], int],
    ) -> None:
        self._persistence = persistence
        self._dispatcher = dispatcher
        self._blobs = blobs
        self._storages = storages
        self._shuffle = shuffle
        self._checkpoint_settings = checkpoint_settings
        self._post = post
        self._now_ms = now_ms

    async def keep(self, graph: graph_pb.JobGraph) -> None:
        """Persist a new job so that the next JobManager can recover it.

        The job's checkpoint directory is written into its configuration, because a later JobManager
        may have a different default directory.

        Raises:
            FlowyarnError: If the job cannot be persisted.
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
            await self._persistence.add(graph, blobs, checkpoints, self._now_ms())
        except FlowyarnError:
            self._blobs.drop(graph.job_id)
            raise

    async def recover(
        self, *, begins_empty: bool, is_failure: bool, cause: pb.Failure | None
    ) -> dict[str, Archive]:
        """Resubmit the jobs of previous JobManagers, and add terminated jobs to the job list.

        Args:
            begins_empty: Whether to suspend unfinished jobs instead of resuming them.
            is_failure: Whether the restart strategy decides if a job without periodic checkpoints
                runs again. If false, such a job always runs again.
            cause: The failure of the previous JobManager, if known.

        Returns:
            The archives of the terminated jobs, by job ID.

        Raises:
            FlowyarnError: If a stored job cannot be read. In that case, no job is started and all
                jobs remain stored.
        """
        jobs = await self._persistence.read_all()
        for job in jobs:
            self._dispatcher.check(job.graph)
            if job.end is None and not begins_empty:
                blobs = await self._persistence.read_blobs(job.graph.job_id)
                self._blobs.add(job.graph.job_id, job.graph.blobs, blobs)
        archives, now_ms = {}, self._now_ms()
        for job in sorted(jobs, key=lambda job: job.end.ended_ms if job.end else now_ms):
            if job.graph.shuffle_directory and (job.end is not None or begins_empty):
                directory = job.graph.shuffle_directory
                self._shuffle.execute(RemoveShuffleFiles(job.graph.job_id, directory, is_last=True))
            if job.end is not None:
                self._register_terminated(job, job.end, now_ms)
                if job.archive:
                    archives[job.graph.job_id] = read_archive(job.archive)
            elif begins_empty:
                self._suspend(job, now_ms)
            else:
                logger.info("resuming job of a previous JobManager job=%s", job.graph.job_id)
                recovered = Recovered(
                    job.restarts + 1, None, job.past, is_failure, job.has_run, cause, job.host
                )
                self._post(cp.SubmitJob(job.graph, now_ms, recovered))
        return archives

    def _register_terminated(self, job: StoredJob, end: JobEnd, now_ms: int) -> None:
        """Add a terminated job to the job list, and finish any pending cleanup of its
        checkpoints.
        """
        self._storages.clean_up(job.graph, self._checkpoint_settings(job.graph), end)
        self._post(cp.SubmitJob(job.graph, now_ms, Recovered(job.restarts, end, job.past)))

    def _suspend(self, job: StoredJob, now_ms: int) -> None:
        """Record a job as suspended instead of resuming it."""
        checkpoints = self._checkpoint_settings(job.graph)
        hint = resume_hint(checkpoints.directory) if checkpoints and checkpoints.enabled else ""
        cause = failure(
            "JobSuspended", "the cluster was started without resuming its previous jobs", hint=hint
        )
        logger.warning("job suspended job=%s cause=%s\n%s", job.graph.job_id, cause.message, hint)
        end = JobEnd(JobStatus.SUSPENDED, now_ms, now_ms, cause, True)
        self._post(cp.SubmitJob(job.graph, now_ms, Recovered(job.restarts, end, job.past)))
        clean_up = partial(self._storages.clean_up, job.graph, checkpoints, end)
        self._persistence.ended(self._dispatcher.master(job.graph.job_id), end.retained, clean_up)
