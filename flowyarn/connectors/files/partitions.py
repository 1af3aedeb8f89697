"""Columns of a table that are in the names of its directories: `day=2026-12-21/hour=9/part-...`.

Files hold the other columns only. The names are those of Hive and Flink: what a name of a directory
may not have in it is written as `%` and its number.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.connectors.files.sink_config import BucketAssigner
from flowyarn.errors import InputError
from flowyarn.formats.value_parsers import parser_of
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileFormat, FileSplit
from flowyarn.io.file_source import BulkFormat
from flowyarn.io.filesystems import list_files
from flowyarn.io.source_reader import ConvertingReader, SplitReader
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa

#: The types that columns for partitions may have.
KEY_TYPES: Final = (
    *("CHAR", "VARCHAR", "STRING", "BOOLEAN"),
    *("TINYINT", "SMALLINT", "INT", "BIGINT", "DATE"),
)
#: The name of the directory of rows whose partition column is NULL, unless the table's options set
#: it.
DEFAULT_NAME: Final = "__DEFAULT_PARTITION__"

_ESCAPED: Final = re.compile(r'[\x00-\x1f"#%\'*/:=?\\\x7f{\[\]^]')


def _escaped(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", text)


def without(row_type: RowTypeInfo, keys: Sequence[str]) -> RowTypeInfo:
    """The type of rows without some fields."""
    fields = zip(row_type.get_field_names(), row_type.get_field_types(), strict=True)
    left = [(name, kind) for name, kind in fields if name not in keys]
    return Types.ROW_NAMED([name for name, _ in left], [kind for _, kind in left])


def distinct_rows(columns: Sequence[pa.Array]) -> tuple[np.ndarray, np.ndarray]:
    """The first row of each combination of values, and of each row which combination it has."""
    import numpy as np

    codes = np.zeros(len(columns[0]), np.int64)
    for column in columns:
        found = column.dictionary_encode(null_encoding="encode")
        codes = codes * len(found.dictionary) + found.indices.to_numpy()
        # Renumbered after each column, so that the product cannot overflow.
        codes = np.unique(codes, return_inverse=True)[1]
    _, firsts, codes = np.unique(codes, return_index=True, return_inverse=True)
    return firsts, codes


class PartitionBuckets(BucketAssigner):
    """A directory for each value of some columns; what is written has these columns no more.

    Args:
        row_type: of the records.
        keys: the columns, in the order of directories.
        default_name: stands for NULL and for the empty text.
    """

    def __init__(self, row_type: RowTypeInfo, keys: Sequence[str], default_name: str) -> None:
        self._keys = tuple(keys)
        self._places = [row_type.get_field_names().index(key) for key in keys]
        self._default_name = default_name
        self._left = without(row_type, keys)

    def get_bucket_id(self, element: Any, processing_time_ms: int) -> str:
        return self.directory(element)

    def directory(self, row: Any) -> str:
        """The directory of a Row or a tuple."""
        return self.directory_of([row[place] for place in self._places])

    def directory_of(self, values: Iterable[Any]) -> str:
        """The directory of rows that have these values in its columns."""
        return "/".join(map(self._named, self._keys, values))

    def _named(self, key: str, value: Any) -> str:
        text = str(value).lower() if isinstance(value, bool) else str(value)
        is_given = value is not None and text != ""
        return f"{_escaped(key)}={_escaped(text) if is_given else self._default_name}"

    def directories(self, columns: pa.RecordBatch) -> tuple[list[str], np.ndarray]:
        """The directories of records, by their first one, and of each record which it is in."""
        import numpy as np

        firsts, codes = distinct_rows([columns.column(place) for place in self._places])
        numbers = np.zeros(len(firsts), np.int64)
        directories: dict[str, int] = {}
        for code in np.argsort(firsts):
            values = [columns.column(place)[int(firsts[code])].as_py() for place in self._places]
            numbers[code] = directories.setdefault(self.directory_of(values), len(directories))
        return list(directories), numbers[codes]

    def spread(
        self, batch: RecordBatch, processing_time_ms: int
    ) -> Iterable[tuple[str, RecordBatch]]:
        """The records of each directory, in order, without the columns that it tells."""
        import numpy as np
        import pyarrow as pa

        columns = batch.columns()
        directories, numbers = self.directories(columns)
        stored = columns.select(self._left.get_field_names())
        for number, directory in enumerate(directories):
            part = stored
            if len(directories) > 1:
                part = stored.take(pa.array(np.flatnonzero(numbers == number)))
            yield directory, RecordBatch.from_columns(part, self._left)


#: Metadata column of a file -> its type, and the function that reads it from the file system.
METADATA: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    "file.path": ("STRING", lambda path: path),
    "file.name": ("STRING", lambda path: path.rpartition("/")[2]),
    "file.size": ("BIGINT", lambda path: list_files(path)[0].size),
}


class PartitionedFormat(BulkFormat):
    """Reads files with another format, and adds the columns that their names tell.

    Args:
        stored: reads what is in the files.
        row_type: of the records, with all columns.
        keys: those that are in the names of directories.
        default_name: stands for NULL.
        metadata: other columns -> which of `METADATA` they have.

    Raises (when the job runs):
        InputError: a file is not in such directories, or a name is no value of its column.
    """

    def __init__(
        self,
        stored: FileFormat,
        row_type: RowTypeInfo,
        keys: Sequence[str],
        default_name: str,
        metadata: Mapping[str, str],
    ) -> None:
        self._stored = stored
        self._type = row_type
        self._keys = tuple(keys)
        self._default_name = default_name
        self._metadata = metadata

    def is_splittable(self, path: str) -> bool:
        """As the other format says."""
        return self._stored.is_splittable(path)

    def get_produced_type(self) -> TypeInformation:
        """Rows with all columns."""
        return self._type

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        """The other format's reader, with columns added to what it reads."""
        return read_with(self._constants(split.path), self._stored, self._type, split, context)

    def _constants(self, path: str) -> dict[str, Any]:
        """The value of each column that is not in the file."""
        directories = dict(one.split("=", 1) for one in path.split("/")[:-1] if "=" in one)
        types = dict(zip(self._type.get_field_names(), self._type.get_field_types(), strict=True))
        found: dict[str, Any] = {
            name: METADATA[key][1](path) for name, key in self._metadata.items()
        }
        for key in self._keys:
            text = directories.get(_escaped(key))
            if text is None:
                raise InputError(
                    f"{path} does not say its {key}",
                    detail=f"the table is partitioned by {', '.join(self._keys)}",
                    hint=f"files are to be in directories such as {key}=...",
                )
            try:
                is_null = text == self._default_name
                found[key] = None if is_null else parser_of(types[key])(unquote(text))
            except ValueError as error:
                raise InputError(f"{path}: {text!r} is no {key} of type {types[key]}") from error
        return found


