"""Rows of Iceberg's data files that other files say are gone.

They are named by their file and place in it, or by the values of some columns: a stream of changes
does not know where the older row of a key is.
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
    """A file that says which rows are gone.

    Attributes:
        path: where it is.
        keys: the numbers of the columns by whose values rows are named; none: they are named by
            their file and place.
    """

    path: str
    keys: tuple[int, ...] = ()


class _Split(Protocol):
    @property
    def path(self) -> str: ...
    @property
    def deletes(self) -> tuple[DeleteFile, ...]: ...


class DeletedRows(Deletions):
    """Those of one data file.

    Args:
        split: the file, with what was deleted of it.
        schema: its columns.
    """

    def __init__(self, split: _Split, schema: pa.Schema) -> None:
        import numpy as np

        places = [_places(one.path, split.path) for one in split.deletes if not one.keys]
        self._places = np.unique(np.concatenate([np.zeros(0, np.int64), *places]))
        by_keys: dict[tuple[int, ...], list[pa.Table]] = {}
        for one in split.deletes:
            if one.keys:
                by_keys.setdefault(one.keys, []).append(_keys(one))
        names = _names(schema)
        #: Columns of the data file, each with the deleted values.
        self._keys = [
            ([names.get(key) for key in keys], _joined(tables)) for keys, tables in by_keys.items()
        ]
        self.columns = [name for found, _ in self._keys for name in found if name is not None]

    def kept(self, batch: pa.RecordBatch, first: int) -> np.ndarray:
        import numpy as np

        kept = np.ones(batch.num_rows, bool)
        begin, end = np.searchsorted(self._places, [first, first + batch.num_rows])
        kept[self._places[begin:end] - first] = False
        for names, gone in self._keys:
            kept &= ~_are_among(batch, names, gone)
        return kept


def _read(path: str) -> pa.Table:
    from pyarrow import parquet

    with fs.open_input(path) as file, fs.reading(path):
        return parquet.ParquetFile(file).read()


def _places(path: str, data_path: str) -> np.ndarray:
    """The numbers of the rows of a data file that a file names."""
    import pyarrow.compute as pc

    table = _read(path)
    ours = table.filter(pc.equal(table["file_path"], data_path))
    places: np.ndarray = ours["pos"].to_numpy()
    return places


def _names(schema: pa.Schema) -> dict[int, str]:
    """What a file calls the columns of these numbers."""
    return {
        int(field.metadata[FIELD_ID]): field.name
        for field in schema
        if field.metadata and FIELD_ID in field.metadata
    }


def _keys(file: DeleteFile) -> pa.Table:
    table = _read(file.path)
    names = _names(table.schema)
    return table.select([names[key] for key in file.keys])


def _joined(tables: Iterable[pa.Table]) -> pa.RecordBatch:
    """All keys, each once."""
    import pyarrow as pa

    given = list(tables)
    names = given[0].column_names
    whole = pa.concat_tables([one.rename_columns(names) for one in given]).combine_chunks()
    batch = pa.RecordBatch.from_arrays([one.combine_chunks() for one in whole.columns], names)
    return batch.take(pa.array(distinct_rows(batch.columns)[0])) if len(batch) else batch


def _are_among(batch: pa.RecordBatch, names: list[str | None], gone: pa.RecordBatch) -> np.ndarray:
    """Whether each row has the keys of one that is gone. NULL is a value like others here."""
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc

    if not len(gone) or not len(batch):
        return np.zeros(len(batch), bool)
    rows = [
        pa.nulls(len(batch), values.type) if name is None else batch.column(name).cast(values.type)
        for name, values in zip(names, gone.columns, strict=True)
    ]
    if len(rows) == 1:
        are_gone: np.ndarray = pc.is_in(rows[0], value_set=gone.column(0)).to_numpy(False)
        return are_gone
    pairs = zip(gone.columns, rows, strict=True)
    _, numbers = distinct_rows([pa.concat_arrays([old, new]) for old, new in pairs])
    return np.isin(numbers[len(gone) :], numbers[: len(gone)])
