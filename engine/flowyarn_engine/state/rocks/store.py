"""The RocksDB database of one operator, with its directory and its share of memory.

All databases in a slot share one block cache and one write buffer budget, so a single memory limit
applies regardless of the number of operators. The write-ahead log is disabled because state is
always restored from a checkpoint after a failure, never from this directory.

Point-in-time reads cannot use a `Snapshot` of the rocksdict library, because its iterators see
later writes (although its `get` does not). They use a RocksDB `Checkpoint` instead, which is a set
of hard links to the database files that is opened read-only.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import tempfile
import threading
import weakref
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError, OutputError, StateError
from flowyarn.io.filesystems import is_local, local_path
from flowyarn_engine.state.backends import local_directory
from flowyarn_engine.state.rocks.directories import DatabaseDirectory
from flowyarn_engine.state.snapshot import PieceFiles

if TYPE_CHECKING:
    import rocksdict

#: The upper and lower bound for the size of a RocksDB write buffer (memtable). The upper bound
#: exists because a snapshot has to wait until the buffer is flushed.
_WRITE_BUFFER_BYTES_MAX: Final = 32 << 20
_WRITE_BUFFER_BYTES_MIN: Final = 1 << 20

#: Bloom filter bits per key. With 10 bits, 1% of the lookups of absent keys read a block
#: unnecessarily.
_BLOOM_BITS: Final = 10

#: The fraction of a write buffer that is used for its Bloom filter.
_BUFFER_BLOOM_RATIO: Final = 0.1

#: The size of a block on disk: 4 KiB, Flink's default.
_BLOCK_BYTES: Final = 4096

#: The number of rows per write batch when rows are deleted.
_DELETE_BATCH_ROWS: Final = 1024

#: The maximum number of open files. Each file uses a few KiB in addition to the cache.
_OPEN_FILES_MAX: Final = 512

#: The number of files that triggers universal compaction, which is used with incremental
#: checkpoints. A lookup has to search each uncompacted file.
_FILES_UNMERGED_MAX: Final = 8

#: The size amplification, in percent, above which universal compaction merges all files.
_OUTDATED_PERCENT_MAX: Final = 100

#: The name of the database subdirectory in the store's directory.
_DATABASE: Final = "db"

#: `_TABLE` is the suffix of RocksDB's immutable SST files. `_MANIFEST` holds the name prefixes of
#: the files that record which SST files are live.
_TABLE: Final = ".sst"
_MANIFEST: Final = ("CURRENT", "MANIFEST-")

#: A counter for choosing among the configured RocksDB directories round-robin.
_numbers = itertools.count()


def memory_bytes(configuration: Mapping[str, str]) -> int:
    """Return the memory budget shared by all databases in a slot, in bytes."""
    return Configuration(dict(configuration)).get(options.ROCKSDB_MEMORY)


class SharedMemory:
    """A RocksDB block cache and write buffer manager that several databases share.

    All databases in a process that have the same memory settings use the same instance.
    """

    _instances: weakref.WeakValueDictionary[tuple[int, float], SharedMemory] = (
        weakref.WeakValueDictionary()
    )
    _instances_lock: Final = threading.Lock()

    def __init__(self, capacity: int, write_ratio: float) -> None:
        from rocksdict import Cache, WriteBufferManager

        self.write_buffer_bytes = min(
            max(int(capacity * write_ratio) // 2, _WRITE_BUFFER_BYTES_MIN), _WRITE_BUFFER_BYTES_MAX
        )
        self.cache = Cache(capacity)
        self.write_buffers = WriteBufferManager.new_write_buffer_manager_with_cache(
            int(capacity * write_ratio), False, self.cache
        )

    @classmethod
    def of(cls, capacity: int, write_ratio: float) -> SharedMemory:
        """Return this process's shared instance for these settings, creating it if needed."""
        with cls._instances_lock:
            memory = cls._instances.get((capacity, write_ratio))
            if memory is None:
                memory = cls._instances[capacity, write_ratio] = cls(capacity, write_ratio)
            return memory


