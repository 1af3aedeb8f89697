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
import shutil
import tempfile
import threading
import weakref
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import chain, islice
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import OutputError, StateError
from flowyarn_engine.state.backends import local_directory
from flowyarn_engine.state.rocks.directories import DatabaseDirectory, configured_directories
from flowyarn_engine.state.rocks.manifest import remove_files
from flowyarn_engine.state.snapshot import PieceFiles
from flowyarn_engine.state.table import PIECE_ENTRIES

if TYPE_CHECKING:
    import rocksdict

#: A RocksDB key and its value.
Row = tuple[bytes, bytes]
#: A range of RocksDB keys, as the first key and the exclusive end.
KeyRange = tuple[bytes, bytes]

#: A key that is greater than the key of every row.
_END: Final = b"\xff" * 9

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

#: The size of a run of rows that are processed together. A run ends with the row that reaches it.
RUN_BYTES: Final = 256 << 10

#: The size of the SST files that are written for ingestion, which is RocksDB's own target size.
_INGESTED_FILE_BYTES: Final = 64 << 20

#: The size of the block cache of read-only views, which are only scanned.
_VIEW_CACHE_BYTES: Final = 8 << 20

#: The size above which RocksDB rewrites its MANIFEST without the history. Every snapshot contains
#: this file, and RocksDB's default is 1 GiB.
_MANIFEST_BYTES_MAX: Final = 4 << 20

#: The size at which RocksDB replaces its `LOG` file, which by default has no limit. Every
#: checkpoint adds several kilobytes.
_LOG_BYTES_MAX: Final = 4 << 20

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


