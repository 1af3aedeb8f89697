"""INSERT OVERWRITE: new files take the place of those that were in their directories.

All names of new files have a number of this sink, so whatever has it not is old. The committer
removes old files after the new ones have their names, which is when the job has succeeded. It may
end between any two steps: whoever commits again finds the same files, and removes the rest.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from flowyarn.connectors.files.sink import FileSink
from flowyarn.errors import ClusterUnreachableError
from flowyarn.hadoop.hdfs import SafeModeError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, SinkWriter, SinkWriterContext
from flowyarn.records.batch import RecordBatch
from flowyarn.system.pause_detector import before_writing


@dataclass(frozen=True)
class _Replaced:
    """A directory whose old files go."""

    path: str


class OverwritingSink(FileSink):
    """Writes files, and removes others.

    Args:
        files: how they are written.
        directory: the one that is replaced, also if nothing is written; None: those that are
            written.
    """

    def __init__(self, files: FileSink, directory: str | None) -> None:
        self._number = uuid.uuid4().hex
        prefix = f"{files.config.part_prefix}-{self._number}"
        super().__init__(
            files.base_path,
            files.form,
            files.buckets,
            files.rolling,
            replace(files.config, part_prefix=prefix),
            files.check_interval_ms,
            files.compaction,
        )
        self._directory = directory

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        return _Writer(super().create_writer(context, recovered), self._directory)

    def create_committer(self) -> Committer:
        """Whoever gives new files their names, and then removes the old ones."""
        return _Committer(super().create_committer(), self._number)

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        files = [one for one in known if not isinstance(one, _Replaced)]
        super().clean_up(sink_id, files, is_later)


class _Writer(SinkWriter):
    def __init__(self, files: SinkWriter, directory: str | None) -> None:
        self._files = files
        self._directory = directory

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        self._files.write_batch(batch, watermark)

    def flush(self, end_of_input: bool) -> None:
        self._files.flush(end_of_input)

    def prepare_commit(self) -> list[Any]:
        files = self._files.prepare_commit()
        directories = [file.target.rpartition("/")[0] for file in files]
        if self._directory is not None:
            directories = [self._directory]
        return [*files, *map(_Replaced, dict.fromkeys(directories))]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return self._files.snapshot_state(checkpoint_id)

    def close(self) -> None:
        self._files.close()


class _Committer(Committer):
    def __init__(self, files: Committer, number: str) -> None:
        self._files = files
        self._number = number
        self.hurry = files.hurry  # type: ignore[method-assign]
        self.close = files.close  # type: ignore[method-assign]

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        directories = dict.fromkeys(
            committable for committable in committables if isinstance(committable, _Replaced)
        )
        left = self._files.commit(
            [committable for committable in committables if not isinstance(committable, _Replaced)]
        )
        if left:
            return [*left, *directories]
        try:
            for directory in directories:
                for path in self._old_files(directory.path):
                    before_writing()  # another job may have replaced this one and written new files
                    fs.remove(path)
        except (ClusterUnreachableError, SafeModeError):
            return list(directories)
        return []

    def _old_files(self, directory: str) -> Iterator[str]:
        if not fs.exists(directory):
            return
        for file in fs.list_files(directory):
            # A symbolic link to a directory may lead to the files of another table.
            is_linked = fs.is_local(directory) and not fs.is_inside(file.path, directory)
            if self._number not in file.path.rpartition("/")[2] and not is_linked:
                yield file.path
