"""Reading of serialized chunks of state (pieces) from the files of a savepoint."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from io import BytesIO
from itertools import groupby
from operator import attrgetter

from flowyarn.errors import StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.sections import from_message
from flowyarn_engine.checkpoint.store import METADATA
from flowyarn_engine.state.snapshot import Piece, check_header, read_pieces


def pieces_of(directory: str, sections: Iterable[StateSection]) -> Iterator[Piece]:
    """Yield the serialized chunks of state that `sections` refer to, without unpickling them.

    Tasks restore state through a separate code path that loads pickles. Inspecting a savepoint must
    never reach that path, regardless of the savepoint's metadata.

    Raises:
        FlowyarnError: If a file cannot be read or is corrupt.
    """
    for name, file_sections in groupby(sections, attrgetter("file")):
        path = join(directory, name or METADATA)
        try:
            if not name:
                for section in file_sections:
                    yield from read_pieces(BytesIO(section.inline), from_message(section, ""))
                continue
            with files_of(path).open(path) as file:
                check_header(file)
                for section in file_sections:
                    yield from read_pieces(file, from_message(section, ""))
        except StateError as error:
            error.detail = "\n".join(filter(None, (f"the file is {path}", error.detail)))
            error.hint = "the savepoint is incomplete or corrupt; if it is a copy, copy it again"
            raise
