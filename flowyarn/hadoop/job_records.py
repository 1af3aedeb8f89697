"""Records of checkpointed jobs on YARN, which outlive their applications.

    .flowyarn/jobs/<hash of the job's name>-<hash of its entry>-<job ID>.json

A job is *lost* if its application has ended, its record has no final status, and it has left state.
Starting such a job from scratch would repeat its output, so the user has to choose.

`flow run` looks for records by job name, and `flow apply` by entry (`<manifest>/<key>`). Several
jobs can have the same name. After a job has ended, its record is retained only if it belongs to an
entry, or if the job has failed and can be resumed.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from flowyarn.config import options
from flowyarn.errors import StateError
from flowyarn.hadoop.hdfs import filesystem, set_permission, write_atomically

#: The final statuses that do not result from a user's request.
RESUMABLE: Final = ("FAILED", "SUSPENDED")

_FILE_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})-([0-9a-f]{32})\.json")


class JobRecord(Struct, frozen=True, kw_only=True, rename="kebab"):
    """The persistent record of a job.

    Attributes:
        applied: The JSON with which `flow apply` has marked the job, or "".
        checkpoints: The job's own checkpoint directory, or "".
        restored_from: The savepoint or checkpoint that the job started from, or "".
        replaces: The IDs of the lost jobs that this job continues.
        status: The final status, or "" if the job has not ended.
        final_state: The savepoint or checkpoint that an ended job has left, or "".
    """

    name: str
    job_id: str
    application_id: str
    started_ms: int
    checkpoints: str
    applied: str = ""
    restored_from: str = ""
    replaces: tuple[str, ...] = ()
    status: str = ""
    final_state: str = ""

    @property
    def entry(self) -> str:
        """The manifest entry that the job runs for, or ""."""
        return entry_of(self.applied)


class LostJob(Struct, frozen=True):
    """A lost job, with the path that `flow run -s` resumes it from."""

    record: JobRecord
    state: str

    def __str__(self) -> str:
        return f"{self.record.name} ({self.record.job_id}): {self.state}"


class JobRecords:
    """The job records of one user. All methods block, and raise `FlowyarnError` on I/O errors.

    Args:
        base: The URL of the user's `.flowyarn` directory.
    """

    def __init__(self, base: str) -> None:
        self._files = filesystem(base)
        self._directory: str = self._files._strip_protocol(f"{base}/jobs")

    def write(self, record: JobRecord) -> None:
        """Create or replace a record atomically."""
        self._files.makedirs(self._directory, exist_ok=True)
        set_permission(self._files, self._directory, 0o700)
        name = f"{_digest(record.name)}-{_digest(record.entry)}-{record.job_id}.json"
        write_atomically(self._files, f"{self._directory}/{name}", msgspec.json.encode(record))

    def remove(self, job_ids: Collection[str]) -> None:
        """Delete the records of these jobs, if they exist."""
        for match in self._list() if job_ids else ():
            if match[3] in job_ids:
                with suppress(FileNotFoundError):
                    self._files.rm(f"{self._directory}/{match[0]}")

    def read(self, *, name: str | None = None, entry: str = "") -> list[JobRecord]:
        """Return the records with a job name or an entry, or else all records, the oldest first.

        Raises:
            StateError: If a record is damaged.
        """
        records = []
        for match in self._list():
            has_name = name is not None and match[1] == _digest(name)
            if has_name or (match[2] == _digest(entry) if entry else name is None):
                with suppress(FileNotFoundError):  # the job has just ended
                    records.append(self._read(f"{self._directory}/{match[0]}"))
        return sorted(records, key=lambda record: record.started_ms)

    def _list(self) -> list[re.Match[str]]:
        try:
            paths: list[str] = self._files.ls(self._directory, detail=False)
        except FileNotFoundError:
            return []
        return [*filter(None, (_FILE_NAME.fullmatch(path.rpartition("/")[2]) for path in paths))]

    def _read(self, path: str) -> JobRecord:
        with self._files.open(path, "rb") as file:
            content = file.read()
        try:
            return msgspec.json.decode(content, type=JobRecord)
        except msgspec.DecodeError as error:
            raise StateError(
                f"job record {path} is damaged",
                detail=str(error),
                hint="delete the file, and resume the job with `flow run -s`",
            ) from error


def entry_of(applied: str) -> str:
    """Return `<manifest>/<key>` from the JSON with which `flow apply` marks a job, or ""."""
    return "{directory}/{name}".format_map(msgspec.json.decode(applied)) if applied else ""


def lost_jobs(
    records: Sequence[JobRecord], has_ended: Callable[[str], bool], policy: str = "refuse"
) -> list[LostJob]:
    """Return the lost jobs among these records. Blocks.

    Args:
        records: The records.
        has_ended: Returns whether the application with this ID has ended.
        policy: With "resume", failed jobs count too. They never block a fresh start.
    """
    jobs = [
        LostJob(record, latest_state(record))
        for record in current(records)
        if (record.status in RESUMABLE and policy == "resume")
        or (not record.status and has_ended(record.application_id))
    ]
    return [job for job in jobs if job.state]


def current(records: Sequence[JobRecord]) -> list[JobRecord]:
    """Return the records of the jobs that no other job continues."""
    replaced = {job_id for record in records for job_id in record.replaces}
    return [record for record in records if record.job_id not in replaced]


def latest_state(record: JobRecord) -> str:
    """Return the path from which a job can be resumed, or "" if it has left no state."""
    if record.status or not record.checkpoints:
        return record.final_state
    files = filesystem(record.checkpoints)
    try:
        paths: list[str] = files.ls(files._strip_protocol(record.checkpoints), detail=False)
    except FileNotFoundError:
        return ""
    checkpoints = [path for path in paths if path.rpartition("/")[2].startswith("chk-")]
    # Return the job's directory, because its newest checkpoint is only selected after fencing.
    is_complete = any(files.exists(f"{path}/_metadata") for path in checkpoints)
    return record.checkpoints if is_complete else record.restored_from


def choose_state(lost: Sequence[LostJob], policy: str) -> str:
    """Return the path from which a new job starts, or "" for a fresh start.

    Args:
        lost: The lost jobs with the new job's name.
        policy: The value of `execution.state-recovery.lost-job`.

    Raises:
        StateError: If the user has to choose.
    """
    if not lost or policy == "ignore":
        return ""
    if policy == "resume" and len(lost) == 1:
        return lost[0].state
    option = f"-D{options.LOST_JOB.key}"
    resume = f"{option}=resume" if len(lost) == 1 else "-s and one of these paths"
    record = lost[-1].record
    if record.applied:
        resume = f"`flow apply` or {resume}"
    raise StateError(
        f"job {record.name!r} was lost with {record.application_id}, and a fresh start would "
        "repeat its output",
        detail="\n".join(f"checkpoints of {job}" for job in lost),
        hint=f"resume it with {resume}, or start fresh with {option}=ignore",
    )


def _digest(key: str) -> str:
    return hashlib.sha256(key.encode(errors="surrogatepass")).hexdigest()[:16]
