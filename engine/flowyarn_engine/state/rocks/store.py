"""One RocksDB of one operator: its directory, its share of memory, its rows.

All databases of a slot share one block cache and one budget for write buffers, so their memory
has one limit whatever the number of operators. There is no write-ahead log: after a failure state
comes from a checkpoint, never from this directory.

*Pitfall of rocksdict*: iterators of its `Snapshot` see what was written after it (its `get` does
not). A consistent view is therefore a `Checkpoint`: hard links to the files, opened for reading.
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

#: The largest write buffer: a snapshot waits until the buffer is flushed.
_WRITE_BUFFER_BYTES_MAX: Final = 32 << 20
_WRITE_BUFFER_BYTES_MIN: Final = 1 << 20

#: Bits of the bloom filters for each key. With 10, 1 % of the lookups of absent keys read a block
#: in vain.
_BLOOM_BITS: Final = 10

#: The part of a write buffer that its bloom filter takes.
_BUFFER_BLOOM_RATIO: Final = 0.1

#: The size of a block on disk: 4 KiB, Flink's default.
_BLOCK_BYTES: Final = 4096

#: Rows are deleted in batches of this many.
_DELETED_AT_ONCE: Final = 1024

#: The limit of open files: each costs some KiB beside the cache.
_OPEN_FILES_MAX: Final = 512

#: The limit of unmerged files where merging is expensive: a lookup has to search each of them.
_FILES_UNMERGED_MAX: Final = 8

#: All files are merged when outdated rows take more than this percentage of the live ones.
_OUTDATED_PERCENT_MAX: Final = 100

#: The name of the database's directory within the directory of the store.
_DATABASE: Final = "db"

#: Files of tables end with `.sst` and never change. The files `CURRENT` and `MANIFEST-...` say
#: which tables are valid.
_TABLE: Final = ".sst"
_MANIFEST: Final = ("CURRENT", "MANIFEST-")

#: Counts the databases that this process has opened.
_numbers = itertools.count()


def memory_bytes(configuration: Mapping[str, str]) -> int:
    """The memory of all databases of a slot."""
    return Configuration(dict(configuration)).get(options.ROCKSDB_MEMORY)


class SharedMemory:
    """What the databases of one process share: one per size asked for."""

    _made: weakref.WeakValueDictionary[tuple[int, float], SharedMemory] = (
        weakref.WeakValueDictionary()
    )
    _making: Final = threading.Lock()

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
        """The memory of that size in this process."""
        with cls._making:
            memory = cls._made.get((capacity, write_ratio))
            if memory is None:
                memory = cls._made[capacity, write_ratio] = cls(capacity, write_ratio)
            return memory


class LinkedFiles:
    """The tables of a database as they were: links in a directory, which goes with this object.

    Attributes:
        paths: where each file is, by a name that no other file ever has.
    """

    def __init__(self, directory: Path, paths: Mapping[str, str]) -> None:
        self.paths = paths
        self._remove = weakref.finalize(self, shutil.rmtree, directory, True)

    @property
    def names(self) -> Collection[str]:
        """What they are called."""
        return self.paths.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Have files at these paths."""
        for name, path in paths.items():
            try:
                os.link(self.paths[name], path)
            except OSError:  # hard links do not reach another disk
                shutil.copyfile(self.paths[name], path)


