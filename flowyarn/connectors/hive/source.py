"""The Hive table source, which reads partitions from their locations in the Metastore."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.connectors.files.partitions import pruning, read_with
from flowyarn.connectors.hive.storage import StorageFormat
from flowyarn.io import filesystems as fs
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import BulkFormat, FileSource
from flowyarn.io.file_splits import FileFinder
from flowyarn.io.filesystems import FileInfo
from flowyarn.io.source_reader import SplitReader
from flowyarn.table.formats.base import row_type
from flowyarn.table.table_descriptor import TableDescriptor


@dataclass(frozen=True)
class HiveTablePartition:
    """A partition, or an entire unpartitioned table.

    Attributes:
        location: The directory, which may not exist yet.
        form: The storage format of the files.
        values: The values of the partition columns, by column name.
    """

    location: str
    form: StorageFormat
    values: Mapping[str, Any] = field(default_factory=dict)

    def files(self) -> list[FileInfo]:
        """Return the non-empty files of the partition."""
        # The directory may be missing: the Metastore still lists a partition after its directory
        # has been deleted manually.
        files = fs.list_files(self.location) if fs.exists(self.location) else []
        return [info for info in files if info.size]


class Parts(ABC):
    """A provider of the partitions that a Hive source reads.

    Instances are shipped to the cluster with the job.
    """

    @abstractmethod
    def now(self) -> Sequence[HiveTablePartition]:
        """Return the current partitions. May block."""


@dataclass(frozen=True)
class FixedParts(Parts):
    """The partitions that existed when the query was planned."""

    parts: Sequence[HiveTablePartition]

    def now(self) -> Sequence[HiveTablePartition]:
        return self.parts


@dataclass(frozen=True)
class HiveSplit(FileSplit):
    """A file split that also records the Hive partition that the file belongs to.

    The partition cannot be derived from the file's path.
    """

    part: HiveTablePartition | None = None


class HiveSource(FileSource):
    """Reads the files of a Hive table as `Row` objects.

    Args:
        table: The table, whose partition columns are not stored in the files.
        parts: The provider of the partitions to read.
        interval_ms: The interval between scans for new files, or None to read only the existing
            files.
    """

    def __init__(
        self,
        table: TableDescriptor,
        parts: Parts,
        interval_ms: int | None = None,
    ) -> None:
        super().__init__(_HiveFormat(table), (), interval_ms)
        self._filter_digest = "" if table.scan_filter is None else table.scan_filter.digest
        self.files_overlap = True
        self.parts = parts

    def _finder(self, splits_files: bool) -> FileFinder:
        finder = _Finder(self.parts, self.format, splits_files)
        finder.filter_digest = self._filter_digest
        return finder

    def __repr__(self) -> str:
        return "HiveSource()"


class _Finder(FileFinder):
    def __init__(self, parts: Parts, form: Any, splits_files: bool) -> None:
        super().__init__((), form, splits_files)
        self._parts = parts
        self._part_of: dict[str, HiveTablePartition] = {}

    def files(self, with_pruned: bool = False) -> list[FileInfo]:
        """Return the non-empty files of the partitions. Pruned partitions are never listed."""
        found_files = []
        for part in self._parts.now():
            for info in part.files():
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
    """Reads each file in the storage format of its partition."""

    def __init__(self, table: TableDescriptor) -> None:
        self._fields = table.schema.physical_fields
        declared = table.declared_schema.physical_fields
        self._stored = [field for field in declared if field.name not in table.partition_keys]
        self._filter = table.scan_filter

    def get_produced_type(self) -> TypeInformation:
        return row_type(self._fields)

    def is_splittable(self, path: str) -> bool:
        return True

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        assert isinstance(split, HiveSplit) and split.part is not None, (
            "the split must be created by `_Finder`"
        )
        part = split.part
        stored = part.form.reader(self._stored, [field.name for field in self._fields])
        stored = pruning(stored, self._filter, part.values)
        return read_with(part.values, stored, self._fields, split, context)
