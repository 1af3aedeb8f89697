"""The JobManager's I/O layer: connections, timers and storage around the control plane.

The control plane is a state machine without I/O that makes all decisions. This module posts events
to it and executes the commands that it returns. The module owns the connections, the timers, the
blobs, the hosts of operator coordinators, and the results that clients have not fetched yet.

All calls are made on one asyncio event loop, never from another thread. This module imports neither
grpc nor user code. TaskManagers connect through `rpc.grpc_link` or an in-process link, and operator
coordinators run in separate hosts.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path
from random import Random

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError, JobNotFoundError
from flowyarn.system.clock import Clock
from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.coordination.host import CoordinatorFactory, CoordinatorHosts
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.control.command_log import log_command
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.control.expected_slots import ExpectedSlots
from flowyarn_engine.jobmanager.drivers.driver import WorkerDriver
from flowyarn_engine.jobmanager.drivers.worker_events import WorkerEvents
from flowyarn_engine.jobmanager.job_recovery import JobRecovery
from flowyarn_engine.jobmanager.job_termination import JobTermination
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    DefaultStorage,
    JobCheckpointSettings,
    checkpoint_settings,
    committing_sinks,
    set_dead_letter_options,
    temporary_storage,
)
from flowyarn_engine.jobmanager.jobmaster.stage_settings import plan_stages, stage_settings
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageResponse
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.jobmanager.monitoring.archive import Archive
from flowyarn_engine.jobmanager.monitoring.archivist import Archivist
from flowyarn_engine.jobmanager.operations import Operations
from flowyarn_engine.jobmanager.profiles import Profiles
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.results.delivery import ResultDelivery
from flowyarn_engine.jobmanager.savepoints import Savepoints
from flowyarn_engine.jobmanager.scaling_controller import Scaling
from flowyarn_engine.jobmanager.settings import exclusion_settings, restart_strategy, settings
from flowyarn_engine.jobmanager.storage.blob_store import BlobStore
from flowyarn_engine.jobmanager.storage.failed_call_store import FailedCalls
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_storages import JobStorages
from flowyarn_engine.jobmanager.storage.shuffle_directories import ShuffleDirectories
from flowyarn_engine.jobmanager.task_manager_connections import TaskManagerConnections
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, failure
from flowyarn_engine.rpc.timers import Timers

#: A function that returns each unfinished job with the ID of its coordinator process, or with 0.
ActiveJobs = Callable[[], list[tuple[graph_pb.JobGraph, int]]]
Admission = Callable[[graph_pb.JobGraph, ActiveJobs], AbstractAsyncContextManager[None]]


class JobManager:
    """A JobManager, which accepts jobs, runs them on TaskManagers and delivers their results.

    Args:
        configuration: The cluster configuration.
        clock: The source of wall-clock and monotonic time.
        epoch: The leader epoch, unique among all past and present JobManagers of the cluster.
        coordinators: Starts the hosts that run operator coordinators. If None, jobs with
            coordinators fail.
        blob_directory: An existing directory for blobs that is private to this user, or None to
            store blobs in memory.
        checkpoints: The checkpoint storage to use if no option specifies one, or None for an
            embedded cluster, which uses a temporary directory.
        persistence: Persists the jobs that this JobManager leads so that they outlive it, or None
            if jobs are not persisted.
        driver: Starts TaskManagers, or None if they are started externally.
        workers: The settings for requesting TaskManagers, or None if they are started externally.
        archivist: Archives terminated jobs, or None to disable archiving.
        restarts: The number of JobManagers that have preceded this one in its YARN application.
        admit: Reserves a new job's resources while the job is stored and started, or raises
            `ClusterError` to reject the job. If None, every job is admitted.

    Attributes:
        archives: The archives of jobs that terminated under previous JobManagers, by job ID.
        connections: Receives messages from TaskManagers and sends requests to them.
        ends: Tracks which jobs have terminated, and whether a later JobManager would resume them.
        results: Delivers collected results to clients.
        savepoints: Takes savepoints of jobs.
        profiles: Profiles running jobs.
        failed_calls: Stores the arguments with which user functions raised, for `flow debug`.
        operations: The asynchronous operations that clients have started and will poll.
    """

    def __init__(
        self,
        configuration: Configuration,
        clock: Clock,
        *,
        epoch: str,
        coordinators: CoordinatorFactory | None = None,
        blob_directory: Path | None = None,
        checkpoints: DefaultStorage | None = None,
        persistence: JobPersistence | None = None,
        driver: WorkerDriver | None = None,
        workers: working.WorkerSettings | None = None,
        archivist: Archivist | None = None,
        restarts: int = 0,
        admit: Admission | None = None,
    ) -> None:
        self._admit = admit
        self.restarts = restarts
        self.configuration = configuration
        self.epoch = epoch
        self.started_ms = clock.now_ms()
        self._clock = clock
        self._started_monotonic_ms = clock.monotonic_ms()
        self._driver = driver
        self._persistence = persistence
        self._archivist = archivist
        self.archives: dict[str, Archive] = {}
        rng = Random()
        self._is_embedded = checkpoints is None
        self._default_storage = checkpoints or temporary_storage(configuration, shared=True)
        self._checkpoint_settings = partial(
            checkpoint_settings,
            configuration,
            default=self._default_storage,
            persistent=persistence is not None,
        )
        self._plane = ControlPlane(
            settings(configuration, workers),
            epoch,
            lambda graph: restart_strategy(configuration, graph, rng),
            self._checkpoint_settings,
            partial(exclusion_settings, configuration),
            partial(stage_settings, configuration),
        )
        master = self._plane.dispatcher.master
        self._storages = JobStorages(
            self._storage_settings, self._on_storage_result, self.now_ms, persistence
        )
        self._shuffle = ShuffleDirectories(
            self._default_storage,
            lambda request, reason: self._post(
                cp.ShuffleOpened(request.job_id, request.run, reason, self.now_ms())
            ),
        )
        self.ends = JobTermination(
            self._plane,
            self._storages,
            persistence,
            archivist,
            self._post,
            self._changed,
            self.now_ms,
        )
        self._coordinators = CoordinatorHosts(
            coordinators,
            self.blob,
            lambda event: self._post(cp.CoordinatorSent(event)),
            lambda job, reason: self._post(cp.CoordinatorsEnded(job, reason, self.now_ms())),
            self._on_coordinator_message,
        )
        self._blobs = BlobStore(blob_directory)
        self.failed_calls = FailedCalls(self.blob)
        self._recovery: JobRecovery | None = None
        if persistence is not None:
            self._recovery = JobRecovery(
                persistence,
                self._plane.dispatcher,
                self._blobs,
                self._storages,
                self._shuffle,
                self._checkpoint_settings,
                self._post,
                self.now_ms,
            )
        self._events: deque[cp.Event] = deque()
        self._handling = False
        self._abandoned = False
        self._timers = Timers(lambda key: self._post(cp.TimerFired(key, self.now_ms())))
        self.results = ResultDelivery(
            master,
            lambda event: self._post(cp.ChunkFetched(event)),
            self.wait_changed,
            self._changed,
            clock.monotonic_ms,
        )
        self._changes: dict[str, asyncio.Event] = {}
        self._submission_lock = asyncio.Lock()
        self._rejections: dict[str, pb.Failure] = {}
        self.operations = Operations()
        slots = ExpectedSlots(self._plane, self._post, self.now_ms)
        self.savepoints = Savepoints(
            master, self._request_savepoint, self.ends.is_over, self.wait_changed, slots.wait_for
        )
        self.connections = TaskManagerConnections(
            self._plane,
            self._post,
            lambda answer: self.profiles.arrived(answer),
            self._store_failed_call,
            self.now_ms,
            driver,
        )
        self.profiles = Profiles(master, self.connections.send)
        self._scaling = Scaling(configuration, self._plane, self.savepoints.rescale, self.now_ms)

    # ----------------------------------------------------------------------------------- lifecycle

    def start(self) -> None:
        """Start the JobManager. Call this once, on the event loop used for all other calls."""
        if self._driver is not None:
            self._driver.start(WorkerEvents(self._post, self.now_ms))
        self._post(cp.Begin(self.now_ms()))

    async def recover(
        self,
        *,
        begins_empty: bool = False,
        is_failure: bool = False,
        cause: pb.Failure | None = None,
    ) -> None:
        """Resume the jobs of previous JobManagers, and add their terminated jobs to the job list.

        Call this before serving any client or TaskManager.

        Args:
            begins_empty: Whether to suspend unfinished jobs instead of resuming them.
            is_failure: Whether the takeover counts as a failure for jobs without periodic
                checkpoints. If true, the restart strategy decides whether such a job runs again. If
                false, the job always runs again.
            cause: The failure of the previous JobManager, if known, for the exception histories.

        Raises:
            FlowyarnError: If a stored job cannot be read. In that case, no job is started and all
                jobs remain stored.
        """
        if self._recovery is not None:
            archives = await self._recovery.recover(
                begins_empty=begins_empty, is_failure=is_failure, cause=cause
            )
            retained = self._plane.dispatcher.job  # recovery may have evicted some jobs
            self.archives |= {job_id: archives[job_id] for job_id in archives if retained(job_id)}

    async def close(
        self,
        reason: str = "the JobManager is shutting down",
        grace_s: float = 2.0,
        *,
        will_restart: bool = False,
    ) -> None:
        """Suspend all jobs, disconnect or shut down the TaskManagers, and stop.

        After `abandon`, the jobs are not suspended.

        Args:
            reason: The reason sent to the TaskManagers.
            grace_s: The time to wait for the jobs to terminate.
            will_restart: Whether the cluster will restart with another JobManager. If so, and jobs
                are persisted, the jobs and the TaskManagers wait for that JobManager.
        """
        will_restart = will_restart and self._persistence is not None
        self.ends.successor_continues = will_restart
        running = [
            job.job_id
            for job in self._plane.dispatcher.jobs()
            if not (self._abandoned or job.status.is_terminal_state())
        ]
        for job_id in running:
            self.suspend(job_id, reason)
        waiters = [asyncio.ensure_future(self._wait_settled(job_id)) for job_id in running]
        if waiters:
            _, pending = await asyncio.wait(waiters, timeout=grace_s)
            for waiter in pending:
                waiter.cancel()
        self.connections.stop_listening()
        self._scaling.close()
        keep_task_managers = will_restart or (self._abandoned and self._persistence is not None)
        self.connections.close(reason, shut_down=not keep_task_managers)
        self._timers.close()
        self._coordinators.close()
        if self._persistence is not None:
            await self._persistence.close(grace_s)
        if self._archivist is not None:
            await self._archivist.close()
        await self.failed_calls.close(grace_s)
        if not (self._abandoned or will_restart):
            await self._storages.wait_idle(grace_s)
            await self._shuffle.wait_idle(grace_s)

    async def _wait_settled(self, job_id: str) -> None:
        with suppress(JobNotFoundError):  # only settled jobs are evicted
            while not self.ends.is_settled(job_id):
                await self.wait_changed(job_id)

    def abandon(self) -> None:
        """Leave the jobs unchanged for the next JobManager. Call `close` afterward.

        The jobs must not be reported as canceled, because that would end them permanently.
        """
        self._abandoned = True
        self.connections.stop_listening()

    @property
    def abandoned(self) -> bool:
        """Whether the jobs were left unchanged for the next JobManager."""
        return self._abandoned

    def now_ms(self) -> int:
        """Return the current Unix time in milliseconds, which never decreases in this
        JobManager.
        """
        return self.started_ms + int(self._clock.monotonic_ms() - self._started_monotonic_ms)

    def _store_failed_call(self, job_id: str, call: pb.FailedCall) -> None:
        master = self._plane.dispatcher.job(job_id)
        if master is not None and not master.status.is_terminal_state():
            master.dead_letter = self.failed_calls.add(master.graph, call)

    def blob(self, digest: str) -> bytes | None:
        """Return a running job's blob by its digest, or None if the digest is unknown.

        This method implements `rpc.link.BlobSource`.
        """
        return self._blobs.get(digest)

    @property
    def successor_is_awaited(self) -> bool:
        """Whether clients should wait for the next JobManager after this JobManager exits."""
        return self._persistence is not None and self._persistence.awaited

    # ---------------------------------------------------------------------------------- client API

    async def submit(self, graph: graph_pb.JobGraph, blobs: Mapping[str, bytes]) -> str:
        """Start a job and return its ID.

        Resubmitting a job that was recovered from a previous JobManager returns the existing job's
        ID. This happens when a program runs again after an ApplicationMaster failure, or when a
        client retries after receiving no response.

        Args:
            graph: The job graph. The caller must not modify it afterward.
            blobs: The blobs that the graph refers to, by SHA-256 digest.

        Raises:
            ClusterError: If the job is rejected. The message contains the reason.
        """
        existing = self._plane.dispatcher.job(graph.job_id)
        if (
            existing is not None
            and existing.recovered is not None
            and existing.graph.name == graph.name
        ):
            return graph.job_id
        self._plane.dispatcher.check(graph)
        admission = nullcontext() if self._admit is None else self._admit(graph, self._active_jobs)
        # Without the lock, two submissions of one job would both be checked, and then both stored.
        async with admission, self._submission_lock:
            self._plane.dispatcher.check(graph)
            return await self._store_and_start(graph, blobs)

    async def _store_and_start(self, graph: graph_pb.JobGraph, blobs: Mapping[str, bytes]) -> str:
        set_dead_letter_options(self.configuration, graph, self._default_storage)
        self._scaling.fit(graph)
        plan_stages(self.configuration, graph, self._default_storage, is_embedded=self._is_embedded)
        self._blobs.add(graph.job_id, graph.blobs, blobs)
        if self._recovery is not None:
            await self._recovery.keep(graph)
        self._post(cp.SubmitJob(graph, self.now_ms()))
        rejection = self._rejections.pop(graph.job_id, None)
        if rejection is not None:
            if self._plane.dispatcher.job(graph.job_id) is None:
                self._blobs.drop(graph.job_id)
                if self._persistence is not None:  # or the next JobManager would run the job
                    self._persistence.discard(graph.job_id)
            raise ClusterError(rejection.message)
        return graph.job_id

    def submission(self, job_id: str) -> tuple[graph_pb.JobGraph, dict[str, bytes]]:
        """Return the graph and the blobs that were submitted for a job that has not terminated.

        Raises:
            JobNotFoundError: If the job does not exist.
            ClusterError: If the job has terminated and its program is no longer stored.
        """
        master = self._plane.dispatcher.master(job_id)
        blobs = {digest: self._blobs.get(digest) for digest in master.graph.blobs}
        available = {digest: data for digest, data in blobs.items() if data is not None}
        if len(available) < len(blobs) or master.status.is_terminal_state():
            raise ClusterError(
                f"the program of job {job_id} is no longer available because the job has ended"
            )
        graph = graph_pb.JobGraph()
        graph.CopyFrom(master.graph)
        return graph, available

    async def cancel(self, job_id: str, *, retain_checkpoint: bool = False) -> str:
        """Start canceling a job. Do nothing if the job has already terminated.

        Args:
            job_id: The ID of the job.
            retain_checkpoint: Whether to retain the last checkpoint, whatever the job's options.

        Returns:
            The job's checkpoint directory if a checkpoint is retained on this request, or else "".

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        master = self._plane.dispatcher.master(job_id)
        checkpoints = None if master.status.is_terminal_state() else master.checkpoints
        self._post(cp.CancelJob(job_id, self.now_ms(), retain_checkpoint))
        if checkpoints is None or not retain_checkpoint:
            return ""
        directory = checkpoints.settings.directory
        return directory if checkpoints.history.has_complete(directory) else ""

    def suspend(self, job_id: str, reason: str) -> None:
        """Start suspending a job because its cluster is shutting down.

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        self._plane.dispatcher.master(job_id)
        self._post(cp.SuspendJob(job_id, failure("JobSuspended", reason), self.now_ms()))

    def client_alive(self, job_id: str) -> None:
        """Record a heartbeat from a job's client (see `client.heartbeat.interval`).

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        self._plane.dispatcher.master(job_id)
        self._post(cp.ClientAlive(job_id, self.now_ms()))

    def job_status(self, job_id: str) -> JobStatus:
        """Return the status of a job.

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        return self._plane.dispatcher.master(job_id).status

    def job_details(self, job_id: str) -> views.JobView:
        """Return the details of a job.

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        return self.ends.details(self._plane.dispatcher.master(job_id))

    def jobs(self) -> list[views.JobSummary]:
        """Return summaries of all running and recently terminated jobs, oldest first."""
        return list(map(self.ends.summary, self._plane.dispatcher.jobs()))

    def stored_archives(self) -> set[str]:
        """Return the URLs of the dependency archives in shared storage that running jobs need."""
        masters = self._plane.dispatcher.jobs()
        graphs = [master.graph for master in masters if not master.status.is_terminal_state()]
        return {url for graph in graphs for url in graph.environment.stored.values()}

    def overview(self) -> views.ClusterView:
        """Return summary statistics of the cluster."""
        return views.cluster_view(self._plane)

    def task_managers(self) -> list[views.TaskManagerView]:
        """Return all registered TaskManagers."""
        return views.task_manager_views(self._plane)

    async def wait_changed(self, job_id: str) -> None:
        """Wait for a change to a job, such as a new status or new results for the client.

        Raises:
            JobNotFoundError: If the job does not exist.
        """
        self._plane.dispatcher.master(job_id)
        await self._changes.setdefault(job_id, asyncio.Event()).wait()

    async def wait_ended(self, job_id: str) -> views.JobView:
        """Wait until a job has terminated permanently, and return its details.

        Raises:
            JobNotFoundError: If the job does not exist or is evicted during the wait.
        """
        while not self.ends.is_over(job_id):
            await self.wait_changed(job_id)
        return self.job_details(job_id)

    # ----------------------------------------------------------------------------------- internals

    def _request_savepoint(self, job_id: str, savepoint: Savepoint) -> None:
        self._post(cp.RequestSavepoint(job_id, savepoint, self.now_ms()))

    def _post(self, event: cp.Event) -> None:
        """Pass an event to the control plane, after any events that are already being handled."""
        if self._abandoned:
            return
        self._events.append(event)
        if self._handling:
            return
        self._handling = True
        try:
            while self._events:
                for command in self._plane.handle(self._events.popleft()):
                    log_command(command, self._plane.dispatcher.job)
                    self._execute(command)
        finally:
            self._handling = False

    def _execute(self, command: cp.Command) -> None:
        match command:
            case cp.Send():
                link = self.connections.link(command.connection)
                if link is not None:
                    send = partial(link.send, command.message)
                    self._if_leader(send) if command.if_leader else send()
            case cp.Disconnect():
                link = self.connections.link(command.connection)
                if link is not None:
                    link.close(command.reason)
            case StartTimer() | StopTimer():
                self._timers.execute(command)
            case working.RequestWorker():
                assert self._driver is not None, "workers are only requested if there is a driver"
                self._driver.request(command.worker_id, command.avoided, is_spare=command.is_spare)
            case working.ReleaseWorker():
                assert self._driver is not None, "workers are only released if there is a driver"
                self._driver.release(command.worker_id)
            case dispatching.RejectJob():
                self._rejections[command.job_id] = command.reason
            case dispatching.DiscardJob():
                self.results.discard(command.job_id)
                self.archives.pop(command.job_id, None)
                self.ends.discard(command.job_id)
                self._changed(command.job_id)
            case _:
                self._execute_job_command(command)

    def _execute_job_command(self, command: cp.Command) -> None:
        match command:
            case jm.StatusChanged():
                if command.status is JobStatus.RUNNING and self._persistence is not None:
                    master = self._plane.dispatcher.master(command.job_id)
                    if master.restarts:
                        self._persistence.restarted(master)
                elif command.status is JobStatus.CREATED:
                    self._scaling.watch(command.job_id)
                self._changed(command.job_id)
            case cp.FirstDeployed() if self._persistence is not None:
                self._persistence.deployed(command.job_id)
            case jm.JobEnded():
                self._blobs.drop(command.job_id)
                self.ends.ended(command.job_id)
            case jm.StartCoordinators():
                master = self._plane.dispatcher.master(command.job_id)
                start = pb.StartSlot(
                    slot_id=f"coordinators-{command.job_id}",
                    job=master.job_information(),
                    epoch=self.epoch,
                    commits=bool(committing_sinks(master.graph)),
                    heartbeat_timeout_ms=self._plane.settings.heartbeat_timeout_ms,
                )
                self._coordinators.start(start, command.message)
            case jm.ToCoordinators():
                self._coordinators.send(command.job_id, command.message)
            case jm.StopCoordinators(drain=True):
                self._drain_coordinators(command)
            case jm.StopCoordinators():
                self._coordinators.stop(command.job_id)
            case jm.UseStorage():
                self._storages.use(command.job_id, command.action)
            case jm.OpenShuffleDirectory() | jm.RemoveShuffleFiles():
                # The next leader uses the same directory, and both actions delete files in it.
                self._if_leader(partial(self._shuffle.execute, command))
            case jm.SavepointAnswered():
                self.savepoints.answered(command.response)
            case jm.Collected():
                self.results.add(command.job_id, command.event)

    def _active_jobs(self) -> list[tuple[graph_pb.JobGraph, int]]:
        graphs = [
            job.graph for job in self._plane.dispatcher.jobs() if not job.status.is_terminal_state()
        ]
        return [(graph, self._coordinators.pid(graph.job_id)) for graph in graphs]

    def _drain_coordinators(self, command: jm.StopCoordinators) -> None:
        """Let a job's operator coordinators finish their work and cleanup, and then stop them.

        Nothing is done unless this JobManager is still the leader. If another JobManager has taken
        over the job, the cleanup would remove data that the job's tasks are working on.
        """
        drain = self._coordinators.draining(
            command.job_id, command.cancelled, command.keeps_checkpoints
        )
        self._if_leader(drain)

    def _if_leader(self, then: Callable[[], None]) -> None:
        """Call `then` unless another JobManager has taken over the jobs."""
        if self._persistence is None:
            then()
        else:
            self._persistence.if_leader(then)

    def _on_coordinator_message(self, job_id: str, message: pb.FromSlot) -> None:
        if message.HasField("process_paused"):
            resume = pb.ToSlot(resume_process=pb.ResumeProcess())
            self._if_leader(partial(self._coordinators.send, job_id, resume))
        else:
            self._post(cp.CoordinatorNotification(job_id, message, self.now_ms()))

    def _storage_settings(self, job_id: str) -> JobCheckpointSettings:
        checkpoints = self._plane.dispatcher.master(job_id).checkpoints
        assert checkpoints is not None, (
            "a job that uses checkpoint storage must have a checkpoint coordinator"
        )
        return checkpoints.settings

    def _on_storage_result(self, job_id: str, response: StorageResponse) -> None:
        self._post(cp.StorageResult(job_id, response, self.now_ms()))

    def _changed(self, job_id: str) -> None:
        event = self._changes.pop(job_id, None)
        if event is not None:
            event.set()