class StoreView:
    """The rows as they were; may be read on another thread. Its files go with it."""

    _directory: DatabaseDirectory | None = None

    def __init__(self, path: Path, database_options: rocksdict.Options) -> None:
        from rocksdict import AccessType, Rdict

        self._finalize = weakref.finalize(self, shutil.rmtree, path, True)
        self._database = Rdict(str(path), database_options, access_type=AccessType.read_only())

    @classmethod
    def restored(
        cls, manifest: Mapping[str, bytes], files: PieceFiles, directory: str | None = None
    ) -> StoreView:
        """The rows of a database whose files are brought here first, into a directory of their own.

        Args:
            manifest, files: those of `freeze`.
            directory: where that is made; None: among the temporary files.
        """
        from rocksdict import Options

        own = DatabaseDirectory(directory)
        path = own.path / _DATABASE
        _bring(path, manifest, files)
        view = cls(path, Options(raw_mode=True))
        view._directory = own
        return view

    def rows(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows whose keys start so, in the order of their keys."""
        return _rows(self._database, prefix)

    def __del__(self) -> None:
        with contextlib.suppress(AttributeError):
            self._database.close()


class RocksStore:
    """A database in a directory of its own.

    Args:
        configuration: `state.backend.rocksdb.*` and `io.tmp.dirs`.
        work_dir: the slot's work directory; "" where it has none.

    Attributes:
        directory: removed by `close`.

    Raises:
        ConfigurationError: `state.backend.rocksdb.localdir` names no local directory.
        OutputError: the directory cannot be made or written.
    """

    def __init__(self, configuration: Mapping[str, str], work_dir: str = "") -> None:
        import rocksdict

        settings = Configuration(dict(configuration))
        ratio = settings.get(options.ROCKSDB_WRITE_BUFFER_RATIO)
        self._memory = SharedMemory.of(memory_bytes(configuration), ratio)
        self._options = _database_options(self._memory)
        if settings.get(options.CHECKPOINTS_INCREMENTAL):
            _rewrite_seldom(self._options)
        base = _directory(settings) or local_directory(configuration, work_dir)
        try:
            if base is not None:
                os.makedirs(base, exist_ok=True)
            self._directory = DatabaseDirectory(base)
            self.directory = self._directory.path
            self._open()
        except Exception as error:
            raise OutputError(
                f"RocksDB could not be opened in {base or tempfile.gettempdir()}",
                detail=str(error),
                hint="name a local directory with state.backend.rocksdb.localdir or io.tmp.dirs",
            ) from error
        self._write_options = rocksdict.WriteOptions()
        # `disable_wal` is an attribute; the package's stub declares a method.
        self._write_options.disable_wal = True  # type: ignore[assignment,method-assign]
        self._batch = rocksdict.WriteBatch
        self._views = 0
        self._view: weakref.ref[StoreView] | None = None
        #: Name of a file in this database -> its name for all time, in checkpoints. New files get
        #: that from `_mark`.
        self._names: dict[str, str] = {}
        self._mark = os.urandom(8).hex()

    def _open(self) -> None:
        import rocksdict

        self._database = rocksdict.Rdict(str(self.directory / _DATABASE), self._options)
        #: Gives the bytes under a key, or None; for a list of keys, a list.
        self.get: Any = self._database.get

    def go_on_with(self, manifest: Mapping[str, bytes], files: PieceFiles) -> None:
        """Take over what another database had when it was frozen; this one is empty.

        Raises:
            FlowyarnError: the files cannot be had.
            StateError: they do not make a database.
        """
        self._database.close()
        path = self.directory / _DATABASE
        shutil.rmtree(path)
        self._names = _bring(path, manifest, files)
        try:
            self._open()
        except Exception as error:
            raise StateError("the files of RocksDB cannot be opened", detail=str(error)) from error

    def new_batch(self) -> rocksdict.WriteBatch:
        """An empty batch of writes."""
        return self._batch(raw_mode=True)

    def write(self, batch: rocksdict.WriteBatch) -> None:
        """Write a batch."""
        self._view = None
        try:
            self._database.write(batch, self._write_options)
        except Exception as error:
            raise OutputError(
                f"state could not be written to RocksDB in {self.directory}",
                detail=str(error),
                hint="is the disk full? see state.backend.rocksdb.localdir",
            ) from error

    def delete_prefix(self, prefix: bytes) -> None:
        """Delete all rows whose keys start so: for tables.

        Many rows are deleted by a mark, which makes reading slower: thousands of small windows that
        end one after the other must not leave one each.
        """
        portion = list(islice(self.rows(prefix), _DELETED_AT_ONCE))
        if len(portion) == _DELETED_AT_ONCE:
            self.delete_between(prefix, after_prefix(prefix))
        elif portion:
            batch = self.new_batch()
            for row, _ in portion:
                batch.delete(row)
            self.write(batch)

    def delete_between(self, first: bytes, end: bytes) -> None:
        """Delete the rows from the first to before the end, by a mark as `delete_prefix` does."""
        batch = self.new_batch()
        batch.delete_range(first, end)
        self.write(batch)

    def delete_rows(self, prefix: bytes) -> None:
        """Delete the rows whose keys start so one by one: for few rows, and often."""
        rows = self.rows(prefix)
        while portion := list(islice(rows, _DELETED_AT_ONCE)):
            batch = self.new_batch()
            for row, _ in portion:
                batch.delete(row)
            self.write(batch)

    def rows(self, prefix: bytes, first: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Rows whose keys start so (and do not come before `first`), in order, as they are now."""
        return _rows(self._database, prefix, first)

    def view(self) -> StoreView:
        """All rows as they are now."""
        view = None if self._view is None else self._view()
        if view is None:
            view = StoreView(self._link(), self._options)
            self._view = weakref.ref(view)
        return view

    def freeze(self) -> tuple[dict[str, bytes], LinkedFiles]:
        """All files as they are now: the small ones that say what there is, and the tables."""
        directory = self._link()
        manifest, paths = {}, {}
        for path in directory.iterdir():
            if path.suffix == _TABLE:
                paths[self._names.get(path.name) or f"{self._mark}-{path.name}"] = str(path)
            elif path.name.startswith(_MANIFEST):
                manifest[path.name] = path.read_bytes()
        return manifest, LinkedFiles(directory, paths)

    def _link(self) -> Path:
        """A new directory with links to all files as they are now."""
        from rocksdict import Checkpoint

        self._views += 1
        path = self.directory / f"view-{self._views}"
        Checkpoint(self._database).create_checkpoint(str(path))
        return path

    @property
    def rows_estimated(self) -> int:
        """About how many rows there are."""
        return self._database.property_int_value("rocksdb.estimate-num-keys") or 0

    def close(self) -> None:
        """Close the database and remove its directory."""
        self._database.close()
        self._directory.remove()


def _bring(directory: Path, manifest: Mapping[str, bytes], files: PieceFiles) -> dict[str, str]:
    """Make a database of its files.

    Returns:
        By the name that a table has there, the one that it has for ever.
    """
    directory.mkdir(exist_ok=True)
    for name, data in manifest.items():
        (directory / name).write_bytes(data)
    names = {name.rpartition("-")[2]: name for name in files.names}
    files.fetch({name: str(directory / local) for local, name in names.items()})
    return names


def _directory(settings: Configuration) -> str | None:
    """The configured directory for the next database: of several, each gets one in turn."""
    directories = []
    for part in (settings.get(options.ROCKSDB_LOCAL_DIR) or "").split(","):
        if not is_local(part.strip()):
            raise ConfigurationError(
                f"{options.ROCKSDB_LOCAL_DIR.key}: {part.strip()} is no local directory",
                hint="name directories on the machines that run the job, such as /data/1,/data/2",
            )
        # Colons separate directories, except for the colon in `file:`.
        directories += re.findall(r"(?:file:)?[^:]+", part.strip())
    if not directories:
        return None
    # Slots with the same number of databases must not all begin with the first directory, so the
    # process id shifts the choice.
    return local_path(directories[(os.getpid() + next(_numbers)) % len(directories)])


def _database_options(memory: SharedMemory) -> rocksdict.Options:
    from rocksdict import BlockBasedIndexType, BlockBasedOptions, DBCompressionType, Options

    settings = Options(raw_mode=True)
    settings.create_if_missing(True)
    settings.set_write_buffer_manager(memory.write_buffers)
    settings.set_write_buffer_size(memory.write_buffer_bytes)
    # Most lookups are for keys that are on disk or new. A bloom filter saves searching the write
    # buffer for them, which is a third faster.
    settings.set_memtable_prefix_bloom_ratio(_BUFFER_BLOOM_RATIO)
    settings.set_memtable_whole_key_filtering(True)
    settings.set_max_background_jobs(2)
    settings.set_max_open_files(_OPEN_FILES_MAX)
    # RocksDB would start 16 threads to open the files of each database, which has few or none.
    settings.set_max_file_opening_threads(1)
    settings.set_compression_type(DBCompressionType.lz4())
    settings.set_keep_log_file_num(1)
    settings.set_stats_dump_period_sec(0)
    table = BlockBasedOptions()
    table.set_block_cache(memory.cache)
    table.set_block_size(_BLOCK_BYTES)
    table.set_bloom_filter(_BLOOM_BITS, False)
    table.set_cache_index_and_filter_blocks(True)
    # Filters are partitioned: that of a whole file would not fit into a small cache, and would be
    # read for each lookup.
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_metadata_block_size(_BLOCK_BYTES)
    table.set_pin_top_level_index_and_filter(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    settings.set_block_based_table_factory(table)
    return settings


def _rewrite_seldom(made: rocksdict.Options) -> None:
    """Let files be merged with those of their size, and not each time with all that is older.

    What is merged is stored anew by the next checkpoint. With a change of 1 % between checkpoints
    they store twice the change then, and 15 times as much otherwise.
    """
    from rocksdict import DBCompactionStyle, UniversalCompactOptions

    compaction = UniversalCompactOptions()
    compaction.max_size_amplification_percent = _OUTDATED_PERCENT_MAX
    made.set_compaction_style(DBCompactionStyle.universal())
    made.set_universal_compaction_options(compaction)
    made.set_level_zero_file_num_compaction_trigger(_FILES_UNMERGED_MAX)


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
    """The least bytes that are greater than everything that starts so."""
    number = int.from_bytes(prefix, "big") + 1
    return number.to_bytes(len(prefix), "big")
