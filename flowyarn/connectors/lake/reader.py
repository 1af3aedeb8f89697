"""Reads the data files of lake tables: columns may have come, gone or been renamed since.

What a file lacks is the same for all its rows: a value by which the table is divided, or NULL. Rows
that were deleted after the file was written are left out.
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
    """A data file, or a part of it.

    Attributes:
        constants: columns of the table -> the value of all rows, where the file does not have them.
        columns: what files call columns that they call otherwise: a name, or the number that
            Iceberg has given it.
        kept: which rows are left, as `packed` gives it; empty: all.
        earliest_ms: no row is older, by the table's `TimeColumn`; NO_TIMESTAMP: any may be.
        begins_commit: it is the first of the files that came to the table together.
    """

    constants: Mapping[str, Any] = field(default_factory=dict)
    columns: Mapping[str, str | int] = field(default_factory=dict)
    kept: bytes = b""
    earliest_ms: int = NO_TIMESTAMP
    begins_commit: bool = False

    def deletions(self, schema: pa.Schema) -> Deletions | None:
        """What tells which rows are gone of a file with these columns; None: all are there."""
        return _Kept(self.kept) if self.kept else None


class Deletions(ABC):
    """Which rows of a file are gone.

    Attributes:
        columns: of the file, which are needed to tell.
    """

    columns: Sequence[str] = ()

    @abstractmethod
    def kept(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        """Whether each row of a batch is left; `first`: the number in the file of its first row."""


def packed(kept: np.ndarray) -> bytes:
    """Truth values, one for each row of a file, as a split has them."""
    import numpy as np

    return zlib.compress(np.packbits(kept).tobytes(), 1)


class _Kept(Deletions):
    def __init__(self, kept: bytes) -> None:
        import numpy as np

        bits = np.frombuffer(zlib.decompress(kept), np.uint8)
        self._kept = np.unpackbits(bits).astype(bool)

    def kept(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        return self._kept[first : first + batch.num_rows]


#: Where Parquet files have the numbers of Iceberg's columns.
FIELD_ID: Final = b"PARQUET:field_id"


class LakeReader(SourceReaderBase[LakeSplit]):
    """Reads one file after the other.

    Args:
        context: the engine's.
        row_type: of the records.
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
            int(one.metadata[FIELD_ID]): one.name
            for one in schema
            if one.metadata and FIELD_ID in one.metadata
        }
        there: dict[str | int, str] = {name: name for name in schema.names}
        for number, name in ids.items():
            there[number] = name
        called = self.split.columns
        # A file that was imported into the table has no field ids: its columns go by name.
        if not ids:
            called = {name: one for name, one in called.items() if isinstance(one, str)}
        return [there.get(called.get(name, name)) for name in self._schema.names]

    def absent(self, index: int, rows: int) -> pa.Array:
        """A column that the file lacks, or that nobody looks at."""
        import numpy as np
        import pyarrow as pa

        value = self._absent.get(index)
        if value is None:
            field, wanted = self._schema.field(index), self._types[index]
            value = pa.array([self.split.constants.get(field.name)], field.type)
            if wanted is not None and value.type != wanted:
                value = cast_column(value, wanted)
            self._absent[index] = value
        return value.take(pa.array(np.zeros(rows, np.int64)))

    def batches(
        self, file: Any, group: int, rows: int, names: list[str]
    ) -> Iterable[pa.RecordBatch]:
        """A row group, without the rows that were deleted."""
        import pyarrow as pa

        if not self._is_open:
            self._is_open = True
            self._deletions = self.split.deletions(file.schema_arrow)
        deletions = self._deletions
        if deletions is None:
            yield from super().batches(file, group, rows, names)
            return
        first = sum([file.metadata.row_group(before).num_rows for before in range(group)])
        wanted = [*names, *[one for one in deletions.columns if one not in names]]
        for batch in super().batches(file, group, rows, wanted):
            yield batch.filter(pa.array(deletions.kept(batch, first)))
            first += batch.num_rows
