"""Compaction: merges small part files before they become visible to readers.

The finished part files of a bucket stay hidden until enough have accumulated. They already belong
to a completed checkpoint, so the job's coordinator process stores them in its state
(`Sink.defer_commit`). They are then merged in five steps, and a crash may follow any step:

    1. Write the contents of all parts to a hidden file.
    2. Write a compaction record next to that file. The parts are now redundant.
    3. Delete the parts.
    4. Rename the hidden file to its final name, which makes it visible.
    5. Delete the record.

After a crash, the committer repeats the last three steps for every existing record before it groups
the remaining files. The groups therefore need not be the same as before the crash.
"""

from __future__ import annotations

import io
import json
import uuid
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any, BinaryIO, Final, cast

import msgspec

from flowyarn.connectors.files.compactors import FileCompactor, FileCompactStrategy
from flowyarn.errors import ClusterUnreachableError, OutputError
from flowyarn.hadoop.hdfs import SafeModeError
from flowyarn.io import filesystems as fs
from flowyarn.io.part_file import (
    Part,
    PartFileCommitter,
    Pending,
    check_directory,
    complete,
)

#: The prefix of compacted files' names, as in Flink.
PREFIX: Final = "compacted-"

#: Name suffix of compaction records, small files that list the inputs of a compacted file.
RECORD_ENDING: Final = ".joined"


@dataclass(frozen=True)
class SmallFile(Pending):
    """A finished part file that waits to be compacted with other files of its bucket.

    Attributes:
        checkpoint_id: The first checkpoint that contains the file, or 0 without checkpointing.
    """

    checkpoint_id: int = 0


class Group:
    """An ordered group of small files from one bucket that are compacted into one file."""

    def __init__(self, first: SmallFile) -> None:
        self.files = [first]
        self.length = first.parts[0].length

    def add(self, file: SmallFile) -> None:
        """Append a file to the group."""
        self.files.append(file)
        self.length += file.parts[0].length

    def is_full(self, strategy: FileCompactStrategy, checkpoint_id: int) -> bool:
        """Return whether the group rejects files from checkpoint `checkpoint_id` onward."""
        if strategy.size_threshold is not None and self.length >= strategy.size_threshold:
            return True
        age = checkpoint_id - self.files[0].checkpoint_id
        return strategy.num_checkpoints is not None and age >= strategy.num_checkpoints


def groups(files: Iterable[SmallFile], strategy: FileCompactStrategy) -> list[Group]:
    """Group files for compaction. Only the last group of each bucket can still grow."""
    buckets: dict[str, list[Group]] = {}
    for file in sorted(files, key=lambda file: file.checkpoint_id):
        bucket = buckets.setdefault(file.target.rpartition("/")[0], [])
        if bucket and not bucket[-1].is_full(strategy, file.checkpoint_id):
            bucket[-1].add(file)
        else:
            bucket.append(Group(file))
    return [group for bucket in buckets.values() for group in bucket]


def awaits_more_files(
    committables: Sequence[Any], strategy: FileCompactStrategy, checkpoint_id: int
) -> list[bool]:
    """Return for each committable whether it waits for more files after this checkpoint."""
    small = [committable for committable in committables if isinstance(committable, SmallFile)]
    open_groups = [
        group for group in groups(small, strategy) if not group.is_full(strategy, checkpoint_id + 1)
    ]
    targets = {file.target for group in open_groups for file in group.files}
    return [
        isinstance(committable, SmallFile) and committable.target in targets
        for committable in committables
    ]


@dataclass(frozen=True)
class Compaction:
    """Compaction settings: when and how small files are merged."""

    strategy: FileCompactStrategy
    compactor: FileCompactor


