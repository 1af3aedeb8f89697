"""What a restored task begins with: pieces of state, out of files or out of the message itself."""

from __future__ import annotations

import io
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack
from typing import BinaryIO

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io import filesystems
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.restored_files import RestoredFiles, check_files
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.checkpoint.store import CHECKPOINT, METADATA
from flowyarn_engine.checkpoint.task_state_pb2 import SectionShare, TaskRestore
from flowyarn_engine.state.snapshot import (
    DATABASE,
    Piece,
    check_header,
    items_of,
    items_piece,
    read_pieces,
)


def read_state(
    restore: TaskRestore, user_code: AbstractContextManager[None]
) -> dict[str, Iterator[Piece]]:
    """The pieces of each operator, read as they are asked for.

    Args:
        restore: what is the task's.
        user_code: entered for each piece, so that reading can be cancelled.

    Raises:
        FlowyarnError: (while iterating) a file cannot be read, or is damaged.
    """
    return {
        operator.operator_id: _cancellable(
            _pieces(restore.directory, operator.operator_id, operator.shares), user_code
        )
        for operator in restore.operators
    }


def _cancellable(
    pieces: Iterator[Piece], user_code: AbstractContextManager[None]
) -> Iterator[Piece]:
    while True:
        with user_code:
            piece = next(pieces, None)
        if piece is None:
            return
        yield piece


def stored_files(subtask: int, restore: bytes, directory: str) -> StoredFiles:
    """What of a task's files is shared already, as it begins.

    Args:
        subtask: the task's index.
        restore: a TaskRestore; empty: it begins anew.
        directory: that of the job's checkpoints. Files of another job may go at any time.
    """
    known = TaskRestore.FromString(restore)
    if known.directory != filesystems.join(directory, f"{CHECKPOINT}{known.checkpoint_id}"):
        return StoredFiles(subtask)
    sections = (share.section for operator in known.operators for share in operator.shares)
    return StoredFiles(
        subtask, known.checkpoint_id, (file for section in sections for file in section.shared)
    )


def _pieces(directory: str, operator_id: str, shares: Iterable[SectionShare]) -> Iterator[Piece]:
    opened: dict[str, BinaryIO] = {}
    with ExitStack() as stack:
        for share in shares:
            section = sections.from_message(share.section, operator_id)
            name = share.section.file
            path = filesystems.join(directory, name or METADATA)
            try:
                if not name:
                    pieces = read_pieces(io.BytesIO(share.section.inline), section)
                else:
                    if name not in opened:
                        opened[name] = stack.enter_context(_open(directory, path))
                        check_header(opened[name])
                    pieces = read_pieces(opened[name], section)
                if section.state.content == DATABASE:
                    files = RestoredFiles(directory, share.section.shared)
                    pieces = (piece._replace(files=files) for piece in pieces)
                if section.state.distribution == "list":
                    pieces = _items(pieces, share.first_item, share.end_item)
                yield from pieces
            except StateError as error:
                if path not in (error.detail or ""):
                    error.detail = "\n".join(filter(None, (f"the file is {path}", error.detail)))
                error.hint = error.hint or "start the job from another checkpoint, if there is one"
                raise


def _open(directory: str, path: str) -> BinaryIO:
    try:
        return files_of(path).open(path)
    except FlowyarnError:
        check_files(directory, [path])
        raise


def _items(pieces: Iterable[Piece], first: int, end: int) -> Iterator[Piece]:
    """Of list state, the items from the first to before the end."""
    for piece in pieces:
        if first <= 0 and piece.entries <= end:
            yield piece
        elif first < piece.entries and end > 0:
            items = items_of(piece)[max(first, 0) : end]
            yield items_piece(piece.state.name, items, type_text=piece.state.type)
        first, end = first - piece.entries, end - piece.entries
