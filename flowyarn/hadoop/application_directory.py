"""What stands in `.flowyarn/` on the cluster's file system: names, formats, and who writes what.

    <application id>/                0700, by the JobManager; gone when the application has ended
        jobmanager.json              its address, once its ports are open (by rename)
        high-availability/           the job store, unless `high-availability.storageDir` is set
        job-store                    the URL of the job store, if it is set
        credentials/token            what its REST server asks for: whoever may read it is a client
    results/<job id>.json            0700: how a job ended; written before the application ends
    results/<job id>.failed-calls    what its functions failed on, and its program (`flow debug`)
    jobs/                            see job_records.py
    envs/<sha256>.tar.gz             environments, named by their content

The directory is `/user/<user>/.flowyarn` on the default file system, or below
`yarn.staging-directory`.
"""

from __future__ import annotations

import json
import math
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

from flowyarn.errors import ClusterError
from flowyarn.hadoop import hdfs
from flowyarn.hadoop.hdfs import set_permission, translated, write_atomically

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

DIRECTORY_NAME = ".flowyarn"

# The names of files in the container of the JobManager.
CONFIGURATION_FILE = "flow-conf.yaml"
SECRET_FILE = "secret"
APPLICATION_FILE = "application.json"
JOB_FILE = "job.zip"
#: The directory with the client's Hadoop configuration.
HADOOP_DIRECTORY = "hadoop-conf"
KEYTAB_FILE, KRB5_FILE = "krb5.keytab", "krb5.conf"
#: The file with Hadoop's tokens, under all names of their services. Each container writes its own.
TOKENS_FILE = "hadoop-tokens"
#: The file with the token for a Hive Metastore, which all containers get as they get the secret.
METASTORE_TOKEN_FILE = "metastore-token"
#: The environment variable with the value of `security.kerberos.access.hadoopFileSystems`.
FILE_SYSTEMS_VARIABLE = "FLOW_HADOOP_FILE_SYSTEMS"
#: The environment variable with the names of the files that `yarn.ship-files` and
#: `yarn.ship-archives` have brought.
SHIPPED_VARIABLE = "FLOW_SHIPPED_FILES"

_JOB_STORE_FILE = "job-store"
_FAILED_CALLS = ".failed-calls"
_TOKEN_FILE, _AUTHORITY_FILE = "token", "authority.pem"


def base_url(default_fs: str, user: str, staging_directory: str | None = None) -> str:
    """The URL of `.flowyarn/` of a user.

    Args:
        default_fs: `fs.defaultFS`, e.g. "hdfs://namenode:9000".
        user: of HDFS.
        staging_directory: `yarn.staging-directory`: a URL, or a path on the default file system.
    """
    home = staging_directory or f"/user/{user}"
    if "://" not in home:
        home = f"{default_fs.rstrip('/')}/{home.strip('/')}"
    return f"{home.rstrip('/')}/{DIRECTORY_NAME}"


@dataclass(frozen=True, kw_only=True)
class JobManagerAddress:
    """jobmanager.json: where the JobManager of an application is.

    Attributes:
        attempt: of the application, from 1; a later one has another address.
        epoch: of the leader.
        mode: "session", "per-job" or "application".
        rest: "http://host:port", of the direct REST server, which wants the token.
        rpc: "host:port".
        proxy: the URL of the web interface behind the ResourceManager's proxy, or "".
        job_id: of a cluster of one job, or "".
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
        """The file's text."""
        values = {name.replace("_", "-"): value for name, value in vars(self).items()}
        return json.dumps(values, indent=2)

    @classmethod
    def from_json(cls, text: str | bytes) -> JobManagerAddress:
        """The value of a file's text; what a later version added is left out.

        Raises:
            ValueError: it is not such a file.
        """
        said = _object(text)
        try:
            return cls(
                application_id=str(said["application-id"]),
                attempt=int(said["attempt"]),
                epoch=str(said["epoch"]),
                mode=str(said["mode"]),
                rest=str(said["rest"]),
                rpc=str(said["rpc"]),
                proxy=str(said.get("proxy") or ""),
                job_id=str(said.get("job-id") or ""),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"no {error} in it") from error


