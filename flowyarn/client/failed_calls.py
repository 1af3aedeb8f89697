"""Retrieval of a job's failed calls and program from this machine or from a cluster.

A failed call is the recorded input of a user function that raised. `flow debug` replays it.
"""

from __future__ import annotations

import io
import re
import zipfile
from pathlib import Path

from flowyarn.client.rest_client import RestClient
from flowyarn.errors import ClusterError, UsageError
from flowyarn.system.run_directory import failed_calls_directory
from flowyarn_engine.graph.job_graph_pb2 import JobGraph


def find_local(job: str | None) -> Path | None:
    """Return the directory with the failed calls of a job that ran on this machine.

    A failed call is the recorded input of a user function that raised. Return None if no job
    matches.

    Args:
        job: A job ID, ID prefix or name. None selects the job that failed most recently.
    """
    try:
        directories = [
            path for path in failed_calls_directory(make=False).iterdir() if not path.suffix
        ]
    except FileNotFoundError:
        return None
    newest_first = sorted(directories, key=lambda path: path.stat().st_mtime, reverse=True)
    for directory in newest_first:
        if job is None or directory.name.startswith(job.lower()) or _name_of(directory) == job:
            return directory
    return None


def _name_of(directory: Path) -> str:
    return JobGraph.FromString((directory / "job_graph").read_bytes()).name


def fetch(client: RestClient, job: str, directory: Path) -> Path:
    """Download a job's failed calls into `directory` and return that directory.

    A failed call is the recorded input of a user function that raised.

    Args:
        client: The cluster's REST client.
        job: A job ID, ID prefix or name.
        directory: An empty directory that is private to this user.

    Raises:
        UsageError: If the cluster has no such job.
        ClusterError: If the job has no failed calls.
    """
    return unpack(client.post(f"/jobs/{find_job(client, job)}/failed-calls").body, directory)


def fetch_program(client: RestClient, job_id: str, directory: Path) -> Path:
    """Download a running job's program into `directory` and return that directory.

    Raises:
        ClusterError: If the job has terminated.
    """
    return unpack(client.post(f"/jobs/{job_id}/job-file").body, directory)


def find_job(client: RestClient, job: str) -> str:
    """Return the ID of the most recent job that matches an ID, ID prefix or name.

    Raises:
        UsageError: If the cluster has no such job.
    """
    jobs = client.get("/jobs/overview")["jobs"]
    matches = [
        overview
        for overview in jobs
        if overview["jid"].startswith(job.lower()) or overview["name"] == job
    ]
    if not matches:
        raise UsageError(f"the cluster has no job {job}", hint="`flow list -a` shows the jobs")
    return str(max(matches, key=lambda overview: overview["start-time"])["jid"])


def unpack(archive: bytes, directory: Path) -> Path:
    """Extract a job archive from the cluster into `directory` and return that directory.

    Raises:
        ClusterError: If `archive` is not a valid zip file.
    """
    try:
        with zipfile.ZipFile(io.BytesIO(archive)) as files:
            files.extractall(directory)
    except zipfile.BadZipFile as error:
        raise ClusterError("cannot read the cluster's response", detail=str(error)) from error
    return directory


def calls_of(directory: Path) -> list[Path]:
    """Return the files that record a job's failed user function calls, newest first.

    The list includes both calls that failed their task and calls whose records were dead-lettered.
    """
    files = [
        path for name in ("calls", "dead-lettered-calls") for path in directory.glob(f"{name}/*")
    ]
    calls = [path for path in files if not path.name.startswith(".")]
    return sorted(calls, key=_time_of, reverse=True)


def _time_of(call: Path) -> int:
    """Return the timestamp of a recorded user function call, in milliseconds.

    Only the start of the file `call` is read, because the timestamp is its first field.
    """
    with open(call, "rb") as file:
        match = re.match(rb"{'at_ms': (\d+)", file.read(64))
    return int(match[1]) if match else 0
