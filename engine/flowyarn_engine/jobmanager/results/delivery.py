"""Delivery of collected records and final job results to clients."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.jobmaster.job_master import (
    LOST_RESULTS,
    LOST_RESULTS_HINT,
    JobMaster,
)
from flowyarn_engine.jobmanager.results.store import Results
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)


class ResultDelivery:
    """Retains results until clients have fetched them. Runs on the JobManager's event loop.

    Args:
        master: Returns a job's master, or raises `JobNotFoundError` if the job is unknown.
        acknowledge: Notifies a collect sink that one of its chunks was fetched.
        wait_changed: Waits until a job's status or results change.
        changed: Wakes the callers of `wait_changed` for a job.
        monotonic_ms: Returns the current monotonic time.
    """

    def __init__(
        self,
        master: Callable[[str], JobMaster],
        acknowledge: Callable[[pb.OperatorEvent], None],
        wait_changed: Callable[[str], Awaitable[None]],
        changed: Callable[[str], None],
        monotonic_ms: Callable[[], float],
    ) -> None:
        self._master = master
        self._acknowledge = acknowledge
        self._wait_changed = wait_changed
        self._changed = changed
        self._monotonic_ms = monotonic_ms
        self._results = Results()

    def add(self, job_id: str, event: pb.OperatorEvent) -> None:
        """Buffer a chunk of records from a collect sink and wake the waiting clients."""
        self._results.add(job_id, event)
        self._changed(job_id)

    def discard(self, job_id: str) -> None:
        """Discard the results of a job that clients will no longer query."""
        self._results.discard(job_id)

    async def collect(
        self, job_id: str, operator_id: str, position: int, wait_s: float = 0.0
    ) -> tuple[list[bytes], int, bool]:
        """Fetch a collect sink's results from `position`, acknowledging all earlier chunks.

        Args:
            job_id: The ID of the job.
            operator_id: The ID of the sink operator.
            position: 0 for the first call, then the position that the previous call returned.
            wait_s: The maximum time to wait if no results are available yet.

        Returns:
            The pickled lists of records, the next position, and whether the results are exhausted.

        Raises:
            JobNotFoundError: If the job is unknown.
            ClusterError: If the results were lost with a previous JobManager.
        """
        fetched = self._fetch(job_id, operator_id, position)
        if not fetched[0] and not fetched[2] and wait_s > 0:
            try:
                await asyncio.wait_for(self._wait_changed(job_id), wait_s)
            except TimeoutError:
                return fetched
            fetched = self._fetch(job_id, operator_id, position)
        return fetched

    def end_fetched(self, job_id: str) -> None:
        """Record that a client has fetched a job's final result."""
        self._results.result_fetched(job_id, self._monotonic_ms())
        self._changed(job_id)

    async def wait_fetched(self, job_id: str, retry_timeout_s: float) -> None:
        """Wait until a client has fetched a job's final result and all collected records.

        Args:
            job_id: The ID of a job that has terminated.
            retry_timeout_s: The time without any client request after which to stop waiting.
        """
        began_ms = self._monotonic_ms()
        while not self._results.all_fetched(job_id):
            last_ms = max(began_ms, self._results.requested_ms(job_id))
            left_s = retry_timeout_s - (self._monotonic_ms() - last_ms) / 1000
            if left_s <= 0:
                logger.warning("the client has not fetched the result job=%s", job_id)
                return
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._wait_changed(job_id), left_s)

    def _fetch(self, job_id: str, operator_id: str, position: int) -> tuple[list[bytes], int, bool]:
        master = self._master(job_id)
        is_over = master.status.is_terminal_state()
        if master.recovered is not None and master.status is JobStatus.FINISHED:
            raise ClusterError(LOST_RESULTS, hint=LOST_RESULTS_HINT)
        arrived = self._results.fetch(job_id, operator_id, position, self._monotonic_ms())
        if arrived is None:
            return [], position, is_over
        fetched, all_so_far = arrived
        if is_over and all_so_far:
            self._changed(job_id)
        for event in fetched.acknowledge:
            self._acknowledge(event)
        return fetched.chunks, fetched.position, is_over and all_so_far
