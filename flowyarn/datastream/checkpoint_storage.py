"""Checkpoint storage classes, which determine where checkpoints are written."""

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
    """Base class for checkpoint storage locations."""

    def _configure(self, configuration: Configuration) -> None:
        """Write the settings of this storage to `configuration`."""


class JobManagerCheckpointStorage(CheckpointStorage):
    """Checkpoint storage that sends all state to the JobManager, intended for experiments.

    Args:
        checkpoint_path: The directory to which the JobManager writes checkpoints. If None, the
            configured or default checkpoint directory is used.
        max_state_size: The maximum total state size of a task, in bytes. Checkpoints fail if the
            state is larger. The default is 5 MiB, and values above 32 MiB are capped.

    Raises:
        ArgumentValueError: If `max_state_size` is not positive.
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
            raise ArgumentValueError(
                f"the maximum state size must be above 0, got {max_state_size}"
            )

    def get_checkpoint_path(self) -> str | None:
        """Return the directory for checkpoint metadata, or None if it is not set."""
        return self._checkpoint_path

    def get_max_state_size(self) -> int:
        """Return the maximum state size of a task, in bytes."""
        return self._max_state_size

    def get_savepoint_path(self) -> str | None:
        """Return None, because this storage has no default savepoint directory."""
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
    """Checkpoint storage on a file system.

    Args:
        checkpoint_path: The checkpoint directory, as a path or a URL such as `file://...` or
            `hdfs://...`.
        file_state_size_threshold: The size in bytes below which Flink stores state in the metadata
            file. The default is 20 KiB. Has no effect in flowyarn.
        write_buffer_size: The write buffer size in bytes, or -1 for the default. Has no effect in
            flowyarn.

    Raises:
        ArgumentValueError: If the path is None or empty, or the threshold is not between 0 and 1
            MiB.
    """

    #: The largest threshold that Flink allows, in bytes.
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
                "the checkpoint path is empty",
                hint="specify a directory that all machines can access, or omit it to use the "
                "default",
            )
        threshold = (
            self._DEFAULT_THRESHOLD
            if file_state_size_threshold is None
            else file_state_size_threshold
        )
        if not 0 <= threshold <= self.MAX_FILE_STATE_THRESHOLD:
            raise ArgumentValueError(
                f"the state size threshold must be between 0 and {self.MAX_FILE_STATE_THRESHOLD} "
                f"bytes, got {threshold}"
            )
        self._checkpoint_path = _path(checkpoint_path)
        self._threshold = threshold
        self._write_buffer_size = max(
            self._DEFAULT_WRITE_BUFFER if write_buffer_size < 0 else write_buffer_size, threshold
        )

    def get_checkpoint_path(self) -> str:
        """Return the checkpoint directory."""
        return self._checkpoint_path

    def get_savepoint_path(self) -> str | None:
        """Return None, because this storage has no default savepoint directory."""
        return None

    def get_min_file_size_threshold(self) -> int:
        """Return the configured `file_state_size_threshold`, in bytes."""
        return self._threshold

    def get_write_buffer_size(self) -> int:
        """Return the write buffer size in bytes, which is at least the state size threshold."""
        return self._write_buffer_size

    def _configure(self, configuration: Configuration) -> None:
        configuration.set_string("execution.checkpointing.storage", "filesystem")
        configuration.set_string("execution.checkpointing.dir", self._checkpoint_path)

    def __str__(self) -> str:
        return f"FileSystemCheckpointStorage(checkpoints to: {self._checkpoint_path})"


class CustomCheckpointStorage(CheckpointStorage):
    """Unsupported. In PyFlink, this class wraps a Java checkpoint storage.

    Args:
        storage: Ignored.

    Raises:
        ProgramError: Always.
    """

    def __init__(self, storage: object = None) -> None:
        raise ProgramError(
            "custom checkpoint storage is not supported: it wraps a Java class, and flowyarn has "
            "no JVM",
            hint="use FileSystemCheckpointStorage with a URL of any fsspec file system",
        )


def _path(path: str) -> str:
    """Normalize a path as Flink prints it (`file:/a` for `file:///a`, no trailing slash)."""
    if path.startswith("file:///"):
        path = "file:" + path[len("file://") :]
    return path if path.endswith(":/") or path == "/" else path.rstrip("/")
