"""HTTP client that reads a container's log files from its NodeManager.

A NodeManager returns only the first or last N bytes of a file, along with the file's length. To
read from an offset, the client requests the last `length - offset` bytes. The length in the
response shows how much the file has grown in the meantime.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit

from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn.hadoop.security.gssapi import GssError
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.web_client import HadoopWebClient
from flowyarn.system.http import Response

#: The timeout for a response or its next part, in seconds.
TIMEOUT_S: Final = 10.0
_READ_BYTES: Final = 1 << 18
#: The maximum number of lines in a log response's header.
_HEADER_LINES_MAX: Final = 16
#: The number of extra bytes to request when reading the end of a log file. The extra bytes cover
#: lines that were appended since the file's size was last queried.
_SLACK_BYTES: Final = 16 * 1024


class ContainerUnknownError(ClusterError):
    """The NodeManager does not have the container, or has already removed it."""


@dataclass(frozen=True)
class RemoteFile:
    """A file in a container's log directory.

    Attributes:
        modified: The modification time, in seconds since the epoch.
        utc_offset: The UTC offset of the node's local time, in seconds.
    """

    name: str
    size: int
    modified: float
    utc_offset: int


class NodeManager:
    """A client for a NodeManager's REST API.

    Args:
        url: The URL of the NodeManager's web server.
        user: The user on whose behalf requests are sent.
    """

    def __init__(self, url: str, user: str) -> None:
        parts = urlsplit(url)
        self._url = f"{parts.scheme or 'http'}://{parts.netloc}/ws/v1/node"
        self._client = HadoopWebClient()
        self.address = parts.netloc
        self._user = user

    def has_application(self, application_id: str) -> bool:
        """Return whether this node has running containers or retained logs of the application.

        Raises:
            ClusterError: If the NodeManager does not respond or rejects the request.
        """
        try:
            with self._request(f"apps/{application_id}", {}):
                return True
        except ContainerUnknownError:
            return False

    def files(self, container: str) -> list[RemoteFile]:
        """Return the files in the container's log directory.

        Raises:
            ContainerUnknownError: If the NodeManager does not have the container.
            ClusterError: If the NodeManager does not respond or rejects the request.
        """
        with self._request(f"containers/{container}/logs", {}) as response:
            try:
                payload = json.loads(response.read())
                return _remote_files(payload)
            except (ValueError, KeyError, TypeError) as error:
                raise ClusterError(
                    f"{self.address} did not return a valid NodeManager response", detail=str(error)
                ) from error

    def read(self, container: str, name: str, offset: int, size: int) -> Iterator[bytes]:
        """Yield a file's bytes from `offset` to the end.

        Args:
            size: The last known size of the file in bytes. The file may have grown since.

        Raises:
            ContainerUnknownError: If the container or the file does not exist.
            ClusterError: If the NodeManager does not respond, possibly after some bytes were
                yielded.
        """
        tail_size = max(1, size - offset + _SLACK_BYTES) if offset else 0
        while True:
            parameters = {"size": str(-tail_size)} if offset else {}
            with self._request(
                f"containers/{container}/logs/{quote(name)}", parameters
            ) as response:
                length = _length(response)
                start = max(0, length - tail_size) if offset else 0
                # The file has grown by more than `_SLACK_BYTES`, so the returned tail starts after
                # `offset` and would leave a gap. Request a longer tail.
                if start > offset:
                    tail_size = length - offset + 4 * _SLACK_BYTES
                    continue
                yield from self._body(response, offset - start, length - start)
                return

    def _body(self, response: Response, skip: int, size: int) -> Iterator[bytes]:
        """Yield a log file's content from a NodeManager response, omitting the first `skip` bytes.

        Reading stops after `size` bytes, which excludes the text that the NodeManager appends to
        the content.
        """
        while size > 0:
            data = response.read(min(size, _READ_BYTES))
            if not data:
                raise OSError("the response was truncated")
            size -= len(data)
            yield data[skip:]
            skip = max(0, skip - len(data))

    @contextmanager
    def _request(self, path: str, parameters: dict[str, str]) -> Iterator[Response]:
        """Send a GET request to the NodeManager and yield the response.

        Errors in sending the request or reading the response are converted to flowyarn errors.
        """
        url = f"{self._url}/{path}?{urlencode({**parameters, 'user.name': self._user})}"
        try:
            with self._client.request("GET", url, TIMEOUT_S, follow_redirects=False) as response:
                if response.status != HTTPStatus.OK:
                    raise self._response_error(response.status, response.read())
                yield response
        except GssError as error:
            raise to_authentication_error(error) from error
        except OSError as error:
            raise self._unreachable(error) from error

    def _unreachable(self, error: Exception) -> ClusterUnreachableError:
        reason = "the request timed out" if isinstance(error, TimeoutError) else str(error)
        return ClusterUnreachableError(
            f"the NodeManager at {self.address} is not responding",
            detail=f"{reason or type(error).__name__}; the logs of its containers are not shown",
        )

    def _response_error(self, status: int, body: bytes) -> ClusterError:
        text = body.decode("utf-8", "replace")
        try:
            text = str(json.loads(text)["RemoteException"]["message"])
        except (ValueError, KeyError, TypeError):
            pass
        text = text.strip().splitlines()[0] if text.strip() else f"HTTP status {status}"
        if status in (404, 503) or "NotFoundException" in text or "Cannot find this log" in text:
            return ContainerUnknownError(
                f"container or log file not found on {self.address}", detail=text
            )
        if status in (401, 403) or "is not allowed" in text or "not authorized" in text:
            return AuthenticationError(
                f"the NodeManager at {self.address} does not allow {self._user} to read the logs",
                detail=text,
                hint="logs belong to the user who started the application; HADOOP_USER_NAME sets "
                "your user name",
            )
        return ClusterError(f"the NodeManager at {self.address} rejected the request", detail=text)


def _length(response: Response) -> int:
    """Consume the header that precedes the file content, and return the file's length.

    An empty file has no header.
    """
    length = 0
    for _ in range(_HEADER_LINES_MAX):
        line = response.readline()
        if line.startswith(b"LogLength:"):
            length = int(line.partition(b":")[2])
        elif line.startswith(b"LogContents:") or not line:
            break
    return length


def _remote_files(payload: Any) -> list[RemoteFile]:
    info = payload.get("containerLogsInfo") or {}
    remote_files = []
    for entry in info if isinstance(info, list) else [info]:
        if entry.get("logAggregationType", "LOCAL") != "LOCAL":
            continue
        files = entry.get("containerLogInfo") or []
        for file in files if isinstance(files, list) else [files]:
            modified, utc_offset = _java_time(str(file.get("lastModifiedTime", "")))
            size = int(file["fileSize"])
            remote_files.append(RemoteFile(str(file["fileName"]), size, modified, utc_offset))
    return remote_files


def _java_time(text: str) -> tuple[float, int]:
    """Parse `Mon Nov 23 23:30:42 +0000 2026` into an epoch time and a UTC offset, in seconds."""
    import datetime

    try:
        # Hadoop always writes day and month names in English, but `strptime` expects the current
        # locale's names. Convert the month to a number first.
        _, month, day, clock, zone, year = text.split()
        number = "JanFebMarAprMayJunJulAugSepOctNovDec".index(month) // 3 + 1
        parsed = datetime.datetime.strptime(
            f"{year}-{number:02d}-{day} {clock} {zone}", "%Y-%m-%d %H:%M:%S %z"
        )
    except ValueError:
        return 0.0, -time.timezone
    offset = parsed.utcoffset()
    return parsed.timestamp(), int(offset.total_seconds()) if offset else 0
