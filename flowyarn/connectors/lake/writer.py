"""Writes the files of lake tables: one at a time for each partition, closed at each checkpoint."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.connectors.files.partitions import distinct_rows
from flowyarn.connectors.files.sink import CountedFile
from flowyarn.connectors.lake.files import DataFile, attempt_directory, file_name
from flowyarn.errors import ConfigurationError, TypeMismatchError
from flowyarn.formats.column_files import ROW_GROUP_ROWS, stored_column
from flowyarn.io import filesystems as fs
from flowyarn.io.base import SinkWriter, SinkWriterContext
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa

#: The size at which a file is completed, bytes. (Iceberg's default is 512 MiB, which readers split;
#: Delta's writers aim at 128 MiB.)
TARGET_BYTES: Final = 128 << 20
#: How often a writer tries to add columns to a table. All subtasks try at once.
NEW_COLUMNS_TRIES: Final = 10


class Layout(ABC):
    """What a table wants of its files.

    Attributes:
        name: of the table, for errors.
        directory: where sinks have their directories.
        schema: the columns of the table's rows.
        stored: those that are in files, as Parquet is to have them.
        partition_keys: those from which `partition_columns` are made.
        adds_columns: the option by which a sink adds columns to the table, for errors.
        layout_id: see `DataFile`.
        codec: how files are compressed, as pyarrow calls it.
        target_bytes: how large files become, about.
    """

    name: str
    directory: str
    schema: pa.Schema
    stored: pa.Schema
    partition_keys: Sequence[str]
    adds_columns: str
    layout_id: int = 0
    codec: str = "zstd"
    target_bytes: int = TARGET_BYTES

    def column_id(self, name: str) -> int:
        """The number by which the table knows a column."""
        return int(self.schema.get_field_index(name))

    @abstractmethod
    def partition_columns(self, rows: pa.RecordBatch) -> Sequence[pa.Array]:
        """The values by which rows are divided: those of a file's rows are the same."""

    @abstractmethod
    def statistics(self, metadata: Any) -> dict[str, Any]:
        """What is to be said of a file with this Parquet footer."""


class _OpenFile:
    """A Parquet file that is being written. Rows are gathered until they are worth a row group."""

    def __init__(self, path: str, schema: pa.Schema, codec: str) -> None:
        from pyarrow import parquet

        self.path = path
        self._file = CountedFile(fs.create(path))
        self._writer = parquet.ParquetWriter(
            self._file, schema, compression=codec, store_schema=False
        )
        self._waiting: list[pa.RecordBatch] = []
        self._rows = 0

    @property
    def size(self) -> int:
        """What was written so far, in bytes."""
        return self._file.length

    def write(self, rows: pa.RecordBatch) -> None:
        self._waiting.append(rows)
        self._rows += rows.num_rows
        if self._rows >= ROW_GROUP_ROWS:
            self._write()

    def _write(self) -> None:
        import pyarrow as pa

        if self._waiting:
            with fs.writing(self.path):
                self._writer.write_table(pa.Table.from_batches(self._waiting), ROW_GROUP_ROWS)
            self._waiting, self._rows = [], 0

    def finish(self, durable: bool) -> Any:
        """Close the file.

        Args:
            durable: it has to outlive a power failure.

        Returns:
            Its footer.
        """
        self._write()
        with fs.writing(self.path):
            self._writer.close()
            if durable:
                fs.sync(self._file.inner)
            self._file.close()
        return self._writer.writer.metadata

    def discard(self) -> None:
        """Nobody will ask for it."""
        self._file.give_up()
        fs.remove(self.path)


class _Kind(NamedTuple):
    """What the rows of a file have in common: see `DataFile`."""

    partition: tuple[Any, ...]
    keys: tuple[int, ...]


