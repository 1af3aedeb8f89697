"""Archives of a completed job's final REST responses, in Flink's history server format.

{"archive": [{"path": "/jobs/overview", "json": "{...}"}, {"path": "/jobs/<id>", ...}, ...]}
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct

from flowyarn.errors import StateError

#: The REST path of the job list. In an archive, the list contains only the archived job.
OVERVIEW: Final = "/jobs/overview"

_DEPTH_MAX: Final = 64

Json = dict[str, Any]
#: Milliseconds since 1970, up to the year 9000; -1 if unknown.
_Time = Annotated[int, Meta(ge=-1, le=221_845_392_000_000)]


class _Entry(Struct):
    path: str
    json: str


class _File(Struct):
    archive: list[_Entry]


class _Overview(Struct, rename="kebab"):
    """The fields of a job's overview that the server, the CLI and the web UI rely on."""

    jid: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    name: str
    state: str
    start_time: _Time
    end_time: _Time
    duration: int
    tasks: dict[str, int]
    restarts: int = 0
    diagnosis: list[Json] = []
    checkpoint: dict[str, int] | None = None
    applied: Json | None = None


class Archive(Struct, frozen=True):
    """The archive of one job, compressed because many archives may be held in memory.

    Attributes:
        overview: The job's entry in the job list.
        packed: The whole archive as zlib-compressed JSON.
    """

    overview: Json
    packed: bytes

    @property
    def job_id(self) -> str:
        """The ID of the archived job."""
        return str(self.overview["jid"])

    def respond(self, path: str) -> Any:
        """Return the archived REST response for `path`, or None if there is none."""
        for entry in json.loads(zlib.decompress(self.packed))["archive"]:
            if entry["path"] == path:
                return json.loads(entry["json"])
        return None


def serialize(responses: Mapping[str, Any]) -> str:
    """Serialize REST responses, keyed by path, as a JSON archive."""
    entries = [{"path": path, "json": json.dumps(response)} for path, response in responses.items()]
    return json.dumps({"archive": entries})


def read(text: str | bytes) -> Archive:
    """Parse an archive created by `serialize` or by Flink.

    Raises:
        StateError: If `text` is not a valid job archive.
    """
    data = text.encode() if isinstance(text, str) else text
    try:
        entries = msgspec.json.decode(data, type=_File).archive
        responses = {entry.path: _parsed(entry.json) for entry in entries}
        [overview] = responses[OVERVIEW]["jobs"]
        msgspec.convert(overview, _Overview)
        # Check that the job's overview can be serialized as JSON. It is included in every job list
        # response, so an invalid value would break the whole list.
        json.dumps(overview, allow_nan=False, ensure_ascii=False).encode()
    except (ValueError, KeyError, TypeError, RecursionError, msgspec.MsgspecError) as error:
        raise StateError("not a valid job archive", detail=str(error)) from error
    return Archive(overview, zlib.compress(data, 1))


def _parsed(text: str) -> Any:
    """Parse a JSON REST response, rejecting nesting deeper than `_DEPTH_MAX` levels.

    The limit ensures that the response can be serialized again.
    """
    response = json.loads(text)
    level = [response]
    for _ in range(_DEPTH_MAX):
        level = [
            child
            for value in level
            if isinstance(value, dict | list)
            for child in (value.values() if isinstance(value, dict) else value)
        ]
        if not level:
            return response
    raise ValueError(f"a response is nested more than {_DEPTH_MAX} levels deep")
