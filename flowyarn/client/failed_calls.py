"""The failed calls of a job, with its program: from this machine, or from its cluster."""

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
    """The directory of a job that has run on this machine, or None.

    Args:
        job: its id or the beginning of one, or its name; None: whichever failed last.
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
    """Fetch those of a cluster's job into a directory, which is given back.

    Args:
        client: the cluster's.
        job: the job's id, the beginning of one, or its name.
        directory: it is empty, and this user's alone.

    Raises:
        UsageError: the cluster has no such job.
        ClusterError: no function of it has failed.
    """
    return unpack(client.post(f"/jobs/{find_job(client, job)}/failed-calls").body, directory)


def fetch_program(client: RestClient, job_id: str, directory: Path) -> Path:
    """Fetch the program of a job that runs into such a directory, which is given back.

    Raises:
        ClusterError: the job is over.
    """
    return unpack(client.post(f"/jobs/{job_id}/job-file").body, directory)


def find_job(client: RestClient, job: str) -> str:
    """The id of the cluster's last job of an id, the beginning of one, or a name.

    Raises:
        UsageError: the cluster has no such job.
    """
    jobs = client.get("/jobs/overview")["jobs"]
    same = [one for one in jobs if one["jid"].startswith(job.lower()) or one["name"] == job]
    if not same:
        raise UsageError(f"the cluster has no job {job}", hint="`flow list -a` shows the jobs")
    return str(max(same, key=lambda one: one["start-time"])["jid"])


def unpack(archive: bytes, directory: Path) -> Path:
    """Unpack what a cluster has kept of a job into a directory, which is given back.

    Raises:
        ClusterError: it is something else.
    """
    try:
        with zipfile.ZipFile(io.BytesIO(archive)) as files:
            files.extractall(directory)
    except zipfile.BadZipFile as error:
        raise ClusterError("the cluster's answer cannot be read", detail=str(error)) from error
    return directory


def calls_of(directory: Path) -> list[Path]:
    """The files of a job's calls, the last one first: those that it failed by, and put aside."""
    files = [path for name in ("calls", "put-aside") for path in directory.glob(f"{name}/*")]
    calls = [path for path in files if not path.name.startswith(".")]
    return sorted(calls, key=_time_of, reverse=True)


def _time_of(call: Path) -> int:
    """When the function was called (ms): the first thing that is said."""
    with open(call, "rb") as file:
        said = re.match(rb"{'at_ms': (\d+)", file.read(64))
    return int(said[1]) if said else 0
