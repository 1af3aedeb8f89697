"""Layout and file formats of the `.flowyarn/` directory on the cluster's file system.

    <application id>/                mode 0700; created by the JobManager, deleted at the end
        jobmanager.json              JobManager address; renamed into place once ports are open
        high-availability/           the job store, unless `high-availability.storageDir` is set
        job-store                    the URL of the job store, if that option is set
        credentials/token            REST token; read access to this file grants client access
        shuffle-<job id>/            the shuffle files of a running batch job
    results/<job id>.json            job result, written before the application ends (mode 0700)
    results/<job id>.failed-calls    the job's failed calls and program, for `flow debug`
    jobs/                            job records; see job_records.py
    envs/<sha256>.tar.gz             Python environments, named by content hash

The job store contains the jobs that a new JobManager recovers after a failover. A failed call is
the recorded arguments of a user function that raised.

The directory is `/user/<user>/.flowyarn` on the default file system, or `.flowyarn` in
`yarn.staging-directory` if that option is set.
"""

from __future__ import annotations

import json
import math
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

from flowyarn.errors import ClusterError
from flowyarn.hadoop import hdfs
from flowyarn.hadoop.container_failures import FAILED_START_SUFFIX
from flowyarn.hadoop.hdfs import set_permission, translated, write_atomically

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

DIRECTORY_NAME = ".flowyarn"

# File names in the JobManager's container.
CONFIGURATION_FILE = "flow-conf.yaml"
SECRET_FILE = "secret"
APPLICATION_FILE = "application.json"
JOB_FILE = "job.zip"
#: The directory with the client's Hadoop configuration.
HADOOP_DIRECTORY = "hadoop-conf"
KEYTAB_FILE, KRB5_FILE = "krb5.keytab", "krb5.conf"
#: The keytab for Kafka, which all containers receive if the user opts in.
KAFKA_KEYTAB_FILE = "krb5-kafka.keytab"
#: The client's Kerberos configuration, for the settings that the node's configuration lacks.
CLIENT_KRB5_FILE = "krb5-client.conf"
SYSTEM_KRB5_PATH = "/etc/krb5.conf"
#: The file with a container's copy of the Hadoop delegation tokens. Each container writes this file
#: itself. A token is listed under every name of its NameNode, so that `deltalake` finds it.
TOKENS_FILE = "hadoop-tokens"
#: The file with the delegation tokens for the Hive Metastore and HBase. Like `SECRET_FILE`, it is
#: shipped to all containers.
SERVICE_TOKENS_FILE = "service-tokens"
#: The environment variable with the value of `security.kerberos.access.hadoopFileSystems`.
FILE_SYSTEMS_VARIABLE = "FLOW_HADOOP_FILE_SYSTEMS"
#: The environment variable that lists the files shipped by `yarn.ship-files` and
#: `yarn.ship-archives`.
SHIPPED_VARIABLE = "FLOW_SHIPPED_FILES"

_JOB_STORE_FILE = "job-store"
_FAILED_CALLS = ".failed-calls"
_TOKEN_FILE, _AUTHORITY_FILE = "token", "authority.pem"


def base_url(default_fs: str, user: str, staging_directory: str | None = None) -> str:
    """Return the URL of a user's `.flowyarn/` directory.

    Args:
        default_fs: The value of `fs.defaultFS`, such as "hdfs://namenode:9000".
        user: The HDFS user name.
        staging_directory: The value of `yarn.staging-directory`, either a URL or a path on the
            default file system.
    """
    home = staging_directory or f"/user/{user}"
    if "://" not in home:
        home = f"{default_fs.rstrip('/')}/{home.strip('/')}"
    return f"{home.rstrip('/')}/{DIRECTORY_NAME}"