class FileCommitter(PartFileCommitter):
    """Committer that publishes part files, first merging small files if compaction is on."""

    def __init__(self, compaction: Compaction | None) -> None:
        self._compaction = compaction
        #: The (directory, sink ID) pairs whose interrupted compactions have been completed.
        self._recovered: set[tuple[str, str]] = set()
        #: Paths of the small files from the last `commit` call, which may no longer exist on a
        #: retry. None before the first call, when an earlier committer may have compacted any file.
        self._seen: frozenset[str] | None = None

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Commit the files idempotently. Return the files to retry if HDFS is unavailable."""
        try:
            self._finish_interrupted(committables)
        except (ClusterUnreachableError, SafeModeError):
            return committables
        compaction = self._compaction
        if compaction is None:
            return super().commit(committables)
        small = {
            committable.target: committable
            for committable in committables
            if isinstance(committable, SmallFile)
        }
        left = super().commit(
            [committable for committable in committables if not isinstance(committable, SmallFile)]
        )
        strategy = compaction.strategy
        join = partial(self._join, self._seen)
        self._seen = frozenset(file.parts[0].path for file in small.values())
        with ThreadPoolExecutor(strategy.num_compact_threads, "compactor") as pool:
            retries = pool.map(join, groups(small.values(), strategy))
            return [*left, *(file for group_files in retries for file in group_files)]

    def skip_slow_work(self) -> None:
        """Disable compaction, so that the remaining files are published as they are."""
        self._compaction = None

    def _finish_interrupted(self, committables: Sequence[Pending]) -> None:
        owners = {_owner(committable.parts[0].path) for committable in committables}
        for directory, sink_id in owners - self._recovered:
            finish_joined(directory, sink_id)
        self._recovered |= owners

    def _join(self, seen: frozenset[str] | None, group: Group) -> Sequence[SmallFile]:
        """Compact a group into one file. Return its files if the compaction must be retried."""
        try:
            files = [file for file in group.files if not _is_done(file, seen)]
            if files:
                self._join_files(files)
        except (ClusterUnreachableError, SafeModeError):
            self._recovered.clear()
            return group.files
        return []

    def _join_files(self, files: Sequence[SmallFile]) -> None:
        first = files[0]
        bucket, _, name = first.target.rpartition("/")
        target = f"{bucket}/{PREFIX}{name}"
        if len(files) == 1:
            complete(Pending(target, first.parts, first.directory_id))
            return
        joined = f"{first.parts[0].path}.{uuid.uuid4().hex[:8]}"
        paths = [file.parts[0].path for file in files]
        fs.write_durably(joined, lambda file: self._compact(paths, file))
        _write_record(joined, target, paths)
        _publish_compacted(joined)

    def _compact(self, paths: Sequence[str], file: BinaryIO) -> None:
        assert self._compaction is not None, "compaction is disabled"
        compact = self._compaction.compactor.compact
        if not isinstance(file, io.FileIO):
            compact(paths, file)
            return
        # An unbuffered `write` may be partial, so wrap the file in a buffer.
        buffered = io.BufferedWriter(file)
        try:
            compact(paths, cast(BinaryIO, buffered))
            with fs.writing(str(file.name)):
                buffered.flush()
        finally:
            buffered.detach()


def _owner(path: str) -> tuple[str, str]:
    """Return the directory and the sink ID of a hidden file (see `hidden_path`)."""
    directory, _, name = path.rpartition("/")
    return directory, name.partition(".inprogress.")[2].partition(".")[0]


def _is_done(file: SmallFile, seen: frozenset[str] | None) -> bool:
    """Return whether a file has already been compacted.

    Raises:
        OutputError: If the file is missing for another reason.
    """
    path = file.parts[0].path
    if fs.exists(path):
        return False
    check_directory(file)
    if seen is not None and path not in seen:
        raise OutputError(
            f"{path} was deleted before it was compacted",
            hint="make sure that no other process deletes hidden files in this directory",
        )
    return True


def _write_record(joined: str, target: str, paths: Sequence[str]) -> None:
    """Record that the hidden file `joined` contains all of `paths` and will become `target`."""
    content = json.dumps([target, paths]).encode()

    def write(record: BinaryIO) -> None:
        with fs.writing(joined):
            fs.write_all(record, content)

    fs.write_durably(f"{joined}.record", write)
    fs.rename(f"{joined}.record", joined + RECORD_ENDING)


def _read_record(record: str) -> tuple[str, list[str]]:
    """Return the target path and the input paths that a compaction record lists.

    Anyone with write access to the directory can forge a record. The inputs must therefore be
    in-progress files in the record's directory, and the target must be under that directory.
    """
    with fs.open_input(record) as file, fs.reading(record):
        content = file.read()
    try:
        target, paths = msgspec.json.decode(content, type=tuple[str, list[str]])
    except msgspec.DecodeError as error:
        raise OutputError(f"{record} is not a compaction record", detail=str(error)) from error
    directory = record.rpartition("/")[0]
    for path in (target, *paths):
        parent, _, name = path.rpartition("/")
        if path is target:
            is_inside = path.startswith(f"{directory}/") and "/../" not in path[len(directory) :]
            is_expected = is_inside and name.startswith(PREFIX)
        else:
            is_expected = parent == directory and ".inprogress." in name
        if not is_expected:
            raise OutputError(
                f"compaction record {record} names a file that the sink did not write: {path}",
                hint="delete the record",
            )
    return target, paths


def _publish_compacted(joined: str) -> None:
    """Publish a compacted file and delete its inputs and its record. Safe to repeat."""
    record = joined + RECORD_ENDING
    target, paths = _read_record(record)
    if not (fs.exists(joined) or fs.exists(target)) and any(map(fs.exists, paths)):
        fs.remove(record)  # without the record the small files can be compacted again
        raise OutputError(
            f"{joined} was deleted before it was renamed to {target}",
            hint="make sure that no other process deletes hidden files in this directory",
        )
    for path in paths:
        fs.remove(path)
    complete(Pending.of(target, Part(joined, 0, closed=True)))
    fs.remove(record)


def finish_joined(directory: str, sink_id: str) -> None:
    """Publish the files that a sink has compacted but not yet published."""
    for name in fs.names(directory or "/"):
        if name.endswith(RECORD_ENDING) and f".inprogress.{sink_id}." in name:
            _publish_compacted(fs.join(directory, name.removesuffix(RECORD_ENDING)))
