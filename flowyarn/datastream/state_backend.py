"""State backends, which determine where a running job stores its keyed state."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, NoReturn
from urllib.parse import urlsplit

from flowyarn.datastream.checkpoint_storage import (
    FileSystemCheckpointStorage,
    JobManagerCheckpointStorage,
)
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError
from flowyarn.util.java_names import no_jvm

if TYPE_CHECKING:
    from flowyarn.common.configuration import Configuration

__all__ = [
    "CustomStateBackend",
    "EmbeddedRocksDBStateBackend",
    "FsStateBackend",
    "HashMapStateBackend",
    "MemoryStateBackend",
    "PredefinedOptions",
    "RocksDBStateBackend",
    "StateBackend",
]


class StateBackend:
    """Base class for state backends, which store the keyed state of a running job."""

    def _configure(self, configuration: Configuration) -> None:
        """Write this backend's settings to `configuration`."""


class HashMapStateBackend(StateBackend):
    """A state backend that stores state as Python objects in memory."""

    def _configure(self, configuration: Configuration) -> None:
        configuration.set_string("state.backend.type", "hashmap")

    def __str__(self) -> str:
        return "HashMapStateBackend"


class PredefinedOptions(Enum):
    """RocksDB option presets for different disk types.

    The presets are accepted for PyFlink compatibility and have no effect.
    """

    DEFAULT = 0
    SPINNING_DISK_OPTIMIZED = 1
    SPINNING_DISK_OPTIMIZED_HIGH_MEM = 2
    FLASH_SSD_OPTIMIZED = 3


class EmbeddedRocksDBStateBackend(StateBackend):
    """A state backend that stores state in RocksDB on each TaskManager's local disk.

    Args:
        enable_incremental_checkpointing: Whether a checkpoint writes only the changes since the
            previous checkpoint. If `None`, the `execution.checkpointing.incremental` option
            applies.
    """

    def __init__(self, enable_incremental_checkpointing: bool | None = None) -> None:
        self._incremental = enable_incremental_checkpointing
        self._paths: list[str] | None = None
        self._predefined = PredefinedOptions.DEFAULT
        self._options: str | None = None
        self._transfer_threads = 4

    def set_db_storage_paths(self, *paths: str) -> None:
        """Set the local directories in which RocksDB stores its databases.

        Args:
            *paths: Local paths or `file://` URLs. Pass no paths to restore the default.

        Raises:
            ArgumentValueError: If a path has a URL scheme other than `file`.
        """
        if not paths:
            self._paths = None
            return
        urls = [urlsplit(path) for path in paths]
        for url in urls:
            if url.scheme not in ("", "file"):
                raise ArgumentValueError(
                    f"RocksDB storage path must be local, got {url.geturl()!r}"
                )
        self._paths = [url.path.rstrip("/") or "/" for url in urls]

    def get_db_storage_paths(self) -> list[str] | None:
        """Return the local database directories, or `None` for the TaskManager's default."""
        return self._paths

    def is_incremental_checkpoints_enabled(self) -> bool:
        """Return whether incremental checkpoints were explicitly enabled on this backend."""
        return bool(self._incremental)

    def set_predefined_options(self, options: PredefinedOptions) -> None:
        """Set the RocksDB option preset for a disk type.

        The preset is stored for PyFlink compatibility and has no effect.

        Args:
            options: The preset.

        Raises:
            ArgumentTypeError: If `options` is not a `PredefinedOptions` member.
        """
        if not isinstance(options, PredefinedOptions):
            raise ArgumentTypeError(f"options must be a PredefinedOptions member, got {options!r}")
        self._predefined = options

    def get_predefined_options(self) -> PredefinedOptions:
        """Return the RocksDB option preset, which is `PredefinedOptions.DEFAULT` unless set."""
        return self._predefined

    def set_options(self, options_factory_class_name: str) -> None:
        """Set the RocksDB options factory (not supported).

        An options factory is a Java class, so a job that sets one is rejected with a
        `ProgramError`. Use the `state.backend.rocksdb.*` options instead.

        Args:
            options_factory_class_name: The name of the Java class.
        """
        self._options = options_factory_class_name

    def get_options(self) -> str | None:
        """Return the class name of the options factory, or `None` if it is not set."""
        return self._options

    def get_number_of_transfer_threads(self) -> int:
        """Return the configured number of checkpoint file transfer threads (4 by default)."""
        return self._transfer_threads

    def set_number_of_transfer_threads(self, number_of_transfering_threads: int) -> None:
        """Set the number of threads for uploading and downloading checkpoint files.

        The value is stored for PyFlink compatibility and has no effect.

        Args:
            number_of_transfering_threads: The number of threads.

        Raises:
            ArgumentValueError: If the number is not positive.
        """
        if number_of_transfering_threads <= 0:
            raise ArgumentValueError("the number of transfer threads must be positive")
        self._transfer_threads = number_of_transfering_threads

    def _configure(self, configuration: Configuration) -> None:
        if self._options is not None:
            raise ProgramError(
                "a RocksDB options factory is a Java class, and flowyarn has no JVM",
                detail=f"class: {self._options}",
                hint="remove the set_options() call and tune memory with the "
                "state.backend.rocksdb.* options",
            )
        configuration.set_string("state.backend.type", "rocksdb")
        if self._paths:
            configuration.set_string("state.backend.rocksdb.localdir", ",".join(self._paths))
        if self._incremental is not None:
            configuration.set_boolean("execution.checkpointing.incremental", self._incremental)

    def __str__(self) -> str:
        return "EmbeddedRocksDBStateBackend"


