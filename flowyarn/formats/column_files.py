"""What Parquet and ORC files have in common: groups of rows, each stored by columns.

A split of such a file is the groups that begin in its byte range.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.serialization import BulkWriter, RowDataBulkWriterFactory
from flowyarn.common.typeinfo import BasicType, BasicTypeInfo, RowTypeInfo, TypeInformation
from flowyarn.errors import InputError, TypeMismatchError
from flowyarn.formats.csv.schema import type_info_of
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit, FileSplitReader
from flowyarn.io.file_source import BulkFormat
from flowyarn.io.filesystems import is_local, local_path, open_input, reading
from flowyarn.io.source_reader import Block
from flowyarn.records.batch import RecordBatch
from flowyarn.records.conversion import check_readable
from flowyarn.system.text import short

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.records.data_types import RowType

#: At least this many rows are decoded at once, which takes some milliseconds. After each block the
#: rest of the job has taken over the processor's caches, so small blocks would be slow.
BLOCK_ROWS_MIN: Final = 65_536

#: The number of rows in a written row group, about. (pyarrow's default is a million.)
ROW_GROUP_ROWS: Final = 131_072


class ColumnarRowFormat(BulkFormat):
    """Reads some columns of files; a record is a Row with their names.

    Args:
        row_type: the columns to read: a RowType of `flowyarn.table`, or Types.ROW_NAMED.
        batch_size: records read at one go, at least.
        is_case_sensitive: whether names of columns must be written as in the file.
    """

    def __init__(
        self, row_type: RowType | RowTypeInfo, batch_size: int, is_case_sensitive: bool
    ) -> None:
        type_info = type_info_of(row_type)
        if not isinstance(type_info, RowTypeInfo):
            raise TypeError(f"records of columns are described by a row type, not {row_type}")
        check_readable(type_info)
        self.type_info = type_info
        self.batch_size = batch_size
        self.is_case_sensitive = is_case_sensitive

    def is_splittable(self, path: str) -> bool:
        """Yes, by groups of rows."""
        return True

    def get_produced_type(self) -> RowTypeInfo:
        return self.type_info


class ColumnFileReader(FileSplitReader):
    """Reads one split. Its position is (group, rows of it that were read).

    Attributes:
        kind: what the files are called in errors.
    """

    kind: str

    def __init__(
        self, split: FileSplit, context: SourceReaderContext, form: ColumnarRowFormat
    ) -> None:
        super().__init__(split, context)
        self._form = form
        self._source: BinaryIO | None = None
        self._blocks: Iterator[Block] | None = None
        self._names = form.type_info.get_field_names()
        self._types = [column_type(one) for one in form.type_info.get_field_types()]

    @abstractmethod
    def open_file(self, source: Any) -> Any:
        """The library's reader of a path or an open file; it has `schema_arrow`."""

    @abstractmethod
    def begins_of_groups(self, file: Any) -> Iterable[int]:
        """The byte of the file at which each group begins, or may be taken to begin."""

    @abstractmethod
    def batches(
        self, file: Any, group: int, rows: int, names: list[str]
    ) -> Iterable[pa.RecordBatch]:
        """Some columns of a group, in batches of about so many rows."""

    def fetch(self) -> Block:
        import pyarrow as pa

        if self._blocks is None:
            self._blocks = self._read()
        try:
            return next(self._blocks)
        except (pa.ArrowInvalid, OSError) as error:
            # An error with a number comes from the operating system, not from pyarrow.
            if getattr(error, "errno", None) is not None:
                with reading(self.split.path):
                    raise
            raise InputError(
                f"{self.split.path} cannot be read as {self.kind}: {error}",
                hint="the file is damaged, was not written to its end, or is of another format",
            ) from error

    def _read(self) -> Iterator[Block]:
        path = self.split.path
        if is_local(path):
            file = self.open_file(local_path(path))
        else:
            self._source = open_input(path)
            file = self.open_file(self._source)
        schema = self.schema_of(file)
        names = self.columns_of(schema)
        read = self._to_read(names, schema)
        done_group, done_rows = self.split.position or (-1, 0)
        rows = max(self._form.batch_size, BLOCK_ROWS_MIN)
        group = -1
        for group, begin in enumerate(self.begins_of_groups(file)):
            if group < done_group or not self.split.start <= begin < self.split.end:
                continue
            skip = done_rows if group == done_group else 0
            position = 0
            for batch in self.batches(file, group, rows, read):
                position += batch.num_rows
                if position <= skip:
                    continue
                if position - batch.num_rows < skip:
                    batch = batch.slice(skip - (position - batch.num_rows))
                yield Block(self.make_batch(batch, names), (group, position))
        yield Block(None, (group + 1, 0), finished=True)

    def _to_read(self, names: list[str | None], schema: pa.Schema) -> list[str]:
        """The columns to read: those that somebody looks at, or that may not be as declared."""
        in_file = [name for name in names if name is not None]
        looked_at = self.context.fields_read
        if looked_at is None or any(isinstance(one, int) and one < 0 for one in looked_at):
            return in_file or schema.names[:1]
        read = []
        for index, (declared, name) in enumerate(zip(self._names, names, strict=True)):
            if name is None:
                continue
            kind = self._types[index]
            is_as_declared = kind is None or schema.field(name).type == kind
            if declared in looked_at or index in looked_at or not is_as_declared:
                read.append(name)
        # At least one column is read, for the number of rows.
        return read or (in_file or schema.names)[:1]

    def columns_of(self, schema: pa.Schema) -> list[str | None]:
        """The names of the wanted columns as the file has them; None: see `absent`.

        Raises:
            InputError: the file lacks one that it has to have.
        """
        in_file = schema.names
        there = {name: name for name in in_file}
        if not self._form.is_case_sensitive:
            there = {name.lower(): name for name in there}
        wanted = self._form.type_info.get_field_names()
        keys = wanted if self._form.is_case_sensitive else [name.lower() for name in wanted]
        missing = [name for name, key in zip(wanted, keys, strict=True) if key not in there]
        if missing:
            raise InputError(
                f"{self.split.path} has no column {', '.join(missing)}",
                detail=f"its columns: {', '.join(in_file)}",
            )
        return [there[key] for key in keys]

    @abstractmethod
    def schema_of(self, file: Any) -> pa.Schema:
        """All columns."""

    def absent(self, index: int, rows: int) -> pa.Array:
        """The column of that number, which was not read: by default nobody looks at it."""
        import pyarrow as pa

        return pa.nulls(rows)

    def make_batch(self, batch: pa.RecordBatch, names: list[str | None]) -> RecordBatch:
        """The batch that is given out, of columns as the file has them."""
        import pyarrow as pa

        there, arrays = set(batch.schema.names), []
        for index, (name, wanted) in enumerate(zip(names, self._types, strict=True)):
            if name not in there:
                arrays.append(self.absent(index, batch.num_rows))
                continue
            column = batch.column(name)
            is_fit = wanted is None or column.type == wanted
            arrays.append(column if is_fit else self._cast(column, index))
        columns = pa.RecordBatch.from_arrays(arrays, names=self._names)
        return RecordBatch.from_columns(columns, self._form.type_info)

    def _cast(self, array: pa.Array, index: int) -> pa.Array:
        """A column in the form that one of its declared type has."""
        import pyarrow as pa

        from flowyarn.records.arrow import cast_column

        try:
            return cast_column(array, self._types[index])
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            name, declared = self._names[index], self._form.type_info.get_field_types()[index]
            raise InputError(
                f"the column {name} of {self.split.path} does not hold values of type {declared}",
                detail=str(error),
                hint="declare the column as the file has it",
            ) from error

    def close(self) -> None:
        if self._blocks is not None:
            self._blocks.close()  # type: ignore[attr-defined]
        if self._source is not None:
            self._source.close()


