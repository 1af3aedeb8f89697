"""Filtering of the rows that Iceberg delete files remove from data files.

Position deletes identify a row by file and position. Equality deletes identify a row by column
values. Writers of changelog streams use equality deletes, because they do not know where the
previous row for a key is stored.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from flowyarn.connectors.files.partitions import distinct_rows
from flowyarn.connectors.lake.reader import FIELD_ID, Deletions
from flowyarn.io import filesystems as fs

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa


@dataclass(frozen=True)
class DeleteFile:
    """An Iceberg delete file.

    Attributes:
        path: The file's location.
        keys: The field IDs of the equality columns. Empty for a position delete file.
    """

    path: str
    keys: tuple[int, ...] = ()


class _Split(Protocol):
    @property
    def path(self) -> str: ...
    @property
    def deletes(self) -> tuple[DeleteFile, ...]: ...


class DeletedRows(Deletions):
    """The deleted rows of one data file.

    Args:
        split: The data file and its delete files.
        schema: The schema of the data file.
    """

    def __init__(self, split: _Split, schema: pa.Schema) -> None:
        import numpy as np

        positions = [
            _deleted_positions(delete_file.path, split.path)
            for delete_file in split.deletes
            if not delete_file.keys
        ]
        self._places = np.unique(np.concatenate([np.zeros(0, np.int64), *positions]))
        by_keys: dict[tuple[int, ...], list[pa.Table]] = {}
        for delete_file in split.deletes:
            if delete_file.keys:
                by_keys.setdefault(delete_file.keys, []).append(_keys(delete_file))
        names = _names(schema)
        #: The equality deletes, as one (column names, deleted keys) pair per set of equality
        #: columns. A name is None if the data file does not have that column.
        self._keys = [
            ([names.get(key) for key in keys], _distinct_keys(tables))
            for keys, tables in by_keys.items()
        ]
        self.columns = [
            name for key_names, _ in self._keys for name in key_names if name is not None
        ]

    def keep_mask(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        import numpy as np

        mask = np.ones(batch.num_rows, bool)
        begin, end = np.searchsorted(self._places, [first, first + batch.num_rows])
        mask[self._places[begin:end] - first] = False
        for names, deleted_keys in self._keys:
            mask &= ~_matches_deleted_keys(batch, names, deleted_keys)
        return mask


def _read(path: str) -> pa.Table:
    from pyarrow import parquet

    with fs.open_input(path) as file, fs.reading(path):
        return parquet.ParquetFile(file).read()


def _deleted_positions(path: str, data_path: str) -> np.ndarray:
    """Return the row positions that a position delete file lists for a data file."""
    import pyarrow.compute as pc

    table = _read(path)
    matching = table.filter(pc.equal(table["file_path"], data_path))
    positions: np.ndarray = matching["pos"].to_numpy()
    return positions


def _names(schema: pa.Schema) -> dict[int, str]:
    """Return the column names of a file, by field ID."""
    return {
        int(field.metadata[FIELD_ID]): field.name
        for field in schema
        if field.metadata and FIELD_ID in field.metadata
    }


def _keys(file: DeleteFile) -> pa.Table:
    table = _read(file.path)
    names = _names(table.schema)
    return table.select([names[key] for key in file.keys])


def _distinct_keys(tables: Iterable[pa.Table]) -> pa.RecordBatch:
    """Merge the keys read from equality delete files into one batch without duplicates."""
    import pyarrow as pa

    key_tables = list(tables)
    names = key_tables[0].column_names
    combined = pa.concat_tables(
        [table.rename_columns(names) for table in key_tables]
    ).combine_chunks()
    batch = pa.RecordBatch.from_arrays(
        [table.combine_chunks() for table in combined.columns], names
    )
    return batch.take(pa.array(distinct_rows(batch.columns)[0])) if len(batch) else batch


def _matches_deleted_keys(
    batch: pa.RecordBatch, names: list[str | None], deleted_keys: pa.RecordBatch
) -> np.ndarray:
    """Return a mask of the rows that match a deleted key. NULL matches NULL."""
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc

    if not len(deleted_keys) or not len(batch):
        return np.zeros(len(batch), bool)
    rows = [
        pa.nulls(len(batch), values.type) if name is None else batch.column(name).cast(values.type)
        for name, values in zip(names, deleted_keys.columns, strict=True)
    ]
    if len(rows) == 1:
        is_deleted: np.ndarray = pc.is_in(rows[0], value_set=deleted_keys.column(0)).to_numpy(False)
        return is_deleted
    pairs = zip(deleted_keys.columns, rows, strict=True)
    _, numbers = distinct_rows([pa.concat_arrays([old, new]) for old, new in pairs])
    return np.isin(numbers[len(deleted_keys) :], numbers[: len(deleted_keys)])
