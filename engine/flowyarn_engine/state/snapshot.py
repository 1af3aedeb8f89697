"""State snapshots, which operators take at a checkpoint barrier, and their file format.

An operator's snapshot consists of *pieces*, each with a few hundred pickled entries of one state.
The operator captures its state immediately but creates the pieces on demand, on the task thread
between two batches. Writing a snapshot therefore never blocks processing for long and needs no
serialized copy of the whole state. A restore accepts pieces from either backend.

A state file consists of a header, the pieces and an index of *sections*. A section is the
contiguous run of all pieces of one state of one operator. The pieces and the index have checksums:

    magic, version | (length, entries, piece, crc32) ... | index, crc32, offset of the index, magic
"""

from __future__ import annotations

import json
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from typing import Any, BinaryIO, Final, Literal, NamedTuple, Protocol

from zlib_ng import zlib_ng

from flowyarn.errors import StateError
from flowyarn_engine.state import pickling

#: The version of the snapshot file format. Increment it when older releases can no longer read the
#: files.
FORMAT_VERSION: Final = 1

_MAGIC: Final = b"FLOWYARN-STATE"
_VERSION: Final = struct.Struct(">H")
_PIECE: Final = struct.Struct(">IQ")  # header of a piece: byte length, number of state entries
_CHECKSUM: Final = struct.Struct(">I")
_END: Final = struct.Struct(">QI")  # the end of the file: offset and crc32 of the index

#: The `StateInfo.content` value that marks a snapshot piece as an entire RocksDB database. The
#: database's files are in `Piece.files`.
DATABASE: Final = "rocksdb"

#: The redistribution mode of a state on restore. "keyed" assigns entries by key group. "list"
#: assigns each entry to one subtask. "union" sends all entries to all subtasks. "broadcast" sends
#: one subtask's entries, which are identical everywhere, to all subtasks.
Distribution = Literal["keyed", "list", "union", "broadcast"]


@dataclass(frozen=True)
class StateInfo:
    """The metadata that a snapshot stores about a state so that the state can be read back.

    Attributes:
        name: The state name. Together with `distribution` and `namespace`, it is unique within an
            operator.
        content: The kind of entries. For keyed state, this is "timers" or the kind of state, such
            as "value", "list" or "map".
        by_namespace: Whether the keys are `(key, namespace)` tuples.
        with_ttl: Whether values are stored with their last access time.
        namespace: Distinguishes state tables (the per-key storage of a state) that have the same
            name.
        key_groups: For keyed state, the first and last key group that may have entries.
        type: The declared type (see the `types` module), or "" if unknown.
        key_type: For keyed state, the declared type of the key, if any.
    """

    name: str
    distribution: Distribution = "keyed"
    content: str = "value"
    by_namespace: bool = False
    with_ttl: bool = False
    namespace: int | None = None
    key_groups: tuple[int, int] = (0, 0)
    type: str = ""
    key_type: str = ""

    @property
    def table(self) -> str | tuple[str, int]:
        """The key under which a state backend registers this state's per-key storage."""
        return self.name if self.namespace is None else (self.name, self.namespace)


