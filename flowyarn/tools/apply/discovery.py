"""Tagging of the jobs that `flow apply` submits, so that it can find them again later."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from flowyarn.client.latest_checkpoint import latest_snapshot_path
from flowyarn.client.rest_client import RestClient
from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn.tools.apply.manifest import JobSpec
from flowyarn.tools.apply.plan import Change, ObservedJob
from flowyarn.tools.apply.versions import Version
from flowyarn_engine.graph.job_file import APPLIED

if TYPE_CHECKING:
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
    from flowyarn_engine.graph.job_graph_pb2 import JobGraph


def discover_jobs(rest: RestClient, directory_name: str) -> Iterator[ObservedJob]:
    """Yield the cluster's jobs that `flow apply` started from one `jobs.yaml` manifest.

    Terminated jobs are included.

    Args:
        rest: The cluster's REST client.
        directory_name: The name of the manifest. Each job is tagged with it on submission.
    """
    for job in rest.get("/jobs/overview")["jobs"]:
        applied = job.get("applied")
        if not applied or applied["directory"] != directory_name:
            continue
        status, state_path = JobStatus(job["state"]), None
        if status.is_terminal_state():
            checkpoints = rest.get(f"/jobs/{job['jid']}/checkpoints")
            state_path = latest_snapshot_path(status, checkpoints["latest"])
            if status is not JobStatus.FINISHED and not checkpoints["counts"]["completed"]:
                # The job never completed a checkpoint, so its latest state is still the savepoint
                # or checkpoint that it was restored from.
                state_path = state_path or applied.get("begins_from")
        version = Version(**applied["version"])
        yield ObservedJob(
            applied["name"], job["jid"], version, status, job["start-time"], state_path
        )


def recorded_jobs(
    session: YarnCluster, manifest: str, specs: Iterable[JobSpec]
) -> Iterator[ObservedJob]:
    """For each job in `specs`, yield its last run if that was in another YARN application.

    A run that was lost with its application is skipped if it left no state, or if the job is
    configured to ignore lost runs.

    Raises:
        ClusterError: If one of the jobs is still running in another application.
    """
    from flowyarn.hadoop.job_records import JobRecords, current, latest_state

    records = JobRecords(session.base)
    for spec in specs:
        history = current(records.read(entry=f"{manifest}/{spec.name}"))
        if not history or history[-1].application_id == session.application_id:
            continue
        record = history[-1]
        is_lost = not record.status
        if is_lost and not session.resource_manager.has_ended(record.application_id):
            raise ClusterError(
                f"{spec.name} is already running in {record.application_id}",
                detail=f"job {record.job_id} belongs to a manifest named {manifest!r} too",
                hint=f"pass -yid {record.application_id}, or give each deployment its own `name`",
            )
        state = latest_state(record)
        is_ignored = Configuration(spec.configuration).get(options.LOST_JOB) == "ignore"
        if not is_lost or (state and not is_ignored):
            version = Version(**json.loads(record.applied)["version"])
            status = JobStatus[record.status or "FAILED"]
            started_ms = record.started_ms
            yield ObservedJob(
                spec.name, record.job_id, version, status, started_ms, state or None, is_lost
            )


def tag_job(graph: JobGraph, directory_name: str, spec: JobSpec, version: Version) -> None:
    """Tag a job graph with the name of its `jobs.yaml` manifest, its job name and its version."""
    tag = {"directory": directory_name, "name": spec.name, "version": asdict(version)}
    graph.configuration[APPLIED] = json.dumps(tag)


def describe(changes: list[Change]) -> list[str]:
    """Format the changes that `flow apply` plans as a table with one line per job."""
    rows = [("JOB", "ACTION", "WHY")]
    for change in changes:
        reason = change.reason
        if change.restore_path:
            reason += f", from {change.restore_path}"
        rows.append((change.name, change.action.value, reason))
    widths = [max(len(row[column]) for row in rows) for column in (0, 1)]
    return [f"{name:{widths[0]}}  {action:{widths[1]}}  {reason}" for name, action, reason in rows]
