"""Pure functions that explain why a YARN cluster has not started yet."""

from __future__ import annotations

import re

from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.resource_manager import ApplicationReport, Queue

_BRACKETS = re.compile(r"^\[[^\]]*\]\s*")


def reason(
    report: ApplicationReport | None, queue: Queue | None, spec: ClusterSpecification
) -> str:
    """Return a one-line explanation of why the JobManager is not up yet.

    Args:
        report: The application's report, or None if YARN has no record of it yet.
        queue: The application's queue, if known.
        spec: The requested resources.
    """
    if report is None or report.state in ("NEW", "NEW_SAVING", "SUBMITTED"):
        return "waiting for YARN to accept the application"
    if report.state == "RUNNING":
        return f"the JobManager is starting on {report.host.partition(':')[0] or 'its node'}"
    if report.host or "Launched" in report.diagnostics or report.containers:
        return "a node is fetching the JobManager's files"
    requested_mib = spec.job_manager_mib
    if queue is not None and queue.state != "RUNNING":
        return f"queue {queue.name} is {queue.state}"
    if queue is not None and queue.free_mib < requested_mib:
        return (
            f"queue {queue.name} is full: requested {requested_mib} MiB, {queue.free_mib} MiB free"
        )
    if "AM resource limit" in report.diagnostics or "am resource limit" in report.diagnostics:
        return (
            f"queue {report.queue} has no room for another JobManager: requested {requested_mib} "
            "MiB, but "
            "the queue's ApplicationMaster resource limit is reached"
        )
    diagnostics = first_line(report.diagnostics)
    return (
        f"YARN is looking for a node: {diagnostics}"
        if diagnostics
        else "YARN is looking for a node"
    )


def task_managers_reason(
    registered: int, report: ApplicationReport, queue: Queue | None, spec: ClusterSpecification
) -> str:
    """Return a one-line status message for a client that waits for TaskManagers.

    See `queue_limit_reason` for the case that the YARN queue is too small for the cluster.
    """
    text = f"{registered} of {spec.minimum_task_managers} TaskManagers have registered"
    starting = report.containers - 1 - registered  # subtract 1 for the JobManager's container
    if starting > 0:
        text += f", {starting} starting (a new node fetches the files first)"
    requested_mib = spec.task_manager_mib
    if queue is not None and queue.free_mib < requested_mib:
        text += f"; queue {queue.name} is full: "
        text += f"requested {requested_mib} MiB, {queue.free_mib} MiB free"
    return text


def queue_limit_reason(
    registered: int, report: ApplicationReport, queue: Queue | None, spec: ClusterSpecification
) -> str:
    """Return a message if the YARN queue is too small for all requested TaskManagers.

    Return "" if more TaskManagers may still start.

    Args:
        registered: The number of registered TaskManagers.
        report: The application's report.
        queue: The application's queue, if known.
        spec: The requested resources.
    """
    requested_mib = spec.job_manager_mib + spec.minimum_task_managers * spec.task_manager_mib
    if queue is None or not queue.limit_mib or requested_mib <= queue.limit_mib:
        return ""
    if queue.free_mib >= spec.task_manager_mib or report.containers != registered + 1:
        return ""  # more TaskManagers may still start; the + 1 is the JobManager's container
    return (
        f"the cluster needs {requested_mib} MiB, but queue {queue.name} has {queue.limit_mib} MiB "
        "at "
        "most"
    )


def first_line(diagnostics: str) -> str:
    """Return the first non-empty line of YARN's diagnostics, without timestamp or details."""
    lines = [
        _BRACKETS.sub("", line).partition(" Details :")[0].strip()
        for line in diagnostics.splitlines()
    ]
    return next((line for line in lines if line), "")[:200]


def describe_requested_memory(
    spec: ClusterSpecification, queue: Queue | None, queue_name: str
) -> str:
    """Describe the requested and the available memory, for a timeout error."""
    requested = f"requested {spec.job_manager_mib} MiB for the JobManager"
    if spec.minimum_task_managers:
        requested += (
            f" and {spec.minimum_task_managers} x {spec.task_manager_mib} MiB for TaskManagers"
        )
    if queue is None:
        return f"{requested}; there is no queue {queue_name}"
    return (
        f"{requested}; queue {queue.name} has {queue.free_mib} MiB free, {queue.used_mib} MiB used"
    )
