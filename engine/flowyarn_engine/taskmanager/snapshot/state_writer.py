"""What a task has taken for a checkpoint, on its way there.

A piece at a time is pickled, on the task's thread, between its batches. What is small travels in
the acknowledgement; else there is a file of the task's own in the checkpoint's directory.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.shared import TakenFiles, directory_beside
from flowyarn_engine.operators.sinks.operator import COMMITTABLES_STATE
from flowyarn_engine.state.rocks.store import LinkedFiles
from flowyarn_engine.state.snapshot import (
    Piece,
    PieceFiles,
    Section,
    StateInfo,
    encode_snapshot,
    items_of,
)
from flowyarn_engine.taskmanager.snapshot.shared_upload import SharedUpload
from flowyarn_engine.taskmanager.snapshot.state_file import StateFile


class StateWriter:
    """Writes the state of one task for one checkpoint.

    Args:
        operators: the pieces of each operator, made as they are asked for.
        path: where a file can be made, if one is needed; "" where none can.
        inline_bytes_max: what travels in the acknowledgement.
        wake: called, from any thread, when `write` has something to do again.
        ended: the task had processed all its data: its state is of no more use.
        take_files: says what files are called where checkpoints share them, see `StoredFiles`.

    Attributes:
        committables: by operator, what it has prepared for its coordinator to commit.
    """

    def __init__(
        self,
        operators: Mapping[str, Iterable[Piece]],
        path: str,
        inline_bytes_max: int,
        wake: Callable[[], None],
        *,
        ended: bool = False,
        take_files: Callable[[Iterable[str]], TakenFiles] | None = None,
    ) -> None:
        self.committables: dict[str, list[bytes]] = {one: [] for one in operators}
        self._path = path
        self._inline_bytes_max = inline_bytes_max
        self._wake = wake
        self._without_state = ended
        self._sections: list[Section] = []
        pieces = {one: self._state_only(one, operators[one]) for one in operators}
        self._parts = encode_snapshot(pieces, self._sections)
        self._made = False
        #: Written state that is small so far: it is sent inline with the acknowledgement, unless a
        #: file becomes necessary.
        self._held: list[bytes] = []
        self._file: StateFile | None = None
        self._take_files = take_files
        #: (operator, state) -> names of the shared files that belong to it; and uploads of shared
        #: files that are under way.
        self._shared: dict[tuple[str, StateInfo], Collection[str]] = {}
        self._uploads: list[SharedUpload] = []

    def _state_only(self, operator_id: str, pieces: Iterable[Piece]) -> Iterator[Piece]:
        for piece in pieces:
            if piece.state.name == COMMITTABLES_STATE:
                self.committables[operator_id] += items_of(piece)
            elif not self._without_state:
                if piece.files is not None:
                    self._share(operator_id, piece.state, piece.files)
                yield piece

    def _share(self, operator_id: str, state: StateInfo, files: PieceFiles) -> None:
        """Store the files of a piece that no earlier checkpoint has."""
        assert isinstance(files, LinkedFiles) and self._take_files is not None, "an own database"
        taken = self._take_files(files.names)
        self._shared[operator_id, state] = taken.files.values()
        directory = directory_beside(self._path.rpartition("/")[0])
        self._uploads.append(SharedUpload(files, directory, taken.new, self._wake))

    @property
    def ended(self) -> bool:
        """Whether everything is written."""
        under_way = (*self._uploads, *((self._file,) if self._file else ()))
        return self._made and all(one.ended and one.error is None for one in under_way)

    @property
    def _written_bytes(self) -> int:
        """How much was written so far; what is before the first section hardly counts."""
        return self._sections[-1].offset + self._sections[-1].length if self._sections else 0

    @property
    def state_bytes(self) -> int:
        """How much all state is, when everything is written."""
        return self._written_bytes + sum(upload.state_bytes for upload in self._uploads)

    @property
    def reused_bytes(self) -> int:
        """How much of it earlier checkpoints had stored."""
        return sum(upload.reused_bytes for upload in self._uploads)

    def write(self) -> bool:
        """Make the next piece.

        Returns:
            Whether it did. If not, all are made, or storage is behind.

        Raises:
            FlowyarnError: state cannot be pickled, or not be stored.
            Exception: what the user's code for pickling raises.
        """
        file = self._file
        for one in (*self._uploads, *((file,) if file else ())):
            if one.error is not None:
                raise one.error
        if self._made or not (file is None or file.has_room()):
            return False
        part = next(self._parts, None)
        if part is None:
            self._made = True
            if file is not None:
                file.close()
        elif file is not None:
            file.write(part)
        else:
            self._hold(part)
        return True

    def _hold(self, part: bytes) -> None:
        """Keep a part for the acknowledgement, or begin a file if it becomes too much."""
        self._held.append(part)
        if self._written_bytes <= self._inline_bytes_max:
            return
        if not self._path:
            raise StateError(
                f"a task has more than {self._inline_bytes_max:,} bytes of state, "
                "too much for checkpoints that the JobManager keeps",
                hint="set execution.checkpointing.dir to a directory that all machines reach, "
                "and execution.checkpointing.storage to filesystem if the program chose another",
            )
        self._file = StateFile(self._path, self._wake)
        for held in self._held:
            self._file.write(held)
        self._held.clear()

    def drop(self) -> None:
        """Nobody wants it any more: remove the file."""
        self._made = True
        self._held.clear()
        for one in (*self._uploads, *((self._file,) if self._file else ())):
            one.drop()

    def messages(self, operator_id: str) -> Iterator[StateSection]:
        """The sections of an operator, when everything is written."""
        held = memoryview(b"".join(self._held))
        for section in self._sections:
            if section.operator_id == operator_id:
                message = sections.to_message(section)
                message.shared.extend(self._shared.get((operator_id, section.state), ()))
                if self._file is None:
                    message.inline = bytes(held[section.offset :][: section.length])
                else:
                    message.file = self._path.rpartition("/")[2]
                    message.offset = section.offset
                yield message
