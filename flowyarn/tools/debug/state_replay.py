"""What `flow debug` does with the state of a job: gives it a record of one's own, or replays."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from flowyarn.client.failed_calls import calls_of, fetch, fetch_program, find_job, find_local
from flowyarn.client.latest_checkpoint import NO_INTERVAL_MS, kept_state
from flowyarn.client.operations import carry_out
from flowyarn.client.rest_client import RestClient
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError, FlowyarnError, ProgramError, StateError, UsageError
from flowyarn.io.filesystems import absolute
from flowyarn.system.text import printable
from flowyarn.tools.debug.failed_jobs import directory_of, is_path, names_cluster
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.rehearse.runner import RehearsalRunner, Version
from flowyarn.tools.targets import cluster_client
from flowyarn_engine.entrypoint.job_state import job_directory, last_checkpoint, steady
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

#: Options of a replay. The second attempt has the state of a key as it was before the call.
_REPLAY: Final = {
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "1",
    "restart-strategy.fixed-delay.delay": "0 ms",
    "task.failed-calls.capture.enabled": "true",
    "task.dead-letter.max-records": "0",
}


class DebuggedJob:
    """A job that runs or has ended, with its program and its state.

    Args:
        job: its id or name, or the directory of its checkpoints; None: the one that failed last.
        cluster, yarn: where it is looked for, before it is among those that failed on this machine.
        temporary: an empty directory of this user's alone.

    Attributes:
        program: the directory of its program; None: that is not kept.

    Raises:
        FlowyarnError: there is no such job.
    """

    def __init__(
        self, job: str | None, cluster: ClusterOptions, yarn: YarnOptions, temporary: Path
    ) -> None:
        self._job, self._cluster, self._yarn, self._temporary = job, cluster, yarn, temporary
        self._rest: RestClient | None = None
        self.program: Path | None = None
        if job is None or is_path(job):
            self.program = directory_of(job, cluster, yarn, temporary)
            return
        try:
            rest = cluster_client(cluster, yarn)
            job_id = find_job(rest, job)
        except FlowyarnError as error:
            is_here = not names_cluster(cluster, yarn) and find_local(job) is not None
            if isinstance(error, UsageError) and not is_here:
                raise
            self.program = directory_of(job, cluster, yarn, temporary)
            return
        self._rest, self._path = rest, f"/jobs/{job_id}"
        self._status = JobStatus(rest.get(self._path)["state"])
        if not self._status.is_terminal_state():
            self.program = fetch_program(rest, job_id, temporary / "job")
            return
        with suppress(ClusterError):  # the program of an ended job is kept if a function failed
            self.program = fetch(rest, job_id, temporary / "job")

    def own_record(self, since: str | None, **given: Any) -> str:
        """A `flowyarn.tools.debug.single_record.Given` with the job's state, as the text of a
        literal.

        Args:
            since: the savepoint or checkpoint; None: the job's newest.
            given: its other fields.

        Raises:
            FlowyarnError: the job has no state.
        """
        path = since or self._newest(of_now=True)
        if not path:
            raise StateError(
                "the job has no checkpoint, so its state is not known",
                hint="--fromSavepoint names a savepoint; a job that runs with "
                "execution.checkpointing.interval leaves its last checkpoint when it fails",
            )
        return repr({**given, "savepoint": absolute(path), "copy": str(self._temporary / "state")})

    def replay(self, version: Version, since: str | None, allowed: tuple[str, ...]) -> Path | None:
        """Run a version to where the input ends now, muted, until a function fails.

        Args:
            since: the savepoint or checkpoint to begin with; None: the job's newest.
            allowed: the hosts and programs that functions may reach.

        Returns:
            The directory with the failed calls; None: it went well.

        Raises:
            ProgramError: it has failed, but by no function's call.
        """
        path = since or self._newest(of_now=False)
        savepoint, told = "", "the beginning, for the job has no checkpoint"
        if path:
            savepoint, told = steady(path, self._temporary / "state")
        click.echo(printable(f"Everything since {told}, muted ..."))
        runs = self._temporary / "run"
        trials = RehearsalRunner(
            cluster=self._cluster,
            yarn=self._yarn,
            savepoint=savepoint,
            allowed=allowed,
            options=_REPLAY,
            run_dir=str(runs),
        )
        failure = trials.run(version, self._temporary / "replay").failure
        if failure is None:
            return None
        for calls in runs.glob("**/calls"):
            if calls_of(calls.parent):
                return calls.parent
        raise ProgramError("the replay fails", detail=failure)

    def _newest(self, *, of_now: bool) -> str | None:
        """Where the job's newest state is; at worst that which it began with.

        Args:
            of_now: a running job that takes no checkpoints by itself is asked for one.
        """
        if self._job is not None and is_path(self._job):
            return self._job
        graph = JobGraph()
        if self.program is not None:
            graph.ParseFromString((self.program / "job_graph").read_bytes())
        if self._rest is None:
            return last_checkpoint(graph) or graph.savepoint_path
        checkpoints = f"{self._path}/checkpoints"
        latest = self._rest.get(checkpoints)["latest"]
        if self._status.is_terminal_state():
            return kept_state(self._status, latest) or graph.savepoint_path
        if of_now and self._status is JobStatus.RUNNING:
            interval_ms = self._rest.get(f"{checkpoints}/config")["interval"]
            if interval_ms == NO_INTERVAL_MS or not latest["completed"]:
                carry_out(self._rest, checkpoints, {})
                latest = self._rest.get(checkpoints)["latest"]
        last = kept_state(self._status, {**latest, "savepoint": None})
        # The job's directory is named, since the checkpoint may be deleted before it is read.
        return job_directory(last) if last else graph.savepoint_path
