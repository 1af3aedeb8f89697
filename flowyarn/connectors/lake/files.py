"""Data files of lake tables: what is known of one, how they are called, and which are nobody's.

A sink's files lie in a directory of its own below the table, and their paths say who wrote them and
when:

    <table>/<sink id>/<subtask>-<attempt>/<last checkpoint before it>-<number>.parquet

Neither Delta nor Iceberg cares how files are called: they have lists of them. So a file that a dead
attempt has left is found without reading any of these lists: it was begun at the last checkpoint
that is in the table, or later.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

from flowyarn.io import filesystems as fs
from flowyarn.io.base import SinkWriterContext

logger = logging.getLogger(__name__)

#: The number of digits of an attempt's id in names of files (see `SinkWriterContext.attempt_id`).
_ATTEMPT_DIGITS = 16


@dataclass(frozen=True)
class DataFile:
    """A whole file that is to be committed. Plain data: it is kept in checkpoints.

    Attributes:
        sink_id: whose it is: see `SinkWriterContext`.
        checkpoint_id: the one that it belongs to.
        path: where it is.
        size: in bytes.
        partition: the values that all its rows share.
        statistics: what its table's format says about rows in files.
        layout_id: which of the table's divisions into partitions `partition` follows.
        keys: the numbers of its columns, if it has no new rows, but tells by these values which
            older ones are gone.
    """

    sink_id: str
    checkpoint_id: int
    path: str
    size: int
    partition: tuple[Any, ...] = ()
    statistics: dict[str, Any] = field(default_factory=dict)
    layout_id: int = 0
    keys: tuple[int, ...] = ()


@dataclass(frozen=True)
class Replacement(DataFile):
    """Is committed with files, and is none: what the table had in its `partition` goes."""


def commits_of(files: Sequence[DataFile]) -> list[Sequence[DataFile]]:
    """What is committed at once: all, but for rows that take the place of others. What says that a
    key is gone counts for older snapshots only."""
    if not any([one.keys for one in files]):
        return [files] if files else []
    ids = sorted({one.checkpoint_id for one in files})
    return [[one for one in files if one.checkpoint_id == number] for number in ids]


def not_committed(files: Sequence[DataFile], known: Collection[str]) -> list[DataFile]:
    """Which files are left to commit, where a table may have forgotten how far their sink had come.

    Args:
        files: the sink's.
        known: the paths of the files that the table has now.
    """
    left: list[DataFile] = []
    written = [one for one in files if not isinstance(one, Replacement)]
    for one in written:
        if one.path in known:
            continue
        if fs.exists(one.path):
            left.append(one)
        else:  # merged, or compacted and then removed
            logger.warning("a file is gone, and counts as committed path=%s", one.path)
    if written and not left:
        return []
    return [*left, *[one for one in files if isinstance(one, Replacement)]]


def attempt_directory(table_directory: str, context: SinkWriterContext) -> str:
    """The directory for the files of one try of a subtask."""
    attempt = context.attempt_id[:_ATTEMPT_DIGITS]
    return fs.join(table_directory, context.sink_id, f"{context.subtask_index}-{attempt}")


def file_name(checkpoint_id: int, number: int) -> str:
    """The name of a file that is begun after a checkpoint."""
    return f"{checkpoint_id}-{number}.parquet"


def remove_abandoned(
    table_directory: str,
    sink_id: str,
    committed_id: int,
    known: Collection[str],
    is_later: Callable[[str], bool],
) -> int:
    """Remove what writers of a sink began and nobody will commit; says how many files that were.

    Args:
        table_directory: where the sinks' directories are.
        sink_id: the sink.
        committed_id: the last checkpoint of it that is in the table; 0 if there is none.
        known: paths of files that somebody may still commit.
        is_later: see `Sink.clean_up`.
    """
    directory, removed = fs.join(table_directory, sink_id), 0
    for attempt in fs.names(directory):
        if is_later(attempt.partition("-")[2]):
            continue
        for name in fs.names(fs.join(directory, attempt)):
            path = fs.join(directory, attempt, name)
            if int(name.partition("-")[0]) >= committed_id and path not in known:
                fs.remove(path)
                removed += 1
    return removed
