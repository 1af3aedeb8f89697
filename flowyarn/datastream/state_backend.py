"""Where keyed state lives while a job runs."""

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
    """Base of the places where keyed state can live."""

    def _configure(self, configuration: Configuration) -> None:
        """Say it as options."""


class HashMapStateBackend(StateBackend):
    """Keeps state as Python objects in memory."""

    def _configure(self, configuration: Configuration) -> None:
        configuration.set_string("state.backend.type", "hashmap")

    def __str__(self) -> str:
        return "HashMapStateBackend"


class PredefinedOptions(Enum):
    """Settings of RocksDB for kinds of disks."""

    DEFAULT = 0
    SPINNING_DISK_OPTIMIZED = 1
    SPINNING_DISK_OPTIMIZED_HIGH_MEM = 2
    FLASH_SSD_OPTIMIZED = 3


class EmbeddedRocksDBStateBackend(StateBackend):
    """Keeps state in RocksDB, on each TaskManager's disk.

    Args:
        enable_incremental_checkpointing: write only what changed since the last checkpoint; None:
            as configured.
    """

    def __init__(self, enable_incremental_checkpointing: bool | None = None) -> None:
        self._incremental = enable_incremental_checkpointing
        self._paths: list[str] | None = None
        self._predefined = PredefinedOptions.DEFAULT
        self._options: str | None = None
        self._transfer_threads = 4

    def set_db_storage_paths(self, *paths: str) -> None:
        """Set in which local directories the databases are."""
        if not paths:
            self._paths = None
            return
        urls = [urlsplit(path) for path in paths]
        for url in urls:
            if url.scheme not in ("", "file"):
                raise ArgumentValueError(f"a path of RocksDB must be local, not {url.geturl()!r}")
        self._paths = [url.path.rstrip("/") or "/" for url in urls]

    def get_db_storage_paths(self) -> list[str] | None:
        """In which local directories the databases are; None: in the TaskManager's own."""
        return self._paths

    def is_incremental_checkpoints_enabled(self) -> bool:
        """Whether only changes are written."""
        return bool(self._incremental)

    def set_predefined_options(self, options: PredefinedOptions) -> None:
        """Set the kind of disk."""
        if not isinstance(options, PredefinedOptions):
            raise ArgumentTypeError(f"not PredefinedOptions: {options!r}")
        self._predefined = options

    def get_predefined_options(self) -> PredefinedOptions:
        """The kind of disk."""
        return self._predefined

    def set_options(self, options_factory_class_name: str) -> None:
        """Set the options factory, a Java class: a job that has one is refused."""
        self._options = options_factory_class_name

    def get_options(self) -> str | None:
        """The options factory that was set, or None."""
        return self._options

    def get_number_of_transfer_threads(self) -> int:
        """How many threads move files to and from checkpoints."""
        return self._transfer_threads

    def set_number_of_transfer_threads(self, number_of_transfering_threads: int) -> None:
        """Set how many threads move files."""
        if number_of_transfering_threads <= 0:
            raise ArgumentValueError("the number of transfer threads must be above 0")
        self._transfer_threads = number_of_transfering_threads

    def _configure(self, configuration: Configuration) -> None:
        if self._options is not None:
            raise ProgramError(
                "an options factory of RocksDB is a Java class: there is no JVM here",
                detail=f"class: {self._options}",
                hint="leave set_options() out; the options state.backend.rocksdb.* tune memory",
            )
        configuration.set_string("state.backend.type", "rocksdb")
        if self._paths:
            configuration.set_string("state.backend.rocksdb.localdir", ",".join(self._paths))
        if self._incremental is not None:
            configuration.set_boolean("execution.checkpointing.incremental", self._incremental)

    def __str__(self) -> str:
        return "EmbeddedRocksDBStateBackend"


class MemoryStateBackend(StateBackend):
    """State in memory, checkpoints at the JobManager (the old name of two things in one)."""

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
        """The most bytes of state that a task may have."""
        return self._storage.get_max_state_size()

    def is_using_asynchronous_snapshots(self) -> bool:
        """Whether snapshots are written while records go on."""
        return self._asynchronous

    def _configure(self, configuration: Configuration) -> None:
        HashMapStateBackend()._configure(configuration)
        self._storage._configure(configuration)

    def __str__(self) -> str:
        return "MemoryStateBackend (state in memory / checkpoints to JobManager)"


class FsStateBackend(StateBackend):
    """State in memory, checkpoints on a file system (the old name of two things in one)."""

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
                "the parameter 'checkpoint_directory_uri' is required: it is None"
            )
        self._storage = FileSystemCheckpointStorage(
            checkpoint_directory_uri,
            file_state_size_threshold,
            -1 if write_buffer_size is None else write_buffer_size,
        )
        self._savepoint_path = default_savepoint_directory_uri
        self._asynchronous = using_asynchronous_snapshots is not False

    def get_checkpoint_path(self) -> str:
        """The directory of checkpoints."""
        return self._storage.get_checkpoint_path()

    def get_min_file_size_threshold(self) -> int:
        """States below so many bytes go into the metadata file."""
        return self._storage.get_min_file_size_threshold()

    def is_using_asynchronous_snapshots(self) -> bool:
        """Whether snapshots are written while records go on."""
        return self._asynchronous

    def get_write_buffer_size(self) -> int:
        """The size of a write buffer, in bytes."""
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
    """State in RocksDB, checkpoints on a file system (the old name of two things in one)."""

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
            raise ArgumentValueError("the parameter 'checkpoint_data_uri' is required: it is None")

    def get_checkpoint_backend(self) -> StateBackend:
        """Where checkpoints go."""
        return self._checkpoint_backend

    def get_number_of_transfering_threads(self) -> int:
        """How many threads move files to and from checkpoints."""
        return self.get_number_of_transfer_threads()

    def set_number_of_transfering_threads(self, number_of_transfering_threads: int) -> None:
        """Set how many threads move files."""
        self.set_number_of_transfer_threads(number_of_transfering_threads)

    def _configure(self, configuration: Configuration) -> None:
        self._checkpoint_backend._configure(configuration)
        super()._configure(configuration)

    def __str__(self) -> str:
        return f"RocksDBStateBackend({self._checkpoint_backend})"


class CustomStateBackend(StateBackend):
    """Refused: in PyFlink it wraps a Java class."""

    def __init__(self, backend: object = None) -> None:
        raise ProgramError(
            "a custom state backend is a Java class: there is no JVM here",
            hint="use HashMapStateBackend or EmbeddedRocksDBStateBackend",
        )


def _from_j_state_backend(j_state_backend: object) -> NoReturn:
    """Refused. Programs written for PyFlink import this."""
    raise no_jvm("a state backend written in Java")