@dataclass(frozen=True, kw_only=True)
class JobManagerAddress:
    """The address of an application's JobManager, stored in `jobmanager.json`.

    Attributes:
        attempt: The application attempt number, starting at 1. Each attempt has its own address.
        epoch: The leader epoch, an ID that changes with each new JobManager.
        mode: "session", "per-job" or "application".
        rest: The direct URL of the REST server, as "http://host:port" or "https://host:port". The
            server requires the token that is stored in `credentials/token`.
        rpc: The RPC address, as "host:port".
        proxy: The URL of the web UI through the ResourceManager's proxy, or "".
        job_id: The job ID if the cluster runs a single job, or "".
    """

    application_id: str
    attempt: int
    epoch: str
    mode: str
    rest: str
    rpc: str
    proxy: str = ""
    job_id: str = ""

    def to_json(self) -> str:
        """Serialize the address as JSON."""
        values = {name.replace("_", "-"): value for name, value in vars(self).items()}
        return json.dumps(values, indent=2)

    @classmethod
    def from_json(cls, text: str | bytes) -> JobManagerAddress:
        """Parse an address from JSON, ignoring fields added by later versions.

        Raises:
            ValueError: If `text` is not a valid address file.
        """
        fields = _object(text)
        try:
            return cls(
                application_id=str(fields["application-id"]),
                attempt=int(fields["attempt"]),
                epoch=str(fields["epoch"]),
                mode=str(fields["mode"]),
                rest=str(fields["rest"]),
                rpc=str(fields["rpc"]),
                proxy=str(fields.get("proxy") or ""),
                job_id=str(fields.get("job-id") or ""),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"missing or invalid field: {error}") from error


@dataclass(frozen=True, kw_only=True)
class JobResult:
    """The outcome of a job, stored in `results/<job id>.json`.

    The outcome of a user's program that did not succeed is stored in the same way, with the
    application ID as `job_id`.

    Attributes:
        status: "FINISHED", "FAILED" or "CANCELED".
        result: The "job-execution-result" object of the REST API. For a program, it contains only
            "diagnostics".
    """

    job_id: str
    application_id: str
    name: str
    status: str
    result: dict[str, Any] = field(default_factory=dict)

    def to_json(self) -> str:
        """Serialize the result as JSON."""
        values = {name.replace("_", "-"): value for name, value in vars(self).items()}
        return json.dumps(values, indent=2)

    @classmethod
    def from_json(cls, text: str | bytes) -> JobResult:
        """Parse a result from JSON.

        Raises:
            ValueError: If `text` is not a valid result file.
        """
        fields = _object(text)
        try:
            return cls(
                job_id=str(fields["job-id"]),
                application_id=str(fields["application-id"]),
                name=str(fields["name"]),
                status=str(fields["status"]),
                result=dict(fields["result"]),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"missing or invalid field: {error}") from error


T = TypeVar("T", JobManagerAddress, JobResult)


