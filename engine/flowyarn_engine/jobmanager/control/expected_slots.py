"""Acquisition of the slots needed to rescale a job. Runs on the JobManager's event loop."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Final

from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.jobmaster.rescaling import additional_slots

#: The interval in seconds at which free slots are counted while a job waits for slots.
POLL_S: Final = 0.05


class ExpectedSlots:
    """Requests TaskManagers for jobs that are about to be rescaled.

    Args:
        plane: The control plane, which tracks slots and starts TaskManagers for expected slots.
        post: Posts an event to the control plane.
        now_ms: Returns the current time.
    """

    def __init__(
        self, plane: ControlPlane, post: Callable[[cp.Event], None], now_ms: Callable[[], int]
    ) -> None:
        self._plane = plane
        self._post = post
        self._now_ms = now_ms

    @contextlib.asynccontextmanager
    async def wait_for(self, job_id: str, parallelism: int) -> AsyncIterator[None]:
        """Wait for the slots that a job needs to rescale to `parallelism`.

        The slots are kept available until the `async with` block exits. If the cluster cannot start
        enough TaskManagers, the block is entered without waiting, and the job itself reports any
        missing slots.

        Raises:
            ClusterError: If the slots do not become available in time.
        """
        additional = additional_slots(self._plane.dispatcher.master(job_id).graph, parallelism)
        available = self._plane.free_slots()
        if (
            self._plane.workers is None
            or additional <= 0
            or (available is not None and additional > available)
        ):
            yield
            return
        self._post(cp.ExpectSlots(job_id, additional, self._now_ms()))
        try:
            await self._wait_free(job_id, additional)
            yield
        finally:
            self._post(cp.ExpectSlots(job_id, 0, self._now_ms()))

    async def _wait_free(self, job_id: str, count: int) -> None:
        """Wait until `count` slots are free, for at most the job's slot request timeout."""
        master = self._plane.dispatcher.master(job_id)
        retry_timeout_s = self._plane.slot_request_timeout_ms(job_id) / 1000
        try:
            async with asyncio.timeout(retry_timeout_s):
                while (
                    self._plane.resources.free_slots() < count
                    and not master.status.is_terminal_state()
                ):
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            reason = self._plane.workers.waiting_reason() if self._plane.workers else ""
            raise ClusterError(
                f"job {job_id} was not rescaled",
                detail=f"{count} additional slots did not become available within "
                f"{retry_timeout_s:g} s ({options.SLOT_REQUEST_TIMEOUT.key}): {reason}",
            ) from None