class UnreadableFilesError(StateError):
    """Restored files are corrupt. A restart helps only if they were local copies."""

    suppresses_restarts = False
    persists = True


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
        parent: A directory in which further links to the files can be created.
    """

    def __init__(self, directory: Path, paths: Mapping[str, str]) -> None:
        self.paths = paths
        self.parent = str(directory.parent)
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
    """A read-only database on a snapshot's files, which are fetched into a new directory.

    The directory is deleted by `close` or when this object is garbage collected.

    Args:
        manifest: The contents of RocksDB's manifest files, as returned by `RocksStore.freeze`.
        files: The SST files returned by `RocksStore.freeze`.
        ranges: The sorted ranges that will be read. Files outside of them are not fetched.
        directory: The parent of the new directory, or None for the system's temporary directory.
    """

    def __init__(
        self,
        manifest: Mapping[str, bytes],
        files: PieceFiles,
        ranges: Sequence[KeyRange] | None = None,
        directory: str | None = None,
    ) -> None:
        from rocksdict import AccessType, Rdict

        self._directory = DatabaseDirectory(directory)
        path = self._directory.path / _DATABASE
        _assemble_database(path, manifest, files, ranges)
        self._memory = SharedMemory.of(_VIEW_CACHE_BYTES, 0.0)
        settings = _database_options(self._memory)
        self._database = Rdict(str(path), settings, access_type=AccessType.read_only())

    def rows(self, keys: KeyRange) -> Iterator[Row]:
        """Iterate over the rows in a key range, in key order."""
        return _rows(self._database, *keys)

    def close(self) -> None:
        """Close the database and delete its files."""
        self._database.close()
        self._directory.remove()


class FrozenRows:
    """The rows that a key range had when this object was created, which can be read repeatedly.

    A RocksDB iterator does not see later writes. It pins its files until it is garbage collected.
    """

    def __init__(self, database: rocksdict.Rdict, first: bytes, end: bytes) -> None:
        self._first, self._end = first, end
        self._iterator = _iterator(database, end)

    def __iter__(self) -> Iterator[Row]:
        first = self._first
        # Each run starts with a seek, because nested loops share the iterator.
        while run := next(runs_of(_rows_from(self._iterator, first)), None):
            yield from run
            first = run[-1][0] + b"\0"


class Usage(NamedTuple):
    """The size of a database. `entries` includes overwritten rows and the `tombstones`."""

    file_bytes: int
    entries: int
    tombstones: int


class RocksStore:
    """A RocksDB database in its own directory.

    Args:
        configuration: The options, including `state.backend.rocksdb.*` and `io.tmp.dirs`.
        work_dir: The slot's working directory, or "" if it has none.

    Attributes:
        directory: The store's directory, which `close` removes.
        has_changed: Whether rows were written or restored since the last call of `compact`.
        has_deleted_ranges: Whether a range tombstone was written since that call.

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
        has_checkpoints = settings.get(options.CHECKPOINT_INTERVAL) is not None
        if has_checkpoints and settings.get(options.CHECKPOINTS_INCREMENTAL):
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
        self.has_changed = self.has_deleted_ranges = False
        self._compaction: threading.Thread | None = None
        self._end_compaction: weakref.finalize[Any, RocksStore] | None = None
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

    def restore_from(
        self,
        manifest: Mapping[str, bytes],
        files: PieceFiles,
        ranges: Sequence[KeyRange] | None = None,
    ) -> None:
        """Restore this empty store from the files that another store's `freeze` returned.

        Args:
            ranges: The sorted ranges of the rows to restore, or None for all rows. Files outside of
                the ranges are not fetched.

        Raises:
            FlowyarnError: If the files cannot be fetched.
            StateError: If the files do not form a valid database.
        """
        self._database.close()
        path = self.directory / _DATABASE
        shutil.rmtree(path)
        self._names = _assemble_database(path, manifest, files, ranges)
        try:
            self._open()
        except Exception as error:
            raise UnreadableFilesError(
                "cannot open the restored RocksDB files",
                detail=str(error),
                hint="if this error recurs, start the job from another checkpoint",
            ) from error
        self.has_changed = True
        if ranges is not None:
            self._delete_outside(ranges)

    def _delete_outside(self, ranges: Sequence[KeyRange]) -> None:
        """Delete the rows between the ranges.

        This includes rows that had been deleted before, because their tombstones may be in a file
        that was not fetched. Each new tombstone spans only existing rows, so that files for the
        neighboring key groups can be ingested into a low level instead of level 0.
        """
        bounds = [b"", *chain.from_iterable(ranges), _END]
        for first, end in zip(bounds[::2], bounds[1::2], strict=True):
            if first_row := next(_rows(self._database, first, end), None):
                iterator = _iterator(self._database, end)
                iterator.seek_to_last()
                iterator.status()
                self.delete_between(first_row[0], iterator.key() + b"\0")

    def ingest(self, rows: Iterator[Row]) -> None:
        """Add rows that are sorted by key.

        The rows are written as SST files, which bypass the write buffer and need no compaction. A
        single run is written as a batch instead, because each window may have its own small table.
        """
        from rocksdict import IngestExternalFileOptions, SstFileWriter

        row_runs = runs_of(rows)
        first_runs = list(islice(row_runs, 2))
        if len(first_runs) < 2:
            batch = self.new_batch()
            for row in chain.from_iterable(first_runs):
                batch.put(*row)
            self.write(batch)
            return
        path = str(self.directory / f"ingested{_TABLE}")
        ingestion = IngestExternalFileOptions()
        ingestion.set_move_files(True)
        remaining = chain(first_runs, row_runs)
        for first_run in remaining:
            writer = SstFileWriter(self._options)
            self._change(writer.open, path)
            for run in chain([first_run], remaining):
                self._change(_write_run, writer, run)
                if writer.file_size() >= _INGESTED_FILE_BYTES:
                    break
            self._change(writer.finish)
            self._change(self._database.ingest_external_file, [path], ingestion)

    def new_batch(self) -> rocksdict.WriteBatch:
        """Return an empty write batch."""
        return self._batch(raw_mode=True)

    def write(self, batch: rocksdict.WriteBatch) -> None:
        """Write a batch."""
        self._change(self._database.write, batch, self._write_options)

    def _change(self, call: Callable[..., None], *arguments: Any) -> None:
        """Make a call that writes to the disk, and translate its errors."""
        self.has_changed = True
        try:
            call(*arguments)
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
        chunk = [key for key, _ in islice(self.rows(prefix), _DELETE_BATCH_ROWS)]
        if len(chunk) == _DELETE_BATCH_ROWS:
            self.delete_between(prefix, after_prefix(prefix))
        elif chunk:
            batch = self.new_batch()
            for key in chunk:
                batch.delete(key)
            self.write(batch)

    def delete_between(self, first: bytes, end: bytes) -> None:
        """Delete the rows from `first` (inclusive) to `end` (exclusive) with a range tombstone."""
        batch = self.new_batch()
        batch.delete_range(first, end)
        self.has_deleted_ranges = True
        self.write(batch)

    def delete_rows(self, prefix: bytes) -> None:
        """Delete the rows whose keys start with `prefix` one by one, without a range tombstone.

        This suits frequent small deletions.
        """
        for run in runs_of(self.rows(prefix)):
            batch = self.new_batch()
            for key, _ in run:
                batch.delete(key)
            self.write(batch)

    def rows(self, prefix: bytes, first: bytes = b"") -> Iterator[Row]:
        """Iterate over the current rows with a key prefix in key order, starting at `first`."""
        return _rows(self._database, first or prefix, after_prefix(prefix))

    def frozen_rows(self, prefix: bytes) -> FrozenRows:
        """Return the current rows with a key prefix, unaffected by later writes."""
        return FrozenRows(self._database, prefix, after_prefix(prefix))

    def freeze(self) -> tuple[dict[str, bytes], LinkedFiles]:
        """Snapshot the database as files.

        Returns:
            The contents of RocksDB's manifest files by file name, and hard links to the SST files.
        """
        from rocksdict import Checkpoint

        self._views += 1
        directory = self.directory / f"view-{self._views}"
        Checkpoint(self._database).create_checkpoint(str(directory))
        manifest, paths = {}, {}
        for path in directory.iterdir():
            if path.suffix == _TABLE:
                paths[self._names.get(path.name) or f"{self._file_prefix}-{path.name}"] = str(path)
            elif path.name.startswith(_MANIFEST):
                manifest[path.name] = path.read_bytes()
        return manifest, LinkedFiles(directory, paths)

    @property
    def rows_estimated(self) -> int:
        """The estimated number of rows."""
        return self._database.property_int_value("rocksdb.estimate-num-keys") or 0

    def usage(self) -> Usage:
        """Return the size of the SST files, and the entries in them and in the write buffer."""
        files, buffered = self._database.live_files(), self._database.property_int_value
        return Usage(
            sum(file["size"] for file in files),
            sum(file["num_entries"] for file in files)
            + (buffered("rocksdb.num-entries-active-mem-table") or 0),
            sum(file["num_deletions"] for file in files)
            + (buffered("rocksdb.num-deletes-active-mem-table") or 0),
        )

    @property
    def is_compacting(self) -> bool:
        """Whether the compaction that `compact` has started is still running."""
        return self._compaction is not None and self._compaction.is_alive()

    def compact(self) -> None:
        """Start rewriting all files without the deleted rows, on a background thread."""
        from rocksdict import BottommostLevelCompaction, CompactOptions

        self.has_changed = self.has_deleted_ranges = False
        settings = CompactOptions()
        settings.set_exclusive_manual_compaction(False)
        settings.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        self._compaction = threading.Thread(
            target=self._database.compact_range,
            args=(None, None, settings),
            name="flowyarn-compaction",
            daemon=True,
        )
        self._compaction.start()
        # The process aborts if the thread returns from RocksDB while the interpreter is exiting, so
        # the compaction must end even if this store is never closed.
        if self._end_compaction is not None:
            self._end_compaction.detach()
        self._end_compaction = weakref.finalize(self, _cancel, self._database, self._compaction)

    def close(self) -> None:
        """Close the database and remove its directory."""
        if self._end_compaction is not None:
            self._end_compaction()
        # Closing flushes the write buffer, which fails on a full disk and after the cancellation.
        # The files are deleted anyway.
        with contextlib.suppress(Exception):
            self._database.close()
        self._directory.remove()


