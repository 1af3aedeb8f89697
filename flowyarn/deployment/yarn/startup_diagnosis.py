"""Why a cluster on YARN is not up yet: decided here, and nothing else done."""

from __future__ import annotations

import re

from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.resource_manager import ApplicationReport, Queue

_BRACKETS = re.compile(r"^\[[^\]]*\]\s*")


def reason(
    report: ApplicationReport | None, queue: Queue | None, wanted: ClusterSpecification
) -> str:
    """Why the JobManager is not up yet, in one line.

    Args:
        report: what YARN says of the application; None before it knows it.
        queue: the application's, where that is known.
        wanted: what was asked for.
    """
    if report is None or report.state in ("NEW", "NEW_SAVING", "SUBMITTED"):
        return "YARN is taking the application in"
    if report.state == "RUNNING":
        return f"the JobManager is starting on {report.host.partition(':')[0] or 'its node'}"
    if report.host or "Launched" in report.diagnostics or report.containers:
        return "a node is fetching the JobManager's files"
    asked = wanted.job_manager_mib
    if queue is not None and queue.state != "RUNNING":
        return f"queue {queue.name} is {queue.state}"
    if queue is not None and queue.free_mib < asked:
        return f"queue {queue.name} is full: asked {asked} MiB, {queue.free_mib} MiB free"
    if "AM resource limit" in report.diagnostics or "am resource limit" in report.diagnostics:
        return (
            f"queue {report.queue} has no room for another JobManager: asked {asked} MiB, and the "
            "share of a queue that ApplicationMasters may have is used up"
        )
    said = first_line(report.diagnostics)
    return f"YARN looks for a node: {said}" if said else "YARN looks for a node"


def task_managers_reason(
    there: int, report: ApplicationReport, queue: Queue | None, wanted: ClusterSpecification
) -> str:
    """Why not all TaskManagers that were asked for are there yet, in one line; see beyond_queue."""
    text = f"{there} of {wanted.minimum_task_managers} TaskManagers are there"
    starting = report.containers - 1 - there  # the JobManager has a container, too
    if starting > 0:
        text += f", {starting} starting (a new node fetches the files first)"
    asked = wanted.task_manager_mib
    if queue is not None and queue.free_mib < asked:
        text += f"; queue {queue.name} is full: asked {asked} MiB, {queue.free_mib} MiB free"
    return text


def beyond_queue(
    there: int, report: ApplicationReport, queue: Queue | None, wanted: ClusterSpecification
) -> str:
    """Why no more TaskManagers will come, however long one waits; empty while some may.

    Args:
        there: how many have registered.
        report: what YARN says of the application.
        queue: the application's, where that is known.
        wanted: what was asked for.
    """
    asked = wanted.job_manager_mib + wanted.minimum_task_managers * wanted.task_manager_mib
    if queue is None or not queue.limit_mib or asked <= queue.limit_mib:
        return ""
    if queue.free_mib >= wanted.task_manager_mib or report.containers != there + 1:
        return ""  # some containers are still starting (one belongs to the JobManager)
    return f"all of them need {asked} MiB, and queue {queue.name} has {queue.limit_mib} MiB at most"


def first_line(diagnostics: str) -> str:
    """The telling line of YARN's diagnostics, without its time stamps."""
    lines = [
        _BRACKETS.sub("", line).partition(" Details :")[0].strip()
        for line in diagnostics.splitlines()
    ]
    return next((line for line in lines if line), "")[:200]


def asked_and_free(wanted: ClusterSpecification, queue: Queue | None, queue_name: str) -> str:
    """What was asked for and what there is, for who gives up."""
    asked = f"asked {wanted.job_manager_mib} MiB for the JobManager"
    if wanted.minimum_task_managers:
        asked += (
            f" and {wanted.minimum_task_managers} x {wanted.task_manager_mib} MiB for TaskManagers"
        )
    if queue is None:
        return f"{asked}; there is no queue {queue_name}"
    return f"{asked}; queue {queue.name} has {queue.free_mib} MiB free, {queue.used_mib} MiB used"
