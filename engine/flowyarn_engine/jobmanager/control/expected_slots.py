"""Slots that a running job needs for another parallelism; on the JobManager's loop."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Final

from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.jobmaster.rescaling import slots_more

#: How often free slots are counted while a job waits for more (s).
POLL_S: Final = 0.05


class ExpectedSlots:
    """Has TaskManagers started for jobs that are about to be rescaled.

    Args:
        plane: says which slots there are, and starts TaskManagers for those that are expected.
        post: has an event handled by the control plane.
        now_ms: the time.
    """

    def __init__(
        self, plane: ControlPlane, post: Callable[[cp.Event], None], now_ms: Callable[[], int]
    ) -> None:
        self._plane = plane
        self._post = post
        self._now_ms = now_ms

    @contextlib.asynccontextmanager
    async def wait_for(self, job_id: str, parallelism: int) -> AsyncIterator[None]:
        """Wait until a job can have the slots for a parallelism; they stay free for it meanwhile.

        Nothing is waited for where nobody starts TaskManagers: if slots are missing, the job says
        so.

        Raises:
            ClusterError: they do not come in time.
        """
        more = slots_more(self._plane.dispatcher.master(job_id).graph, parallelism)
        possible = self._plane.free_slots()
        if self._plane.workers is None or more <= 0 or (possible is not None and more > possible):
            yield
            return
        self._post(cp.ExpectSlots(job_id, more, self._now_ms()))
        try:
            await self._wait_free(job_id, more)
            yield
        finally:
            self._post(cp.ExpectSlots(job_id, 0, self._now_ms()))

    async def _wait_free(self, job_id: str, count: int) -> None:
        """Wait until so many slots are free, for as long as a job waits for its slots."""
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
                f"job {job_id} keeps its parallelism",
                detail=f"{count} slots more did not come within {retry_timeout_s:g} s "
                f"({options.SLOT_REQUEST_TIMEOUT.key}): {reason}",
            ) from None
