"""Reader for lake table data files, with support for added, dropped and renamed columns.

A column that is missing from a file is filled with a constant: the partition value or NULL. Rows
deleted after the file was written are skipped.
"""

from __future__ import annotations

import zlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, cast

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.connectors.lake.types import arrow_schema
from flowyarn.formats.parquet import ParquetColumnarRowInputFormat, ParquetReader
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.source_reader import SourceReaderBase, SplitReader
from flowyarn.records.arrow import cast_column
from flowyarn.records.data_types import RowType

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa


@dataclass(frozen=True)
class LakeSplit(FileSplit):
    """A data file or a part of a data file.

    Attributes:
        constants: Constant values, by column name, for table columns that are missing from the
            file.
        columns: Maps table column names to their names or Iceberg field IDs in the file. Unlisted
            columns are matched by name.
        live_bitmap: The mask of rows that are not deleted, encoded by `packed`. Empty if no rows
            are deleted, or if a subclass overrides `deletions`.
        earliest_ms: The lower bound of the table's event time column in this file, or NO_TIMESTAMP
            if unknown.
        begins_commit: Whether this is the first split of a table commit.
    """

    constants: Mapping[str, Any] = field(default_factory=dict)
    columns: Mapping[str, str | int] = field(default_factory=dict)
    live_bitmap: bytes = b""
    earliest_ms: int = NO_TIMESTAMP
    begins_commit: bool = False

    def deletions(self, schema: pa.Schema) -> Deletions | None:
        """Return the delete filter for a file with this schema, or None if no rows are deleted."""
        return _BitmapDeletions(self.live_bitmap) if self.live_bitmap else None


class Deletions(ABC):
    """Filter that identifies the deleted rows of a file.

    Attributes:
        columns: The file columns needed to evaluate the filter.
    """

    columns: Sequence[str] = ()

    @abstractmethod
    def keep_mask(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        """Return a boolean mask that is true for the rows of `batch` that are not deleted.

        `first` is the position of the batch's first row in the file.
        """


def packed(live_mask: np.ndarray) -> bytes:
    """Compress a mask of a file's non-deleted rows into a bitmap for `LakeSplit.live_bitmap`."""
    import numpy as np

    return zlib.compress(np.packbits(live_mask).tobytes(), 1)


class _BitmapDeletions(Deletions):
    def __init__(self, bitmap: bytes) -> None:
        import numpy as np

        bits = np.frombuffer(zlib.decompress(bitmap), np.uint8)
        self._live_mask = np.unpackbits(bits).astype(bool)

    def keep_mask(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        return self._live_mask[first : first + batch.num_rows]


#: The Parquet field metadata key that contains the Iceberg field ID.
FIELD_ID: Final = b"PARQUET:field_id"


class LakeReader(SourceReaderBase[LakeSplit]):
    """Source reader that reads data files one at a time.

    Args:
        context: The source reader context.
        row_type: The type of the emitted records.
    """

    def __init__(self, context: SourceReaderContext, row_type: RowType) -> None:
        super().__init__(context)
        self._form = ParquetColumnarRowInputFormat(row_type)
        self._schema = arrow_schema(row_type.fields)

    def create_split_reader(self, split: LakeSplit) -> SplitReader[LakeSplit]:
        reader = _FileReader(split, self.context, self._form, self._schema)
        return cast(SplitReader[LakeSplit], reader)


class _FileReader(ParquetReader):
    split: LakeSplit

    def __init__(
        self,
        split: LakeSplit,
        context: SourceReaderContext,
        form: ParquetColumnarRowInputFormat,
        schema: pa.Schema,
    ) -> None:
        super().__init__(split, context, form)
        self._schema = schema
        self._absent: dict[int, pa.Array] = {}
        self._deletions: Deletions | None = None
        self._is_open = False

    def columns_of(self, schema: pa.Schema) -> list[str | None]:
        ids: dict[str | int, str] = {
            int(column.metadata[FIELD_ID]): column.name
            for column in schema
            if column.metadata and FIELD_ID in column.metadata
        }
        file_columns: dict[str | int, str] = {name: name for name in schema.names}
        for field_id, name in ids.items():
            file_columns[field_id] = name
        column_mapping = self.split.columns
        # A file imported into the table has no field IDs, so match its columns by name.
        if not ids:
            column_mapping = {
                name: column for name, column in column_mapping.items() if isinstance(column, str)
            }
        return [file_columns.get(column_mapping.get(name, name)) for name in self._schema.names]

    def absent(self, index: int, rows: int) -> pa.Array:
        """Return a constant array for a column that is missing from the file or is unused."""
        import numpy as np
        import pyarrow as pa

        value = self._absent.get(index)
        if value is None:
            field, target_type = self._schema.field(index), self._types[index]
            value = pa.array([self.split.constants.get(field.name)], field.type)
            if target_type is not None and value.type != target_type:
                value = cast_column(value, target_type)
            self._absent[index] = value
        return value.take(pa.array(np.zeros(rows, np.int64)))

    def batches(
        self, file: Any, group: int, rows: int, names: list[str]
    ) -> Iterable[pa.RecordBatch]:
        """Yield the batches of a row group, excluding deleted rows."""
        import pyarrow as pa

        if not self._is_open:
            self._is_open = True
            self._deletions = self.split.deletions(file.schema_arrow)
        deletions = self._deletions
        if deletions is None:
            yield from super().batches(file, group, rows, names)
            return
        first = sum([file.metadata.row_group(before).num_rows for before in range(group)])
        read_columns = [*names, *[name for name in deletions.columns if name not in names]]
        for batch in super().batches(file, group, rows, read_columns):
            yield batch.filter(pa.array(deletions.keep_mask(batch, first)))
            first += batch.num_rows
