"""Names of Iceberg metadata files that identify the sink that wrote them.

Iceberg puts a UUID into the name of each manifest, manifest list and table metadata file. A sink's
UUIDs consist of a hash of the table and the sink, a checkpoint ID and random digits. The sink can
therefore find the files of an interrupted commit, although successful commits record nothing.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final, NamedTuple
from uuid import UUID, uuid4

#: The checkpoint ID in the names of files whose actual checkpoint ID does not fit.
_OVERFLOW: Final = 16**10 - 1
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_VERSIONED: Final = re.compile(r"(?:v(\d+)|(\d+)-[\w-]{36})(?:\.\w+)?\.metadata\.json(?:\.gz)?")
_SINK_ID: Final[ContextVar[str]] = ContextVar("sink_id", default="")


class Owner(NamedTuple):
    """A sink that writes to a table."""

    table_uuid: UUID
    sink_id: str

    @property
    def tag(self) -> str:
        """The first digits of the sink's UUIDs."""
        return hashlib.sha256(f"{self.table_uuid} {self.sink_id}".encode()).hexdigest()[:12]

    def new_uuid(self, checkpoint_id: int = 0) -> UUID:
        """Return a UUID for the files of one attempt to commit."""
        return UUID(f"{self.tag}{min(checkpoint_id, _OVERFLOW):010x}{secrets.token_hex(5)}")

    def checkpoint_of(self, name: str) -> int | None:
        """Return the checkpoint ID in a file's name, or None unless the sink stored an ID there."""
        digits = uuid_digits(name)
        checkpoint_id = int(digits[12:22], 16) if digits.startswith(self.tag) else None
        return None if checkpoint_id == _OVERFLOW else checkpoint_id


def uuid_digits(name: str) -> str:
    """Return the digits of the UUID in a file name, or "" if there is no UUID."""
    match = _UUID.search(name)
    return match[0].replace("-", "") if match else ""


@contextmanager
def committing_as(sink_id: str) -> Iterator[None]:
    """Attribute the table metadata files that this thread's catalogs write to a sink."""
    token = _SINK_ID.set(sink_id)
    try:
        yield
    finally:
        _SINK_ID.reset(token)


def metadata_version(path: str) -> int:
    """Return the version in the name of a table metadata file, or -1 if it has none.

    >>> metadata_version("t/metadata/v7.metadata.json"), metadata_version("version-hint.text")
    (7, -1)
    """
    match = _VERSIONED.fullmatch(path.rpartition("/")[2])
    return int(match[1] or match[2]) if match else -1


def metadata_file_name(table_uuid: UUID, version: int) -> str:
    """Return a name for a new table metadata file. See `committing_as`."""
    sink_id = _SINK_ID.get()
    file_uuid = Owner(table_uuid, sink_id).new_uuid() if sink_id else uuid4()
    return f"{version:05d}-{file_uuid}.metadata.json"