class MemoryStateBackend(StateBackend):
    """A legacy backend that stores state in memory and checkpoints on the JobManager.

    This class combines `HashMapStateBackend` with `JobManagerCheckpointStorage`.

    Args:
        checkpoint_path: The directory for checkpoint metadata, if any.
        savepoint_path: Accepted for PyFlink compatibility and ignored.
        max_state_size: The maximum state size per task, in bytes. Checkpoints of larger state fail.
            Defaults to 5 MiB and is capped at 32 MiB.
        using_asynchronous_snapshots: Accepted for PyFlink compatibility. Affects only the result of
            `is_using_asynchronous_snapshots`.

    Raises:
        ArgumentValueError: If `max_state_size` is not positive.
    """

    DEFAULT_MAX_STATE_SIZE = JobManagerCheckpointStorage.DEFAULT_MAX_STATE_SIZE

    def __init__(
        self,
        checkpoint_path: str | None = None,
        savepoint_path: str | None = None,
        max_state_size: int | None = None,
        using_asynchronous_snapshots: bool | None = None,
    ) -> None:
        self._storage = JobManagerCheckpointStorage(checkpoint_path, max_state_size)
        self._savepoint_path = savepoint_path
        self._asynchronous = using_asynchronous_snapshots is not False

    def get_max_state_size(self) -> int:
        """Return the maximum state size per task, in bytes."""
        return self._storage.get_max_state_size()

    def is_using_asynchronous_snapshots(self) -> bool:
        """Return whether asynchronous snapshots were requested (`True` by default)."""
        return self._asynchronous

    def _configure(self, configuration: Configuration) -> None:
        HashMapStateBackend()._configure(configuration)
        self._storage._configure(configuration)

    def __str__(self) -> str:
        return "MemoryStateBackend (state in memory / checkpoints to JobManager)"


class FsStateBackend(StateBackend):
    """A legacy backend that stores state in memory and checkpoints on a file system.

    This class combines `HashMapStateBackend` with `FileSystemCheckpointStorage`.

    Args:
        checkpoint_directory_uri: The path or URL of the checkpoint directory. Required.
        default_savepoint_directory_uri: The path or URL of the default savepoint directory.
        file_state_size_threshold: Flink's size limit for storing state inline in the metadata file,
            in bytes. Defaults to 20 KiB and must be between 0 and 1 MiB. Has no effect on the job.
        write_buffer_size: Flink's write buffer size, in bytes. Defaults to 4096 and is raised to at
            least `file_state_size_threshold`. Has no effect on the job.
        using_asynchronous_snapshots: Accepted for PyFlink compatibility. Affects only the result of
            `is_using_asynchronous_snapshots`.

    Raises:
        ArgumentValueError: If `checkpoint_directory_uri` is `None` or empty, or
            `file_state_size_threshold` is out of range.
    """

    def __init__(
        self,
        checkpoint_directory_uri: str | None = None,
        default_savepoint_directory_uri: str | None = None,
        file_state_size_threshold: int | None = None,
        write_buffer_size: int | None = None,
        using_asynchronous_snapshots: bool | None = None,
    ) -> None:
        if checkpoint_directory_uri is None:
            raise ArgumentValueError(
                "the parameter 'checkpoint_directory_uri' is required, got None"
            )
        self._storage = FileSystemCheckpointStorage(
            checkpoint_directory_uri,
            file_state_size_threshold,
            -1 if write_buffer_size is None else write_buffer_size,
        )
        self._savepoint_path = default_savepoint_directory_uri
        self._asynchronous = using_asynchronous_snapshots is not False

    def get_checkpoint_path(self) -> str:
        """Return the checkpoint directory."""
        return self._storage.get_checkpoint_path()

    def get_min_file_size_threshold(self) -> int:
        """Return the configured limit for storing state in the metadata file, in bytes."""
        return self._storage.get_min_file_size_threshold()

    def is_using_asynchronous_snapshots(self) -> bool:
        """Return whether asynchronous snapshots were requested (`True` by default)."""
        return self._asynchronous

    def get_write_buffer_size(self) -> int:
        """Return the configured write buffer size, in bytes."""
        return self._storage.get_write_buffer_size()

    def _configure(self, configuration: Configuration) -> None:
        HashMapStateBackend()._configure(configuration)
        self._storage._configure(configuration)
        if self._savepoint_path:
            key = "execution.checkpointing.savepoint-dir"
            configuration.set_string(key, self._savepoint_path)

    def __str__(self) -> str:
        return f"FsStateBackend (checkpoints to: {self.get_checkpoint_path()})"


