"""Starts, stops and upgrades jobs, so that one that does not come up leaves the old one running.

An old job is stopped with a savepoint, and the new one goes on from there. It has *come up* when
its first checkpoint is complete. Until then its sinks have committed nothing: so if it fails
before, it is cancelled, and the old job goes on from the same savepoint with no record lost or
doubled. (Sinks that write at once, without commits, see the records between again, as with any
restart.)
"""

from __future__ import annotations

import io
import json
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from flowyarn.client.job_client import RestJobClient
from flowyarn.client.latest_checkpoint import NO_INTERVAL_MS
from flowyarn.client.operations import POLL_GROWTH, POLL_LAST_S, begin, carry_out
from flowyarn.client.rest_client import RestClient
from flowyarn.deployment.program.interrupts import postponed_interrupts
from flowyarn.errors import ClusterError, FlowyarnError, JobCancelledError
from flowyarn.io.filesystems import absolute
from flowyarn.system.ids import random_id
from flowyarn.system.termination import ending_in_order
from flowyarn.tools.launch import Submission
from flowyarn_engine.graph.job_file import APPLIED, read_job

if TYPE_CHECKING:
    pass

#: A new job that has taken no checkpoint yet is asked for one after this time (s).
RUNS_BEFORE_CHECKPOINT_S: Final = 3.0


class Upgrades:
    """Starts, stops and upgrades the jobs of a cluster.

    Args:
        rest: the cluster.
        timeout_s: how long a job may take to come up.
        say: is told each step, in a line.
        sleep: how to wait between two questions.
    """

    def __init__(
        self,
        rest: RestClient,
        *,
        timeout_s: float,
        say: Callable[[str], None],
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._rest = rest
        self._timeout_s = timeout_s
        self._say = say
        self._sleep = sleep

    def start(self, name: str, new: Submission, begins_from: str | None) -> None:
        """Start a job, and see it come up.

        Args:
            name: what it is called in messages.
            new: the job.
            begins_from: the savepoint or checkpoint with its state, if any.

        Raises:
            FlowyarnError: it did not; it is cancelled.
        """
        job_id = self._submit(new, begins_from)
        place = f" from {begins_from}" if begins_from else ""
        self._say(f"{name}: job {job_id} is started{place}")
        try:
            self._wait_up(RestJobClient(self._rest, job_id, sleep=self._sleep))
        except BaseException:
            with suppress(FlowyarnError):  # the job may have ended by itself
                self._cancel(job_id)
            raise

    def upgrade(self, name: str, new: Submission, old_id: str, *, stateless: bool = False) -> None:
        """Put a new version in the place of a running job.

        Args:
            name: what both are called in messages.
            new: the new version.
            old_id: the job that runs.
            stateless: the new one begins anew.

        Raises:
            FlowyarnError: the new one did not come up, or the old one could not be stopped. The old
                one runs.
        """
        old = self._submission(old_id)
        tell = partial(self._say, f"{name}: the job is being stopped; it is started again then")
        with ending_in_order():  # CI systems and schedulers end a command by SIGTERM
            # A stop cannot be taken back: only its savepoint lets the old version go on.
            with postponed_interrupts(tell) as interrupted:
                savepoint = self.stop(name, old_id, stateless=stateless)
            try:
                if interrupted.is_set():
                    raise KeyboardInterrupt
                self.start(name, new, savepoint)
            except BaseException as error:
                self._say(f"{name}: did not come up; the old version goes on")
                job_id = self._submit(old, savepoint)
                hint = f"the old version runs on as job {job_id}; mend the new one and try again"
                if isinstance(error, FlowyarnError):
                    error.hint = f"{error.hint}; {hint}" if error.hint else hint
                raise

    def stop(self, name: str, job_id: str, *, stateless: bool = False) -> str | None:
        """Stop a job; gives its savepoint.

        Raises:
            ClusterError: there could be no savepoint; the job runs on.
        """
        if stateless:
            self._cancel(job_id)
            self._say(f"{name}: job {job_id} is cancelled")
            return None
        path = f"/jobs/{job_id}"
        done = carry_out(self._rest, f"{path}/stop", {"drain": False}, f"{path}/savepoints")
        self._say(f"{name}: job {job_id} is stopped, its savepoint is {done['location']}")
        return str(done["location"])

    # ---------------------------------------------------------------------------------- one job

    def _submission(self, job_id: str) -> Submission:
        """What a running job was started with."""
        answer = self._rest.post(f"/jobs/{job_id}/job-file")
        return Submission(*read_job(io.BytesIO(answer.body)))

    def _submit(self, job: Submission, begins_from: str | None) -> str:
        """Start a job once more, or for the first time; its new id."""
        job.graph.job_id = random_id()
        job.graph.savepoint_path = absolute(begins_from) if begins_from else ""
        if applied := job.graph.configuration.get(APPLIED):
            # A job that never comes up leaves its state where it began: `found_jobs` looks there.
            told = {**json.loads(applied), "begins_from": job.graph.savepoint_path or None}
            job.graph.configuration[APPLIED] = json.dumps(told)
        self._rest.submit(job.graph.SerializeToString(), job.blobs)
        return str(job.graph.job_id)

    def _cancel(self, job_id: str) -> None:
        """End a job, and wait until it is over: its slots and sinks are free then."""
        client = RestJobClient(self._rest, job_id, sleep=self._sleep)
        client.cancel().result()
        with suppress(JobCancelledError):
            client.get_job_execution_result().result()

    def _wait_up(self, job: RestJobClient) -> None:
        """Wait until a job has completed a checkpoint, or is over.

        Raises:
            JobFailedError: it has failed.
            ClusterError: it was restarted before, or takes too long.
        """
        path = f"/jobs/{job.get_job_id()}"
        waited_s, ran_s, wait_s = 0.0, 0.0, 0.05
        while True:
            progress = job.progress()
            if progress.status.is_terminal_state():
                job.get_job_execution_result().result()  # raises an error if the job has failed
                return
            checkpoints = self._rest.get(f"{path}/checkpoints")["counts"]
            if checkpoints["completed"]:
                return
            if progress.restarts:
                last = progress.last_restarts[-1]
                cause = ClusterError("the job failed before its first checkpoint")
                cause.detail = last.traceback.rstrip() or last.cause
                raise cause
            if all(vertex.status in ("RUNNING", "FINISHED") for vertex in progress.vertices):
                if ran_s >= RUNS_BEFORE_CHECKPOINT_S and not checkpoints["in_progress"]:
                    if not self._takes_checkpoint(path):
                        return
                    ran_s = 0.0
                ran_s += wait_s
            if waited_s >= self._timeout_s:
                raise ClusterError(
                    f"the job did not come up within {self._timeout_s:g} s",
                    detail=progress.waiting or f"it is {progress.status.value}",
                    hint="--timeout gives it more time",
                )
            self._sleep(wait_s)
            waited_s += wait_s
            wait_s = min(wait_s * POLL_GROWTH, POLL_LAST_S)

    def _takes_checkpoint(self, path: str) -> bool:
        """Have a job begin a checkpoint; whether it takes any."""
        if self._rest.get(f"{path}/checkpoints/config")["interval"] == NO_INTERVAL_MS:
            return False
        with suppress(ClusterError):  # if the job has failed meanwhile, its own error counts
            begin(self._rest, f"{path}/checkpoints", {})
        return True