@dataclass(frozen=True, kw_only=True)
class JobResult:
    """results/<job id>.json: how a job ended.

    Attributes:
        status: "FINISHED", "FAILED" or "CANCELED".
        result: what REST says as "job-execution-result".
    """

    job_id: str
    application_id: str
    name: str
    status: str
    result: dict[str, Any] = field(default_factory=dict)

    def to_json(self) -> str:
        """The file's text."""
        values = {name.replace("_", "-"): value for name, value in vars(self).items()}
        return json.dumps(values, indent=2)

    @classmethod
    def from_json(cls, text: str | bytes) -> JobResult:
        """The value of a file's text.

        Raises:
            ValueError: it is not such a file.
        """
        said = _object(text)
        try:
            return cls(
                job_id=str(said["job-id"]),
                application_id=str(said["application-id"]),
                name=str(said["name"]),
                status=str(said["status"]),
                result=dict(said["result"]),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"no {error} in it") from error


T = TypeVar("T", JobManagerAddress, JobResult)


class ApplicationDirectory:
    """The directory of one application, and the results beside it.

    Args:
        filesystem: of `base`; see common.hdfs.
        base: the URL of `.flowyarn/`; see `base_url`.
    """

    def __init__(self, filesystem: AbstractFileSystem, base: str, application_id: str) -> None:
        self._filesystem = filesystem
        self._base = base.rstrip("/")
        self.application_id = application_id
        self.url = f"{self._base}/{application_id}"

    def create(self) -> None:
        """Make the directory with its `credentials/`, for their owner only; those that exist stay.

        Raises:
            ClusterError: see `hdfs.filesystem`.
        """
        self._filesystem.makedirs(self._path("credentials"), exist_ok=True)
        for directory in (self._plain(self.url), self._path("credentials")):
            set_permission(self._filesystem, directory, 0o700)

    def remove(self) -> None:
        """Remove the directory with all that is in it; none there is fine.

        Raises:
            ClusterError: it cannot be removed.
        """
        store = (self.read(_JOB_STORE_FILE) or b"").decode()
        if store.endswith(f"/{self.application_id}"):
            with suppress(FileNotFoundError):
                hdfs.filesystem(store).rm(store, recursive=True)
        with suppress(FileNotFoundError):
            self._filesystem.rm(self._plain(self.url), recursive=True)

    def job_store(self, storage_dir: str | None) -> str:
        """Return the URL of the job store, which `remove` deletes with this directory.

        Args:
            storage_dir: The value of `high-availability.storageDir`.
        """
        if not storage_dir:
            return f"{self.url}/high-availability"
        url = f"{storage_dir.rstrip('/')}/{self.application_id}"
        self.write(url.encode(), _JOB_STORE_FILE)
        return url

    def write_credentials(self, token: str, authority: bytes) -> None:
        """Leave for clients of the same user what the REST server wants to see, and what it shows.

        Args:
            token: what opens it.
            authority: certificates, PEM, of which one has signed its own, or is its own.
        """
        for name, data in ((_AUTHORITY_FILE, authority), (_TOKEN_FILE, token.encode())):
            path = self._path("credentials", name)
            write_atomically(self._filesystem, path, data)
            set_permission(self._filesystem, path, 0o600)

    def read_credentials(self) -> tuple[str, bytes] | None:
        """Token and authority; None where the application has none (any more).

        Raises:
            ClusterError: they are somebody else's, or HDFS cannot be reached.
        """
        token = self.read("credentials", _TOKEN_FILE)
        authority = self.read("credentials", _AUTHORITY_FILE)
        return None if token is None or authority is None else (token.decode(), authority)

    def write_address(self, address: JobManagerAddress) -> None:
        """Say where the JobManager is, in one step."""
        self.write(address.to_json().encode(), "jobmanager.json")

    def read_address(self) -> JobManagerAddress | None:
        """Where the JobManager is; None before it is up and after the application has ended.

        Raises:
            ClusterError: HDFS cannot be reached, or the file is not what it should be.
        """
        text = self.read("jobmanager.json")
        return None if text is None else _checked(JobManagerAddress, text, self.url)

    def write_result(self, result: JobResult) -> None:
        """Leave a job's result for whoever asks after the application has ended."""
        directory = f"{self._base}/results"
        self._filesystem.makedirs(self._plain(directory), exist_ok=True)
        set_permission(self._filesystem, self._plain(directory), 0o700)
        path = self._plain(f"{directory}/{result.job_id}.json")
        write_atomically(self._filesystem, path, result.to_json().encode())

    def write_failed_calls(self, job_id: str, archive: bytes) -> None:
        """Leave what a job's functions failed on beside its result."""
        directory = f"{self._base}/results"
        self._filesystem.makedirs(self._plain(directory), exist_ok=True)
        set_permission(self._filesystem, self._plain(directory), 0o700)
        path = self._plain(f"{directory}/{job_id}{_FAILED_CALLS}")
        write_atomically(self._filesystem, path, archive)

    def read_result(self, job_id: str) -> JobResult | None:
        """How a job ended; None where nobody has written that.

        Raises:
            ClusterError: HDFS cannot be reached, or the file is not what it should be.
        """
        url = f"{self._base}/results/{job_id}.json"
        text = self._read(self._plain(url))
        return None if text is None else _checked(JobResult, text, url)

    def write(self, data: bytes, *names: str) -> None:
        """Write a file of the directory, in one step."""
        path = self._path(*names)
        self._filesystem.makedirs(path.rpartition("/")[0], exist_ok=True)
        write_atomically(self._filesystem, path, data)

    def read(self, *names: str) -> bytes | None:
        """A file of the directory; None where there is none."""
        return self._read(self._path(*names))

    def _read(self, path: str) -> bytes | None:
        try:
            with self._filesystem.open(path, "rb") as file:
                data: bytes = file.read()
                return data
        except FileNotFoundError:
            return None
        except (ClusterError, RuntimeError, OSError) as error:
            if self._gone(path):
                return None
            raise translated(error, path) from error

    def _gone(self, path: str) -> bool:
        """Who removes a file does not wait for those who read it."""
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
    """The ids of applications that have a directory below `base`.

    Raises:
        ClusterError: HDFS cannot be reached.
    """
    try:
        found = filesystem.ls(filesystem._strip_protocol(base), detail=False)
    except FileNotFoundError:
        return []
    names = (str(one).rstrip("/").rpartition("/")[2] for one in found)
    return sorted(name for name in names if name.startswith("application_"))


