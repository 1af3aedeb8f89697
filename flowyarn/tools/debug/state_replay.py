"""The modes of `flow debug` that use a job's checkpointed state.

`--operator` runs one operator on a record that the user supplies. `--replay` reprocesses the job's
input with sinks disabled.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from flowyarn.client.failed_calls import calls_of, fetch, fetch_program, find_job, find_local
from flowyarn.client.latest_checkpoint import NO_INTERVAL_MS, latest_snapshot_path
from flowyarn.client.operations import run_operation
from flowyarn.client.rest_client import RestClient
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError, FlowyarnError, ProgramError, StateError, UsageError
from flowyarn.io.filesystems import absolute
from flowyarn.system.text import printable
from flowyarn.tools.debug.failed_jobs import directory_of, is_path, names_cluster
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.rehearse.runner import RehearsalRunner, Version
from flowyarn.tools.targets import cluster_client
from flowyarn_engine.entrypoint.job_state import job_directory, last_checkpoint, stable_snapshot
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

#: The job options for `flow debug --replay`. The job restarts once after a failure. The second
#: attempt captures the failing function call, with the key's state as it was before that call.
_REPLAY: Final = {
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "1",
    "restart-strategy.fixed-delay.delay": "0 ms",
    "task.failed-calls.capture.enabled": "true",
    "task.dead-letter.max-records": "0",
}


class DebuggedJob:
    """A running or terminated job, with access to its program and its state.

    Args:
        job: The job's ID, name or checkpoint directory. None selects the most recently failed job.
        cluster: The cluster to search first, before the jobs that failed on this machine.
        yarn: The YARN options for locating the cluster.
        temporary: An empty directory that only the current user can access.

    Attributes:
        program: The directory of the job's program, or None if the program was not retained.

    Raises:
        FlowyarnError: If the job does not exist.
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
        # a terminated job's program exists only if a user function raised
        with suppress(ClusterError):
            self.program = fetch(rest, job_id, temporary / "job")

    def own_record(self, since: str | None, **fields: Any) -> str:
        """Return the source code of a dict with the fields of a `SingleRecordRequest`.

        Args:
            since: The savepoint or checkpoint to read state from. None selects the job's latest.
            fields: The request's fields other than `savepoint` and `copy`, which this method adds.

        Raises:
            FlowyarnError: If the job has no state.
        """
        path = since or self._latest_state_path(trigger_checkpoint=True)
        if not path:
            raise StateError(
                "cannot read the job's state because it has no checkpoint",
                hint="specify a savepoint with --fromSavepoint; a job that runs with "
                "execution.checkpointing.interval retains its last checkpoint when it fails",
            )
        return repr({**fields, "savepoint": absolute(path), "copy": str(self._temporary / "state")})

    def replay(self, version: Version, since: str | None, allowed: tuple[str, ...]) -> Path | None:
        """Reprocess the job's input with sinks disabled, to reproduce a user function's failure.

        The replay ends at the current end of the input, or when a function raises.

        Args:
            since: The savepoint or checkpoint to start from. None selects the job's latest.
            allowed: The hosts and programs that user functions may access.

        Returns:
            The directory with the recorded function calls that raised, or None if the replay
            succeeded.

        Raises:
            ProgramError: If the replay failed without recording such a call.
        """
        path = since or self._latest_state_path(trigger_checkpoint=False)
        savepoint, origin = "", "the beginning (the job has no checkpoint)"
        if path:
            savepoint, origin = stable_snapshot(path, self._temporary / "state")
        click.echo(printable(f"Replaying from {origin} with sinks disabled ..."))
        runs = self._temporary / "run"
        runner = RehearsalRunner(
            cluster=self._cluster,
            yarn=self._yarn,
            savepoint=savepoint,
            allowed=allowed,
            options=_REPLAY,
            run_dir=str(runs),
        )
        failure = runner.run(version, self._temporary / "replay").failure
        if failure is None:
            return None
        for calls in runs.glob("**/calls"):
            if calls_of(calls.parent):
                return calls.parent
        raise ProgramError("the replay failed", detail=failure)

    def _latest_state_path(self, *, trigger_checkpoint: bool) -> str | None:
        """Return the path of the job's latest state, falling back to its initial savepoint.

        Args:
            trigger_checkpoint: Whether to trigger a checkpoint if a running job has no recent one.
                That is the case if periodic checkpoints are disabled or none has completed yet.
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
            return latest_snapshot_path(self._status, latest) or graph.savepoint_path
        if trigger_checkpoint and self._status is JobStatus.RUNNING:
            interval_ms = self._rest.get(f"{checkpoints}/config")["interval"]
            if interval_ms == NO_INTERVAL_MS or not latest["completed"]:
                run_operation(self._rest, checkpoints, {})
                latest = self._rest.get(checkpoints)["latest"]
        last = latest_snapshot_path(self._status, {**latest, "savepoint": None})
        # Return the parent directory of the job's checkpoints rather than the latest checkpoint.
        # The running job may delete that checkpoint before it is read.
        return job_directory(last) if last else graph.savepoint_path