def _cancel(database: rocksdict.Rdict, compaction: threading.Thread) -> None:
    """Cancel a running compaction and wait for its thread. The database is unusable afterward."""
    if compaction.is_alive() and compaction is not threading.current_thread():
        database.cancel_all_background(False)
        compaction.join()


def _write_run(writer: rocksdict.SstFileWriter, run: list[Row]) -> None:
    for key, value in run:
        writer[key] = value


def _assemble_database(
    directory: Path,
    manifest: Mapping[str, bytes],
    files: PieceFiles,
    ranges: Sequence[KeyRange] | None,
) -> dict[str, str]:
    """Assemble a RocksDB database in `directory` from a snapshot's manifest and SST files.

    Args:
        ranges: The sorted ranges that a file must overlap, or None to use all files.

    Returns:
        A mapping from the local name of each SST file to its globally unique name in checkpoints.
    """
    directory.mkdir(exist_ok=True)
    for name, data in manifest.items():
        (directory / name).write_bytes(data)
    names = {name.rpartition("-")[2]: name for name in files.names}
    if ranges is not None:
        levels = {
            file["name"].lstrip("/"): file["level"]
            for file in _listed_files(directory)
            if not _overlaps(file["start_key"], file["end_key"], ranges)
        }
        remove_files(directory, [(level, int(Path(name).stem)) for name, level in levels.items()])
        names = {local: name for local, name in names.items() if local not in levels}
    files.fetch({name: str(directory / local) for local, name in names.items()})
    return names