class ApplicationDirectory:
    """Access to an application's directory and to the shared `results/` directory.

    Args:
        filesystem: The file system of `base`. See `hdfs.filesystem`.
        base: The URL of `.flowyarn/`. See `base_url`.
    """

    def __init__(self, filesystem: AbstractFileSystem, base: str, application_id: str) -> None:
        self._filesystem = filesystem
        self._base = base.rstrip("/")
        self.application_id = application_id
        self.url = f"{self._base}/{application_id}"

    def create(self) -> None:
        """Create the application's directory and its `credentials/` subdirectory if missing.

        Only the owner may access them (mode 0700).

        Raises:
            ClusterError: If an HDFS operation fails.
        """
        self._filesystem.makedirs(self._path("credentials"), exist_ok=True)
        for directory in (self._plain(self.url), self._path("credentials")):
            set_permission(self._filesystem, directory, 0o700)

    def remove(self) -> None:
        """Delete the application's directory and its high-availability job store, if they exist.

        Raises:
            ClusterError: If they cannot be deleted.
        """
        store = (self.read(_JOB_STORE_FILE) or b"").decode()
        if store.endswith(f"/{self.application_id}"):
            with suppress(FileNotFoundError):
                hdfs.filesystem(store).rm(store, recursive=True)
        path = self._plain(self.url)
        with suppress(FileNotFoundError):
            try:
                self._filesystem.rm(path, recursive=True)
            except PermissionError:  # see `protect`
                set_permission(self._filesystem, path, 0o700)
                self._filesystem.rm(path, recursive=True)

    def protect(self) -> None:
        """Make the directory read-only, so that it can be deleted only with `remove`.

        Raises:
            ClusterError: If an HDFS operation fails.
        """
        with suppress(FileNotFoundError):
            set_permission(self._filesystem, self._plain(self.url), 0o500)

    def job_store(self, storage_dir: str | None) -> str:
        """Return the URL of the job store, from which a new JobManager recovers the jobs.

        If `storage_dir` is set, the URL is also recorded in the application's directory, so that
        `remove` can delete the job store.

        Args:
            storage_dir: The value of `high-availability.storageDir`.
        """
        if not storage_dir:
            return f"{self.url}/high-availability"
        url = f"{storage_dir.rstrip('/')}/{self.application_id}"
        self.write(url.encode(), _JOB_STORE_FILE)
        return url

    def write_credentials(self, token: str, authority: bytes) -> None:
        """Store the REST server's credentials for clients that run as the same user.

        Args:
            token: The token that the server requires.
            authority: PEM certificates that include the server's certificate or its issuer. Empty
                if the server does not use TLS.
        """
        for name, data in ((_AUTHORITY_FILE, authority), (_TOKEN_FILE, token.encode())):
            path = self._path("credentials", name)
            write_atomically(self._filesystem, path, data)
            set_permission(self._filesystem, path, 0o600)

    def read_credentials(self) -> tuple[str, bytes] | None:
        """Return the REST server's token and CA certificates, or `None` if they do not exist.

        Raises:
            ClusterError: If they belong to another user, or HDFS is unreachable.
        """
        token = self.read("credentials", _TOKEN_FILE)
        authority = self.read("credentials", _AUTHORITY_FILE)
        return None if token is None or authority is None else (token.decode(), authority)

    def write_address(self, address: JobManagerAddress) -> None:
        """Publish the JobManager's address atomically."""
        self.write(address.to_json().encode(), "jobmanager.json")

    def read_address(self) -> JobManagerAddress | None:
        """Return the JobManager's address, or `None` if `jobmanager.json` does not exist.

        The file may be stale, for example after the application was killed.

        Raises:
            ClusterError: If HDFS is unreachable or the file is malformed.
        """
        text = self.read("jobmanager.json")
        return None if text is None else _checked(JobManagerAddress, text, self.url)

    def write_result(self, result: JobResult) -> None:
        """Store a job's result so that clients can read it after the application has ended."""
        directory = f"{self._base}/results"
        self._filesystem.makedirs(self._plain(directory), exist_ok=True)
        set_permission(self._filesystem, self._plain(directory), 0o700)
        path = self._plain(f"{directory}/{result.job_id}.json")
        write_atomically(self._filesystem, path, result.to_json().encode())

    def write_failed_calls(self, job_id: str, archive: bytes) -> None:
        """Store the archive of a job's failed calls in `results/`, for `flow debug`.

        A failed call is the recorded arguments of a user function that raised.
        """
        directory = f"{self._base}/results"
        self._filesystem.makedirs(self._plain(directory), exist_ok=True)
        set_permission(self._filesystem, self._plain(directory), 0o700)
        path = self._plain(f"{directory}/{job_id}{_FAILED_CALLS}")
        write_atomically(self._filesystem, path, archive)

    def read_result(self, job_id: str) -> JobResult | None:
        """Return a job's result, or `None` if no result has been written.

        Raises:
            ClusterError: If HDFS is unreachable or the file is malformed.
        """
        url = f"{self._base}/results/{job_id}.json"
        text = self._read(self._plain(url))
        return None if text is None else _checked(JobResult, text, url)

    def take_failed_start(self, worker_id: str) -> str:
        """Return and delete the output of a TaskManager that failed to start, or return ""."""
        name = f"{worker_id}{FAILED_START_SUFFIX}"
        output = self.read(name)
        if output is None:
            return ""
        self._filesystem.rm(self._path(name))
        return output.decode(errors="replace")

    def write(self, data: bytes, *names: str) -> None:
        """Write a file in the application's directory atomically.

        `names` are the segments of the file's relative path.
        """
        path = self._path(*names)
        self._filesystem.makedirs(path.rpartition("/")[0], exist_ok=True)
        write_atomically(self._filesystem, path, data)

    def read(self, *names: str) -> bytes | None:
        """Return the content of a file in the application's directory, or `None` if missing."""
        return self._read(self._path(*names))

    def _read(self, path: str) -> bytes | None:
        try:
            with self._filesystem.open(path, "rb") as file:
                data: bytes = file.read()
                return data
        except FileNotFoundError:
            return None
        except (ClusterError, RuntimeError, OSError) as error:
            if self._is_missing(path):
                return None
            raise translated(error, path) from error

    def _is_missing(self, path: str) -> bool:
        """Return whether a file does not exist.

        Called after a read error, to detect that the file was deleted during the read.
        """
        try:
            self._filesystem.info(path)
        except FileNotFoundError:
            return True
        return False

    def _path(self, *names: str) -> str:
        return self._plain("/".join((self.url, *names)))

    def _plain(self, url: str) -> str:
        path: str = self._filesystem._strip_protocol(url)
        return path


