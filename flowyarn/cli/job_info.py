"""What `flow info JOB` shows of a job that a cluster has."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

import click

from flowyarn.cli.list_jobs import moment, news_of, print_diagnosis
from flowyarn.system.text import printable
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client, whole_id

#: The number of different errors that are shown; the web page has more.
_ERRORS_MAX: Final = 3


def show_job(job_id: str, cluster: ClusterOptions, yarn: YarnOptions, *, as_json: bool) -> None:
    """Print how a job is: its tasks, what is wrong with it, its last errors, how it can go on.

    Args:
        job_id: a job's id, or the beginning of one.
        cluster, yarn: the cluster that has it.
        as_json: print what the REST API says of the job.

    Raises:
        UsageError: no job has that id, or several have.
    """
    client = cluster_client(cluster, yarn)
    path = f"/jobs/{whole_id(client, job_id)}"
    job = client.get(path)
    if as_json:
        click.echo(json.dumps(job, indent=2))
        return
    summaries = client.get("/jobs/overview")["jobs"]
    lines = [
        f"{job['name']} ({job['jid']})",
        f"{job['state']}, started {moment(job['start-time'])}",
        *filter(None, [news_of(summary) for summary in summaries if summary["jid"] == job["jid"]]),
        *([f"waits for: {job['waiting']}"] if job["waiting"] else ()),
    ]
    click.echo(printable("\n    ".join(lines), lines=True))
    print_diagnosis(job)
    click.echo("\n" + _table(job["vertices"]))
    failures = client.get(f"{path}/exceptions")["exceptionHistory"]["entries"]
    times = Counter(failure["stacktrace"] for failure in failures)
    for stack_trace, count in [*times.items()][:_ERRORS_MAX]:
        last = next(failure for failure in failures if failure["stacktrace"] == stack_trace)
        task = f" in {last['taskName']}" if last.get("taskName") else ""
        often = f", {count} times" if count > 1 else ""
        click.echo(f"\n{moment(last['timestamp'])}{printable(task)}{often}")
        click.echo(printable(stack_trace.rstrip(), lines=True))
    if job["state"] in ("FAILED", "SUSPENDED"):
        checkpoint = client.get(f"{path}/checkpoints").get("latest", {}).get("completed")
        if checkpoint and checkpoint.get("external_path") and not checkpoint.get("discarded"):
            command = f"flow run -s {checkpoint['external_path']} ..."
            click.echo(printable(f"\nIt can go on from its last checkpoint:\n    {command}"))


def _table(vertices: Iterable[Mapping[str, Any]]) -> str:
    """The job's vertices, a line each."""
    lines = [f"{'tasks':>11} {'records in':>14} {'out':>14} {'busy':>6} {'held up':>8}  vertex"]
    for vertex in vertices:
        running = vertex["tasks"].get("RUNNING", 0)
        tasks = f"{running}/{vertex['parallelism']}" if running else vertex["status"]
        metrics = vertex["metrics"]
        lines.append(
            f"{tasks:>11} {metrics['read-records']:>14,} {metrics['write-records']:>14,}"
            f" {vertex['busy-max']:>6.0%} {vertex['back-pressured-max']:>8.0%}"
            f"  {printable(vertex['name'])}"
        )
    return "\n".join(lines)
