"""A job on YARN: it may outlive its JobManager, and its result outlives its application."""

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

#: If a JobManager does not answer although YARN says that it runs, the client gives up after this
#: long (s). The next attempt of an application needs some ten seconds.
LOST_LIMIT_S = 120.0


class YarnJobClient(RestJobClient):
    """See JobClient.

    Args:
        cluster: the application.
        rest: its REST server, now.
        job_id: 32 hex digits.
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
            # The application has ended with its job. The job's result is stored beside the
            # application's directory.
            result = self._cluster.result(str(self._job_id))
            if result is None:
                raise self._explained(error) from error
            return self._result(result.result)

    def _with_retry(self, ask: Callable[[], T]) -> T:
        """Ask again while YARN says that the application runs: it may get another JobManager."""
        waited = 0.0
        while True:
            asked_s = time.monotonic()
            try:
                return ask()
            except ClusterUnreachableError as error:
                if waited >= LOST_LIMIT_S:
                    raise self._lost(error) from error
                self._follow(error)
            self._sleep(POLL_LAST_S)
            waited += POLL_LAST_S + time.monotonic() - asked_s

    def _follow(self, error: ClusterUnreachableError) -> None:
        """Go where the JobManager is now.

        Raises:
            ClusterUnreachableError: the application is over.
        """
        try:
            report = self._cluster.report()
            over = report is None or report.ended
            address = None if over else self._cluster.directory.read_address()
        except FlowyarnError:
            return  # YARN does not answer either: the caller decides how long to wait
        if over:
            raise error
        if address is not None:
            self._rest.url = address.rest

    def _explained(self, error: FlowyarnError) -> FlowyarnError:
        """What YARN says of the application tells more, unless it says that it runs."""
        try:
            self._cluster.running()
        except ClusterUnreachableError:
            pass
        except ClusterError as why:
            return why
        return error