def application_directories(filesystem: AbstractFileSystem, base: str) -> list[str]:
    """Return the IDs of the applications that have a directory in `base`.

    Raises:
        ClusterError: If HDFS is unreachable.
    """
    try:
        paths = filesystem.ls(filesystem._strip_protocol(base), detail=False)
    except FileNotFoundError:
        return []
    names = (str(path).rstrip("/").rpartition("/")[2] for path in paths)
    return sorted(name for name in names if name.startswith("application_"))


def read_failed_calls(filesystem: AbstractFileSystem, base: str, job_id: str) -> bytes | None:
    """Return a job's archive of failed calls, or `None` if there is no archive.

    A failed call is the recorded arguments of a user function that raised. The archive remains
    available after the YARN application has ended.

    Args:
        filesystem: The file system of `base`.
        base: The URL of `.flowyarn/`.
        job_id: The job ID or a prefix of it.

    Raises:
        ClusterError: If HDFS is unreachable.
    """
    try:
        names = filesystem.ls(filesystem._strip_protocol(f"{base}/results"), detail=False)
    except FileNotFoundError:
        return None
    for name in map(str, names):
        if name.rpartition("/")[2].startswith(job_id) and name.endswith(_FAILED_CALLS):
            with filesystem.open(name, "rb") as file:
                archive: bytes = file.read()
                return archive
    return None


def remove_results(filesystem: AbstractFileSystem, base: str, before_ms: int) -> None:
    """Delete all files in `results/` under `base` that were written before `before_ms`.

    Raises:
        ClusterError: If HDFS is unreachable.
    """
    try:
        entries = filesystem.ls(filesystem._strip_protocol(f"{base}/results"), detail=True)
    except FileNotFoundError:
        return
    for entry in entries:
        # HDFS reports the time in milliseconds, and a local file system in seconds.
        written_ms = entry.get("modification_time", 1000 * entry.get("mtime", math.inf))
        if written_ms < before_ms:
            with suppress(FileNotFoundError):  # another client removed the file first
                filesystem.rm(entry["name"])


def _object(text: str | bytes) -> dict[str, Any]:
    parsed = json.loads(text)
    if not isinstance(parsed, dict):
        raise ValueError("expected a JSON object")
    return parsed


def _checked(kind: type[T], text: bytes, url: str) -> T:
    try:
        return kind.from_json(text)
    except ValueError as error:
        raise ClusterError(
            f"{url} contains a file that is not in flowyarn's format", detail=str(error)
        ) from error
