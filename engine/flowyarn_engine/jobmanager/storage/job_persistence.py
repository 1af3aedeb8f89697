"""The jobs that are to outlive their JobManager, as its shell has them.

One thread does what the store is asked for, one thing after the other: a file system may take
minutes, or not answer at all, and the loop is not to wait for it.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.store import CheckpointStore, NotLeaderError
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobEnd, JobPast
from flowyarn_engine.jobmanager.storage.job_registry import JobRegistry, ending_of
from flowyarn_engine.jobmanager.storage.job_store import JobStore, StoredJob
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)

#: The pause before a failed file operation is tried again (s).
RETRY_S: Final = 1.0

T = TypeVar("T")


class JobPersistence:
    """See the module's text.

    Args:
        store: the jobs, of which this JobManager is the leader.
        epoch: the leader's.
        awaited: somebody sees to it that there is a next JobManager, so clients wait for it.
        registry: Records the jobs beyond the lifetime of the cluster. Only YARN has one.

    Attributes:
        epoch, awaited: the same.
        deposed: done with a reason when another JobManager has become the leader. Then nothing
            that this one does counts any more, and it has to end.
    """

    def __init__(
        self, store: JobStore, epoch: int, awaited: bool = True, registry: JobRegistry | None = None
    ) -> None:
        self._registry = registry
        self.epoch = epoch
        self.awaited = awaited
        self.deposed: asyncio.Future[NotLeaderError] = asyncio.get_running_loop().create_future()
        self._loop = asyncio.get_running_loop()
        self._store = store
        self._thread = ThreadPoolExecutor(1, "flowyarn-jobs")
        self._closing = threading.Event()
        self._closed = False
        #: Ids of ended jobs whose end is not stored yet.
        self._ending: set[str] = set()

    # ------------------------------------------------------------------ on the loop

    async def add(
        self,
        graph: graph_pb.JobGraph,
        blobs: Mapping[str, bytes],
        checkpoints: JobCheckpointSettings | None,
        at_ms: int = 0,
    ) -> None:
        """Keep a new job, which starts now, and make the directory of its checkpoints.

        That comes first, and only here. If every leader could make it, a deposed one might do so
        after its successor has looked, and go on publishing there.

        Raises:
            FlowyarnError: it cannot be kept.
        """

        def add() -> None:
            if self._registry is not None:
                self._registry.admit(graph, checkpoints.directory if checkpoints else "", at_ms)
            if checkpoints is not None and checkpoints.enabled:
                directory = checkpoints.directory
                CheckpointStore(files_of(directory), directory, self.epoch).submit(checkpoints.mode)
            try:
                self._store.keep(graph, blobs, at_ms)
            except NotLeaderError:
                # The job was not stored, so no other JobManager will run it, and its checkpoints'
                # directory is removed.
                if checkpoints is not None:
                    files_of(checkpoints.directory).remove(checkpoints.directory)
                raise

        await self._do(add)

    async def read_all(self) -> list[StoredJob]:
        """What earlier JobManagers have left.

        Raises:
            FlowyarnError: it cannot be read, or is damaged.
        """
        return await self._do(lambda: [self._store.read(one) for one in self._store.job_ids()])

    async def read_blobs(self, job_id: str) -> dict[str, bytes]:
        """The blobs of a job that is to go on.

        Raises:
            FlowyarnError: they cannot be read, or are damaged.
        """
        return await self._do(lambda: self._store.read_blobs(job_id))

    def if_leader(self, then: Callable[[], None]) -> None:
        """Call `then` on the loop, if no other JobManager has taken over."""
        self._submit(self._insist, self._store.prove, then)

    def restarted(self, master: JobMaster) -> None:
        """A job runs anew: keep it as it is now."""
        now, restarts, failures = graph_pb.JobGraph(), master.restarts, master.failures
        now.CopyFrom(master.graph)
        started_ms = master.timestamps[JobStatus.INITIALIZING]
        past = JobPast(started_ms, tuple(failures.history), tuple(failures.restart_causes))
        self._submit(self._try, lambda: self._store.restarted(now, restarts, past))

    def ended(
        self,
        master: JobMaster,
        retained: bool,
        then: Callable[[], None],
        archive: Callable[[], str] = str,
    ) -> None:
        """A job has ended: keep that, then call `then` on the loop.

        Args:
            master: the job's.
            retained: its last checkpoints stay.
            then: may remove them.
            archive: gives what is to be told of it; called on another thread.
        """
        job_id, end = master.job_id, end_of(master, retained)
        ending = ending_of(master, retained)
        self._ending.add(job_id)

        def done() -> None:
            self._ending.discard(job_id)
            then()

        def store() -> None:
            self._store.ended(job_id, end, archive())
            if self._registry is not None and ending is not None:
                self._registry.ended(ending)

        self._submit(self._insist, store, done)

    def is_ending(self, job_id: str) -> bool:
        """Whether a job has ended and that is not kept yet: a later JobManager might go on."""
        return job_id in self._ending

    def forget(self, job_id: str) -> None:
        """Nobody will ask for a job any more that has ended."""
        self._submit(self._try, lambda: self._store.forget(job_id))

    async def close(self, grace_s: float) -> None:
        """Do what is still to be done, for so long at most; what comes later is not done."""
        self._closed = True
        asyncio.get_running_loop().call_later(grace_s, self._closing.set)
        await asyncio.to_thread(self._thread.shutdown)

    async def _do(self, work: Callable[[], T]) -> T:
        try:
            return await self._loop.run_in_executor(self._thread, work)
        except NotLeaderError as error:
            self._depose(error)
            raise

    def _submit(self, work: Callable[..., object], *arguments: Callable[[], None]) -> None:
        if not self._closed:
            self._thread.submit(work, *arguments)

    # ------------------------------------------------------------------ on other threads

    def still_leads(self) -> bool:
        """Whether no other JobManager has taken over; waits for the file system (blocks)."""
        while not self._closing.is_set():
            try:
                if self._store.leads():
                    return True
            except FlowyarnError as error:
                logger.warning("the jobs' directory is out of reach: %s", error)
                self._closing.wait(RETRY_S)
            else:
                break
        self._tell(self._depose, self._store.deposed())
        return False

    def _insist(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Do something, however often it fails; then call `then` on the loop."""
        while not self._closing.is_set():
            if self._try(work):
                self._tell(then)
                return
            self._closing.wait(RETRY_S)

    def _try(self, work: Callable[[], None]) -> bool:
        """Do something; whether it is done. What is tried once is of no harm if it fails."""
        try:
            work()
        except NotLeaderError as error:
            self._tell(self._depose, error)
            self._closing.set()
            return False
        except FlowyarnError as error:
            logger.warning("a job cannot be kept as it is now: %s", error)
            return False
        return True

    def _tell(self, call: Callable[..., None], *arguments: NotLeaderError) -> None:
        try:
            self._loop.call_soon_threadsafe(call, *arguments)
        except RuntimeError:  # the event loop has ended meanwhile
            logger.debug("nobody hears that any more")

    def _depose(self, error: NotLeaderError) -> None:
        if not self.deposed.done():
            self.deposed.set_result(error)


def end_of(master: JobMaster, retained: bool = False) -> JobEnd:
    """How a job ended that is over."""
    status, root = master.status, master.failures.root
    cause = None
    if root is not None and status in (JobStatus.FAILED, JobStatus.SUSPENDED):
        cause = pb.Failure()
        cause.CopyFrom(root.failure)
        cause.task = root.task
    times = master.timestamps
    return JobEnd(status, times[JobStatus.INITIALIZING], times[status], cause, retained)
