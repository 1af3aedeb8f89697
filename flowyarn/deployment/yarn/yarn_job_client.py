"""The job client for YARN.

The client follows its job across JobManager restarts. It can also read the job's result after the
YARN application has ended.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from flowyarn.client.job_client import RestJobClient
from flowyarn.client.operations import POLL_LAST_S
from flowyarn.client.rest_client import RestClient
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_status import JobStatus
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import (
    ClusterError,
    ClusterUnreachableError,
    FlowyarnError,
    JobNotFoundError,
)

T = TypeVar("T")

#: How long to retry an unreachable JobManager while YARN reports the application as running, in
#: seconds. A new application attempt takes about ten seconds to start.
LOST_LIMIT_S = 120.0


class YarnJobClient(RestJobClient):
    """A `JobClient` that follows its job across JobManager restarts on YARN.

    Args:
        cluster: The cluster that runs the job.
        rest: A client for the current JobManager's REST API.
        job_id: The job ID, as 32 hex digits.
    """

    def __init__(
        self,
        cluster: YarnCluster,
        rest: RestClient,
        job_id: str,
        *,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(rest, job_id, sleep=sleep)
        self._cluster = cluster

    @property
    def options(self) -> str:
        return f"-yid {self._cluster.application_id}"

    def _status(self) -> JobStatus:
        try:
            return super()._status()
        except (ClusterUnreachableError, JobNotFoundError):
            result = self._cluster.result(str(self._job_id))
            if result is None:
                raise
            return JobStatus[result.status]

    def _wait_for_result(self) -> JobExecutionResult:
        try:
            return super()._wait_for_result()
        except (ClusterError, JobNotFoundError) as error:
            # The application may have shut down when its job ended, so the JobManager no longer
            # responds. Read the job's stored result from the cluster's file system instead.
            result = self._cluster.result(str(self._job_id))
            if result is None:
                raise self._explained(error) from error
            return self._result(result.result)

    def _with_retry(self, request: Callable[[], T]) -> T:
        """Retry a request while the application runs, because a new JobManager may start."""
        waited = 0.0
        while True:
            started_s = time.monotonic()
            try:
                return request()
            except ClusterUnreachableError as error:
                if waited >= LOST_LIMIT_S:
                    raise self._lost(error) from error
                self._follow(error)
            self._sleep(POLL_LAST_S)
            waited += POLL_LAST_S + time.monotonic() - started_s

    def _follow(self, error: ClusterUnreachableError) -> None:
        """Point the REST client at the current JobManager.

        Raises:
            ClusterUnreachableError: If the application has ended.
        """
        try:
            report = self._cluster.report()
            ended = report is None or report.ended
            address = None if ended else self._cluster.directory.read_address()
        except FlowyarnError:
            return  # YARN is also unavailable; the caller decides how long to wait
        if ended:
            raise error
        if address is not None:
            self._rest.url = address.rest

    def _explained(self, error: FlowyarnError) -> FlowyarnError:
        """Return an "application has ended" or other YARN error that explains `error`.

        Return `error` itself if the application is still running or YARN is unreachable.
        """
        try:
            self._cluster.running()
        except ClusterUnreachableError:
            pass
        except ClusterError as cluster_error:
            return cluster_error
        return error