class LakeWriter(SinkWriter):
    """Writes the records of one subtask.

    Raises:
        ConfigurationError: the stream never ends and has no checkpoints, so that nothing would be
            committed; or the table has other columns.
    """

    def __init__(self, layout: Layout, context: SinkWriterContext) -> None:
        if context.at_once:
            raise ConfigurationError(
                f"{layout.name} gets new rows at checkpoints, and this stream without end has none",
                hint="call env.enable_checkpointing(60_000), or SET "
                "'execution.checkpointing.interval' = '1 min'",
            )
        self._layout = layout
        self._context = context
        self._type = named_rows(context.input_type, layout.name)
        self._directory = attempt_directory(layout.directory, context)
        #: The last checkpoint before the current records. (The context has 0 until the next one
        #: comes.)
        self._after = context.restored_checkpoint_id or 0
        self._count = 0
        self._open: dict[_Kind, _OpenFile] = {}
        self._closed: list[tuple[_Kind, _OpenFile, Any]] = []
        check_columns(layout, self._type.get_field_names())

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        if len(batch):
            self.write_rows(self.as_declared(batch), self._layout.stored)

    def write_rows(
        self, rows: pa.RecordBatch, stored: pa.Schema, keys: tuple[int, ...] = ()
    ) -> None:
        """Write rows of the table, which `as_declared` gave.

        Args:
            rows: some.
            stored: the columns that are in files.
            keys: see `DataFile`.
        """
        for partition, part in self._divided(rows, stored):
            kind = _Kind(partition, keys)
            file = self._open.get(kind)
            if file is None:
                path = fs.join(self._directory, file_name(self._after, self._count))
                self._count += 1
                file = self._open[kind] = _OpenFile(path, stored, self._layout.codec)
            file.write(part)
            if file.size >= self._layout.target_bytes:
                self._finish(kind)

    def as_declared(self, batch: RecordBatch, gone: np.ndarray | None = None) -> pa.RecordBatch:
        """Records as rows of the table.

        Args:
            batch: the records.
            gone: of which no more than a key is known.

        Raises:
            TypeMismatchError: a value does not fit, or lacks.
        """
        import pyarrow as pa
        import pyarrow.compute as pc

        if not batch.has_columns or batch.type_info != self._type:
            batch = RecordBatch.from_rows(batch.rows(), type_info=self._type)
        records = batch.columns()
        names, arrays = self._type.get_field_names(), []
        for field in self._layout.schema:
            if field.name in names:
                array = stored_column(records.column(names.index(field.name)), field)
            else:
                array = pa.nulls(len(records), field.type)
            missing = not field.nullable and array.null_count and array.is_null()
            if missing and gone is not None:
                missing = pc.and_not(missing, pa.array(gone))
            if missing and missing.true_count:
                place = missing.index(True).as_py()
                row = ", ".join(
                    [f"{name}={records.column(i)[place]}" for i, name in enumerate(names)]
                )
                raise TypeMismatchError(
                    f"a row has no value for {field.name}, which {self._layout.name} needs",
                    detail=f"the row: {row}",
                )
            arrays.append(array)
        return pa.RecordBatch.from_arrays(arrays, schema=self._layout.schema)

    def _divided(
        self, rows: pa.RecordBatch, schema: pa.Schema
    ) -> Iterator[tuple[tuple[Any, ...], pa.RecordBatch]]:
        """The rows of each partition, in order."""
        import numpy as np
        import pyarrow as pa

        columns = self._layout.partition_columns(rows)
        stored = pa.RecordBatch.from_arrays(rows.select(schema.names).columns, schema=schema)
        if not columns:
            yield (), stored
            return
        firsts, numbers = distinct_rows(columns)
        for number, first in enumerate(firsts):
            partition = tuple([column[int(first)].as_py() for column in columns])
            is_all = len(firsts) == 1
            yield partition, stored if is_all else stored.take(np.flatnonzero(numbers == number))

    def _finish(self, kind: _Kind) -> None:
        file = self._open.pop(kind)
        self._closed.append((kind, file, file.finish(self._context.checkpointed)))

    def flush(self, end_of_input: bool) -> None:
        for kind in list(self._open):
            self._finish(kind)

    def _checkpoint_id(self) -> int:
        """The checkpoint to which files belong that are finished now."""
        # Without checkpoints the context keeps the number of the last savepoint, or 0, so this one
        # counts itself.
        return max(self._context.checkpoint_id, self._after + 1)

    def prepare_commit(self) -> list[Any]:
        closed, self._closed = self._closed, []
        return [
            DataFile(
                self._context.sink_id,
                self._checkpoint_id(),
                file.path,
                file.size,
                kind.partition,
                self._layout.statistics(metadata),
                self._layout.layout_id,
                kind.keys,
            )
            for kind, file, metadata in closed
        ]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        self._after = checkpoint_id
        return []

    def close(self) -> None:
        for file in [*self._open.values(), *[file for _, file, _ in self._closed]]:
            file.discard()
        self._open, self._closed = {}, []


def named_rows(type_info: TypeInformation | None, table: str) -> RowTypeInfo:
    """The type of a stream that is written to a table.

    Raises:
        ConfigurationError: it is not known to have Rows.
    """
    if not isinstance(type_info, RowTypeInfo):
        raise ConfigurationError(
            f"{table} takes Rows with named fields, and the stream's type is {type_info}",
            hint="say it in the step before: output_type=Types.ROW_NAMED([...], [...])",
        )
    return type_info


def check_columns(layout: Layout, names: Sequence[str]) -> None:
    """See whether a table has the columns that records have.

    Raises:
        ConfigurationError: it lacks one, or needs one that they lack.
    """
    there = layout.schema.names
    unknown = [name for name in names if name not in there]
    missing = [one.name for one in layout.schema if not one.nullable and one.name not in names]
    if unknown or missing:
        raise ConfigurationError(
            f"{layout.name} has no column {unknown[0]!r}"
            if unknown
            else f"{layout.name} needs the column {missing[0]!r}",
            detail=f"the table's columns: {', '.join(there)}\nthe records': {', '.join(names)}",
            hint=f"{layout.adds_columns} adds it" if unknown else None,
        )
