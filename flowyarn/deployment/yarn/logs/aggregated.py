"""The logs of containers that have ended, as YARN collects them on HDFS: one TFile a node.

    <root>/<user>/bucket-<suffix>-tfile/<number of the application % 10000>/<application>/<node>
    <root>/<user>/<suffix>/<application>/<node>                       before Hadoop 3.3

In such a file the key of a record is a container, and its value the container's files: name, length
and bytes of one after the other.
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
#: The suffix of a log file that a node is still writing; it is renamed when it is complete.
_PARTIAL: Final = ".tmp"


class UnknownFormatError(ClusterError):
    """The logs are there, in a format that is not known here."""


@dataclass(frozen=True)
class AggregatedFile:
    """A log file of a container that has ended.

    Attributes:
        node: its host, as YARN calls it.
        modified: when it was collected, seconds since 1970.
    """

    container: str
    node: str
    name: str
    size: int
    modified: float
    _content: Chunks

    def read(self, offset: int) -> Iterator[bytes]:
        """Its bytes from an offset on.

        Raises:
            ClusterError: HDFS does not give them.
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
                f"the collected log {self.name} of {self.container} cannot be read",
                detail=str(error),
            ) from error


class AggregatedLogs:
    """What YARN has collected of an application.

    Args:
        hadoop: where it is.
        application_id: of the application.
        user: its owner.
    """

    def __init__(self, hadoop: HadoopConfiguration, application_id: str, user: str) -> None:
        self._hadoop = hadoop
        self._application_id = application_id
        self._user = user
        self._read: dict[str, list[AggregatedFile]] = {}

    @property
    def directories(self) -> list[str]:
        """The URLs at which the application's directory may be, the likeliest first."""
        get = self._hadoop.get
        common = get("yarn.nodemanager.remote-app-log-dir") or "/tmp/logs"
        suffix = get("yarn.nodemanager.remote-app-log-dir-suffix") or "logs"
        prefix = "yarn.log-aggregation.TFile.remote-app-log-dir"
        root = get(prefix) or common
        new_suffix = get(f"{prefix}-suffix") or f"{suffix}-tfile"
        bucket = int(self._application_id.rpartition("_")[2]) % _BUCKETS
        application = self._application_id
        paths = (
            f"{root}/{self._user}/bucket-{new_suffix}/{bucket:04d}/{application}",
            f"{common}/{self._user}/{suffix}/{application}",
        )
        return [path if "://" in path else self._hadoop.default_fs + path for path in paths]

    def files(self) -> list[AggregatedFile]:
        """All files of all containers that have been collected up to now.

        Raises:
            UnknownFormatError: they cannot be read here.
            HdfsPermissionError: they are not this user's to read.
            ClusterError: HDFS cannot be reached.
        """
        files: list[AggregatedFile] = []
        for directory in self.directories:
            on = filesystem(directory)
            try:
                entries = on.ls(on._strip_protocol(directory), detail=True)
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
                    self._read[path] = list(self._of_node(on, path, entry["size"], modified))
                files += self._read[path]
        return files

    def _of_node(
        self, on: AbstractFileSystem, path: str, length: int, modified: float
    ) -> Iterator[AggregatedFile]:
        """The files of the containers of one node."""
        node = path.rpartition("/")[2].rpartition("_")[0]
        try:
            for key, value in TFile(_reader(on, path), length).records():
                container = key[2:].decode("utf-8", "replace")
                if not container.startswith("container_"):
                    continue
                while (name := value.text()) is not None:
                    size = int(value.text() or 0)
                    yield AggregatedFile(container, node, name, size, modified, value.clone())
                    value.skip(size)
        except (TFileError, OSError, RuntimeError, ValueError) as error:
            raise UnknownFormatError(
                f"the collected logs of {self._application_id} cannot be read",
                detail=f"{path}: {error}",
            ) from error


def _reader(on: AbstractFileSystem, path: str) -> ReadAt:
    file = on.open(path, "rb")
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