class PieceFiles(Protocol):
    """The immutable files of a RocksDB database in a snapshot (see `Piece.files`).

    A file name is never reused for a different file.
    """

    @property
    def names(self) -> Collection[str]:
        """The file names."""

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Copy files to this machine.

        Args:
            paths: Maps each file name to a local path that does not exist yet.

        Raises:
            FlowyarnError: If a file cannot be read or written.
        """


class Piece(NamedTuple):
    """A unit of an operator's snapshot: a serialized batch of one state's entries.

    A piece can also represent an entire RocksDB database.

    Attributes:
        entries: The number of entries. The list or map of a key can continue in the next piece of
            the state, as that piece's first key. Such a continuation does not count.
        data: One or more pickles. They contain `(keys, values)` for a table of keyed state,
            metadata for a database, and a list otherwise.
        files: The database files, if the piece is an entire RocksDB database.
    """

    state: StateInfo
    entries: int
    data: bytes
    files: PieceFiles | None = None


def items_piece(
    name: str, items: list[Any], distribution: Distribution = "list", type_text: str = ""
) -> Piece:
    """Serialize items of non-keyed state into a snapshot `Piece`, eagerly rather than lazily."""
    data = pickling.dumps(items, f"state {name!r}")
    return Piece(StateInfo(name, distribution, "items", type=type_text), len(items), data)


def items_of(piece: Piece) -> list[Any]:
    """Return the items of a piece created by `items_piece`."""
    return [item for items in pickling.loads_all(piece.data) for item in items]


@dataclass(frozen=True)
class Section:
    """The byte range of a snapshot file that holds the data of one state of one operator."""

    operator_id: str
    state: StateInfo
    offset: int
    length: int
    entries: int


class SnapshotEncoder:
    """Produces the bytes of a state file: `HEADER`, the result of each `encode`, then `index`.

    Args:
        sections: An output list, which receives the location of each state in the file.

    Attributes:
        offset: The size of the header and of the pieces so far.
    """

    HEADER: Final = _MAGIC + _VERSION.pack(FORMAT_VERSION)

    def __init__(self, sections: list[Section]) -> None:
        self.offset = len(self.HEADER)
        self._sections = sections

    def encode(self, operator_id: str, piece: Piece) -> bytes:
        """Return the bytes of the next piece."""
        state, entries, data, _ = piece
        head = _PIECE.pack(len(data), entries)
        checksum = _CHECKSUM.pack(zlib_ng.crc32(data, zlib_ng.crc32(head)))
        part, sections = b"".join((head, data, checksum)), self._sections
        last = sections[-1] if sections else None
        if last is not None and (last.operator_id, last.state) == (operator_id, state):
            length, entries = last.length + len(part), last.entries + entries
            sections[-1] = Section(operator_id, state, last.offset, length, entries)
        else:
            sections.append(Section(operator_id, state, self.offset, len(part), entries))
        self.offset += len(part)
        return part

    def index(self) -> bytes:
        """Return the end of the file."""
        index = json.dumps([asdict(section) for section in self._sections]).encode()
        return index + _END.pack(self.offset, zlib_ng.crc32(index)) + _MAGIC


def encode_snapshot(
    operators: Mapping[str, Iterable[Piece]], sections: list[Section]
) -> Iterator[bytes]:
    """Yield a state file as byte strings: the header, each snapshot piece, then the index.

    Args:
        operators: The snapshot pieces (batches of serialized state) of each operator. They are
            consumed lazily.
        sections: An output list. As the bytes are yielded, it receives the location of each state
            in the file.
    """
    encoder = SnapshotEncoder(sections)
    yield encoder.HEADER
    for operator_id, pieces in operators.items():
        for piece in pieces:
            yield encoder.encode(operator_id, piece)
    yield encoder.index()


def write_snapshot(file: BinaryIO, operators: Mapping[str, Iterable[Piece]]) -> Iterator[int]:
    """Return an iterator that incrementally writes the operators' snapshots to a state file.

    Each iteration writes the header, one `Piece` or the index, and yields the number of bytes
    written. The caller can do other work between iterations. The file is complete when the iterator
    is exhausted.
    """
    return map(file.write, encode_snapshot(operators, []))


def check_header(file: BinaryIO) -> None:
    """Check that a file is a state file in a supported format version.

    Raises:
        StateError: If the header is invalid or the version is not supported.
    """
    file.seek(0)
    head = file.read(len(_MAGIC) + _VERSION.size)
    if not head.startswith(_MAGIC) or len(head) < len(_MAGIC) + _VERSION.size:
        raise StateError("not a flowyarn state file", detail=f"the file starts with {head!r}")
    (version,) = _VERSION.unpack(head[len(_MAGIC) :])
    if version != FORMAT_VERSION:
        raise StateError(
            f"state was written in format {version}, but format {FORMAT_VERSION} is required",
            hint="restore it with the version of flowyarn that wrote it, or a newer one",
        )


def read_index(file: BinaryIO) -> list[Section]:
    """Read a state file's index, which lists the location of each state in the file.

    Raises:
        StateError: If the file is not a state file, is incomplete or damaged, or has an unsupported
            version.
    """
    check_header(file)
    end = file.seek(0, 2) - _END.size - len(_MAGIC)
    file.seek(max(end, 0))
    tail = file.read()
    if not tail.endswith(_MAGIC) or end < len(_MAGIC) + _VERSION.size:
        raise StateError("state file is incomplete", detail=f"it has {end} bytes")
    offset, checksum = _END.unpack(tail[: _END.size])
    file.seek(offset)
    index = file.read(end - offset)
    if zlib_ng.crc32(index) != checksum:
        raise _damaged("the index")
    return [_section(**load) for load in json.loads(index)]


def _section(state: dict[str, Any], **place: Any) -> Section:
    groups: Any = tuple(state.pop("key_groups"))
    return Section(state=StateInfo(key_groups=groups, **state), **place)


def read_pieces(file: BinaryIO, section: Section) -> Iterator[Piece]:
    """Read one state from a state file and yield its batches of serialized entries in order.

    Raises:
        StateError: If a batch is truncated or its checksum does not match.
    """
    offset, end = section.offset, section.offset + section.length
    while offset < end:
        file.seek(offset)
        head = file.read(_PIECE.size)
        if len(head) < _PIECE.size:
            raise _damaged(f"state {section.state.name!r}", "unexpected end of file")
        length, entries = _PIECE.unpack(head)
        data, checksum = file.read(min(length, end - offset)), file.read(_CHECKSUM.size)
        if checksum != _CHECKSUM.pack(zlib_ng.crc32(data, zlib_ng.crc32(head))):
            raise _damaged(f"state {section.state.name!r}")
        offset += len(head) + length + len(checksum)
        yield Piece(section.state, entries, data)


def _damaged(subject: str, reason: str = "checksum mismatch") -> StateError:
    return StateError(f"{subject} is damaged in a state file: {reason}")
