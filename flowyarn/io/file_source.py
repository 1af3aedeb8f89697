"""The file source, its builder and its format types. Users import them from `file_system`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import closing
from copy import copy
from dataclasses import dataclass
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    Boundedness,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
    has_user_subclass,
)
from flowyarn.io.file_format import FileFormat, FileSplit
from flowyarn.io.file_reader import FileReader
from flowyarn.io.file_splits import DirectoryFilter, FileEnumerator, FileFinder
from flowyarn.io.filesystems import exists, from_directory, list_files
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from flowyarn.common.time import Duration
    from flowyarn.common.typeinfo import TypeInformation


class StreamFormat(FileFormat):
    """A format that reads records from a byte stream, such as text, CSV or Avro."""

    @staticmethod
    def text_line_format(charset_name: str = "UTF-8") -> StreamFormat:
        """Return a format that reads each line of a text file as a `str` record.

        Args:
            charset_name: The Python or Java name of the file's character set.

        Raises:
            ConfigurationError: If the character set is unknown.
        """
        from flowyarn.io.text_format import TextLineFormat

        return TextLineFormat(charset_name)


class BulkFormat(FileFormat):
    """A format that reads batches of records from a file, such as Parquet or ORC."""


@dataclass(frozen=True)
class FileEnumeratorProvider:
    """The strategy for discovering files and dividing them into splits.

    Hidden files, whose names start with `.` or `_`, are skipped.

    Attributes:
        splits_files: Whether a file may be split among several readers. If None, files are split
            only in BATCH mode.
    """

    splits_files: bool | None = None

    @staticmethod
    def default_splittable_file_enumerator() -> FileEnumeratorProvider:
        """Return the default strategy, which splits files only in BATCH mode.

        In STREAMING mode, each file is read from start to end by a single reader.
        """
        return FileEnumeratorProvider()

    @staticmethod
    def default_non_splittable_file_enumerator() -> FileEnumeratorProvider:
        """Return a strategy that never splits files, even in BATCH mode.

        Each file is read from start to end by a single reader.
        """
        return FileEnumeratorProvider(False)

    @staticmethod
    def block_splitting_file_enumerator() -> FileEnumeratorProvider:
        """Return a strategy that splits files among readers, even in STREAMING mode.

        Splitting is faster but does not preserve the order of a file. A record from the middle of
        the file may be emitted before the first record, and records with the same key may arrive in
        any order.

        Event time follows the slowest reader only if the source generates the watermarks.
        Watermarks that are generated downstream cause much of the file to be treated as late.

        Files that are not splittable, such as compressed files, Avro files and CSV files that may
        contain quotes, are still read whole.
        """
        return FileEnumeratorProvider(True)


@dataclass(frozen=True)
class FileSplitAssignerProvider:
    """The strategy that determines the order in which splits are assigned to readers."""

    @staticmethod
    def locality_aware_split_assigner() -> FileSplitAssignerProvider:
        """Return the strategy that assigns splits in order of path and offset.

        Host information is not available, so locality is not considered.
        """
        return FileSplitAssignerProvider()


class FileSourceBuilder:
    """A builder for `FileSource`.

    Create it with `FileSource.for_record_stream_format` or `FileSource.for_bulk_file_format`.

    Args:
        file_format: The format of the files.
        paths: The paths or URLs of the files and directories to read.

    Raises:
        ConfigurationError: If there are no paths or a path is empty.
    """

    def __init__(self, file_format: FileFormat, paths: tuple[str, ...]) -> None:
        self._format = file_format
        self._paths = tuple(str(path) for path in paths)
        if not all(self._paths) or not paths:
            raise ConfigurationError(
                "a file source needs at least one path, and paths must not be empty"
            )
        self._interval_ms: int | None = None
        self._files = FileEnumeratorProvider()

    def monitor_continuously(self, discovery_interval: Duration) -> FileSourceBuilder:
        """Check for new files periodically, which makes the source unbounded.

        Args:
            discovery_interval: The time between two scans for new files.

        Raises:
            ConfigurationError: If the interval is not positive.
        """
        interval_ms = discovery_interval.to_millis()
        if interval_ms <= 0:
            raise ConfigurationError(
                f"the discovery interval must be positive, got {discovery_interval}"
            )
        self._interval_ms = interval_ms
        return self

    def process_static_file_set(self) -> FileSourceBuilder:
        """Read only the files that exist when the job starts, then finish. This is the default."""
        self._interval_ms = None
        return self

    def set_file_enumerator(self, file_enumerator: FileEnumeratorProvider) -> FileSourceBuilder:
        """Set the strategy for discovering files and dividing them into splits.

        Args:
            file_enumerator: A strategy from one of the static methods of `FileEnumeratorProvider`.
        """
        self._files = file_enumerator
        return self

    def set_split_assigner(self, split_assigner: FileSplitAssignerProvider) -> FileSourceBuilder:
        """Set the order in which splits are assigned to readers.

        Only one order is currently available, so this method has no effect.

        Args:
            split_assigner: The result of
                `FileSplitAssignerProvider.locality_aware_split_assigner()`.
        """
        assert isinstance(split_assigner, FileSplitAssignerProvider), "not a split assigner"
        return self

    def build(self) -> FileSource:
        """Return the configured `FileSource`."""
        return FileSource(self._format, self._paths, self._interval_ms, self._files.splits_files)


class FileSource(Source):
    """A source that reads files and directories in parallel, from local paths or fsspec URLs.

    Create it with `for_record_stream_format` or `for_bulk_file_format`. By default, each file is
    read from start to end by a single reader, regardless of the parallelism. Files are assigned in
    the order of the paths, and by name within a directory. In BATCH mode, or with
    `FileEnumeratorProvider.block_splitting_file_enumerator()`, large files are split among readers
    if the format allows it. Files that end in `.gz`, `.bz2`, `.xz`, `.zst` or `.deflate` are
    decompressed.

    The job fails with `InputError` if a path does not exist or a file cannot be read. It fails with
    `InputLostError` if a discovered file is deleted before it has been read, or if a restore finds
    that a partly read file was replaced, unless `execution.skip-lost-input` is set.

    Args:
        file_format: The format of the files.
        paths: The paths or URLs of the files and directories to read.
        interval_ms: The time between scans for new files, in milliseconds. If None, the paths are
            scanned once and the source is bounded.
        splits_files: Whether a file may be split among several readers. If None, files are split
            only in BATCH mode.

    Example:
        >>> import pathlib, tempfile
        >>> from flowyarn.common import WatermarkStrategy
        >>> from flowyarn.datastream.connectors.file_system import FileSource
        >>> from flowyarn.datastream.connectors.file_system import StreamFormat
        >>> lines = StreamFormat.text_line_format()
        >>> with tempfile.TemporaryDirectory() as path:
        ...     _ = pathlib.Path(path, "input.txt").write_text("hello")
        ...     source = FileSource.for_record_stream_format(lines, path).build()
        ...     ds = env.from_source(source, WatermarkStrategy.no_watermarks(), "in")
        ...     list(ds.execute_and_collect())
        ['hello']
    """

    may_block = False  # remote files are read on a separate thread

    def __init__(
        self,
        file_format: FileFormat,
        paths: tuple[str, ...],
        interval_ms: int | None = None,
        splits_files: bool | None = None,
    ) -> None:
        self.format = file_format
        if has_user_subclass(file_format, (FileFormat, DeserializationSchema)):
            self.may_block = True
        self.paths = paths
        self.interval_ms = interval_ms
        self.splits_files = splits_files
        #: Whether the watermark waits for all discovered files. Table connectors set this, because
        #: the files of parallel writers and of partitions cover the same time range.
        self.files_overlap = False
        #: A pattern that selects files by path. See `FileFinder`.
        self.path_pattern: re.Pattern[str] | None = None
        #: Whether a path that does not exist counts as an empty directory.
        self.allows_missing_paths = False
        #: A filter that prunes directories. Table connectors set it for partitioned tables.
        self.directories: DirectoryFilter | None = None
        #: The working directory of the program, for relative paths. Tasks may run in another
        #: directory, among unpacked archives.
        self.directory = os.getcwd()
        if interval_ms is not None:
            self.boundedness = Boundedness.CONTINUOUS_UNBOUNDED

    @staticmethod
    def for_record_stream_format(stream_format: StreamFormat, *paths: str) -> FileSourceBuilder:
        """Return a builder for a source that reads files record by record, such as text or CSV.

        Args:
            stream_format: The format of the files.
            *paths: The paths or URLs of the files and directories to read.

        Raises:
            ConfigurationError: If there are no paths or a path is empty.
        """
        return FileSourceBuilder(stream_format, paths)

    @staticmethod
    def for_bulk_file_format(bulk_format: BulkFormat, *paths: str) -> FileSourceBuilder:
        """Return a builder for a source that reads files in batches of records, such as Parquet.

        Args:
            bulk_format: The format of the files.
            *paths: The paths or URLs of the files and directories to read.

        Raises:
            ConfigurationError: If there are no paths or a path is empty.
        """
        return FileSourceBuilder(bulk_format, paths)

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[FileSplit]:
        """Return an enumerator that scans the paths once or periodically.

        Args:
            context: The enumerator's interface to the engine.
            restored: The enumerator's checkpointed state, or None for a fresh start.
        """
        finder = self._finder(context.batch if self.splits_files is None else self.splits_files)
        return FileEnumerator(
            context, finder, self.interval_ms, restored, files_overlap=self.files_overlap
        )

    def estimate_bytes(self) -> int:
        """Return the stored size of the files that the source would read now, in bytes."""
        return sum(info.size for info in self._finder(splits_files=False).files())

    def _finder(self, splits_files: bool) -> FileFinder:
        paths = [from_directory(self.directory, path) for path in self.paths]
        return FileFinder(
            paths,
            self.format,
            splits_files,
            self.path_pattern,
            self.allows_missing_paths,
            self.directories,
        )

    def uses_enumerator_watermarks(self, split: FileSplit) -> bool:
        """Return whether a split holds back the watermark for files that may overlap with it.

        Args:
            split: The split to check.
        """
        return split.holds_watermark

    def create_reader(self, context: SourceReaderContext) -> SourceReader[FileSplit]:
        """Return a reader that reads splits sequentially using the source's format.

        Args:
            context: The reader's interface to the engine.
        """
        return FileReader(self.format, context, bool(self.splits_files))

    def bounded_replay(self, ends: dict[str, Any]) -> FileSource:
        """Return a bounded copy of this source that reads the files that currently exist.

        Args:
            ends: The file lists from earlier runs of `flow rehearse`, by path. Missing paths are
                listed and added, so that all runs read the same files.

        Raises:
            InputError: If a path does not exist or cannot be listed.
        """
        paths = [from_directory(self.directory, path) for path in self.paths]
        for path in paths:
            if path not in ends:
                is_missing = self.allows_missing_paths and not exists(path)
                ends[path] = [] if is_missing else [file.path for file in list_files(path)]
        replay = copy(self)
        replay.paths = tuple(file for path in paths for file in ends[path])
        replay.interval_ms = None
        replay.boundedness = Boundedness.BOUNDED
        return replay

    def get_produced_type(self) -> TypeInformation | None:
        return self.format.get_produced_type()

    def __repr__(self) -> str:
        return f"FileSource({', '.join(self.paths)})"


def read_all(source: FileSource) -> Iterator[RecordBatch]:
    """Read the current files of a source on the calling thread, outside a source operator."""
    # File formats use only these attributes of their context.
    context: Any = SimpleNamespace(
        output_type=source.get_produced_type(), prefers_columns=True, fields_read=None
    )
    finder = source._finder(splits_files=False)
    for split in finder.splits(finder.files(), readers=1):
        with closing(source.format.open(split, context)) as reader:
            block = None
            while block is None or not block.finished:
                block = reader.fetch()
                if block is not None and block.batch is not None:
                    yield block.batch
