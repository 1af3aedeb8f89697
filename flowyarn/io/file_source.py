"""The file source: formats, what it reads, and its builder. Users import from `file_system`."""

from __future__ import annotations

import os
from copy import copy
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    Boundedness,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.io.file_format import FileFormat, FileSplit
from flowyarn.io.file_splits import FileEnumerator, FileFinder
from flowyarn.io.filesystems import from_directory, list_files
from flowyarn.io.source_reader import SourceReaderBase, SplitReader

if TYPE_CHECKING:
    from flowyarn.common.time import Duration
    from flowyarn.common.typeinfo import TypeInformation


class StreamFormat(FileFormat):
    """A format that reads records from a stream of bytes: text, CSV, Avro."""

    @staticmethod
    def text_line_format(charset_name: str = "UTF-8") -> StreamFormat:
        """Every line of a text file is a record, a str.

        Args:
            charset_name: any character set that Python or Java knows by that name.
        """
        from flowyarn.io.text_format import TextLineFormat

        return TextLineFormat(charset_name)


class BulkFormat(FileFormat):
    """A format that reads batches of records from a file: Parquet, ORC."""


@dataclass(frozen=True)
class FileEnumeratorProvider:
    """How files are found and cut. Hidden files (`.name`, `_name`) are never read.

    Attributes:
        splits_files: whether several readers may share a file; None: in BATCH mode.
    """

    splits_files: bool | None = None

    @staticmethod
    def default_splittable_file_enumerator() -> FileEnumeratorProvider:
        """One reader reads a file from its beginning to its end; in BATCH mode several share it."""
        return FileEnumeratorProvider()

    @staticmethod
    def default_non_splittable_file_enumerator() -> FileEnumeratorProvider:
        """One reader reads a file from its beginning to its end, in BATCH mode too."""
        return FileEnumeratorProvider(False)

    @staticmethod
    def block_splitting_file_enumerator() -> FileEnumeratorProvider:
        """Several readers share a file, in STREAMING mode too: faster, but its order is lost.

        A record from the middle of the file may come before the first one, and one key's records
        come in any order. Event time follows the reader that is furthest behind only where the
        source itself makes the watermarks; made further on, they declare half the file late.
        Formats that cannot be cut (compressed files, Avro, CSV with quotes) stay whole.
        """
        return FileEnumeratorProvider(True)


@dataclass(frozen=True)
class FileSplitAssignerProvider:
    """In which order splits are given to the readers that ask."""

    @staticmethod
    def locality_aware_split_assigner() -> FileSplitAssignerProvider:
        """In the order of paths and positions. (Hosts are not known here, so none is preferred.)"""
        return FileSplitAssignerProvider()


class FileSourceBuilder:
    """Configures a `FileSource`. Made by its `for_...` methods."""

    def __init__(self, file_format: FileFormat, paths: tuple[str, ...]) -> None:
        self._format = file_format
        self._paths = tuple(str(path) for path in paths)
        if not all(self._paths) or not paths:
            raise ConfigurationError("a file source needs at least one path, and no empty one")
        self._interval_ms: int | None = None
        self._files = FileEnumeratorProvider()

    def monitor_continuously(self, discovery_interval: Duration) -> FileSourceBuilder:
        """Keep running and look for new files at this interval: the source becomes unbounded."""
        interval_ms = discovery_interval.to_millis()
        if interval_ms <= 0:
            raise ConfigurationError(
                f"the discovery interval must be positive, not {discovery_interval}"
            )
        self._interval_ms = interval_ms
        return self

    def process_static_file_set(self) -> FileSourceBuilder:
        """Read the files that are there at the start, and end. The default."""
        self._interval_ms = None
        return self

    def set_file_enumerator(self, file_enumerator: FileEnumeratorProvider) -> FileSourceBuilder:
        """How files are found and cut."""
        self._files = file_enumerator
        return self

    def set_split_assigner(self, split_assigner: FileSplitAssignerProvider) -> FileSourceBuilder:
        """In which order splits are given out; there is one order so far."""
        assert isinstance(split_assigner, FileSplitAssignerProvider), "not a split assigner"
        return self

    def build(self) -> FileSource:
        """The source."""
        return FileSource(self._format, self._paths, self._interval_ms, self._files.splits_files)


class FileSource(Source):
    """Reads files and directories, local ones and those of any fsspec URL, in parallel.

    Make one by `FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()`
    or `for_bulk_file_format`. One reader reads a file from its beginning to its end, whatever the
    parallelism; readers take the files in the order of paths and names. In BATCH mode, or with
    `FileEnumeratorProvider.block_splitting_file_enumerator()`, several readers share a large file,
    where the format allows it. What ends in .gz, .bz2, .xz, .zst or .deflate is decompressed.

    Raises (when the job runs):
        InputError: a path does not exist, or a file cannot be read.
    """

    def __init__(
        self,
        file_format: FileFormat,
        paths: tuple[str, ...],
        interval_ms: int | None = None,
        splits_files: bool | None = None,
    ) -> None:
        self.format = file_format
        self.paths = paths
        self.interval_ms = interval_ms
        self.splits_files = splits_files
        #: The working directory of the program, for relative paths. Tasks may run in another
        #: directory, among unpacked archives.
        self.directory = os.getcwd()
        if interval_ms is not None:
            self.boundedness = Boundedness.CONTINUOUS_UNBOUNDED

    @staticmethod
    def for_record_stream_format(stream_format: StreamFormat, *paths: str) -> FileSourceBuilder:
        """Read files record by record: text, CSV."""
        return FileSourceBuilder(stream_format, paths)

    @staticmethod
    def for_bulk_file_format(bulk_format: BulkFormat, *paths: str) -> FileSourceBuilder:
        """Read files by batches of records: Parquet."""
        return FileSourceBuilder(bulk_format, paths)

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[FileSplit]:
        """Finds the files, once or again and again."""
        paths = [from_directory(self.directory, path) for path in self.paths]
        splits_files = context.batch if self.splits_files is None else self.splits_files
        finder = FileFinder(paths, self.format, splits_files)
        return FileEnumerator(context, finder, self.interval_ms, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReader[FileSplit]:
        """Reads one split after the other, as the format says."""
        return _FileReader(self.format, context)

    def bounded_replay(self, ends: dict[str, Any]) -> FileSource:
        """See Source: the files that are there now."""
        paths = [from_directory(self.directory, path) for path in self.paths]
        for path in paths:
            if path not in ends:
                ends[path] = [file.path for file in list_files(path)]
        again = copy(self)
        again.paths = tuple(file for path in paths for file in ends[path])
        again.interval_ms = None
        again.boundedness = Boundedness.BOUNDED
        return again

    def get_produced_type(self) -> TypeInformation | None:
        return self.format.get_produced_type()

    def __repr__(self) -> str:
        return f"FileSource({', '.join(self.paths)})"


class _FileReader(SourceReaderBase[FileSplit]):
    def __init__(self, file_format: FileFormat, context: SourceReaderContext) -> None:
        super().__init__(context)
        self._format = file_format

    def create_split_reader(self, split: FileSplit) -> SplitReader[FileSplit]:
        return self._format.open(split, self.context)
