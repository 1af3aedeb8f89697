"""Handling of remote requests for a TaskManager's log files and thread dump."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.thread_dump import thread_infos

#: The maximum number of log bytes in one response.
CHUNK_BYTES_MAX: Final = 1 << 20
#: Files in a YARN container's log directory that are not logs. They contain the container's
#: environment and a listing of its files.
NON_LOG_FILES: Final = {"launch_container.sh", "directory.info"}


def handle_log_request(request: pb.LogRequest, log_dir: str) -> pb.LogChunk:
    """Return the response to a log request. Files outside the log directory are never read.

    An unreadable file is reported as missing, for example if it belongs to another user, has just
    been rotated, or has an invalid name.
    """
    try:
        return _respond(request, log_dir)
    except (OSError, ValueError):
        return pb.LogChunk(request_id=request.request_id, missing=not request.list)


def _respond(request: pb.LogRequest, log_dir: str) -> pb.LogChunk:
    chunk = pb.LogChunk(request_id=request.request_id)
    if request.threads:
        chunk.data = json.dumps(thread_infos()).encode()
        return chunk
    directory = Path(log_dir) if log_dir else None
    if directory is None or not directory.is_dir():
        chunk.missing = not request.list
        return chunk
    if request.list:
        for path in sorted(directory.iterdir()):
            if path.is_file() and not path.is_symlink() and path.name not in NON_LOG_FILES:
                status = path.stat()
                chunk.names.append(path.name)
                chunk.sizes.append(status.st_size)
                chunk.mtimes_ms.append(status.st_mtime_ns // 1_000_000)
        return chunk
    path = directory / Path(request.name).name
    outside = path.name != request.name or path.name in NON_LOG_FILES
    if outside or path.is_symlink() or not path.is_file():
        chunk.missing = True
        return chunk
    status = path.stat()
    chunk.total = status.st_size
    chunk.mtimes_ms.append(status.st_mtime_ns // 1_000_000)
    # A negative offset counts from the end of the file.
    start = request.offset if request.offset >= 0 else max(0, chunk.total + request.offset)
    length = request.length if 0 < request.length < CHUNK_BYTES_MAX else CHUNK_BYTES_MAX
    with path.open("rb") as file:
        file.seek(start)
        chunk.data = file.read(length)
    return chunk
