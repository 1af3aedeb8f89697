"""File discovery, splitting and split assignment for the file source."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.errors import MissingInputError
from flowyarn.io.base import SplitEnumerator, SplitEnumeratorContext
from flowyarn.io.compression import is_compressed
from flowyarn.io.file_format import UNKNOWN_END, FileFormat, FileSplit
from flowyarn.io.filesystems import FileInfo, exists, list_files, without_authority
from flowyarn.io.lost_input import Absence
from flowyarn.io.split_assigner import reserved_splits

#: The target number of splits per reader. Several splits let fast readers compensate for slow
#: readers.
SPLITS_PER_READER: Final = 4

#: The limits of the split size. Each split has to open the file, but large splits are expensive to
#: repeat and hard to balance.
SPLIT_BYTES_MIN: Final = 4 << 20
SPLIT_BYTES_MAX: Final = 64 << 20

#: Input of at least this size is split among readers even if the splits are small, because the
#: processing cost per line is unknown.
SHARED_BYTES_MIN: Final = 64 << 10


def split_bytes(total: int, readers: int) -> int:
    """Return the target split size in bytes for an input of `total` bytes."""
    target_bytes = total // (readers * SPLITS_PER_READER)
    if target_bytes < SPLIT_BYTES_MIN and total >= SHARED_BYTES_MIN:
        return min(SPLIT_BYTES_MIN, total // readers)
    return min(max(target_bytes, SPLIT_BYTES_MIN), SPLIT_BYTES_MAX)


def split_file(info: FileInfo, part_bytes: int) -> list[FileSplit]:
    """Divide a file into equal splits of about `part_bytes` bytes (at most 1.5 times that)."""
    parts = max((info.size + part_bytes // 2) // part_bytes, 1)
    bounds = [info.size * i // parts for i in range(parts + 1)]
    return [
        FileSplit(f"{info.path}:{bounds[i]}", path=info.path, start=bounds[i], end=bounds[i + 1])
        for i in range(parts)
    ]


def whole(info: FileInfo) -> FileSplit:
    """Return a single split that covers the whole file."""
    end = UNKNOWN_END if is_compressed(info.path) else info.size
    return FileSplit(f"{info.path}:0", path=info.path, end=end)


class DirectoryFilter(ABC):
    """A filter that skips the directories in which no record can match a query.

    Attributes:
        digest: A string that changes if the filter changes.
    """

    digest: str

    @abstractmethod
    def accepts(self, directory: str) -> bool:
        """Return whether the files under a directory may have matching records."""


class FileFinder:
    """Lists the files under a set of paths and divides them into splits.

    Args:
        splits_files: Whether a file may be divided into several splits.
        path_pattern: If set, a pattern that the absolute path of a file must match completely.
        allows_missing_paths: Whether a path that does not exist counts as an empty directory.
        directories: The filter that prunes directories, if any.

    Attributes:
        filter_digest: The digest of the filter that prunes files, or "" if there is none.
    """

    def __init__(
        self,
        paths: Sequence[str],
        file_format: FileFormat,
        splits_files: bool,
        path_pattern: re.Pattern[str] | None = None,
        allows_missing_paths: bool = False,
        directories: DirectoryFilter | None = None,
    ) -> None:
        self._directories = directories
        self.filter_digest = "" if directories is None else directories.digest
        self._paths = paths
        self._format = file_format
        self._splits_files = splits_files
        self._path_pattern = path_pattern
        self._allows_missing_paths = allows_missing_paths

    def files(self, with_pruned: bool = False) -> list[FileInfo]:
        """Return the non-empty files under the paths, in path order.

        Pruned directories are listed only with `with_pruned`.
        """
        enters = None if with_pruned or self._directories is None else self._directories.accepts
        paths = [path for path in self._paths if not self._allows_missing_paths or exists(path)]
        files = [info for path in paths for info in list_files(path, enters) if info.size]
        if (pattern := self._path_pattern) is None:
            return files
        return [info for info in files if pattern.fullmatch(without_authority(info.path))]

    def is_pruned(self, info: FileInfo) -> bool:
        """Return whether a file is in a directory that the filter excludes."""
        directories = self._directories
        return directories is not None and not directories.accepts(info.path.rpartition("/")[0])

    def splits(self, files: Sequence[FileInfo], readers: int) -> list[FileSplit]:
        """Return the splits of `files` in order, sized for the number of readers."""
        part_bytes = split_bytes(sum(info.size for info in files), readers)
        splits: list[FileSplit] = []
        for info in files:
            if readers > 1 and self._can_split(info, part_bytes):
                splits += split_file(info, part_bytes)
            else:
                # Splitting does not help a single reader, and a whole file preserves the record
                # order.
                splits.append(whole(info))
        return splits

    def _can_split(self, info: FileInfo, part_bytes: int) -> bool:
        if not self._splits_files or is_compressed(info.path) or info.size <= part_bytes:
            return False
        return self._format.is_splittable(info.path)


class FileEnumerator(SplitEnumerator[FileSplit]):
    """Discovers files once or periodically, and assigns their splits to readers on request.

    Discovery runs on another thread, because listing a large or remote directory can be slow.

    Move complete files into a monitored directory. Each file is read only once, up to the size that
    it had when it was discovered.

    If files may overlap in time, a split holds back its reader's watermark unless it is the last
    unassigned split, because the reader may receive older records next. The watermark of such
    splits is sent to the readers that wait for new files.

    A restored job may have another filter, and must read the files that it would read without
    pruning. A monitored file therefore counts as read even if it is pruned. A bounded source lists
    the files again, and adds the pruned files that follow the last assigned file.

    Args:
        interval_ms: The delay between scans in milliseconds, or None to scan once.
        files_overlap: Whether a file may contain older records than the files before it.
    """

    def __init__(
        self,
        context: SplitEnumeratorContext,
        finder: FileFinder,
        interval_ms: int | None,
        restored: Any = None,
        *,
        files_overlap: bool = False,
    ) -> None:
        self._context = context
        self._finder = finder
        self._interval_ms = interval_ms
        self._files_overlap = files_overlap
        left, seen, complete, *optional = restored if restored is not None else ((), (), False)
        #: The highest watermark of the finished splits that held back their reader's watermark.
        self._reached_ms: int = optional[0] if optional else NO_TIMESTAMP
        #: The digest of the filter that has pruned the listing of a bounded source, or "".
        self._pruned_by: str = optional[1] if len(optional) > 1 else ""
        #: The last watermark that was sent to each reader since its last split request.
        self._sent_ms: dict[int, int] = {}
        self._unassigned: deque[FileSplit] = deque(left)
        self._seen: set[str] = set(seen)
        self._complete = complete and self._pruned_by in ("", finder.filter_digest)
        #: The restored files that no reader has received.
        self._restored_paths = {split.path for split in left}
        self._waiting_readers: deque[int] = deque()
        self._absence = Absence()
        self._is_restored = restored is not None
        #: The number of splits to share among all readers. Restored readers may have finished.
        self._total = 0

    def start(self) -> None:
        """Start file discovery, unless it is already complete."""
        if not self._complete:
            self._context.call_async(
                self._discover, self._on_discovered, period_ms=self._interval_ms
            )

    def _discover(self) -> tuple[list[FileInfo], list[FileSplit]]:
        """Return the new files and their splits. Runs on a background thread."""
        finder, is_relisting = self._finder, bool(self._pruned_by)
        files = finder.files(with_pruned=is_relisting or self._interval_ms is not None)
        if is_relisting:
            assigned = self._seen - self._restored_paths
            passed = [index for index, info in enumerate(files) if info.path in assigned]
            files = files[max(passed, default=0) :]
        new = [info for info in files if info.path not in self._seen]
        selected = [info for info in new if not finder.is_pruned(info)]
        splits = finder.splits(selected, self._context.parallelism)
        return selected if self._interval_ms is None else new, splits

    def _on_discovered(
        self, result: tuple[list[FileInfo], list[FileSplit]] | None, error: BaseException | None
    ) -> None:
        if isinstance(error, MissingInputError) and self._seen and self._interval_ms is not None:
            self._absence.tolerate(error, self._context.clock.monotonic_ms())
            return
        if error is not None:
            raise error
        self._absence.end()
        assert result is not None
        files, splits = result
        self._unassigned.extend(splits)
        if self._interval_ms is None:
            self._complete = True
            self._total = 0 if self._is_restored else len(splits)
            self._pruned_by = self._finder.filter_digest
        else:
            self._pruned_by = ""
        if self._interval_ms is not None or self._pruned_by:
            self._seen.update(info.path for info in files)
        self._serve()

    def _serve(self) -> None:
        reserved = reserved_splits(self._context, self._total)
        while len(self._unassigned) > reserved and self._waiting_readers:
            split = self._unassigned.popleft()
            if self._files_overlap and self._unassigned:
                split = replace(split, holds_watermark=True)
            self._context.assign_split(split, self._waiting_readers.popleft())
        while self._complete and self._waiting_readers:
            self._context.signal_no_more_splits(self._waiting_readers.popleft())
        # Readers are still waiting only if every discovered split has been assigned.
        for reader in self._waiting_readers:
            if self._reached_ms > self._sent_ms[reader]:
                self._sent_ms[reader] = self._reached_ms
                self._context.send_watermark(reader, self._reached_ms)

    def handle_split_request(self, subtask_index: int) -> None:
        """Assign a split as soon as one is available."""
        self._waiting_readers.append(subtask_index)
        self._sent_ms[subtask_index] = NO_TIMESTAMP
        self._serve()

    def handle_split_watermark(self, timestamp_ms: int) -> None:
        self._reached_ms = max(self._reached_ms, timestamp_ms)
        self._serve()

    def snapshot_state(self, checkpoint_id: int) -> Any:
        """Return the unassigned splits, the discovered paths, and whether discovery is complete.

        The watermark of the finished splits follows as a fourth element, if there is one. The
        digest of the filter that has pruned the listing follows as a fifth.
        """
        state = list(self._unassigned), sorted(self._seen), self._complete
        if self._pruned_by:
            return *state, self._reached_ms, self._pruned_by
        return state if self._reached_ms == NO_TIMESTAMP else (*state, self._reached_ms)
