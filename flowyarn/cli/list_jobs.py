"""`flow list`: list the jobs of a cluster in Flink's output format."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

import click

from flowyarn.cli.options import FlowCommand, cluster_options, json_option
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import ClusterError
from flowyarn.system.text import printable
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client

_SCHEDULED = ("CREATED", "INITIALIZING")
_TERMINATED = ("FINISHED", "FAILED", "CANCELED", "SUSPENDED")
_DASHES = "-" * 62


@click.command(
    "list",
    cls=FlowCommand,
    examples={
        "List the running and scheduled jobs": "flow list",
        "List all jobs of a remote cluster as JSON": (
            "flow list -a --json -m jobmanager.example.com:8081"
        ),
    },
)
@click.option("-r", "--running", is_flag=True, help="Show only running and restarting jobs.")
@click.option("-s", "--scheduled", is_flag=True, help="Show only scheduled jobs.")
@click.option("-a", "--all", "everything", is_flag=True, help="Also show terminated jobs.")
@json_option
@cluster_options
@application_options
def list_jobs(
    running: bool,
    scheduled: bool,
    everything: bool,
    as_json: bool,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> None:
    """Lists the jobs of a cluster.

    Without -r, -s or -a, the command lists running and scheduled jobs.
    """
    archived = _archived(cluster.properties, cluster.config_dir) if everything else {}
    if not (running or scheduled):
        running = scheduled = True
    try:
        client = cluster_client(cluster, yarn, read_only=True)
        if not as_json:
            click.echo("Waiting for response...")
        overview = client.get("/jobs/overview")
        jobs = overview["jobs"]
        if not as_json and (restarts := overview.get("jobmanager-restarts")):
            times = "once" if restarts == 1 else f"{restarts} times"
            click.echo(f"The JobManager was restarted {times}; `flow logs` shows why.")
    except ClusterError:
        if not archived:
            raise
        jobs = []  # archived jobs outlive their clusters, so no cluster needs to be running
    jobs += [archived[job_id] for job_id in archived.keys() - {job["jid"] for job in jobs}]
    terminated = [job for job in jobs if job["state"] in _TERMINATED]
    waiting = [job for job in jobs if job["state"] in _SCHEDULED]
    active = [job for job in jobs if job not in terminated and job not in waiting]
    if as_json:
        selected = [
            *(active if running else ()),
            *(waiting if scheduled else ()),
            *(terminated if everything else ()),
        ]
        click.echo(json.dumps([_plain(job) for job in selected], indent=2))
        return
    if running:
        _print("------------------ Running/Restarting Jobs -------------------", active, "running")
    if scheduled:
        _print(
            "----------------------- Scheduled Jobs -----------------------", waiting, "scheduled"
        )
    if everything:
        _print(
            "---------------------- Terminated Jobs -----------------------",
            terminated,
            "terminated",
        )


def _archived(properties: Mapping[str, str], config_dir: str | None) -> dict[str, Any]:
    """Return the overviews of archived jobs by ID, if an archive directory is configured."""
    from flowyarn.config import options
    from flowyarn.config.file import load_configuration

    configuration = load_configuration(config_dir, properties).to_dict()
    if not {options.HISTORY_DIRECTORIES.key, options.ARCHIVE_DIRECTORY.key} & configuration.keys():
        return {}
    from flowyarn_engine.entrypoint.archived_jobs import archived_overviews

    return archived_overviews(configuration)


def _print(title: str, jobs: Iterable[Mapping[str, Any]], category: str) -> None:
    ordered = sorted(jobs, key=lambda job: (job["start-time"], job["jid"]))
    if not ordered:
        click.echo(f"No {category} jobs.")
        return
    click.echo(title)
    for job in ordered:
        started = format_timestamp(job["start-time"])
        click.echo(printable(f"{started} : {job['jid']} : {job['name']} ({job['state']})"))
        if summary := activity_summary(job):
            click.echo(printable(f"    {summary}"))
        for line in waiting_lines(job):
            click.echo(printable(f"    {line}"))
        print_diagnosis(job)
    click.echo(_DASHES)


def format_timestamp(at_ms: int) -> str:
    """Format a timestamp in local time, as Flink's CLI does."""
    return datetime.fromtimestamp(at_ms / 1000).strftime("%d.%m.%Y %H:%M:%S")


def print_diagnosis(job: Mapping[str, Any]) -> None:
    """Print the problems diagnosed for a job, each with advice."""
    for finding in job.get("diagnosis", ()):
        message = f"    ! {finding['sentence']}\n      {finding['advice']}"
        click.echo(printable(message, lines=True))


def waiting_lines(job: Mapping[str, Any]) -> list[str]:
    """Describe the slots that a job waits for and the start of the wait, if it is waiting."""
    if not job.get("waiting"):
        return []
    lines = [f"waiting for: {job['waiting']}"]
    if (since_ms := job.get("waiting-since")) is not None:  # a cluster of 0.1.0 omits the field
        age = _rounded(job["start-time"] + job["duration"] - since_ms)
        lines.append(f"waiting since: {format_timestamp(since_ms)} ({age})")
    return lines


def activity_summary(job: Mapping[str, Any]) -> str:
    """Summarize the job's latest checkpoint, restarts and rescaling, if any."""
    parts = []
    if checkpoint := job.get("checkpoint"):
        since_ms = job["start-time"] + job["duration"] - checkpoint["timestamp"]
        age = "" if job["state"] in _TERMINATED else f", {_rounded(since_ms)} ago"
        parts.append(f"checkpoint {checkpoint['id']}{age}")
    if restarts := job.get("restarts"):
        parts.append("restarted once" if restarts == 1 else f"restarted {restarts} times")
    if rescaled := job.get("rescaled"):
        parts.append(rescaled)
    return "; ".join(parts)


def _rounded(duration_ms: int) -> str:
    """Format a duration in its largest unit, such as "42 s" or "5 min"."""
    seconds = max(duration_ms, 0) // 1000
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def _plain(job: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "id": job["jid"],
        "name": job["name"],
        "state": job["state"],
        "start-time": job["start-time"],
        "duration": job["duration"],
        "tasks": job.get("tasks", {}),
        "restarts": job.get("restarts", 0),
        "rescaled": job.get("rescaled", ""),
        "checkpoint": job.get("checkpoint"),
        "waiting": job.get("waiting", ""),
        "waiting-since": job.get("waiting-since", -1),
        "diagnosis": job.get("diagnosis", []),
    }
