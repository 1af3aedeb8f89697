"""Persistent records of jobs, used to resume them in a new YARN application.

Each record is a file that remains after the job's application has ended:

    .flowyarn/jobs/<hash of the job's name>-<hash of its entry>-<job ID>.json

An *entry* is a job's definition in a jobs.yaml manifest, identified as `<manifest>/<key>`. `flow
apply` looks up records by entry. `flow run` looks them up by job name, which need not be unique.

A job is *lost* if its application has ended, its record has no final status, and it has a
checkpoint or savepoint. Starting such a job from scratch would repeat its output, so the user must
choose between resuming and starting over.

When a job reaches a final status, its record is retained only if the job has an entry, or if it
failed or was suspended and can be resumed.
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

#: The final job statuses in which a job ended without the user requesting it. Such a job can be
#: resumed from its last checkpoint.
RESUMABLE: Final = ("FAILED", "SUSPENDED")

_FILE_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})-([0-9a-f]{32})\.json")


class JobRecord(Struct, frozen=True, kw_only=True, rename="kebab"):
    """The persistent record of a job, used to resume it after its YARN application ends.

    Attributes:
        applied: The JSON tag that links the job to its entry in a jobs.yaml manifest, or "" if
            `flow apply` did not start the job.
        checkpoints: The job's own checkpoint directory, or "".
        restored_from: The savepoint or checkpoint that the job started from, or "".
        replaces: The IDs of earlier, interrupted jobs that this job supersedes, whether or not it
            restores their state.
        status: The final status, or "" if the job is running or was interrupted by the end of its
            application.
        final_state: The last savepoint or checkpoint of a job that has ended, or "".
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
        """The job's entry in a jobs.yaml manifest, as `<manifest>/<key>`.

        The value is "" if `flow apply` did not start the job.
        """
        return entry_of(self.applied)


class LostJob(Struct, frozen=True):
    """A job that was interrupted, typically because its YARN application ended.

    `state` is the checkpoint or savepoint path from which `flow run -s` resumes the job.
    """

    record: JobRecord
    state: str

    def __str__(self) -> str:
        return f"{self.record.name} ({self.record.job_id}): {self.state}"


class JobRecords:
    """The store for one user's job records, which are used to resume interrupted jobs.

    All methods perform blocking I/O. HDFS failures are raised as `FlowyarnError`.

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
        """Return the job records that match `name` or `entry`, oldest first.

        If neither is given, return all records.

        Args:
            name: A job name.
            entry: A job's entry in a jobs.yaml manifest, as `<manifest>/<key>`.

        Raises:
            StateError: If a record is damaged.
        """
        records = []
        for match in self._list():
            has_name = name is not None and match[1] == _digest(name)
            if has_name or (match[2] == _digest(entry) if entry else name is None):
                with suppress(FileNotFoundError):  # the job has just ended and deleted its record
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
    """Return a job's entry in a jobs.yaml manifest, as `<manifest>/<key>`.

    `applied` is the JSON tag that `flow apply` attaches to the jobs it starts. If it is empty,
    return "".
    """
    return "{directory}/{name}".format_map(msgspec.json.decode(applied)) if applied else ""


def lost_jobs(
    records: Sequence[JobRecord], has_ended: Callable[[str], bool], policy: str = "refuse"
) -> list[LostJob]:
    """Return the jobs that were still running when their YARN application ended.

    Only jobs with a checkpoint or savepoint to resume from are returned. Performs blocking I/O.

    Args:
        records: The job records to examine.
        has_ended: Returns whether the application with this ID has ended.
        policy: The value of `execution.state-recovery.lost-job`. With "resume", failed and
            suspended jobs are returned too. Other policies omit these jobs, so that they never
            prevent a start without state.
    """
    jobs = [
        LostJob(record, latest_state(record))
        for record in current(records)
        if (record.status in RESUMABLE and policy == "resume")
        or (not record.status and has_ended(record.application_id))
    ]
    return [job for job in jobs if job.state]


def current(records: Sequence[JobRecord]) -> list[JobRecord]:
    """Return the job records, except for jobs that a later job has superseded."""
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
    # Return the job's checkpoint directory instead of a specific checkpoint. The newest checkpoint
    # is selected later, after the old JobManager has been fenced off and can no longer add
    # checkpoints.
    is_complete = any(files.exists(f"{path}/_metadata") for path in checkpoints)
    return record.checkpoints if is_complete else record.restored_from


def choose_state(lost: Sequence[LostJob], policy: str) -> str:
    """Return the checkpoint or savepoint path to restore a new job from, or "" for none.

    Args:
        lost: Earlier jobs with the same name that were interrupted and can be resumed.
        policy: The value of `execution.state-recovery.lost-job`.

    Raises:
        StateError: If `policy` does not determine whether to resume, or which job to resume. The
            user must then choose.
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
