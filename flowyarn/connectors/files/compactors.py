"""File compaction strategies and compactors.

Users import them from `flowyarn.datastream.connectors.file_system`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import BinaryIO

from flowyarn.common.serialization import BulkWriterFactory
from flowyarn.errors import ConfigurationError
from flowyarn.io import filesystems as fs


@dataclass(frozen=True)
class FileCompactStrategy:
    """Strategy that determines when the part files of a bucket are compacted.

    Create an instance with `builder()`.

    Attributes:
        size_threshold: Total file size in bytes that triggers compaction, or None to ignore the
            size.
        num_checkpoints: Number of checkpoints that triggers compaction, or None to ignore
            checkpoints.
        num_compact_threads: Maximum number of compacted files that are written concurrently.
    """

    size_threshold: int | None
    num_checkpoints: int | None
    num_compact_threads: int = 1

    @staticmethod
    def builder() -> FileCompactStrategy.Builder:
        """Return a new builder for a `FileCompactStrategy`."""
        return FileCompactStrategy.Builder()

    class Builder:
        """Builder for `FileCompactStrategy`. Set a checkpoint count, a size threshold or both."""

        def __init__(self) -> None:
            self._size_threshold: int | None = None
            self._num_checkpoints: int | None = None
            self._num_compact_threads = 1

        def enable_compaction_on_checkpoint(
            self, num_checkpoints_before_compaction: int
        ) -> FileCompactStrategy.Builder:
            """Compact files after a number of checkpoints.

            Args:
                num_checkpoints_before_compaction: The number of checkpoints, counted from the
                    oldest waiting file.

            Raises:
                ConfigurationError: If the number is not positive.
            """
            self._num_checkpoints = _positive(
                "num_checkpoints_before_compaction", num_checkpoints_before_compaction
            )
            return self

        def set_size_threshold(self, size_threshold: int) -> FileCompactStrategy.Builder:
            """Compact files when their total size reaches a threshold.

            Args:
                size_threshold: The total size in bytes.

            Raises:
                ConfigurationError: If `size_threshold` is not positive.
            """
            self._size_threshold = _positive("size_threshold", size_threshold)
            return self

        def set_num_compact_threads(self, num_compact_threads: int) -> FileCompactStrategy.Builder:
            """Set the number of compacted files that are written concurrently.

            Args:
                num_compact_threads: The number of threads. The default is 1.

            Raises:
                ConfigurationError: If `num_compact_threads` is not positive.
            """
            self._num_compact_threads = _positive("num_compact_threads", num_compact_threads)
            return self

        def build(self) -> FileCompactStrategy:
            """Return the configured strategy.

            Raises:
                ConfigurationError: If neither a checkpoint count nor a size threshold is set.
            """
            if self._size_threshold is None and self._num_checkpoints is None:
                raise ConfigurationError(
                    "FileCompactStrategy needs a checkpoint count or a size threshold",
                    hint="call enable_compaction_on_checkpoint or set_size_threshold",
                )
            return FileCompactStrategy(
                self._size_threshold, self._num_checkpoints, self._num_compact_threads
            )


def _positive(name: str, number: int) -> int:
    if number <= 0:
        raise ConfigurationError(f"{name} must be greater than 0, got {number}")
    return number


class FileCompactor(ABC):
    """Base class for compactors, which merge several files into one.

    Subclass it, or use a built-in compactor such as `concat_file_compactor()`.
    """

    @abstractmethod
    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        """Write the contents of the input files to the output stream.

        This method is called in the job's coordinator process.

        Args:
            input_files: The paths or URLs of the files, with files from earlier checkpoints first.
            output_stream: The compacted file. The caller closes it.
        """

    @staticmethod
    def concat_file_compactor(file_delimiter: bytes | None = None) -> ConcatFileCompactor:
        """Return a compactor that concatenates files.

        Args:
            file_delimiter: The bytes to write between files, or None for no delimiter.
        """
        return ConcatFileCompactor(file_delimiter)

    @staticmethod
    def identical_file_compactor() -> IdenticalFileCompactor:
        """Return a compactor that leaves each file unchanged."""
        return IdenticalFileCompactor()


class ConcatFileCompactor(FileCompactor):
    """Compactor that concatenates files.

    With a bulk format, `FileSink` merges the files by the rules of that format. For example,
    Parquet files become one valid Parquet file.

    Args:
        file_delimiter: The bytes to write between files, or None for no delimiter. Must be None for
            bulk formats.
    """

    def __init__(self, file_delimiter: bytes | None = None) -> None:
        self.file_delimiter = file_delimiter

    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        for index, path in enumerate(input_files):
            if index and self.file_delimiter:
                output_stream.write(self.file_delimiter)
            with fs.open_input(path) as file:
                fs.copy_all(file, output_stream)


class IdenticalFileCompactor(FileCompactor):
    """Compactor that leaves each file unchanged.

    With this compactor, `FileSink` does not merge files, regardless of the strategy.
    """

    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        """Copy a single file to the output stream.

        Args:
            input_files: A sequence with exactly one path or URL.
            output_stream: The output file. The caller closes it.

        Raises:
            ValueError: If `input_files` does not contain exactly one file.
        """
        (_,) = input_files
        ConcatFileCompactor().compact(input_files, output_stream)


class FormatCompactor(FileCompactor):
    """Compactor that merges files with the `join` method of their bulk format.

    Raises:
        ConfigurationError: If the format does not define `join`, or a delimiter is set.
    """

    def __init__(self, form: BulkWriterFactory, file_delimiter: bytes | None) -> None:
        name = type(form).__name__.strip("_")
        if type(form).join is BulkWriterFactory.join:
            raise ConfigurationError(
                f"ConcatFileCompactor cannot merge files written by {name}",
                hint="define join() in the writer factory, or implement a FileCompactor",
            )
        if file_delimiter is not None:
            raise ConfigurationError(
                f"a file delimiter is not supported for files written by {name}",
                hint="call FileCompactor.concat_file_compactor() without a delimiter",
            )
        self._form = form

    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        self._form.join(_opened(input_files), output_stream)


def _opened(paths: Iterable[str]) -> Iterator[BinaryIO]:
    """Open and yield the files one at a time, because there may be thousands."""
    for path in paths:
        with fs.open_input(path) as file:
            yield file
