"""In-progress files and their commit protocol, for `FileSink` and the text sinks.

Writers write to hidden files whose names include the job, sink, subtask and attempt, so two writers
never use the same file. A commit renames the file to its final name, so readers never see a
partially written file.

A file may stay open across checkpoints. A checkpoint records a prefix of the file, which later
writes do not change. After a failure, the prefix is copied and the original file is never appended
to, because its writer may still be running on an unreachable machine.
"""

from __future__ import annotations

import logging
import uuid
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any, Self

from flowyarn.errors import (
    ClusterUnreachableError,
    FlowyarnError,
    OutputError,
    OutputTargetError,
    StateError,
)
from flowyarn.hadoop.hdfs import SafeModeError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, SinkWriterContext

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Part:
    """A prefix of a hidden file.

    Attributes:
        path: The path of the hidden file.
        length: The length of the prefix in bytes.
        closed: Whether the prefix is the entire file and no more bytes will be written.
    """

    path: str
    length: int
    closed: bool


@dataclass(frozen=True)
class Pending:
    """A file that is waiting to be committed.

    Attributes:
        target: The final path of the file.
        parts: The parts that form the file's content, in order.
        directory_id: An ID that distinguishes the directory of the parts from a directory with the
            same path on another machine.
        replaces: Whether the commit may overwrite an existing file at `target`.
    """

    target: str
    parts: tuple[Part, ...]
    directory_id: int
    replaces: bool = False

    @classmethod
    def of(cls, target: str, *parts: Part, replaces: bool = False) -> Self:
        """Create a pending file from parts that were written on this machine."""
        return cls(target, parts, fs.directory_id(_directory_of(parts[0])), replaces)


def _directory_of(part: Part) -> str:
    return part.path.rpartition("/")[0] or "/"


def hidden_path(path: str, context: SinkWriterContext) -> str:
    """Return the writer's in-progress path for `path`, in the same directory."""
    directory, _, name = path.rpartition("/")
    writer = f"{context.sink_id}.{context.subtask_index}-{context.attempt_id[:16]}"
    return fs.join(directory, f".{name}.inprogress.{writer}")


def is_own(part: Part, sink_id: str) -> bool:
    """Return whether this job wrote a restored part, based on its `hidden_path` name."""
    return f".inprogress.{sink_id}." in part.path


def copy_of(parts: Sequence[Part], path: str, context: SinkWriterContext) -> Part:
    """Copy another job's parts into a hidden file of this job, next to `path`.

    A commit renames or removes the parts. The other job's checkpoint must keep its parts so that it
    can be restored again.

    Raises:
        StateError: If a part no longer exists.
    """
    copy = f"{hidden_path(path, context)}.copy"
    try:
        fs.concat_prefixes(((part.path, part.length) for part in parts), copy)
    except FlowyarnError:
        missing_path = next((part.path for part in parts if not fs.exists(part.path)), None)
        if missing_path is None:
            raise
        raise StateError(
            f"the output file {missing_path} that the checkpoint refers to no longer exists",
            detail="the job that wrote the file has ended since the checkpoint, or the file was "
            "removed",
            hint="start from another checkpoint, or from a savepoint",
        ) from None
    return Part(copy, sum(part.length for part in parts), closed=True)


def complete(file: Pending) -> None:
    """Commit a file under its final name, tolerating earlier and concurrent commits.

    Raises:
        OutputTargetError: If another writer created a file with that name.
        OutputError: If the commit fails or is not possible from this machine.
    """
    try:
        _complete(file)
    except OutputTargetError:
        raise
    except FlowyarnError:
        remaining_parts = [part for part in file.parts if fs.exists(part.path)]
        if len(remaining_parts) == len(file.parts) or (
            remaining_parts and not fs.exists(file.target)
        ):
            raise
        if not remaining_parts and not fs.exists(file.target):
            check_directory(file)
            # The file was already committed, and a consumer has removed it since.
            logger.warning("Cannot commit a file that no longer exists path=%s", file.target)


def publish_prefix(file: Pending) -> None:
    """Publish the checkpointed prefix of a file that another job had open.

    The other job may still be running and may commit the entire file under the same name. Its
    parts, and any file that it has committed, are therefore left in place.

    Raises:
        OutputError: If the file cannot be published, or not from this machine.
    """
    if fs.exists(file.target):
        return
    copy = f"{file.parts[0].path}.{uuid.uuid4().hex[:8]}"
    try:
        fs.concat_prefixes(((part.path, part.length) for part in file.parts), copy)
    except FlowyarnError:
        if all(fs.exists(part.path) for part in file.parts):
            raise
        complete(file)  # an earlier attempt published the file, or it was removed
    else:
        if not fs.rename_if_absent(copy, file.target):
            fs.remove(copy)


def _complete(file: Pending) -> None:
    first = file.parts[0]
    if len(file.parts) == 1 and first.closed:
        _rename_to_target(first.path, file)
        return
    joined = f"{first.path}.{uuid.uuid4().hex[:8]}"
    fs.concat_prefixes(((part.path, part.length) for part in file.parts), joined)
    _rename_to_target(joined, file)
    for part in file.parts:
        fs.remove(part.path)


def _rename_to_target(path: str, file: Pending) -> None:
    """Rename the complete file at `path` to its final name."""
    if file.replaces:
        fs.rename(path, file.target)
    elif not fs.rename_if_absent(path, file.target):
        if not fs.have_same_content(path, file.target):
            raise OutputTargetError(
                f"{file.target} was created by another writer while the job ran and is not "
                "overwritten",
                detail=f"the job's results are in {path}",
                hint="move the results to the desired location",
            )
        fs.remove(path)  # the file was already published, so this copy is redundant


def check_directory(file: Pending) -> None:
    """Check that this machine sees the same directory as the writer of the file's parts.

    Raises:
        OutputError: If the directory differs, which indicates that the file was written on another
            machine.
    """
    directory = _directory_of(file.parts[0])
    if fs.directory_id(directory) != file.directory_id:
        raise OutputError(
            f"cannot commit {file.target}: it was written on another machine",
            detail=f"{directory} is not the same directory on that machine and on the "
            "JobManager's machine",
            hint="write to a directory that all machines share",
        )


def remove_hidden(
    directory: str,
    sink_id: str,
    is_later: Callable[[str], bool],
    retained_paths: Collection[str] = (),
) -> None:
    """Remove the hidden files that a sink's writers left in a directory.

    Args:
        directory: The directory that contains the hidden files.
        sink_id: The ID of the sink.
        is_later: A predicate on attempt IDs. Files of matching attempts are not removed. See
            `Sink.clean_up`.
        retained_paths: Paths that must not be removed.
    """
    for name in fs.names(directory or "/"):
        writer = name.partition(f".inprogress.{sink_id}.")[2]  # see `hidden_path` for the format
        if name.startswith(".") and writer and not is_later(writer.partition("-")[2]):
            path = fs.join(directory, name)
            if path not in retained_paths:
                fs.remove(path)


class PartFileCommitter(Committer):
    """A committer that renames pending files to their final names."""

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Commit the files idempotently and return any to retry because HDFS is unavailable."""
        to_retry = []
        for committable in committables:
            try:
                complete(committable)
            except (ClusterUnreachableError, SafeModeError):
                to_retry.append(committable)
        return to_retry