def column_type(type_info: TypeInformation) -> pa.DataType | None:
    """What a column of that type is in a batch that was read; None: whatever it is in the file."""
    import pyarrow as pa

    from flowyarn.records.arrow import arrow_type

    if isinstance(type_info, BasicTypeInfo):
        if type_info._basic_type is BasicType.BIG_DEC:
            return None
        if type_info._basic_type is BasicType.INSTANT:
            return pa.timestamp("us", tz="UTC")
    return arrow_type(type_info)


# --------------------------------------------------------------------------------------- writing


class ColumnFileWriterFactory(RowDataBulkWriterFactory):
    """Base of factories of columnar files.

    Attributes:
        decimals: precision and scale of the columns for which they were declared.
    """

    def __init__(self, row_type: RowType | RowTypeInfo) -> None:
        super().__init__(type_info_of(row_type))
        self.decimals: dict[str, tuple[int, int]] = {}
        for field in getattr(row_type, "fields", ()):
            if field.data_type.name == "DECIMAL":
                self.decimals[field.name] = field.data_type.parameters

    @abstractmethod
    def create(self, stream: BinaryIO, type_info: Any) -> ColumnFileWriter:
        """A writer to that stream."""

    @abstractmethod
    def read(self, file: BinaryIO) -> Iterable[pa.RecordBatch]:
        """What such a writer has written."""

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Write the rows of all files into one, whose groups are of the usual size."""
        writer = self.create(stream, None)
        for file in files:
            for batch in self.read(file):
                writer.write_batch(batch)
        writer.finish()


class ColumnFileWriter(BulkWriter):
    """Base of writers of columnar files: gathers batches until they are worth a row group."""

    def __init__(
        self, stream: BinaryIO, type_info: RowTypeInfo, decimals: dict[str, tuple[int, int]]
    ) -> None:
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        fields = zip(arrow_schema(type_info), type_info.get_field_types(), strict=True)
        self.schema = pa.schema(
            [pa.field(field.name, _file_type(field, one, decimals)) for field, one in fields]
        )
        self.file = self.open_file(stream, self.schema)
        self.waiting: list[pa.RecordBatch] = []
        self.written = False
        self._rows = 0

    @abstractmethod
    def open_file(self, stream: BinaryIO, schema: pa.Schema) -> Any:
        """The library's writer; it has a `close`."""

    @abstractmethod
    def write_table(self, table: pa.Table) -> None:
        """Write a row group."""

    def write_batch(self, batch: pa.RecordBatch) -> None:
        """Write records, now or with those that follow."""
        import pyarrow as pa

        pairs = zip(batch.columns, self.schema, strict=True)
        arrays = [stored_column(array, field) for array, field in pairs]
        self.waiting.append(pa.RecordBatch.from_arrays(arrays, schema=self.schema))
        self._rows += batch.num_rows
        if self._rows >= ROW_GROUP_ROWS:
            self._write()

    def _write(self) -> None:
        import pyarrow as pa

        if self.waiting:
            self.write_table(pa.Table.from_batches(self.waiting))
            self.waiting, self._rows, self.written = [], 0, True

    def finish(self) -> None:
        self._write()
        self.file.close()


