"""The log files of one container, asked of its NodeManager over HTTP.

A NodeManager gives a file's first or last N bytes and says how long it was: so its bytes from an
offset on are its last `length - offset`, and by what it has grown meanwhile is seen in the answer.
"""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit

from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn.hadoop.security.gssapi import GssError, authorization
from flowyarn.hadoop.security.kerberos import refused, wants_ticket

#: How long to wait for an answer, or for its next part (s).
TIMEOUT_S: Final = 10.0
_READ_BYTES: Final = 1 << 18
#: A known header has at most this many lines.
_HEADER_LINES_MAX: Final = 16
#: This many bytes more than the file's known size are requested, for lines that were written
#: meanwhile.
_SLACK_BYTES: Final = 16 * 1024


class ContainerUnknownError(ClusterError):
    """The NodeManager does not have that container, or not any more."""


@dataclass(frozen=True)
class RemoteFile:
    """A file in a container's log directory.

    Attributes:
        modified: seconds since 1970.
        utc_offset: of the node's local time, in seconds.
    """

    name: str
    size: int
    modified: float
    utc_offset: int


class NodeManager:
    """A NodeManager's web services.

    Args:
        url: of its web server.
        user: on whose behalf it is asked.
    """

    def __init__(self, url: str, user: str) -> None:
        parts = urlsplit(url)
        self._tls = parts.scheme == "https"
        self.address = parts.netloc
        self._user = user

    def knows(self, application_id: str) -> bool:
        """Whether containers of the application run here, or ran and their logs are still here.

        Raises:
            ClusterError: it does not answer, or does not want to.
        """
        try:
            with self._ask(f"apps/{application_id}", {}):
                return True
        except ContainerUnknownError:
            return False

    def files(self, container: str) -> list[RemoteFile]:
        """The files in the container's log directory.

        Raises:
            ContainerUnknownError: it has no such container.
            ClusterError: it does not answer, or does not want to.
        """
        with self._ask(f"containers/{container}/logs", {}) as answer:
            try:
                said = json.loads(answer.read())
                return _remote_files(said)
            except (ValueError, KeyError, TypeError) as error:
                raise ClusterError(
                    f"{self.address} does not answer as a NodeManager does", detail=str(error)
                ) from error

    def read(self, container: str, name: str, offset: int, size: int) -> Iterator[bytes]:
        """A file's bytes from an offset to its end.

        Args:
            size: how long it was at the last look; it may have grown.

        Raises:
            ContainerUnknownError: the container, or the file, is not there.
            ClusterError: the NodeManager does not answer; also after some of the bytes.
        """
        wanted = max(1, size - offset + _SLACK_BYTES) if offset else 0
        while True:
            parameters = {"size": str(-wanted)} if offset else {}
            with self._ask(f"containers/{container}/logs/{quote(name)}", parameters) as answer:
                length = _length(answer)
                start = max(0, length - wanted) if offset else 0
                # The file has grown by more than that, so the beginning is missing: it is requested
                # again.
                if start > offset:
                    wanted = length - offset + 4 * _SLACK_BYTES
                    continue
                yield from self._body(answer, offset - start, length - start)
                return

    def _body(self, answer: http.client.HTTPResponse, skip: int, size: int) -> Iterator[bytes]:
        """The file's part of an answer without its first `skip` bytes; behind it is a remark."""
        try:
            while size > 0:
                data = answer.read(min(size, _READ_BYTES))
                if not data:
                    raise OSError("its answer was cut off")
                size -= len(data)
                yield data[skip:]
                skip = max(0, skip - len(data))
        except (OSError, http.client.HTTPException) as error:
            raise self._unreachable(error) from error

    def _ask(self, path: str, parameters: dict[str, str]) -> _Answer:
        connection_class = http.client.HTTPSConnection if self._tls else http.client.HTTPConnection
        connection = connection_class(self.address, timeout=TIMEOUT_S)
        query = urlencode({**parameters, "user.name": self._user})
        try:
            answer = _asked(connection, f"/ws/v1/node/{path}?{query}")
        except GssError as error:
            connection.close()
            raise refused(error) from error
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise self._unreachable(error) from error
        if answer.status == 200:
            return _Answer(connection, answer)
        try:
            raise self._refused(answer.status, answer.read())
        finally:
            connection.close()

    def _unreachable(self, error: Exception) -> ClusterUnreachableError:
        reason = "no answer in time" if isinstance(error, TimeoutError) else str(error)
        return ClusterUnreachableError(
            f"the NodeManager at {self.address} does not answer",
            detail=f"{reason or type(error).__name__}; logs of its containers are missing here",
        )

    def _refused(self, status: int, body: bytes) -> ClusterError:
        text = body.decode("utf-8", "replace")
        try:
            text = str(json.loads(text)["RemoteException"]["message"])
        except (ValueError, KeyError, TypeError):
            pass
        text = text.strip().splitlines()[0] if text.strip() else f"HTTP status {status}"
        if status in (404, 503) or "NotFoundException" in text or "Cannot find this log" in text:
            return ContainerUnknownError(f"{self.address} does not have it", detail=text)
        if status in (401, 403) or "is not allowed" in text or "not authorized" in text:
            return AuthenticationError(
                f"the NodeManager at {self.address} does not let {self._user} read the logs",
                detail=text,
                hint="logs belong to the user who started the application; "
                "HADOOP_USER_NAME names who one is",
            )
        return ClusterError(f"the NodeManager at {self.address} refused", detail=text)


