"""Serving of log files over HTTP: the tail, a byte range, or the content from `?start=`.

`Range: bytes=...` is handled according to RFC 9110. However, YARN's proxies drop that header, and a
client that follows a growing file needs only the new content. The query parameter `?start=n` is the
alternative. It returns the content from byte n, counted from the end if n is negative.

A response to `?start=n` has the headers `X-Flow-Log-Start`, `X-Flow-Log-Size` and
`X-Flow-Log-Modified` (milliseconds since the epoch). If the file is shorter than n bytes, it must
have been truncated or replaced. The file is then returned from the beginning, and
`X-Flow-Log-Start` is 0.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Final

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from flowyarn_engine.rest.requests import RestError
from flowyarn_engine.rpc import control_pb2 as pb

#: Maximum number of log bytes in one response.
LOG_BYTES_MAX: Final = 4 << 20

#: Reads a chunk of a log file, given an offset (from the end if negative) and a length.
ReadLog = Callable[[int, int], Awaitable[pb.LogChunk]]

_RANGE = re.compile(r"bytes=(\d{0,18})-(\d{0,18})$")
_NUMBER = re.compile(r"-?\d{1,18}$")


async def respond(request: Request, read: ReadLog, missing: str) -> Response:
    """Return the requested part of a log file.

    Args:
        request: The request, with an optional `start` parameter or `Range` header.
        read: A function that reads a chunk of the file.
        missing: The error message to use if the file does not exist.

    Raises:
        RestError: If the file does not exist or `start` is not an integer.
    """
    # Read one byte to get the file size. The file may grow afterward.
    first = await _piece(read, 0, 1, missing)
    size = first.total
    start_param = request.query_params.get("start")
    if start_param is not None:
        if not _NUMBER.match(start_param):
            raise RestError(
                400, f"Cannot resolve query parameter (start) from value {start_param!r}."
            )
        start = int(start_param) if int(start_param) >= 0 else max(0, size + int(start_param))
        start = start if start <= size else 0
        data = await _read(read, start, LOG_BYTES_MAX, missing)
        headers = {
            "X-Flow-Log-Start": str(start),
            "X-Flow-Log-Size": str(size),
            "X-Flow-Log-Modified": str(*first.mtimes_ms),
        }
        return PlainTextResponse(data, headers=headers)
    range_match = _RANGE.match(request.headers.get("range", ""))
    if range_match is None or range_match.groups() == ("", ""):
        start = max(0, size - LOG_BYTES_MAX)
        data = await _read(read, start, LOG_BYTES_MAX, missing)
        return PlainTextResponse(data, headers={"Accept-Ranges": "bytes"})
    return await _partial(range_match, size, read, missing)


async def _partial(
    range_match: re.Match[str], size: int, read: ReadLog, missing: str
) -> PlainTextResponse:
    first, last = range_match.groups()
    if first:
        start, end = int(first), int(last or size) + 1
    else:
        start, end = max(0, size - int(last)), size
    end = min(end, size, start + LOG_BYTES_MAX)
    if start >= end:
        return PlainTextResponse("", 416, headers={"Content-Range": f"bytes */{size}"})
    data = await _read(read, start, end - start, missing)
    headers = {"Content-Range": f"bytes {start}-{start + len(data) - 1}/{size}"}
    return PlainTextResponse(data, 206, headers=headers)


async def _read(read: ReadLog, start: int, length: int, missing: str) -> bytes:
    """Read `length` bytes, in several chunks if needed, or fewer at the end of the file."""
    pieces: list[bytes] = []
    while length > 0:
        chunk = await _piece(read, start, length, missing)
        if not chunk.data:
            break
        pieces.append(chunk.data)
        start += len(chunk.data)
        length -= len(chunk.data)
    return b"".join(pieces)


async def _piece(read: ReadLog, start: int, length: int, missing: str) -> pb.LogChunk:
    chunk = await read(start, length)
    if chunk.missing:
        raise RestError(404, missing)
    return chunk
