"""Finding files and cutting them into splits: the enumerators of the file source."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from flowyarn.io.base import SplitEnumerator, SplitEnumeratorContext
from flowyarn.io.compression import is_compressed
from flowyarn.io.file_format import UNKNOWN_END, FileFormat, FileSplit
from flowyarn.io.filesystems import FileInfo, list_files

#: The number of splits for each reader, about. With several, fast readers can make up for slow
#: ones.
SPLITS_PER_READER: Final = 4

#: Limits of a split's size. Each split costs an opening of the file; a large one is a lot to
#: repeat, and hard to even out.
SPLIT_BYTES_MIN: Final = 4 << 20
SPLIT_BYTES_MAX: Final = 64 << 20

#: A file of this size or more is split for several readers, however small the parts are: it is not
#: known how long the job's functions take for a line.
SHARED_BYTES_MIN: Final = 64 << 10


def split_bytes(total: int, readers: int) -> int:
    """How large the splits of an input of so many bytes should be."""
    wanted = total // (readers * SPLITS_PER_READER)
    if wanted < SPLIT_BYTES_MIN and total >= SHARED_BYTES_MIN:
        return min(SPLIT_BYTES_MIN, total // readers)
    return min(max(wanted, SPLIT_BYTES_MIN), SPLIT_BYTES_MAX)


def cut(info: FileInfo, part_bytes: int) -> list[FileSplit]:
    """A file as splits of about so many bytes; the last one up to half as long again."""
    parts = max((info.size + part_bytes // 2) // part_bytes, 1)
    bounds = [info.size * i // parts for i in range(parts + 1)]
    return [
        FileSplit(f"{info.path}:{bounds[i]}", path=info.path, start=bounds[i], end=bounds[i + 1])
        for i in range(parts)
    ]


def whole(info: FileInfo) -> FileSplit:
    """A file as one split."""
    end = UNKNOWN_END if is_compressed(info.path) else info.size
    return FileSplit(f"{info.path}:0", path=info.path, end=end)


class FileFinder:
    """Lists paths and cuts what is found.

    Args:
        splits_files: whether to cut files at all.
    """

    def __init__(self, paths: Sequence[str], file_format: FileFormat, splits_files: bool) -> None:
        self._paths = paths
        self._format = file_format
        self._splits_files = splits_files

    def files(self) -> list[FileInfo]:
        """Every file below the paths, in their order; not the empty ones."""
        files = [info for path in self._paths for info in list_files(path)]
        return [info for info in files if info.size]

    def splits(self, files: Sequence[FileInfo], readers: int) -> list[FileSplit]:
        """The files as splits for so many readers, in order."""
        part_bytes = split_bytes(sum(info.size for info in files), readers)
        splits: list[FileSplit] = []
        for info in files:
            if readers > 1 and self._can_cut(info, part_bytes):
                splits += cut(info, part_bytes)
            else:
                # A single reader gains nothing by splits; without them the order of the file is
                # kept.
                splits.append(whole(info))
        return splits

    def _can_cut(self, info: FileInfo, part_bytes: int) -> bool:
        if not self._splits_files or is_compressed(info.path) or info.size <= part_bytes:
            return False
        return self._format.is_splittable(info.path)


class FileEnumerator(SplitEnumerator[FileSplit]):
    """Looks for files, once or again and again, and gives their parts to readers that ask.

    Files are looked for on another thread: a large directory, or a far one, takes its time.

    A directory that is watched should get its files whole (moved there): a file is read once, as
    long as it was when it was found.

    Args:
        interval_ms: how long after one look follows the next; None: look once.
    """

    def __init__(
        self,
        context: SplitEnumeratorContext,
        finder: FileFinder,
        interval_ms: int | None,
        restored: Any = None,
    ) -> None:
        self._context = context
        self._finder = finder
        self._interval_ms = interval_ms
        left, seen, complete = restored if restored is not None else ((), (), False)
        self._left: deque[FileSplit] = deque(left)
        self._seen: set[str] = set(seen)
        self._complete = complete
        self._asking: deque[int] = deque()

    def start(self) -> None:
        """Look now, and then every interval."""
        if not self._complete:
            self._context.call_async(self._look, self._found, period_ms=self._interval_ms)

    def _look(self) -> tuple[list[FileInfo], list[FileSplit]]:
        """The files that are new, and their splits. On another thread."""
        new = [info for info in self._finder.files() if info.path not in self._seen]
        return new, self._finder.splits(new, self._context.parallelism)

    def _found(
        self, result: tuple[list[FileInfo], list[FileSplit]] | None, error: BaseException | None
    ) -> None:
        if error is not None:
            raise error
        assert result is not None
        files, splits = result
        self._left.extend(splits)
        if self._interval_ms is None:
            self._complete = True
        else:
            self._seen.update(info.path for info in files)
        self._serve()

    def _serve(self) -> None:
        while self._left and self._asking:
            self._context.assign_split(self._left.popleft(), self._asking.popleft())
        while self._complete and self._asking:
            self._context.signal_no_more_splits(self._asking.popleft())

    def handle_split_request(self, subtask_index: int) -> None:
        """Give a split, now or when there is one."""
        self._asking.append(subtask_index)
        self._serve()

    def snapshot_state(self, checkpoint_id: int) -> Any:
        """The splits nobody has asked for, which files were found, and whether those are all."""
        return list(self._left), sorted(self._seen), self._complete