def ranges_in_files(manifest: Mapping[str, bytes], ranges: Sequence[KeyRange]) -> set[KeyRange]:
    """Return the ranges that an SST file of a snapshot overlaps, without reading the files."""
    directory = DatabaseDirectory()
    try:
        for name, data in manifest.items():
            (directory.path / name).write_bytes(data)
        files = _listed_files(directory.path)
    finally:
        directory.remove()
    return {
        keys
        for keys in ranges
        if any(_overlaps(file["start_key"], file["end_key"], [keys]) for file in files)
    }


def _listed_files(directory: Path) -> list[dict[str, Any]]:
    """Describe the SST files that a database's manifest lists. The files need not exist."""
    from rocksdict import AccessType, Options, Rdict

    settings = Options(raw_mode=True)
    settings.set_paranoid_checks(False)
    settings.set_skip_stats_update_on_db_open(True)
    settings.set_max_open_files(_OPEN_FILES_MAX)
    settings.set_max_file_opening_threads(1)
    try:
        with Rdict(str(directory), settings, access_type=AccessType.read_only()) as database:
            return database.live_files()
    except Exception as error:
        raise StateError("cannot read the restored RocksDB manifest", detail=str(error)) from error


def _overlaps(first: bytes, last: bytes, ranges: Sequence[KeyRange]) -> bool:
    """Return whether a key from `first` to `last`, inclusive, is in one of the sorted ranges."""
    index = bisect_right(ranges, first, key=itemgetter(1))  # the first range that ends after it
    return index < len(ranges) and ranges[index][0] <= last


def _directory(settings: Configuration) -> str | None:
    """Choose among the configured directories round-robin, or return None if there are none."""
    directories = configured_directories(settings)
    if not directories:
        return None
    # Start the round-robin at an offset based on the process ID. Otherwise, slots with the same
    # number of databases would all start with the first directory.
    return directories[(os.getpid() + next(_numbers)) % len(directories)]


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
    # One flush and two compactions, so that a long compaction of all files does not stall writes.
    settings.set_max_background_jobs(3)
    settings.set_max_manifest_file_size(_MANIFEST_BYTES_MAX)
    settings.set_max_open_files(_OPEN_FILES_MAX)
    # By default, RocksDB starts 16 threads per database to open its files. One thread is enough,
    # because a database has few or no files when it is opened.
    settings.set_max_file_opening_threads(1)
    settings.set_compression_type(DBCompressionType.lz4())
    settings.set_max_log_file_size(_LOG_BYTES_MAX)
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
    state changes between checkpoints, most of them store only the changed data. The long-term
    average is about four times as much. Leveled compaction rewrites more.
    """
    from rocksdict import DBCompactionStyle, UniversalCompactOptions

    compaction = UniversalCompactOptions()
    compaction.max_size_amplification_percent = _OUTDATED_PERCENT_MAX
    database_options.set_compaction_style(DBCompactionStyle.universal())
    database_options.set_universal_compaction_options(compaction)
    database_options.set_level_zero_file_num_compaction_trigger(_FILES_UNMERGED_MAX)


def _iterator(database: rocksdict.Rdict, end: bytes) -> rocksdict.RdictIter:
    """Return an iterator over the keys before `end`.

    Without the bound, the iterator would skip all tombstones up to the next live row. The caller
    must keep a reference to `end` while it uses the iterator, because rocksdict does not copy it.
    """
    from rocksdict import ReadOptions

    settings = ReadOptions()
    settings.set_iterate_upper_bound(end)
    return database.iter(settings)


def _rows(database: rocksdict.Rdict, first: bytes, end: bytes) -> Iterator[Row]:
    # As a generator, this function keeps the reference to `end`.
    yield from _rows_from(_iterator(database, end), first)


def _rows_from(iterator: rocksdict.RdictIter, first: bytes) -> Iterator[Row]:
    iterator.seek(first)
    while (key := iterator.key()) is not None:
        yield key, iterator.value()
        iterator.next()
    iterator.status()


def runs_of(rows: Iterator[Row]) -> Iterator[list[Row]]:
    """Divide rows into runs that end at `RUN_BYTES` or `PIECE_ENTRIES`, whichever comes first."""
    run, size = [], 0
    for row in rows:
        run.append(row)
        size += len(row[0]) + len(row[1])
        if size >= RUN_BYTES or len(run) == PIECE_ENTRIES:
            yield run
            run, size = [], 0
    if run:
        yield run


def after_prefix(prefix: bytes) -> bytes:
    """Return the exclusive upper bound of the keys that start with `prefix`."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])
