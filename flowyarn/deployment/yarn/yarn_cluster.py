"""An application on YARN that is a flowyarn cluster: where it is, how it stands, how it ends.

Asks the ResourceManager over REST and the application's directory on HDFS: no JVM, no skein.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property, partial
from urllib.parse import urlsplit

from flowyarn.client.rest_client import RestClient, ServerVerification
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ApplicationReport, ResourceManager
from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ConfigurationError,
    FlowyarnError,
    UsageError,
)
from flowyarn.hadoop.application_directory import (
    ApplicationDirectory,
    JobManagerAddress,
    JobResult,
    base_url,
    read_failed_calls,
)
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.job_records import JobRecords, lost_jobs
from flowyarn_engine.rpc.certificates import pinned_context

#: The YARN tag of every flowyarn application.
APPLICATION_TAG = "flowyarn"
#: How long a JobManager may take to accept a connection before YARN is asked about it (s).
_PROBE_S = 2.0


def check_application_id(text: str) -> str:
    """Gives the text back if it is an application's id.

    Raises:
        UsageError: it is not.
    """
    if not re.fullmatch(r"application_\d+_\d+", text):
        raise UsageError(
            f"{text!r} is not the id of an application",
            hint="write it as YARN does: application_1795475648968_0001",
        )
    return text


class ApplicationGoneError(ClusterError):
    """The application is over, or YARN knows none of that id."""

    #: How to resume the application's lost jobs, if it has any.
    recovery = ""


class YarnCluster:
    """A cluster by its application id.

    Args:
        configuration: of the client.
        application_id: as YARN gave it.
        hadoop: where YARN and HDFS are; None reads HADOOP_CONF_DIR.

    Raises:
        UsageError: that is no application id.
        ConfigurationError: no Hadoop is configured here.
    """

    def __init__(
        self,
        configuration: Mapping[str, str],
        application_id: str,
        *,
        hadoop: HadoopConfiguration | None = None,
    ) -> None:
        self.application_id = check_application_id(application_id)
        self.hadoop = hadoop or HadoopConfiguration.load(configuration=configuration)
        self.resource_manager = ResourceManager(self.hadoop)
        self._configuration = Configuration(configuration)

    @property
    def base(self) -> str:
        """The URL of `.flowyarn/` of this user."""
        return flowyarn_directory(self._configuration, self.hadoop)

    @cached_property
    def directory(self) -> ApplicationDirectory:
        """The application's directory on the cluster's file system."""
        return ApplicationDirectory(filesystem(self.base), self.base, self.application_id)

    def report(self) -> ApplicationReport | None:
        """What YARN says of it now; None where it does not know it any more."""
        return self.resource_manager.application(self.application_id)

    def running(self) -> ApplicationReport:
        """What YARN says of it, where it runs or will.

        Raises:
            ApplicationGoneError: it has ended, or there is no such application.
            ClusterError: YARN does not tell.
        """
        report = self.report()
        if report is None or report.ended:
            raise self.gone(report)
        return report

    def gone(self, report: ApplicationReport | None) -> ApplicationGoneError:
        """Return the error for an application that has ended, which names its lost jobs."""
        if report is None:
            message = f"YARN knows no {self.application_id}"
            details = [f"asked: {self.resource_manager.url}"]
            hint = "`yarn application -list` shows those that run"
        else:
            how = report.state if report.state != "FINISHED" else report.final_status
            message, details = f"{self.application_id} has ended ({how})", [report.diagnostics]
            hint = (
                "`yarn-session` starts a new session, `flow run -m yarn-cluster` a cluster of its "
                "own"
            )
        recovery = ""
        with suppress(FlowyarnError):  # the application's status matters more
            if lost := lost_jobs(JobRecords(self.base).read(), self.application_id.__eq__):
                details += ["These jobs were lost with it, and have checkpoints:"]
                details += [f"  {job}" for job in lost]
                hint = recovery = (
                    "resume them on a new session with `flow apply`"
                    if all(job.record.applied for job in lost)
                    else f"resume them with `flow run -D{options.LOST_JOB.key}=resume`"
                )
        detail = "\n".join(filter(None, details))
        error = ApplicationGoneError(message, detail=detail or None, hint=hint)
        error.recovery = recovery
        return error

    def address(self) -> JobManagerAddress:
        """Where its JobManager is.

        Raises:
            ClusterError: it has ended, or its JobManager is not up.
        """
        address = self.directory.read_address()
        if address is not None:
            # A killed application leaves its address behind. YARN is asked only then, so that
            # commands work while the ResourceManager is down.
            if not _accepts_connections(address.rest):
                self.running()
            return address
        report = self.running()
        if report.user != self.hadoop.user:
            raise AuthenticationError(
                f"{self.application_id} belongs to {report.user}",
                detail=f"this is {self.hadoop.user}",
                hint="run as the user who started the cluster",
            )
        raise ClusterError(
            f"the JobManager of {self.application_id} is not up",
            detail=f"the application is {report.state}",
            hint=f"`yarn-session -id {self.application_id}` waits for it",
        )

    def rest(self) -> RestClient:
        """A client of its REST server.

        Raises:
            ClusterError: see `address`.
            AuthenticationError: its token cannot be read.
        """
        return self.rest_at(self.address())

    def rest_at(self, address: JobManagerAddress) -> RestClient:
        """A client of the REST server at an address."""
        timeout_s = self._configuration.get(options.CLIENT_TIMEOUT).to_seconds()
        credentials = self.directory.read_credentials()
        if credentials is None:
            raise AuthenticationError(
                f"the token of {self.application_id} is not there",
                detail=f"looked for in {self.directory.url}/credentials",
                hint="run as the user who started the cluster",
            )
        token, authority = credentials
        if address.rest.startswith("http:"):  # without TLS, as the user has configured it
            return RestClient(address.rest, trusted_token=token, timeout_s=timeout_s)
        proof = ServerVerification(partial(pinned_context, authority), token)
        return RestClient(address.rest, proofs=[proof], timeout_s=timeout_s)

    def result(self, job_id: str) -> JobResult | None:
        """How a job ended, also after the application has; None where that is not known."""
        return self.directory.read_result(job_id)

    def stop(self) -> None:
        """End the cluster and its jobs, in good order: the application SUCCEEDED.

        Raises:
            ClusterError: it cannot be reached.
        """
        self.rest().delete("/cluster")

    def remove_files(self) -> None:
        """Remove what an application that was killed may have left on HDFS, skein's too."""
        self.directory.remove()
        base = skein_directory(self.hadoop)
        ApplicationDirectory(filesystem(base), base, self.application_id).remove()


