"""Where checkpoints are written."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flowyarn.datastream.utils import ArgumentValueError
from flowyarn.errors import ProgramError, check_argument

if TYPE_CHECKING:
    from flowyarn.common.configuration import Configuration

__all__ = [
    "CheckpointStorage",
    "CustomCheckpointStorage",
    "FileSystemCheckpointStorage",
    "JobManagerCheckpointStorage",
]


class CheckpointStorage:
    """Base of the places where checkpoints can be written."""

    def _configure(self, configuration: Configuration) -> None:
        """Say it as options."""


class JobManagerCheckpointStorage(CheckpointStorage):
    """Keeps checkpoints in the JobManager's memory: for trying things out.

    Args:
        checkpoint_path: where their metadata is written, if anywhere.
        max_state_size: of all state of a task, in bytes; with more, checkpoints fail.
    """

    DEFAULT_MAX_STATE_SIZE = 5 * 1024 * 1024

    def __init__(
        self, checkpoint_path: str | None = None, max_state_size: int | None = None
    ) -> None:
        self._checkpoint_path = _path(checkpoint_path) if checkpoint_path else None
        self._max_state_size = (
            self.DEFAULT_MAX_STATE_SIZE if max_state_size is None else max_state_size
        )
        if self._max_state_size <= 0:
            raise ArgumentValueError(f"the maximum state size must be above 0: {max_state_size}")

    def get_checkpoint_path(self) -> str | None:
        """Where metadata is written, or None."""
        return self._checkpoint_path

    def get_max_state_size(self) -> int:
        """The most bytes of state that a task may have."""
        return self._max_state_size

    def get_savepoint_path(self) -> str | None:
        """The default directory of savepoints: none of its own."""
        return None

    def _configure(self, configuration: Configuration) -> None:
        configuration.set_string("execution.checkpointing.storage", "jobmanager")
        key = "execution.checkpointing.jobmanager-max-state-size"
        configuration.set_string(key, str(self._max_state_size))
        if self._checkpoint_path:
            configuration.set_string("execution.checkpointing.dir", self._checkpoint_path)

    def __str__(self) -> str:
        return (
            f"JobManagerCheckpointStorage(checkpoints to: {self._checkpoint_path}, "
            f"max state size: {self._max_state_size})"
        )


class FileSystemCheckpointStorage(CheckpointStorage):
    """Writes checkpoints to a file system.

    Args:
        checkpoint_path: the directory: a path or URL (`file://`, `hdfs://` ...).
        file_state_size_threshold: states below so many bytes go into the metadata file.
        write_buffer_size: in bytes; -1 for the default.
    """

    #: The largest threshold (bytes) that Flink allows.
    MAX_FILE_STATE_THRESHOLD = 1024 * 1024
    _DEFAULT_THRESHOLD = 20 * 1024
    _DEFAULT_WRITE_BUFFER = 4096

    def __init__(
        self,
        checkpoint_path: str | None = None,
        file_state_size_threshold: int | None = None,
        write_buffer_size: int = -1,
    ) -> None:
        if checkpoint_path is None:
            raise ArgumentValueError("checkpoint_path must not be None")
        check_argument(checkpoint_path, str)
        if not checkpoint_path.strip():
            raise ArgumentValueError(
                "the path of checkpoints is empty",
                hint="name a directory that all machines reach, or leave it out for the default",
            )
        threshold = (
            self._DEFAULT_THRESHOLD
            if file_state_size_threshold is None
            else file_state_size_threshold
        )
        if not 0 <= threshold <= self.MAX_FILE_STATE_THRESHOLD:
            raise ArgumentValueError(
                f"the state size threshold must be from 0 to {self.MAX_FILE_STATE_THRESHOLD} "
                f"bytes, not {threshold}"
            )
        self._checkpoint_path = _path(checkpoint_path)
        self._threshold = threshold
        self._write_buffer_size = max(
            self._DEFAULT_WRITE_BUFFER if write_buffer_size < 0 else write_buffer_size, threshold
        )

    def get_checkpoint_path(self) -> str:
        """The directory of checkpoints."""
        return self._checkpoint_path

    def get_savepoint_path(self) -> str | None:
        """The default directory of savepoints: none of its own."""
        return None

    def get_min_file_size_threshold(self) -> int:
        """States below so many bytes go into the metadata file."""
        return self._threshold

    def get_write_buffer_size(self) -> int:
        """The size of a write buffer, in bytes."""
        return self._write_buffer_size

    def _configure(self, configuration: Configuration) -> None:
        configuration.set_string("execution.checkpointing.storage", "filesystem")
        configuration.set_string("execution.checkpointing.dir", self._checkpoint_path)

    def __str__(self) -> str:
        return f"FileSystemCheckpointStorage(checkpoints to: {self._checkpoint_path})"


class CustomCheckpointStorage(CheckpointStorage):
    """Refused: in PyFlink it wraps a Java class."""

    def __init__(self, storage: object = None) -> None:
        raise ProgramError(
            "a custom checkpoint storage is a Java class: there is no JVM here",
            hint="use FileSystemCheckpointStorage with a URL of any fsspec file system",
        )


def _path(path: str) -> str:
    """The path as Flink prints it: `file:///a` as `file:/a`, no slash at the end."""
    if path.startswith("file:///"):
        path = "file:" + path[len("file://") :]
    return path if path.endswith(":/") or path == "/" else path.rstrip("/")