class LinkedFiles:
    """Hard links to the SST files of a snapshot, deleted when this object is garbage collected.

    Attributes:
        paths: Maps each file's globally unique name, which checkpoints use, to its local path.
    """

    def __init__(self, directory: Path, paths: Mapping[str, str]) -> None:
        self.paths = paths
        self._remove = weakref.finalize(self, shutil.rmtree, directory, True)

    @property
    def names(self) -> Collection[str]:
        """The globally unique names of the files."""
        return self.paths.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Link or copy files to the destinations in `paths`, which is keyed by file name."""
        for name, path in paths.items():
            try:
                os.link(self.paths[name], path)
            except OSError:  # hard links cannot cross file systems
                shutil.copyfile(self.paths[name], path)


class StoreView:
    """A read-only, point-in-time copy of a RocksDB database that another thread may read.

    The copy's files are deleted when this object is garbage collected.
    """

    _directory: DatabaseDirectory | None = None

    def __init__(self, path: Path, database_options: rocksdict.Options) -> None:
        from rocksdict import AccessType, Rdict

        self._finalize = weakref.finalize(self, shutil.rmtree, path, True)
        self._database = Rdict(str(path), database_options, access_type=AccessType.read_only())

    @classmethod
    def restored(
        cls, manifest: Mapping[str, bytes], files: PieceFiles, directory: str | None = None
    ) -> StoreView:
        """Fetch a snapshot's RocksDB files into a new directory and open them read-only.

        Args:
            manifest: The contents of RocksDB's manifest files, as returned by `RocksStore.freeze`.
            files: The SST files returned by `RocksStore.freeze`.
            directory: The parent of the new directory, or None for the system's temporary
                directory.
        """
        from rocksdict import Options

        view_directory = DatabaseDirectory(directory)
        path = view_directory.path / _DATABASE
        _assemble_database(path, manifest, files)
        view = cls(path, Options(raw_mode=True))
        view._directory = view_directory
        return view

    def rows(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the rows whose keys start with `prefix`, in key order."""
        return _rows(self._database, prefix)

    def __del__(self) -> None:
        with contextlib.suppress(AttributeError):
            self._database.close()


