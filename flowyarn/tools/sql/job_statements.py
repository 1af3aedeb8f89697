"""The SHOW JOBS and STOP JOB statements, shared by the SQL shell and the SQL gateway."""

from __future__ import annotations

import datetime

from flowyarn.client.operations import run_operation
from flowyarn.client.rest_client import RestClient
from flowyarn.common.job_id import JobID
from flowyarn.table import TableResult
from flowyarn.table.sql.nodes import StopJob

#: The columns of SHOW JOBS.
JOB_COLUMNS = ("job id", "job name", "status", "start time")


def show_jobs(cluster: RestClient) -> TableResult:
    """Return the cluster's jobs in the format of Flink's SQL client."""
    rows = []
    for job in cluster.get("/jobs/overview")["jobs"]:
        start = datetime.datetime.fromtimestamp(job["start-time"] / 1000)
        rows.append([job["jid"], job["name"], job["state"], f"{start:%Y-%m-%dT%H:%M:%S}"])
    return TableResult.of_strings(JOB_COLUMNS, rows)


def stop_job(cluster: RestClient, node: StopJob, directory: str | None) -> TableResult:
    """Cancel a job, or stop it with a savepoint if the statement requests that.

    Args:
        cluster: The client for the cluster that runs the job.
        node: The parsed statement.
        directory: The target directory for the savepoint. None uses the job's configured directory.
    """
    path = f"/jobs/{JobID(node.job_id)}"
    if not node.with_savepoint:
        cluster.patch(f"{path}?mode=cancel")
        return TableResult()
    body = {"targetDirectory": directory, "drain": node.with_drain}
    done = run_operation(cluster, f"{path}/stop", body, f"{path}/savepoints")
    return TableResult.of_strings(["savepoint path"], [[done["location"]]])