def _asked(connection: http.client.HTTPConnection, path: str) -> http.client.HTTPResponse:
    """The answer; where Kerberos is asked for, that to a second question with a proof."""
    connection.request("GET", path)
    answer = connection.getresponse()
    if answer.status == HTTPStatus.UNAUTHORIZED and wants_ticket(answer.headers):
        answer.read()
        connection.request("GET", path, headers={"Authorization": authorization(connection.host)})
        answer = connection.getresponse()
    return answer


class _Answer:
    """An answer, whose connection is closed after use."""

    def __init__(
        self, connection: http.client.HTTPConnection, answer: http.client.HTTPResponse
    ) -> None:
        self._connection, self._answer = connection, answer

    def __enter__(self) -> http.client.HTTPResponse:
        return self._answer

    def __exit__(self, *_: object) -> None:
        self._connection.close()


def _length(answer: http.client.HTTPResponse) -> int:
    """How long the file is, from the header before its bytes; reads that header.

    An empty file has none.
    """
    length = 0
    for _ in range(_HEADER_LINES_MAX):
        line = answer.readline()
        if line.startswith(b"LogLength:"):
            length = int(line.partition(b":")[2])
        elif line.startswith(b"LogContents:") or not line:
            break
    return length


def _remote_files(said: Any) -> list[RemoteFile]:
    info = said.get("containerLogsInfo") or {}
    found = []
    for one in info if isinstance(info, list) else [info]:
        if one.get("logAggregationType", "LOCAL") != "LOCAL":
            continue
        files = one.get("containerLogInfo") or []
        for file in files if isinstance(files, list) else [files]:
            modified, utc_offset = _java_time(str(file.get("lastModifiedTime", "")))
            size = int(file["fileSize"])
            found.append(RemoteFile(str(file["fileName"]), size, modified, utc_offset))
    return found


def _java_time(text: str) -> tuple[float, int]:
    """`Mon Nov 23 23:30:42 +0000 2026` as seconds since 1970, and its zone in seconds."""
    import datetime

    try:
        # Names of days and months are English here, whatever the locale is, so `strptime` cannot
        # read them.
        _, month, day, clock, zone, year = text.split()
        number = "JanFebMarAprMayJunJulAugSepOctNovDec".index(month) // 3 + 1
        parsed = datetime.datetime.strptime(
            f"{year}-{number:02d}-{day} {clock} {zone}", "%Y-%m-%d %H:%M:%S %z"
        )
    except ValueError:
        return 0.0, -time.timezone
    offset = parsed.utcoffset()
    return parsed.timestamp(), int(offset.total_seconds()) if offset else 0
