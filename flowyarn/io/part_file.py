"""Files that get their name when they are complete: what all file sinks share.

What is written lies in hidden files, which are named by job, sink, subtask and attempt: nobody
takes another one's for his own. A committed file has its final name, and what has that is whole.

A file may stay open while checkpoints pass. What a checkpoint knows of it is its beginning, which
no later writing changes. After a failure nobody goes on with such a file, for its writer may still
live on a machine that cannot be reached: the beginning is copied.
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
    """The beginning of a hidden file.

    Attributes:
        path: where it is.
        length: how many of its bytes count.
        closed: these are all, and no others will follow.
    """

    path: str
    length: int
    closed: bool


@dataclass(frozen=True)
class Pending:
    """A file that waits for its name.

    Attributes:
        target: what it is to be called.
        parts: what it consists of.
        directory_id: tells the directory of its parts from one that has the same path on another
            machine.
        replaces: a file that has the name by then may go.
    """

    target: str
    parts: tuple[Part, ...]
    directory_id: int
    replaces: bool = False

    @classmethod
    def of(cls, target: str, *parts: Part, replaces: bool = False) -> Self:
        """A file whose parts were written on this machine."""
        return cls(target, parts, fs.directory_id(_directory_of(parts[0])), replaces)


def _directory_of(part: Part) -> str:
    return part.path.rpartition("/")[0] or "/"


def hidden_path(path: str, context: SinkWriterContext) -> str:
    """Where a writer writes what is to be called `path`: beside it."""
    directory, _, name = path.rpartition("/")
    writer = f"{context.sink_id}.{context.subtask_index}-{context.attempt_id[:16]}"
    return fs.join(directory, f".{name}.inprogress.{writer}")


def is_own(part: Part, sink_id: str) -> bool:
    """Whether a restored part was written by this job, as `hidden_path` names it."""
    return f".inprogress.{sink_id}." in part.path


def copy_of(parts: Sequence[Part], path: str, context: SinkWriterContext) -> Part:
    """A file of this job's with the content of another job's, beside `path`.

    Parts are renamed or removed when the file is complete. Another job's checkpoint needs its own
    for whoever starts from it next.

    Raises:
        StateError: a part is gone.
    """
    copy = f"{hidden_path(path, context)}.copy"
    try:
        fs.join_beginnings(((part.path, part.length) for part in parts), copy)
    except FlowyarnError:
        gone = next((part.path for part in parts if not fs.exists(part.path)), None)
        if gone is None:
            raise
        raise StateError(
            f"the results that the checkpoint has in {gone} are gone",
            detail="the job that wrote them has ended since, or somebody has removed the file",
            hint="start from another checkpoint, or from a savepoint",
        ) from None
    return Part(copy, sum(part.length for part in parts), closed=True)


def complete(file: Pending) -> None:
    """Give a file its name; if somebody else does so at the same time, or has done, all is well.

    Raises:
        OutputTargetError: a file of that name was made by somebody else.
        OutputError: it cannot be done, or not from this machine.
    """
    try:
        _complete(file)
    except OutputTargetError:
        raise
    except FlowyarnError:
        left = [part for part in file.parts if fs.exists(part.path)]
        if len(left) == len(file.parts) or (left and not fs.exists(file.target)):
            raise
        if not left and not fs.exists(file.target):
            check_directory(file)
            # The file had been complete, and a consumer has removed it since.
            logger.warning("a file is gone that was to be completed path=%s", file.target)


def show_beginning(file: Pending) -> None:
    """Show what a checkpoint of another job has of a file that this one had open.

    That job may live, and show the whole file under the same name. So its parts stay, and what it
    has shown does too.

    Raises:
        OutputError: it cannot be done, or not from this machine.
    """
    if fs.exists(file.target):
        return
    copy = f"{file.parts[0].path}.{uuid.uuid4().hex[:8]}"
    try:
        fs.join_beginnings(((part.path, part.length) for part in file.parts), copy)
    except FlowyarnError:
        if all(fs.exists(part.path) for part in file.parts):
            raise
        complete(file)  # an earlier try has published the file already, or it is gone
    else:
        if not fs.rename_anew(copy, file.target):
            fs.remove(copy)


def _complete(file: Pending) -> None:
    first = file.parts[0]
    if len(file.parts) == 1 and first.closed:
        _name(first.path, file)
        return
    joined = f"{first.path}.{uuid.uuid4().hex[:8]}"
    fs.join_beginnings(((part.path, part.length) for part in file.parts), joined)
    _name(joined, file)
    for part in file.parts:
        fs.remove(part.path)


def _name(path: str, file: Pending) -> None:
    """Call a whole file by its name."""
    if file.replaces:
        fs.rename(path, file.target)
    elif not fs.rename_anew(path, file.target):
        if not fs.have_same_content(path, file.target):
            raise OutputTargetError(
                f"{file.target} was made by somebody else while the job ran: it stays",
                detail=f"the job's results are in {path}",
                hint="move them to where you want them",
            )
        fs.remove(path)  # the file was published before, so this copy is left over


def check_directory(file: Pending) -> None:
    """See whether a file whose parts are gone was written where it is looked for.

    Raises:
        OutputError: it was written on another machine.
    """
    directory = _directory_of(file.parts[0])
    if fs.directory_id(directory) != file.directory_id:
        raise OutputError(
            f"{file.target} cannot be completed: it was written on another machine",
            detail=f"{directory} is another directory there than where the JobManager runs",
            hint="write to a directory that all machines share",
        )


def remove_hidden(
    directory: str, sink_id: str, is_later: Callable[[str], bool], kept: Collection[str] = ()
) -> None:
    """Remove what writers of a sink have left in a directory.

    Args:
        directory: where the hidden files are.
        sink_id: names the sink.
        is_later: see `Sink.clean_up`.
        kept: paths that stay.
    """
    for name in fs.names(directory or "/"):
        writer = name.partition(f".inprogress.{sink_id}.")[2]  # the name is made by `hidden_path`
        if name.startswith(".") and writer and not is_later(writer.partition("-")[2]):
            path = fs.join(directory, name)
            if path not in kept:
                fs.remove(path)


class PartFileCommitter(Committer):
    """Gives files their names."""

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Do so; one that was named before is done. HDFS may be away for a while."""
        later = []
        for committable in committables:
            try:
                complete(committable)
            except (ClusterUnreachableError, SafeModeError):
                later.append(committable)
        return later
