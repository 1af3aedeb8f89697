"""Airflow trigger that waits for a job without occupying a worker."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import asdict
from typing import Any

from airflow.exceptions import AirflowException
from airflow.triggers.base import BaseTrigger, TriggerEvent

from flowyarn_airflow.commands import TERMINAL_STATES, Job, call_async, state_of

#: Consecutive failed status checks before giving up. The JobManager may be restarting.
MAX_POLL_FAILURES = 10


class JobTrigger(BaseTrigger):
    """Fires when a job reaches one of the specified states or a terminal state.

    Args:
        job: The fields of a `commands.Job`.
        poll_interval: The time between job status checks, in seconds.
        states: The states to wait for. Defaults to the terminal states.
        stops: Whether to stop the job with a savepoint when a user kills the task.
    """

    def __init__(
        self,
        job: dict[str, Any],
        poll_interval: float = 10.0,
        states: list[str] | None = None,
        stops: bool = False,
    ) -> None:
        super().__init__()
        self.job = Job(**{**job, "cluster": tuple(job["cluster"])})
        self.poll_interval = poll_interval
        self.states = states or list(TERMINAL_STATES)
        self.stops = stops

    def serialize(self) -> tuple[str, dict[str, Any]]:
        """Return the class path and the arguments that recreate this trigger."""
        job = {**asdict(self.job), "cluster": list(self.job.cluster)}
        options = {"poll_interval": self.poll_interval, "states": self.states, "stops": self.stops}
        return "flowyarn_airflow.triggers.JobTrigger", {"job": job, **options}

    async def run(self) -> AsyncIterator[TriggerEvent]:
        """Poll the job and yield one event when it reaches one of `states` or ends.

        After `MAX_POLL_FAILURES` consecutive failed status checks, the event has the state
        "UNKNOWN".
        """
        failures = 0
        while True:
            try:
                text = await call_async(self.job.command("info", "--json"), self.job.env)
            except AirflowException as error:
                failures += 1
                if failures >= MAX_POLL_FAILURES:
                    yield self._event("UNKNOWN", str(error))
                    return
            else:
                failures, state = 0, state_of(text)
                if state in self.states or state in TERMINAL_STATES:
                    yield self._event(state, await self._failure_details(state))
                    return
            await asyncio.sleep(self.poll_interval)

    def _event(self, state: str, details: str) -> TriggerEvent:
        return TriggerEvent({"job_id": self.job.job_id, "state": state, "why": details})

    async def _failure_details(self, state: str) -> str:
        if state not in TERMINAL_STATES or state == "FINISHED":
            return ""
        return await call_async(self.job.command("info"), self.job.env)

    async def on_kill(self) -> None:
        """Stop the job with a savepoint if `stops` is set and a user kills the task."""
        if self.stops:
            await call_async(self.job.command("stop"), self.job.env)