def read_failed_calls(filesystem: AbstractFileSystem, base: str, job_id: str) -> bytes | None:
    """What a job's functions failed on, after its application has ended; None if nothing is kept.

    Args:
        filesystem, base: see ApplicationDirectory.
        job_id: the job's id, or the beginning of one.

    Raises:
        ClusterError: HDFS cannot be reached.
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
    """Remove the results below `base` that were written before a time.

    Raises:
        ClusterError: HDFS cannot be reached.
    """
    try:
        found = filesystem.ls(filesystem._strip_protocol(f"{base}/results"), detail=True)
    except FileNotFoundError:
        return
    for one in found:
        # HDFS gives the time in milliseconds, a local directory in seconds.
        written_ms = one.get("modification_time", 1000 * one.get("mtime", math.inf))
        if written_ms < before_ms:
            with suppress(FileNotFoundError):  # another client removed the file first
                filesystem.rm(one["name"])


def _object(text: str | bytes) -> dict[str, Any]:
    said = json.loads(text)
    if not isinstance(said, dict):
        raise ValueError("it is not an object")
    return said


def _checked(kind: type[T], text: bytes, url: str) -> T:
    try:
        return kind.from_json(text)
    except ValueError as error:
        raise ClusterError(f"{url} has a file that is not flowyarn's", detail=str(error)) from error