def _accepts_connections(url: str) -> bool:
    parts = urlsplit(url)
    try:
        socket.create_connection((parts.hostname or "", parts.port or 0), _PROBE_S).close()
    except OSError:
        return False
    return True


def failed_calls_of_ended(configuration: Mapping[str, str], job_id: str) -> bytes | None:
    """What a job's functions failed on whose application has ended; None where nothing is known.

    Args:
        configuration: of the client.
        job_id: the job's id, or the beginning of one.
    """
    base = staging_directory(configuration)
    return None if base is None else read_failed_calls(filesystem(base), base, job_id)


def staging_directory(configuration: Mapping[str, str]) -> str | None:
    """Return `flowyarn_directory`, or None if this machine has no Hadoop configuration."""
    try:
        hadoop = HadoopConfiguration.load(configuration=configuration)
    except ConfigurationError:
        return None
    return flowyarn_directory(Configuration(configuration), hadoop)


def flowyarn_directory(configuration: Configuration, hadoop: HadoopConfiguration) -> str:
    """The URL of `.flowyarn/` of this user."""
    staging = configuration.get(options.YARN_STAGING)
    return base_url(hadoop.default_fs, hadoop.user, staging)


def skein_directory(hadoop: HadoopConfiguration) -> str:
    """The URL of `.skein/` of this user, where skein keeps what it uploads for an application."""
    return f"{hadoop.default_fs}/user/{hadoop.user}/.skein"
