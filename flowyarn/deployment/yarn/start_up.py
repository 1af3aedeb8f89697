"""Waiting until a cluster is up, with the reason for the wait on one line."""

from __future__ import annotations

import time

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.failure_logs import last_words
from flowyarn.deployment.yarn.resource_manager import ApplicationReport
from flowyarn.deployment.yarn.startup_diagnosis import (
    asked_and_free,
    beyond_queue,
    first_line,
    reason,
    task_managers_reason,
)
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import ClusterError, FlowyarnError, NoResourceError
from flowyarn.hadoop.application_directory import JobManagerAddress

#: How often YARN is asked while a cluster starts (s).
POLL_S = 0.2


class StartUp:
    """The wait for one cluster; its limit is `yarn.deployment.timeout`, for all of it together.

    Args:
        cluster: what is waited for.
        configuration: the effective one of the client.
        wanted: what was asked for.
        line: shows the reason.
    """

    def __init__(
        self,
        cluster: YarnCluster,
        configuration: Configuration,
        wanted: ClusterSpecification,
        line: StatusLine,
    ) -> None:
        self._cluster = cluster
        self._wanted = wanted
        self._line = line
        self._limit = configuration.get(options.YARN_DEPLOYMENT_TIMEOUT)
        self._deadline_s = time.monotonic() + self._limit.to_seconds()

    def wait_for_job_manager(self) -> JobManagerAddress:
        """Until the JobManager is up; where it is.

        Raises:
            NoResourceError: not in time.
            ClusterError: the application ended.
        """
        while True:
            report = self._cluster.report()
            if report is not None and report.ended:
                raise _failed(report, self._cluster.hadoop.user)
            if report is not None and report.state == "RUNNING":
                address = self._cluster.directory.read_address()
                if address is not None:
                    return address
            waits = report is not None and report.state == "ACCEPTED"
            queue = self._cluster.resource_manager.queue(report.queue) if report and waits else None
            why = reason(report, queue, self._wanted)
            self._say(why)
            if time.monotonic() > self._deadline_s:
                raise self._too_late(why, report)
            time.sleep(POLL_S)

    def wait_for_task_managers(self) -> str:
        """Until the TaskManagers that were asked for are there.

        Returns:
            Why they are not, where the time or the queue was too small; else nothing.

        Raises:
            ClusterError: the cluster is gone.
        """
        rest = self._cluster.rest()
        wanted = self._wanted.minimum_task_managers
        while (there := int(rest.get("/overview")["taskmanagers"])) < wanted:
            report = self._cluster.running()
            queue = self._cluster.resource_manager.queue(report.queue)
            why = task_managers_reason(there, report, queue, self._wanted)
            self._say(why)
            if never := beyond_queue(there, report, queue, self._wanted):
                return f"{why}; {never}"
            if time.monotonic() > self._deadline_s:
                return why
            time.sleep(POLL_S)
        return ""

    def _say(self, why: str) -> None:
        self._line.say(f"{self._cluster.application_id}: {why}")

    def _too_late(self, why: str, report: ApplicationReport | None) -> FlowyarnError:
        name = report.queue if report is not None else ""
        queue = self._cluster.resource_manager.queue(name) if name else None
        return NoResourceError(
            f"{self._cluster.application_id} did not come up within {self._limit}: {why}",
            detail=asked_and_free(self._wanted, queue, name),
            hint="ask for less (-jm, -tm, -n), use another queue (-qu), or wait longer: "
            f"-D {options.YARN_DEPLOYMENT_TIMEOUT.key}=30min",
        )


def _failed(report: ApplicationReport, user: str) -> ClusterError:
    """The error of an application that ended before its JobManager was up."""
    if report.state == "KILLED":
        return ClusterError(
            f"{report.application_id} was killed while it was waited for",
            detail=first_line(report.diagnostics) or None,
        )
    said = last_words(user, report)
    return ClusterError(
        f"{report.application_id} ended before its JobManager was up",
        detail="\n".join(filter(None, (report.diagnostics, said))) or None,
        hint=f"`flow logs -yid {report.application_id}` shows its logs",
    )
