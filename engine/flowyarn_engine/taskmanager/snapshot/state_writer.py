"""Writing of a task's state snapshot to checkpoint storage.

The task thread pickles state between record batches, one piece (a small group of state entries) at
a time. Small state is sent inline with the checkpoint acknowledgment. Larger state is written to
one file per task in the checkpoint directory.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.shared import SharedFileNames, shared_directory_of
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
        operators: The lazily produced state pieces of each operator.
        path: The path of the state file if one is needed, or "" if no file can be created.
        inline_bytes_max: The maximum state size to send inline with the acknowledgment.
        wake: Called from any thread when `write` can make progress again.
        ended: Whether the task has processed all of its data, so its state is no longer needed.
        take_files: Returns the names of files in shared checkpoint storage. See `StoredFiles`.

    Attributes:
        committables: The committables that each operator has prepared for its coordinator.
    """

    def __init__(
        self,
        operators: Mapping[str, Iterable[Piece]],
        path: str,
        inline_bytes_max: int,
        wake: Callable[[], None],
        *,
        ended: bool = False,
        take_files: Callable[[Iterable[str]], SharedFileNames] | None = None,
    ) -> None:
        self.committables: dict[str, list[bytes]] = {operator_id: [] for operator_id in operators}
        self._path = path
        self._inline_bytes_max = inline_bytes_max
        self._wake = wake
        self._without_state = ended
        self._sections: list[Section] = []
        pieces = {
            operator_id: self._state_only(operator_id, operators[operator_id])
            for operator_id in operators
        }
        self._parts = encode_snapshot(pieces, self._sections)
        self._serialization_done = False
        #: Serialized state to send inline with the checkpoint acknowledgment. It is moved to a file
        #: if it exceeds `inline_bytes_max`.
        self._inline_parts: list[bytes] = []
        self._file: StateFile | None = None
        self._take_files = take_files
        #: `_shared` maps each (operator ID, state) to the names of its files in shared checkpoint
        #: storage. `_uploads` holds the background uploads of those files.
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
        """Start uploading a state's database files, except those that are already stored.

        Files that an earlier checkpoint has uploaded to shared storage are reused.
        """
        assert isinstance(files, LinkedFiles) and self._take_files is not None, (
            "expected files of the task's own database"
        )
        shared_files = self._take_files(files.names)
        self._shared[operator_id, state] = shared_files.files.values()
        directory = shared_directory_of(self._path.rpartition("/")[0])
        self._uploads.append(SharedUpload(files, directory, shared_files.new, self._wake))

    @property
    def ended(self) -> bool:
        """Whether all state has been written successfully."""
        transfers = (*self._uploads, *((self._file,) if self._file else ()))
        return self._serialization_done and all(
            transfer.ended and transfer.error is None for transfer in transfers
        )

    @property
    def _written_bytes(self) -> int:
        """The size in bytes of the snapshot data that has been serialized so far."""
        return self._sections[-1].offset + self._sections[-1].length if self._sections else 0

    @property
    def state_bytes(self) -> int:
        """The total state size. Valid after writing has ended."""
        return self._written_bytes + sum(upload.state_bytes for upload in self._uploads)

    @property
    def reused_bytes(self) -> int:
        """The portion of `state_bytes` that earlier checkpoints had already stored."""
        return sum(upload.reused_bytes for upload in self._uploads)

    def write(self) -> bool:
        """Serialize and write the next piece (a small group of state entries).

        Returns:
            Whether progress was made. False if all pieces are serialized or the write queue is
            full.

        Raises:
            FlowyarnError: If the state cannot be pickled or stored.
            Exception: Any exception raised by user-defined pickling code.
        """
        file = self._file
        for transfer in (*self._uploads, *((file,) if file else ())):
            if transfer.error is not None:
                raise transfer.error
        if self._serialization_done or not (file is None or file.has_room()):
            return False
        part = next(self._parts, None)
        if part is None:
            self._serialization_done = True
            if file is not None:
                file.close()
        elif file is not None:
            file.write(part)
        else:
            self._buffer_part(part)
        return True

    def _buffer_part(self, part: bytes) -> None:
        """Buffer serialized state to send inline with the checkpoint acknowledgment.

        Once the total size exceeds the inline limit, the buffered state is moved to a state file.
        """
        self._inline_parts.append(part)
        if self._written_bytes <= self._inline_bytes_max:
            return
        if not self._path:
            raise StateError(
                f"a task has more than {self._inline_bytes_max:,} bytes of state, which exceeds "
                "the limit of JobManager checkpoint storage",
                hint="set execution.checkpointing.dir to a directory that all machines can "
                "access, and set execution.checkpointing.storage to filesystem if the "
                "program selects another storage",
            )
        self._file = StateFile(self._path, self._wake)
        for buffered_part in self._inline_parts:
            self._file.write(buffered_part)
        self._inline_parts.clear()

    def drop(self) -> None:
        """Abort writing and discard the buffered state, the state file and the uploads."""
        self._serialization_done = True
        self._inline_parts.clear()
        for transfer in (*self._uploads, *((self._file,) if self._file else ())):
            transfer.drop()

    def messages(self, operator_id: str) -> Iterator[StateSection]:
        """Yield one message per state of an operator, for the checkpoint acknowledgment.

        Each message contains either the serialized state or its location in the state file. Call
        only after writing has ended.
        """
        inline_data = memoryview(b"".join(self._inline_parts))
        for section in self._sections:
            if section.operator_id == operator_id:
                message = sections.to_message(section)
                message.shared.extend(self._shared.get((operator_id, section.state), ()))
                if self._file is None:
                    message.inline = bytes(inline_data[section.offset :][: section.length])
                else:
                    message.file = self._path.rpartition("/")[2]
                    message.offset = section.offset
                yield message
