"""INSERT OVERWRITE: new files replace the existing files in their directories.

The name of every new file contains a unique ID of this sink, so any file without that ID is old.
The committer deletes old files after it has published the new files, which happens when the job
succeeds. The commit may be interrupted at any point. A repeated commit finds the same files and
deletes the remaining old files.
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
    """Committable for a directory whose old files are to be deleted."""

    path: str


class OverwritingSink(FileSink):
    """File sink that deletes the existing files after it commits the new files.

    Args:
        files: The sink whose settings are used to write the files.
        directory: The directory to overwrite, even if no rows are written. If None, only the
            directories that receive new files are overwritten.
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
        """Create a committer that publishes the new files and then deletes the old files."""
        return _Committer(super().create_committer(), self._number)

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        files = [entry for entry in checkpointed if not isinstance(entry, _Replaced)]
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
        self.skip_slow_work = files.skip_slow_work  # type: ignore[method-assign]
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
                    before_writing()  # a newer job may have taken over and written these files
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