class RocksDBStateBackend(EmbeddedRocksDBStateBackend):
    """A legacy backend that stores state in RocksDB and checkpoints on a file system.

    This class combines `EmbeddedRocksDBStateBackend` with a checkpoint storage.

    Args:
        checkpoint_data_uri: The path or URL of the checkpoint directory. Ignored if
            `checkpoint_stream_backend` is set.
        enable_incremental_checkpointing: Whether a checkpoint writes only the changes since the
            previous checkpoint. If `None`, the `execution.checkpointing.incremental` option
            applies.
        checkpoint_stream_backend: A backend whose checkpoint storage is used, such as an
            `FsStateBackend`.

    Raises:
        ArgumentValueError: If both `checkpoint_data_uri` and `checkpoint_stream_backend` are
            `None`.
    """

    def __init__(
        self,
        checkpoint_data_uri: str | None = None,
        enable_incremental_checkpointing: bool | None = None,
        checkpoint_stream_backend: StateBackend | None = None,
    ) -> None:
        super().__init__(enable_incremental_checkpointing)
        if checkpoint_stream_backend is not None:
            self._checkpoint_backend = checkpoint_stream_backend
        elif checkpoint_data_uri is not None:
            self._checkpoint_backend = FsStateBackend(checkpoint_data_uri)
        else:
            raise ArgumentValueError("the parameter 'checkpoint_data_uri' is required, got None")

    def get_checkpoint_backend(self) -> StateBackend:
        """Return the backend that provides the checkpoint storage."""
        return self._checkpoint_backend

    def get_number_of_transfering_threads(self) -> int:
        """Return the configured number of checkpoint file transfer threads (4 by default)."""
        return self.get_number_of_transfer_threads()

    def set_number_of_transfering_threads(self, number_of_transfering_threads: int) -> None:
        """Set the number of threads for uploading and downloading checkpoint files.

        This is an alias of `set_number_of_transfer_threads`, and the value has no effect.

        Args:
            number_of_transfering_threads: The number of threads.

        Raises:
            ArgumentValueError: If the number is not positive.
        """
        self.set_number_of_transfer_threads(number_of_transfering_threads)

    def _configure(self, configuration: Configuration) -> None:
        self._checkpoint_backend._configure(configuration)
        super()._configure(configuration)

    def __str__(self) -> str:
        return f"RocksDBStateBackend({self._checkpoint_backend})"


class CustomStateBackend(StateBackend):
    """PyFlink's wrapper for a Java state backend, which is not supported.

    Args:
        backend: Ignored.

    Raises:
        ProgramError: Always, because flowyarn has no JVM.
    """

    def __init__(self, backend: object = None) -> None:
        raise ProgramError(
            "a custom state backend is a Java class, and flowyarn has no JVM",
            hint="use HashMapStateBackend or EmbeddedRocksDBStateBackend",
        )


def _from_j_state_backend(j_state_backend: object) -> NoReturn:
    """Reject a Java state backend. Defined because PyFlink programs import this name."""
    raise no_jvm("a state backend written in Java")
