"""`flow list`: the jobs of a cluster, in Flink's words."""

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


@click.command("list", cls=FlowCommand)
@click.option("-r", "--running", is_flag=True, help="Only jobs that run or are restarted.")
@click.option("-s", "--scheduled", is_flag=True, help="Only jobs that wait to run.")
@click.option("-a", "--all", "everything", is_flag=True, help="Jobs that have ended, too.")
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
    """Shows the jobs of a cluster.

    Without -r, -s or -a: those that run and those that are scheduled.
    """
    archived = _archived(cluster.properties, cluster.config_dir) if everything else {}
    if not (running or scheduled):
        running = scheduled = True
    try:
        client = cluster_client(cluster, yarn)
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
        jobs = []  # clusters of archived jobs have ended, and there may be no other
    jobs += [archived[one] for one in archived.keys() - {job["jid"] for job in jobs}]
    terminated = [job for job in jobs if job["state"] in _TERMINATED]
    waiting = [job for job in jobs if job["state"] in _SCHEDULED]
    active = [job for job in jobs if job not in terminated and job not in waiting]
    if as_json:
        wanted = [
            *(active if running else ()),
            *(waiting if scheduled else ()),
            *(terminated if everything else ()),
        ]
        click.echo(json.dumps([_plain(job) for job in wanted], indent=2))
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
    """What clusters that are gone have left of their jobs, by id, if it is said where."""
    from flowyarn.config import options
    from flowyarn.config.file import load_configuration

    configuration = load_configuration(config_dir, properties).to_dict()
    if not {options.HISTORY_DIRECTORIES.key, options.ARCHIVE_DIRECTORY.key} & configuration.keys():
        return {}
    from flowyarn_engine.entrypoint.archived_jobs import archived_overviews

    return archived_overviews(configuration)


def _print(title: str, jobs: Iterable[Mapping[str, Any]], what: str) -> None:
    ordered = sorted(jobs, key=lambda job: (job["start-time"], job["jid"]))
    if not ordered:
        click.echo(f"No {what} jobs.")
        return
    click.echo(title)
    for job in ordered:
        started = moment(job["start-time"])
        click.echo(printable(f"{started} : {job['jid']} : {job['name']} ({job['state']})"))
        if news := news_of(job):
            click.echo(printable(f"    {news}"))
        print_diagnosis(job)
    click.echo(_DASHES)


def moment(at_ms: int) -> str:
    """A point in time as Flink's commands write it, by this machine's clock."""
    return datetime.fromtimestamp(at_ms / 1000).strftime("%d.%m.%Y %H:%M:%S")


def print_diagnosis(job: Mapping[str, Any]) -> None:
    """Print what is wrong with a job, and what helps."""
    for finding in job.get("diagnosis", ()):
        told = f"    ! {finding['sentence']}\n      {finding['advice']}"
        click.echo(printable(told, lines=True))


def news_of(job: Mapping[str, Any]) -> str:
    """The job's last checkpoint and its restarts, if there are any."""
    news = []
    if checkpoint := job.get("checkpoint"):
        since_ms = job["start-time"] + job["duration"] - checkpoint["timestamp"]
        age = "" if job["state"] in _TERMINATED else f", {_rounded(since_ms)} ago"
        news.append(f"checkpoint {checkpoint['id']}{age}")
    if restarts := job.get("restarts"):
        news.append("restarted once" if restarts == 1 else f"restarted {restarts} times")
    if rescaled := job.get("rescaled"):
        news.append(rescaled)
    return "; ".join(news)


def _rounded(duration_ms: int) -> str:
    """A duration in its largest unit: "42 s", "5 min"."""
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
        "diagnosis": job.get("diagnosis", []),
    }