def read_with(
    values: Mapping[str, Any],
    stored: FileFormat,
    row_type: RowTypeInfo,
    split: FileSplit,
    context: SourceReaderContext,
) -> SplitReader[FileSplit]:
    """A reader of a file whose rows have some values in common that are not in it.

    Args:
        values: of these columns.
        stored: reads what is in the file.
        row_type: of the records, with all columns.
        split: the file.
        context: of the source.
    """
    names = row_type.get_field_names()
    types = dict(zip(names, row_type.get_field_types(), strict=True))
    inner = copy.copy(context)
    # Names are used, since the file has its columns at other positions.
    if context.fields_read is not None:
        inner.fields_read = frozenset(
            [one if isinstance(one, str) else names[one] for one in context.fields_read]
        )
    shared = Types.ROW_NAMED(list(values), [types[name] for name in values])
    columns = RecordBatch.from_rows([tuple(values.values())], type_info=shared).columns()
    constants = dict(zip(values, columns.columns, strict=True))
    complete = partial(_completed, constants=constants, row_type=row_type)
    return ConvertingReader(stored.open(split, inner), complete)


def _completed(
    stored: RecordBatch, constants: dict[str, pa.Array], row_type: RowTypeInfo
) -> RecordBatch:
    """What is in a file, with the columns that it does not have, of one row each."""
    import numpy as np
    import pyarrow as pa

    firsts, in_file = pa.array(np.zeros(len(stored), np.int64)), stored.columns()
    names = row_type.get_field_names()
    arrays = [
        constants[name].take(firsts) if name in constants else in_file.column(name)
        for name in names
    ]
    return RecordBatch.from_columns(pa.RecordBatch.from_arrays(arrays, names=names), row_type)