class RocksStore:
    """A RocksDB database in its own directory.

    Args:
        configuration: The options, including `state.backend.rocksdb.*` and `io.tmp.dirs`.
        work_dir: The slot's working directory, or "" if it has none.

    Attributes:
        directory: The store's directory, which `close` removes.

    Raises:
        ConfigurationError: If `state.backend.rocksdb.localdir` contains a non-local path.
        OutputError: If the directory cannot be created or is not writable.
    """

    def __init__(self, configuration: Mapping[str, str], work_dir: str = "") -> None:
        import rocksdict

        settings = Configuration(dict(configuration))
        ratio = settings.get(options.ROCKSDB_WRITE_BUFFER_RATIO)
        self._memory = SharedMemory.of(memory_bytes(configuration), ratio)
        self._options = _database_options(self._memory)
        if settings.get(options.CHECKPOINTS_INCREMENTAL):
            _use_universal_compaction(self._options)
        base = _directory(settings) or local_directory(configuration, work_dir)
        try:
            if base is not None:
                os.makedirs(base, exist_ok=True)
            self._directory = DatabaseDirectory(base)
            self.directory = self._directory.path
            self._open()
        except Exception as error:
            raise OutputError(
                f"cannot open RocksDB in {base or tempfile.gettempdir()}",
                detail=str(error),
                hint="set state.backend.rocksdb.localdir or io.tmp.dirs to a local directory",
            ) from error
        self._write_options = rocksdict.WriteOptions()
        # rocksdict's type stub wrongly declares the `disable_wal` attribute as a method.
        self._write_options.disable_wal = True  # type: ignore[assignment,method-assign]
        self._batch = rocksdict.WriteBatch
        self._views = 0
        self._view: weakref.ref[StoreView] | None = None
        #: Checkpoints store each SST file under a globally unique name. `_names` maps the local
        #: name of each restored file to that name, so the file keeps it in later checkpoints. A new
        #: file's unique name is its local name prefixed with `_file_prefix`.
        self._names: dict[str, str] = {}
        self._file_prefix = os.urandom(8).hex()

    def _open(self) -> None:
        import rocksdict

        self._database = rocksdict.Rdict(str(self.directory / _DATABASE), self._options)
        #: Returns the bytes stored under a key, or None. For a list of keys, it returns a list.
        self.get: Any = self._database.get

    def restore_from(self, manifest: Mapping[str, bytes], files: PieceFiles) -> None:
        """Restore this empty store from the files that another store's `freeze` returned.

        Raises:
            FlowyarnError: If the files cannot be fetched.
            StateError: If the files do not form a valid database.
        """
        self._database.close()
        path = self.directory / _DATABASE
        shutil.rmtree(path)
        self._names = _assemble_database(path, manifest, files)
        try:
            self._open()
        except Exception as error:
            raise StateError("cannot open the restored RocksDB files", detail=str(error)) from error

    def new_batch(self) -> rocksdict.WriteBatch:
        """Return an empty write batch."""
        return self._batch(raw_mode=True)

    def write(self, batch: rocksdict.WriteBatch) -> None:
        """Write a batch."""
        self._view = None
        try:
            self._database.write(batch, self._write_options)
        except Exception as error:
            raise OutputError(
                f"cannot write state to RocksDB in {self.directory}",
                detail=str(error),
                hint="check whether the disk is full; state.backend.rocksdb.localdir sets the "
                "directory",
            ) from error

    def delete_prefix(self, prefix: bytes) -> None:
        """Delete all rows whose keys start with `prefix`, in order to drop a whole state table.

        Many rows are deleted with one range tombstone, and few rows are deleted individually. Range
        tombstones slow down reads. Each window may have its own table, so thousands of small
        windows would otherwise leave thousands of range tombstones.
        """
        chunk = list(islice(self.rows(prefix), _DELETE_BATCH_ROWS))
        if len(chunk) == _DELETE_BATCH_ROWS:
            self.delete_between(prefix, after_prefix(prefix))
        elif chunk:
            batch = self.new_batch()
            for row, _ in chunk:
                batch.delete(row)
            self.write(batch)

    def delete_between(self, first: bytes, end: bytes) -> None:
        """Delete the rows from `first` (inclusive) to `end` (exclusive) with a range tombstone."""
        batch = self.new_batch()
        batch.delete_range(first, end)
        self.write(batch)

    def delete_rows(self, prefix: bytes) -> None:
        """Delete the rows whose keys start with `prefix` one by one, without a range tombstone.

        This suits frequent small deletions.
        """
        rows = self.rows(prefix)
        while chunk := list(islice(rows, _DELETE_BATCH_ROWS)):
            batch = self.new_batch()
            for row, _ in chunk:
                batch.delete(row)
            self.write(batch)

    def rows(self, prefix: bytes, first: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the current rows with a key prefix in key order, starting at `first`."""
        return _rows(self._database, prefix, first)

    def view(self) -> StoreView:
        """Return a point-in-time view of all rows."""
        view = None if self._view is None else self._view()
        if view is None:
            view = StoreView(self._link(), self._options)
            self._view = weakref.ref(view)
        return view

    def freeze(self) -> tuple[dict[str, bytes], LinkedFiles]:
        """Snapshot the database as files.

        Returns:
            The contents of RocksDB's manifest files by file name, and hard links to the SST files.
        """
        directory = self._link()
        manifest, paths = {}, {}
        for path in directory.iterdir():
            if path.suffix == _TABLE:
                paths[self._names.get(path.name) or f"{self._file_prefix}-{path.name}"] = str(path)
            elif path.name.startswith(_MANIFEST):
                manifest[path.name] = path.read_bytes()
        return manifest, LinkedFiles(directory, paths)

    def _link(self) -> Path:
        """Create a directory with hard links to the current files and return its path."""
        from rocksdict import Checkpoint

        self._views += 1
        path = self.directory / f"view-{self._views}"
        Checkpoint(self._database).create_checkpoint(str(path))
        return path

    @property
    def rows_estimated(self) -> int:
        """The estimated number of rows."""
        return self._database.property_int_value("rocksdb.estimate-num-keys") or 0

    def close(self) -> None:
        """Close the database and remove its directory."""
        self._database.close()
        self._directory.remove()


def _assemble_database(
    directory: Path, manifest: Mapping[str, bytes], files: PieceFiles
) -> dict[str, str]:
    """Assemble a RocksDB database in `directory` from a snapshot's manifest and SST files.

    Returns:
        A mapping from the local name of each SST file to its globally unique name in checkpoints.
    """
    directory.mkdir(exist_ok=True)
    for name, data in manifest.items():
        (directory / name).write_bytes(data)
    names = {name.rpartition("-")[2]: name for name in files.names}
    files.fetch({name: str(directory / local) for local, name in names.items()})
    return names


def _directory(settings: Configuration) -> str | None:
    """Choose among the configured directories round-robin, or return None if there are none."""
    directories = []
    for part in (settings.get(options.ROCKSDB_LOCAL_DIR) or "").split(","):
        if not is_local(part.strip()):
            raise ConfigurationError(
                f"{options.ROCKSDB_LOCAL_DIR.key}: {part.strip()} is not a local directory",
                hint="specify directories on the machines that run the job, such as "
                "/data/1,/data/2",
            )
        # Colons separate directories, except for the colon in `file:`.
        directories += re.findall(r"(?:file:)?[^:]+", part.strip())
    if not directories:
        return None
    # Start the round-robin at an offset based on the process ID. Otherwise, slots with the same
    # number of databases would all start with the first directory.
    return local_path(directories[(os.getpid() + next(_numbers)) % len(directories)])


def _database_options(memory: SharedMemory) -> rocksdict.Options:
    from rocksdict import BlockBasedIndexType, BlockBasedOptions, DBCompressionType, Options

    settings = Options(raw_mode=True)
    settings.create_if_missing(True)
    settings.set_write_buffer_manager(memory.write_buffers)
    settings.set_write_buffer_size(memory.write_buffer_bytes)
    # Most lookups are for keys that are new or already on disk. A Bloom filter avoids searching the
    # write buffer for these keys, which makes lookups a third faster.
    settings.set_memtable_prefix_bloom_ratio(_BUFFER_BLOOM_RATIO)
    settings.set_memtable_whole_key_filtering(True)
    settings.set_max_background_jobs(2)
    settings.set_max_open_files(_OPEN_FILES_MAX)
    # By default, RocksDB starts 16 threads per database to open its files. One thread is enough,
    # because a database has few or no files when it is opened.
    settings.set_max_file_opening_threads(1)
    settings.set_compression_type(DBCompressionType.lz4())
    settings.set_keep_log_file_num(1)
    settings.set_stats_dump_period_sec(0)
    table = BlockBasedOptions()
    table.set_block_cache(memory.cache)
    table.set_block_size(_BLOCK_BYTES)
    table.set_bloom_filter(_BLOOM_BITS, False)
    table.set_cache_index_and_filter_blocks(True)
    # Partition the Bloom filters. An unpartitioned filter for a whole SST file would not fit in a
    # small block cache, so every lookup would read it from disk again.
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_metadata_block_size(_BLOCK_BYTES)
    table.set_pin_top_level_index_and_filter(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    settings.set_block_based_table_factory(table)
    return settings


def _use_universal_compaction(database_options: rocksdict.Options) -> None:
    """Enable universal compaction, which merges files of similar size instead of all older data.

    An incremental checkpoint has to store every file that compaction has rewritten. If 1% of the
    state changes between checkpoints, a checkpoint stores twice the changed data with universal
    compaction, and 15 times the changed data without it.
    """
    from rocksdict import DBCompactionStyle, UniversalCompactOptions

    compaction = UniversalCompactOptions()
    compaction.max_size_amplification_percent = _OUTDATED_PERCENT_MAX
    database_options.set_compaction_style(DBCompactionStyle.universal())
    database_options.set_universal_compaction_options(compaction)
    database_options.set_level_zero_file_num_compaction_trigger(_FILES_UNMERGED_MAX)


def _rows(
    database: rocksdict.Rdict, prefix: bytes, first: bytes = b""
) -> Iterator[tuple[bytes, bytes]]:
    iterator = database.iter()
    iterator.seek(first or prefix)
    while (key := iterator.key()) is not None and key.startswith(prefix):
        yield key, iterator.value()
        iterator.next()
    iterator.status()


def after_prefix(prefix: bytes) -> bytes:
    """Return the exclusive upper bound of the keys that start with `prefix`."""
    number = int.from_bytes(prefix, "big") + 1
    return number.to_bytes(len(prefix), "big")
