"""When small files are put together, and how. Users import from `file_system`."""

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
    """When part files of a bucket are put together. Made by `builder()`.

    Attributes:
        size_threshold: as soon as they have so many bytes together; None: size does not matter.
        num_checkpoints: at every so many-th checkpoint; None: checkpoints do not matter.
        num_compact_threads: how many buckets at the same time.
    """

    size_threshold: int | None
    num_checkpoints: int | None
    num_compact_threads: int = 1

    @staticmethod
    def builder() -> FileCompactStrategy.Builder:
        """Begin a strategy."""
        return FileCompactStrategy.Builder()

    class Builder:
        """Configures a FileCompactStrategy: at least one of checkpoints and size."""

        def __init__(self) -> None:
            self._size_threshold: int | None = None
            self._num_checkpoints: int | None = None
            self._num_compact_threads = 1

        def enable_compaction_on_checkpoint(
            self, num_checkpoints_before_compaction: int
        ) -> FileCompactStrategy.Builder:
            """Put files together when so many checkpoints have passed since the first of them."""
            self._num_checkpoints = _positive(
                "num_checkpoints_before_compaction", num_checkpoints_before_compaction
            )
            return self

        def set_size_threshold(self, size_threshold: int) -> FileCompactStrategy.Builder:
            """Put files together when they have so many bytes."""
            self._size_threshold = _positive("size_threshold", size_threshold)
            return self

        def set_num_compact_threads(self, num_compact_threads: int) -> FileCompactStrategy.Builder:
            """How many compacted files are written at the same time; one unless said otherwise."""
            self._num_compact_threads = _positive("num_compact_threads", num_compact_threads)
            return self

        def build(self) -> FileCompactStrategy:
            """The strategy.

            Raises:
                ConfigurationError: nothing says when files are put together.
            """
            if self._size_threshold is None and self._num_checkpoints is None:
                raise ConfigurationError(
                    "a FileCompactStrategy does not say when files are put together",
                    hint="call enable_compaction_on_checkpoint or set_size_threshold",
                )
            return FileCompactStrategy(
                self._size_threshold, self._num_checkpoints, self._num_compact_threads
            )


def _positive(name: str, number: int) -> int:
    if number <= 0:
        raise ConfigurationError(f"{name} is a number above 0, not {number}")
    return number


class FileCompactor(ABC):
    """Makes one file of several. Write your own, or take one of those that are here."""

    @abstractmethod
    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        """Write to the stream what is in these files; called in the job's coordinator process.

        Args:
            input_files: their paths or URLs, in the order in which they were written.
            output_stream: the new file, which its owner closes.
        """

    @staticmethod
    def concat_file_compactor(file_delimiter: bytes | None = None) -> ConcatFileCompactor:
        """One file after the other, with the delimiter between them."""
        return ConcatFileCompactor(file_delimiter)

    @staticmethod
    def identical_file_compactor() -> IdenticalFileCompactor:
        """Each file stays as it is."""
        return IdenticalFileCompactor()


class ConcatFileCompactor(FileCompactor):
    """One file after the other.

    Files of a bulk format are joined as the format has it: Parquet files become one Parquet file.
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
    """Each file stays as it is, whatever the strategy: `FileSink` puts none together."""

    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        """Copy the only file."""
        (_,) = input_files
        ConcatFileCompactor().compact(input_files, output_stream)


class FormatCompactor(FileCompactor):
    """Joins files as their format has it.

    Raises:
        ConfigurationError: it has no way, or no room for a delimiter.
    """

    def __init__(self, form: BulkWriterFactory, file_delimiter: bytes | None) -> None:
        name = type(form).__name__.strip("_")
        if type(form).join is BulkWriterFactory.join:
            raise ConfigurationError(
                f"files of {name} cannot be put together by ConcatFileCompactor",
                hint="define join in the factory, or write a FileCompactor",
            )
        if file_delimiter is not None:
            raise ConfigurationError(
                f"there can be no delimiter between files of {name}",
                hint="call FileCompactor.concat_file_compactor() without one",
            )
        self._form = form

    def compact(self, input_files: Sequence[str], output_stream: BinaryIO) -> None:
        self._form.join(_opened(input_files), output_stream)


def _opened(paths: Iterable[str]) -> Iterator[BinaryIO]:
    """The files, of which one is open at a time: there may be thousands."""
    for path in paths:
        with fs.open_input(path) as file:
            yield file
