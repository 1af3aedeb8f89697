"""A job that has ended, as REST told of it then: the archive that Flink's history server reads.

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

#: The REST path of the job's entry in the list of jobs.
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
    """The archive of one job; small, since there may be many.

    Attributes:
        overview: the job in a list of jobs.
        packed: all of it.
    """

    overview: Json
    packed: bytes

    @property
    def job_id(self) -> str:
        """Whose archive it is."""
        return str(self.overview["jid"])

    def answer(self, path: str) -> Any:
        """What REST told at a path; None: nothing is known of that."""
        for one in json.loads(zlib.decompress(self.packed))["archive"]:
            if one["path"] == path:
                return json.loads(one["json"])
        return None


def written(answers: Mapping[str, Any]) -> str:
    """An archive's text, of what REST tells by path."""
    entries = [{"path": path, "json": json.dumps(answer)} for path, answer in answers.items()]
    return json.dumps({"archive": entries})


def read(text: str | bytes) -> Archive:
    """The archive that `written` made, or Flink.

    Raises:
        StateError: it is none.
    """
    data = text.encode() if isinstance(text, str) else text
    try:
        entries = msgspec.json.decode(data, type=_File).archive
        answers = {entry.path: _parsed(entry.json) for entry in entries}
        [overview] = answers[OVERVIEW]["jobs"]
        msgspec.convert(overview, _Overview)
        # The overview is part of every job list, so it must not be able to break one.
        json.dumps(overview, allow_nan=False, ensure_ascii=False).encode()
    except (ValueError, KeyError, TypeError, RecursionError, msgspec.MsgspecError) as error:
        raise StateError("this is no archive of a job", detail=str(error)) from error
    return Archive(overview, zlib.compress(data, 1))


def _parsed(text: str) -> Any:
    """Parse a REST response that is shallow enough to be serialized again."""
    answer = json.loads(text)
    level = [answer]
    for _ in range(_DEPTH_MAX):
        level = [
            child
            for value in level
            if isinstance(value, dict | list)
            for child in (value.values() if isinstance(value, dict) else value)
        ]
        if not level:
            return answer
    raise ValueError(f"a response is nested more than {_DEPTH_MAX} levels deep")
