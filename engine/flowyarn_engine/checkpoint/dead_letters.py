"""The durable store of dead-letter records. flowyarn never expires or evicts them.

    <task.dead-letter.dir>/<job name>-<job id>/
        <operator id>-<subtask>-<checkpoint id>-<attempt id>-<first number>-<count>.records
        job.zip

Each line of a `.records` file holds the recorded arguments of a user function that raised
(`flowyarn.records.failed_call`). The checkpoint ID in the file name identifies the last checkpoint
before those records. A file is deleted if the job will process its records again after a restart.
`job.zip` contains the job's program, for `flow debug`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote_plus

from flowyarn.io.filesystems import join
from flowyarn.system.ids import random_id
from flowyarn_engine.checkpoint.files import PRIVATE, files_of

_PROGRAM: Final = "job.zip"
_FILE_NAME: Final = re.compile(r"(\w+)-(\d+)-(\d+)-(\w+)-(\d+)-(\d+)\.records")
_DIRECTORY_NAME: Final = re.compile(r"(.*)-([0-9a-f]{32})")
_JOB_NAME_LENGTH_MAX: Final = 100


class RecordFile(NamedTuple):
    """The parts of the name of a file of dead-letter records."""

    operator_id: str
    subtask_index: int
    checkpoint_id: int
    attempt_id: str
    first_number: int
    record_count: int

    @property
    def name(self) -> str:
        """The file name."""
        return "-".join(map(str, self)) + ".records"


class DeadLetterStore:
    """The dead-letter records of one job. All methods block, and raise `FlowyarnError`.

    Args:
        path: The job's directory.
        mode: The permissions of the directory, if it has to be created.
    """

    def __init__(self, path: str, mode: int = PRIVATE) -> None:
        self.path = path
        self._mode = mode
        self._files = files_of(path)

    @classmethod
    def of_job(cls, root: str, job_name: str, job_id: str, mode: int = PRIVATE) -> DeadLetterStore:
        """Return the store of a job below `task.dead-letter.dir`."""
        return cls(join(root, f"{_escaped(job_name)}-{job_id}"), mode)

    @classmethod
    def search(cls, root: str, job: str) -> list[DeadLetterStore]:
        """Return the stores below `root` of the jobs that have this name or ID prefix."""
        matches = filter(None, map(_DIRECTORY_NAME.fullmatch, files_of(root).names(root)))
        return [
            cls(join(root, match[0]))
            for match in matches
            if match[1] == _escaped(job) or match[2].startswith(job.lower())
        ]

    def record_files(self) -> list[RecordFile]:
        """Return the parsed names of the job's fully written `.records` files."""
        matches = filter(None, map(_FILE_NAME.fullmatch, self._files.names(self.path)))
        return [
            RecordFile(
                match[1], int(match[2]), int(match[3]), match[4], int(match[5]), int(match[6])
            )
            for match in matches
        ]

    def write(self, file: RecordFile, calls: Sequence[str]) -> None:
        """Write dead-letter records to a new file, which is durable when this method returns."""
        self._publish(file.name, "".join([f"{call}\n" for call in calls]).encode())

    def remove(self, file: RecordFile) -> None:
        """Delete a file of dead-letter records that the job will process again after a restore."""
        self._files.remove(join(self.path, file.name))

    def records(self) -> Iterator[tuple[str, bytes]]:
        """Yield a unique name and the serialized form of each dead-letter record.

        The name has the format `<operator id>-<subtask>-<checkpoint id>-<n>`.
        """
        files = sorted(self.record_files())
        lines = (
            (file, line)
            for file in files
            for line in self._files.read(join(self.path, file.name)).splitlines()
        )
        for number, (file, line) in enumerate(lines):
            yield f"{file.operator_id}-{file.subtask_index}-{file.checkpoint_id}-{number:09}", line

    def write_program(self, archive: bytes) -> None:
        """Store the job's program, unless an earlier JobManager has done so."""
        if not self._files.exists(join(self.path, _PROGRAM)):
            self._publish(_PROGRAM, archive)

    def program(self) -> bytes | None:
        """Return the job's program as a zip archive, or None if it was not stored."""
        path = join(self.path, _PROGRAM)
        return self._files.read(path) if self._files.exists(path) else None

    def _publish(self, name: str, data: bytes) -> None:
        self._files.make_directories(self.path, self._mode)
        partial = join(self.path, f".{random_id()}")
        self._files.create(partial, data)
        self._files.rename(partial, join(self.path, name))


def _escaped(job_name: str) -> str:
    # Replace percent signs, because they would be decoded as escapes if the directory name is used
    # in a `file:` URL.
    escaped = quote_plus(job_name, errors="replace").replace("%", "_")
    return escaped[:_JOB_NAME_LENGTH_MAX]
