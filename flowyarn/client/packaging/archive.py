"""Fast creation of reproducible archives, which are byte-identical for the same contents.

The tar entries are sorted and have no timestamps or owners. The tar stream is split into fixed-size
parts that are compressed in parallel on all cores. Each part becomes a gzip member, and the
concatenated members form a valid gzip file.
"""

from __future__ import annotations

import hashlib
import io
import os
import tarfile
import zlib
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

#: The number of bytes that one thread compresses at a time, as one gzip member. It is large enough
#: to compress well and small enough to keep many cores busy.
_PIECE_BYTES: Final = 2 * 1024 * 1024
_GZIP_HEADER: Final = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x04\xff"
#: The fastest gzip level. Python environments consist mostly of code, which this level compresses
#: by half.
FASTEST: Final = 1


@dataclass(frozen=True)
class Member:
    """A file in an archive.

    Attributes:
        name: The path in the archive.
        read: Returns the file's contents.
        executable: Whether the mode is 755 instead of 644.
        link: The target if the member is a symbolic link, otherwise "".
    """

    name: str
    read: Callable[[], bytes] = bytes
    executable: bool = False
    link: str = ""


@dataclass(frozen=True)
class ArchiveResult:
    """The digest and statistics of a written archive.

    Attributes:
        sha256: The SHA-256 digest of the archive.
        size: The archive size in bytes.
        unpacked: The total uncompressed size of the files in bytes.
        files: The number of files.
    """

    sha256: str
    size: int
    unpacked: int
    files: int


def write_archive(
    members: Iterable[Member],
    path: Path,
    progress: Callable[[int], None] = lambda _: None,
    level: int = FASTEST,
) -> ArchiveResult:
    """Write a .tar.gz archive.

    Args:
        members: The files to include. Their names must be unique.
        path: The output file.
        progress: Called after each file with the number of bytes packed so far.
        level: The gzip compression level, from 1 to 9.
    """
    unpacked = files = 0
    with open(path, "wb") as file, ThreadPoolExecutor(os.cpu_count()) as pool:
        sink = _ParallelGzip(file, pool, level)
        with tarfile.open(fileobj=sink, mode="w|", format=tarfile.PAX_FORMAT) as tar:
            for member in sorted(members, key=lambda entry: entry.name):
                info = tarfile.TarInfo(member.name)
                info.mode = 0o755 if member.executable else 0o644
                if member.link:
                    info.type, info.linkname = tarfile.SYMTYPE, member.link
                    tar.addfile(info)
                    continue
                data = member.read()
                info.size = len(data)
                tar.addfile(info, io.BytesIO(data))
                unpacked += len(data)
                files += 1
                progress(unpacked)
        sink.close()
    return ArchiveResult(sink.sha256.hexdigest(), sink.size, unpacked, files)


class _ParallelGzip(io.RawIOBase):
    """A stream that compresses chunks in several threads and writes them in order."""

    def __init__(self, file: IO[bytes], pool: ThreadPoolExecutor, level: int) -> None:
        super().__init__()
        self._level = level
        self.sha256 = hashlib.sha256()
        self.size = 0
        self._file = file
        self._pool = pool
        self._pending = bytearray()
        self._running: deque[Future[bytes]] = deque()
        self._running_max = 2 * (os.cpu_count() or 1)

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:  # type: ignore[override]
        self._pending += data
        while len(self._pending) >= _PIECE_BYTES:
            self._compress(bytes(self._pending[:_PIECE_BYTES]))
            del self._pending[:_PIECE_BYTES]
        return len(data)

    def close(self) -> None:
        if not self.closed:
            self._compress(bytes(self._pending))
            while self._running:
                self._take()
        super().close()

    def _compress(self, piece: bytes) -> None:
        self._running.append(self._pool.submit(_gzip_member, piece, self._level))
        if len(self._running) > self._running_max:
            self._take()

    def _take(self) -> None:
        data = self._running.popleft().result()
        self.sha256.update(data)
        self.size += len(data)
        self._file.write(data)


def _gzip_member(piece: bytes, level: int) -> bytes:
    deflate = zlib.compressobj(level, zlib.DEFLATED, -zlib.MAX_WBITS)
    body = deflate.compress(piece) + deflate.flush()
    trailer = zlib.crc32(piece).to_bytes(4, "little") + len(piece).to_bytes(4, "little")
    return _GZIP_HEADER + body + trailer
