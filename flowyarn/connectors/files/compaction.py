"""Compaction: small part files are put together before anybody sees them.

Complete part files of a bucket wait, hidden, until there are enough of them. They belong to a
complete checkpoint by then, so the job's coordinator process keeps them in its state
(`Sink.defer_commit`). Then one file is made of them. The steps, each of which may be the last one
that is taken before a crash:

    1. a hidden file gets all that is in them
    2. a record beside it says so; from now on the parts are not needed
    3. the parts are removed
    4. the file gets its name, and is seen
    5. the record is removed

Whoever commits after a crash takes the last three steps for every record there is, and only then
forms groups of what is left. So it does not matter whether these are the same as before.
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

#: The suffix of the names of records: small files that say which files a compacted one replaces.
RECORD_ENDING: Final = ".joined"


@dataclass(frozen=True)
class SmallFile(Pending):
    """A complete part file that is to be put together with others of its bucket.

    Attributes:
        checkpoint_id: the first checkpoint that has it; 0 in a job without checkpoints.
    """

    checkpoint_id: int = 0


class Group:
    """Small files of one bucket that make one file, in order."""

    def __init__(self, first: SmallFile) -> None:
        self.files = [first]
        self.length = first.parts[0].length

    def add(self, file: SmallFile) -> None:
        """One more."""
        self.files.append(file)
        self.length += file.parts[0].length

    def is_full(self, strategy: FileCompactStrategy, checkpoint_id: int) -> bool:
        """Whether no file belongs to it that is first in this checkpoint, or a later one."""
        if strategy.size_threshold is not None and self.length >= strategy.size_threshold:
            return True
        age = checkpoint_id - self.files[0].checkpoint_id
        return strategy.num_checkpoints is not None and age >= strategy.num_checkpoints


def groups(files: Iterable[SmallFile], strategy: FileCompactStrategy) -> list[Group]:
    """The files as groups. Only the last one of each bucket may still grow."""
    buckets: dict[str, list[Group]] = {}
    for file in sorted(files, key=lambda one: one.checkpoint_id):
        bucket = buckets.setdefault(file.target.rpartition("/")[0], [])
        if bucket and not bucket[-1].is_full(strategy, file.checkpoint_id):
            bucket[-1].add(file)
        else:
            bucket.append(Group(file))
    return [group for bucket in buckets.values() for group in bucket]


def growing(
    committables: Sequence[Any], strategy: FileCompactStrategy, checkpoint_id: int
) -> list[bool]:
    """Of each committable whether it waits for others when that checkpoint is complete."""
    small = [committable for committable in committables if isinstance(committable, SmallFile)]
    found = [
        group for group in groups(small, strategy) if not group.is_full(strategy, checkpoint_id + 1)
    ]
    targets = {file.target for group in found for file in group.files}
    return [
        isinstance(committable, SmallFile) and committable.target in targets
        for committable in committables
    ]


@dataclass(frozen=True)
class Compaction:
    """When small files are put together, and how."""

    strategy: FileCompactStrategy
    compactor: FileCompactor


class FileCommitter(PartFileCommitter):
    """Gives part files their names; of small ones it makes one a group before."""

    def __init__(self, compaction: Compaction | None) -> None:
        self._compaction = compaction
        #: (directory, sink id) for which the unfinished work of earlier committers has been
        #: completed.
        self._settled: set[tuple[str, str]] = set()
        #: Small files that the last call has compacted: if they are given again, they may be gone.
        #: None before the first call: then any may be gone, since an earlier committer may have
        #: compacted them.
        self._seen: frozenset[str] | None = None

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Do so; what was done before is done. HDFS may be away for a while."""
        try:
            self._settle(committables)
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
        self._seen = frozenset(one.parts[0].path for one in small.values())
        with ThreadPoolExecutor(strategy.num_compact_threads, "compactor") as pool:
            again = pool.map(join, groups(small.values(), strategy))
            return [*left, *(file for some in again for file in some)]

    def hurry(self) -> None:
        """Show files as they are from now on."""
        self._compaction = None

    def _settle(self, committables: Sequence[Pending]) -> None:
        owners = {_owner(committable.parts[0].path) for committable in committables}
        for directory, sink_id in owners - self._settled:
            finish_joined(directory, sink_id)
        self._settled |= owners

    def _join(self, seen: frozenset[str] | None, group: Group) -> Sequence[SmallFile]:
        """Make one file of a group; gives the files if that has to wait."""
        try:
            files = [file for file in group.files if not _is_done(file, seen)]
            if files:
                self._join_files(files)
        except (ClusterUnreachableError, SafeModeError):
            self._settled.clear()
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
        paths = [one.parts[0].path for one in files]
        fs.write_anew(joined, lambda file: self._compact(paths, file))
        _write_record(joined, target, paths)
        _show(joined)

    def _compact(self, paths: Sequence[str], file: BinaryIO) -> None:
        assert self._compaction is not None, "files wait, but not for compaction"
        compact = self._compaction.compactor.compact
        if not isinstance(file, io.FileIO):
            compact(paths, file)
            return
        # `write` of an unbuffered file may write only a part, so the file is wrapped in a buffer.
        buffered = io.BufferedWriter(file)
        try:
            compact(paths, cast(BinaryIO, buffered))
            with fs.writing(str(file.name)):
                buffered.flush()
        finally:
            buffered.detach()


def _owner(path: str) -> tuple[str, str]:
    """The directory and the sink of a hidden file (see `hidden_path`)."""
    directory, _, name = path.rpartition("/")
    return directory, name.partition(".inprogress.")[2].partition(".")[0]


def _is_done(file: SmallFile, seen: frozenset[str] | None) -> bool:
    """Whether a file was put together with others already.

    Raises:
        OutputError: it is gone, and that is not why.
    """
    path = file.parts[0].path
    if fs.exists(path):
        return False
    check_directory(file)
    if seen is not None and path not in seen:
        raise OutputError(
            f"{path} is gone before it was put together with others",
            hint="nobody else may remove hidden files there",
        )
    return True


def _write_record(joined: str, target: str, paths: Sequence[str]) -> None:
    """Say that a hidden file has all that is in these, and what it is to be called."""
    content = json.dumps([target, paths]).encode()

    def write(record: BinaryIO) -> None:
        with fs.writing(joined):
            fs.write_all(record, content)

    fs.write_anew(f"{joined}.record", write)
    fs.rename(f"{joined}.record", joined + RECORD_ENDING)


def _read_record(record: str) -> tuple[str, list[str]]:
    """Return the target and the inputs of a compaction.

    Other writers of the directory can forge a record, so it may only name in-progress files next
    to it, and a target in a bucket below it.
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


def _show(joined: str) -> None:
    """Take the steps that follow a record, again if need be."""
    record = joined + RECORD_ENDING
    target, paths = _read_record(record)
    if not (fs.exists(joined) or fs.exists(target)) and any(map(fs.exists, paths)):
        fs.remove(record)  # without the record the small files can be compacted again
        raise OutputError(
            f"{joined} is gone before it was called {target}",
            hint="nobody else may remove hidden files there",
        )
    for path in paths:
        fs.remove(path)
    complete(Pending.of(target, Part(joined, 0, closed=True)))
    fs.remove(record)


def finish_joined(directory: str, sink_id: str) -> None:
    """Show the files that a sink has joined and not shown yet."""
    for name in fs.names(directory or "/"):
        if name.endswith(RECORD_ENDING) and f".inprogress.{sink_id}." in name:
            _show(fs.join(directory, name.removesuffix(RECORD_ENDING)))
