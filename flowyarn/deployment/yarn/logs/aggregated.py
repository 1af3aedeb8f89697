"""Reader for the logs of finished containers, which YARN aggregates on HDFS in one TFile per node.

    <root>/<user>/bucket-<suffix>-<format>/<number of the application % 10000>/<application>/<node>
    <root>/<user>/<suffix>-<format>/<application>/<node>              Hadoop 3.1 and 3.2
    <root>/<user>/<suffix>/<application>/<node>                       TFiles of older versions

The key of each record is a container ID. The value contains the name, length and content of each of
the container's files, in sequence.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.tfile import Chunks, ReadAt, TFile, TFileError
from flowyarn.errors import ClusterError
from flowyarn.hadoop.hdfs import HdfsPermissionError, filesystem

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

_READ_BYTES: Final = 1 << 18
_BUCKETS: Final = 10_000
#: The suffix of a log file that a node is still writing. The file is renamed when it is complete.
_PARTIAL: Final = ".tmp"


class UnknownFormatError(ClusterError):
    """The aggregated logs exist but have an unsupported format."""


@dataclass(frozen=True)
class AggregatedFile:
    """A log file of a finished container.

    Attributes:
        node: The container's host name, as reported by YARN.
        modified: The time of aggregation, in seconds since the epoch.
    """

    container: str
    node: str
    name: str
    size: int
    modified: float
    _content: Chunks

    def read(self, offset: int) -> Iterator[bytes]:
        """Yield the file's bytes, starting at `offset`.

        Raises:
            ClusterError: If the file cannot be read from HDFS.
        """
        content, left = self._content.clone(), self.size - offset
        try:
            content.skip(offset)
            while left > 0:
                data = content.read(min(left, _READ_BYTES))
                if not data:
                    return
                left -= len(data)
                yield data
        except (TFileError, OSError, RuntimeError) as error:
            raise ClusterError(
                f"the aggregated log {self.name} of {self.container} cannot be read",
                detail=str(error),
            ) from error


class AggregatedLogs:
    """The aggregated logs of a YARN application.

    Args:
        hadoop: The configuration of the cluster that stores the logs.
        application_id: The YARN application ID.
        user: The application's owner.
    """

    def __init__(self, hadoop: HadoopConfiguration, application_id: str, user: str) -> None:
        self._hadoop = hadoop
        self._application_id = application_id
        self._user = user
        self._read: dict[str, list[AggregatedFile]] = {}

    @property
    def directories(self) -> list[str]:
        """The candidate URLs of the application's log directory, most likely first."""
        get = self._hadoop.get
        common = get("yarn.nodemanager.remote-app-log-dir") or "/tmp/logs"
        suffix = get("yarn.nodemanager.remote-app-log-dir-suffix") or "logs"
        bucket = int(self._application_id.rpartition("_")[2]) % _BUCKETS
        configured = get("yarn.log-aggregation.file-formats").replace(",", " ").split()
        parents = []
        # The client's configuration may omit the format that the nodes use, so try the usual ones.
        for name in (*configured, "TFile", "IFile"):
            key = f"yarn.log-aggregation.{name}.remote-app-log-dir"
            home = f"{(get(key) or common).rstrip('/')}/{self._user}"
            own_suffix = get(f"{key}-suffix") or f"{suffix}-{name.lower()}"
            parents += [f"{home}/bucket-{own_suffix}/{bucket:04d}", f"{home}/{own_suffix}"]
        parents.append(f"{common.rstrip('/')}/{self._user}/{suffix}")
        paths = [f"{parent}/{self._application_id}" for parent in dict.fromkeys(parents)]
        return [path if "://" in path else self._hadoop.default_fs + path for path in paths]

    def files(self) -> list[AggregatedFile]:
        """Return the log files of all containers that have been aggregated so far.

        Raises:
            UnknownFormatError: If the logs have an unsupported format.
            HdfsPermissionError: If the current user may not read the logs.
            ClusterError: If HDFS is unreachable.
        """
        files: list[AggregatedFile] = []
        for directory in self.directories:
            fs = filesystem(directory)
            try:
                entries = fs.ls(fs._strip_protocol(directory), detail=True)
            except FileNotFoundError:
                continue
            except HdfsPermissionError as error:
                raise HdfsPermissionError(
                    f"the logs of {self._application_id} belong to {self._user}",
                    detail=error.detail,
                    hint=error.hint,
                ) from error
            for entry in entries:
                path = str(entry["name"])
                if path.endswith(_PARTIAL) or entry["type"] != "file":
                    continue
                if path not in self._read:
                    modified = float(entry.get("modification_time") or 0) / 1000
                    self._read[path] = list(self._node_files(fs, path, entry["size"], modified))
                files += self._read[path]
        return files

    def _node_files(
        self, fs: AbstractFileSystem, path: str, length: int, modified: float
    ) -> Iterator[AggregatedFile]:
        """Yield the log files of the containers of one node."""
        node = path.rpartition("/")[2].rpartition("_")[0]
        try:
            for key, value in TFile(_reader(fs, path), length).records():
                container = key[2:].decode("utf-8", "replace")
                if not container.startswith("container_"):
                    continue
                while (name := value.text()) is not None:
                    size = int(value.text() or 0)
                    yield AggregatedFile(container, node, name, size, modified, value.clone())
                    value.skip(size)
        except (TFileError, OSError, RuntimeError, ValueError) as error:
            raise UnknownFormatError(
                f"the aggregated logs of {self._application_id} cannot be read",
                detail=f"{path}: {error}",
            ) from error


def _reader(fs: AbstractFileSystem, path: str) -> ReadAt:
    file = fs.open(path, "rb")
    lock = threading.Lock()

    def read_at(offset: int, size: int) -> bytes:
        with lock:
            file.seek(offset)
            parts = []
            while size:
                data = file.read(size)
                if not data:
                    break
                parts.append(data)
                size -= len(data)
            return b"".join(parts)

    return read_at
