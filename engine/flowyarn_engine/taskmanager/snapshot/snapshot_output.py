"""One destination of a task's snapshot: the checkpoint, or a savepoint.

Small state is sent inline with the checkpoint acknowledgment. Larger state is written to one file
per task. RocksDB's files are uploaded as they are, if the destination takes them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator

from msgspec import Struct

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.savepoint_directory import SAME_DIRECTORY_HINT
from flowyarn_engine.checkpoint.shared import SharedFileNames, shared_directory_of
from flowyarn_engine.state.corruption import is_corruption
from flowyarn_engine.state.rocks.store import LinkedFiles
from flowyarn_engine.state.snapshot import Piece, Section, SnapshotEncoder, StateInfo
from flowyarn_engine.taskmanager.snapshot.shared_upload import SharedUpload
from flowyarn_engine.taskmanager.snapshot.state_file import StateFile


class Destination(Struct, frozen=True, kw_only=True):
    """The place and the format in which a task stores a snapshot.

    Attributes:
        directory: The directory of the checkpoint or savepoint, or "" if no file can be created.
        file_name: The name of the state file, if one is needed.
        inline_bytes_max: The maximum state size to send inline with the acknowledgment.
        take_files: Returns the stored names of RocksDB's files (see `StoredFiles`). None if the
            destination needs entries instead.
        local_state: Verifies RocksDB's files, and receives a copy of each file of a checkpoint.
    """

    checkpoint_id: int
    directory: str
    file_name: str
    inline_bytes_max: int
    take_files: Callable[[Iterable[str]], SharedFileNames] | None
    local_state: LocalState
    is_savepoint: bool = False


class SnapshotOutput:
    """Stores the pieces of a snapshot in one destination. Its methods never block.

    Args:
        destination: The place and the format.
        wake: Called from any thread when the output can accept data, or a transfer has ended.

    Attributes:
        takes_files: Whether `add` accepts a piece that consists of RocksDB's files.
    """

    def __init__(self, destination: Destination, wake: Callable[[], None]) -> None:
        self.takes_files = destination.take_files is not None
        self._destination = destination
        self._wake = wake
        self._sections: list[Section] = []
        self._encoder = SnapshotEncoder(self._sections)
        #: Serialized state to send inline with the checkpoint acknowledgment. It is moved to a file
        #: if it exceeds `inline_bytes_max`.
        self._inline_parts = [self._encoder.HEADER]
        self._file: StateFile | None = None
        #: The stored names and the upload of each database, by operator ID and state.
        self._databases: dict[tuple[str, StateInfo], tuple[Collection[str], SharedUpload]] = {}

    @property
    def _uploads(self) -> list[SharedUpload]:
        return [upload for _, upload in self._databases.values()]

    @property
    def _transfers(self) -> list[SharedUpload | StateFile]:
        return [*self._uploads, *([self._file] if self._file else [])]

    @property
    def is_stored(self) -> bool:
        """Whether all transfers have succeeded. Valid after `close`."""
        return all(transfer.ended and transfer.error is None for transfer in self._transfers)

    @property
    def state_bytes(self) -> int:
        """The total state size. Valid after the state is stored."""
        written_bytes = self._encoder.offset if self._sections else 0
        return written_bytes + sum(upload.state_bytes for upload in self._uploads)

    @property
    def reused_bytes(self) -> int:
        """The portion of `state_bytes` that earlier checkpoints had already stored."""
        return sum(upload.reused_bytes for upload in self._uploads)

    def has_room(self) -> bool:
        """Return whether the output can accept another piece."""
        return self._file is None or self._file.has_room()

    def check(self) -> None:
        """Raise the error of a transfer that has failed."""
        destination = self._destination
        for transfer in self._transfers:
            if (error := transfer.error) is None:
                continue
            if is_corruption(error):
                raise error
            if destination.is_savepoint and isinstance(error, FlowyarnError):
                error.message = (
                    f"this TaskManager cannot write to the savepoint directory "
                    f"{destination.directory}: {error.message}"
                )
                error.hint = "; ".join(filter(None, (error.hint, SAME_DIRECTORY_HINT)))
            raise error

    def add(self, operator_id: str, piece: Piece) -> None:
        """Store the next piece.

        Raises:
            StateError: If the state exceeds the inline limit and no file can be created.
        """
        if piece.files is not None:
            assert isinstance(piece.files, LinkedFiles), "expected files of the task's own database"
            self._databases[operator_id, piece.state] = self._upload(piece.files)
        part = self._encoder.encode(operator_id, piece)
        if self._file is not None:
            self._file.write(part)
            return
        self._inline_parts.append(part)
        if self._encoder.offset > self._destination.inline_bytes_max:
            self._file = self._create_file()
            for inline_part in self._inline_parts:
                self._file.write(inline_part)
            self._inline_parts.clear()

    def _upload(self, files: LinkedFiles) -> tuple[Collection[str], SharedUpload]:
        """Start uploading a database's files, except those that are already stored."""
        destination = self._destination
        assert destination.take_files is not None, "this destination needs entries"
        names, directory = destination.take_files(files.names), destination.directory
        if not destination.is_savepoint:
            directory = shared_directory_of(directory)
        local_state = destination.local_state
        checkpoint_id = None if destination.is_savepoint else destination.checkpoint_id
        upload = SharedUpload(files, directory, names.new, self._wake, local_state, checkpoint_id)
        return names.files.values(), upload

    def _create_file(self) -> StateFile:
        destination = self._destination
        if not destination.directory:
            raise StateError(
                f"a task has more than {destination.inline_bytes_max:,} bytes of state, which "
                "exceeds the limit of JobManager checkpoint storage",
                hint="set execution.checkpointing.dir to a directory that all machines can "
                "access, and set execution.checkpointing.storage to filesystem if the "
                "program selects another storage",
            )
        checkpoint_id, name = destination.checkpoint_id, destination.file_name
        local_state = LocalState() if destination.is_savepoint else destination.local_state
        local_copy = local_state.writing(checkpoint_id, f"{checkpoint_id}-{name}")
        return StateFile(join(destination.directory, name), self._wake, local_copy)

    def close(self) -> None:
        """Finish the state file in the background, after the last piece."""
        if self._file is not None:
            self._file.write(self._encoder.index())
            self._file.close()

    def drop(self) -> None:
        """Abort writing and discard the buffered state, the state file and the uploads."""
        self._inline_parts.clear()
        for transfer in self._transfers:
            transfer.drop()

    def messages(self, operator_id: str) -> Iterator[StateSection]:
        """Yield one message per state of an operator, for the checkpoint acknowledgment.

        Each message contains either the serialized state or its location in the state file. Call
        only after the state is stored.
        """
        inline_data = memoryview(b"".join(self._inline_parts))
        for section in self._sections:
            if section.operator_id != operator_id:
                continue
            message = sections.to_message(section)
            if database := self._databases.get((operator_id, section.state)):
                names, upload = database
                (message.files if self._destination.is_savepoint else message.shared).extend(names)
                message.file_bytes = upload.state_bytes
                message.checksums.update(upload.checksums)
            if self._file is None:
                message.inline = bytes(inline_data[section.offset :][: section.length])
            else:
                message.file, message.offset = self._destination.file_name, section.offset
            yield message
