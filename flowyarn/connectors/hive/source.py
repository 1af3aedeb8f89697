"""Reads the partitions of a Hive table, wherever the Metastore says that they lie."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.connectors.files.partitions import read_with
from flowyarn.connectors.hive.storage import StorageFormat
from flowyarn.io import filesystems as fs
from flowyarn.io.base import (
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import BulkFormat, FileSource
from flowyarn.io.file_splits import FileEnumerator, FileFinder
from flowyarn.io.filesystems import FileInfo
from flowyarn.io.source_reader import SplitReader
from flowyarn.records.data_types import RowField
from flowyarn.table.formats.base import row_type


@dataclass(frozen=True)
class HiveTablePartition:
    """A partition, or a whole table that has none.

    Attributes:
        location: its directory; there may be none yet.
        form: what is in its files.
        values: those of its partition columns.
    """

    location: str
    form: StorageFormat
    values: Mapping[str, Any] = field(default_factory=dict)


class Parts(ABC):
    """Tells which parts a table has. Travels with the job."""

    @abstractmethod
    def now(self) -> Sequence[HiveTablePartition]:
        """Those that there are. Called on a thread of its own, which may wait."""


@dataclass(frozen=True)
class FixedParts(Parts):
    """Those that were there when the query was made."""

    parts: Sequence[HiveTablePartition]

    def now(self) -> Sequence[HiveTablePartition]:
        return self.parts


@dataclass(frozen=True)
class HiveSplit(FileSplit):
    """A part of a file, which knows what a path does not tell."""

    part: HiveTablePartition | None = None


class HiveSource(FileSource):
    """Reads the files of a Hive table as Rows.

    Args:
        fields: all columns.
        keys: those of partitions, which files do not have.
        parts: where files are.
        interval_ms: how often to look for new ones; None: those that are there are all.
    """

    def __init__(
        self,
        fields: Sequence[RowField],
        keys: Sequence[str],
        parts: Parts,
        interval_ms: int | None = None,
    ) -> None:
        super().__init__(_HiveFormat(fields, keys), (), interval_ms)
        self.parts = parts

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[FileSplit]:
        """Finds the files, once or again and again."""
        finder = _Finder(self.parts, self.format, context.batch)
        return FileEnumerator(context, finder, self.interval_ms, restored)

    def __repr__(self) -> str:
        return "HiveSource()"


class _Finder(FileFinder):
    def __init__(self, parts: Parts, form: Any, splits_files: bool) -> None:
        super().__init__((), form, splits_files)
        self._parts = parts
        self._part_of: dict[str, HiveTablePartition] = {}

    def files(self) -> list[FileInfo]:
        """Every file of every part; not the empty ones."""
        found_files = []
        for part in self._parts.now():
            # A partition stays in the Metastore if somebody has deleted its directory by hand.
            files = fs.list_files(part.location) if fs.exists(part.location) else []
            for info in files:
                if info.size:
                    self._part_of[info.path] = part
                    found_files.append(info)
        return found_files

    def splits(self, files: Sequence[FileInfo], readers: int) -> list[FileSplit]:
        return [
            HiveSplit(
                split.split_id,
                path=split.path,
                start=split.start,
                end=split.end,
                part=self._part_of[split.path],
            )
            for split in super().splits(files, readers)
        ]


class _HiveFormat(BulkFormat):
    """Reads each file as its part says."""

    def __init__(self, fields: Sequence[RowField], keys: Sequence[str]) -> None:
        self._fields = tuple(fields)
        self._keys = frozenset(keys)

    def get_produced_type(self) -> TypeInformation:
        return self._row_type

    @property
    def _row_type(self) -> RowTypeInfo:
        return row_type(self._fields)

    def is_splittable(self, path: str) -> bool:
        return True

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        assert isinstance(split, HiveSplit) and split.part is not None, "made by `_Finder`"
        part = split.part
        stored = part.form.reader([field for field in self._fields if field.name not in self._keys])
        if not self._keys:
            return stored.open(split, context)
        return read_with(part.values, stored, self._row_type, split, context)