def _file_type(
    field: Any, type_info: TypeInformation, decimals: dict[str, tuple[int, int]]
) -> pa.DataType:
    """The Arrow type of a column in a file: points in time and decimals have types of their own."""
    import pyarrow as pa

    if isinstance(type_info, BasicTypeInfo):
        if type_info._basic_type is BasicType.INSTANT:
            return pa.timestamp("us", tz="UTC")
        if field.name in decimals:
            return pa.decimal128(*decimals[field.name])
    return field.type


def stored_column(array: pa.Array, field: pa.Field) -> pa.Array:
    """A column of records as a file's field has it.

    Raises:
        TypeMismatchError: a value does not fit.
    """
    import pyarrow as pa

    try:
        return _for_file(array, field.type)
    except pa.ArrowInvalid as error:
        raise TypeMismatchError(
            f"{short(_first_unfit(array, field.type))} in {field.name} does not fit into a "
            f"column of type {field.type}",
            detail=str(error),
        ) from error


def _for_file(array: pa.Array, wanted: pa.DataType) -> pa.Array:
    import pyarrow as pa
    import pyarrow.compute as pc

    if array.type == wanted:
        return array
    if pa.types.is_struct(array.type) and pa.types.is_timestamp(wanted):
        seconds = pc.multiply(pc.struct_field(array, 0), 1_000_000)
        nanos = pc.divide(pc.struct_field(array, 1).cast(pa.int64()), 1_000)
        return pc.add(seconds, nanos).cast(wanted)
    if pa.types.is_decimal(wanted):
        wide = array.cast(pa.decimal256(76, max(wanted.scale, 18) + 18))
        rounded = pc.round(wide, wanted.scale, round_mode="half_towards_infinity")
        return rounded.cast(pa.decimal256(76, wanted.scale)).cast(wanted)
    return array.cast(wanted)


def _first_unfit(array: pa.Array, wanted: pa.DataType) -> Any:
    """The first value that a file's column has no room for."""
    import pyarrow as pa

    for index in range(len(array)):
        try:
            _for_file(array.slice(index, 1), wanted)
        except pa.ArrowInvalid:
            return array[index].as_py()
    return None
