"""Access to a single state of a savepoint, as Arrow data or as rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import StateError
from flowyarn.state.databases import Chunk, chunks_in, serialized_runs
from flowyarn_engine.checkpoint.metadata_pb2 import OperatorMetadata, StateSection
from flowyarn_engine.checkpoint.pieces import pieces_of
from flowyarn_engine.checkpoint.stored_database import StoredDatabase
from flowyarn_engine.operators.sources.operator import SPLITS_STATE
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.pickled_records import Fields, records_in
from flowyarn_engine.state.snapshot import DATABASE, StateInfo
from flowyarn_engine.state.types import SHAPE_SEPARATOR

if TYPE_CHECKING:
    import pyarrow as pa

#: The target number of rows per batch. A batch can be larger, because the chunks in which state is
#: stored are not split.
BATCH_ROWS: Final = 16_384
_BATCH_BYTES: Final = 4 << 20
#: A list or map that is stored in parts is split into several rows of about this serialized size.
_ROW_BYTES: Final = 4 << 20

#: Column name -> values.
Columns = dict[str, list[Any]]


class SavepointState:
    """A single state of a savepoint, exposed as a table that is read in batches.

    Get instances from `SavepointReader.state` or `SavepointReader.states`. The table has one row
    per key, or per key and window for window state. For timers and non-keyed list state, it has one
    row per timer or item. A list or map of more than 4 MiB from the RocksDB state backend or from
    `SavepointWriter` is split into consecutive rows with the same key. The table can be passed to
    anything that accepts an Arrow stream, such as `pyarrow.table(state)`, `polars.DataFrame(state)`
    or `SavepointWriter.with_state`.

    Args:
        directory: The savepoint directory.
        operator: The metadata of the operator that owns the state.
        state: The metadata of the state.
        sections: The sections of the savepoint that contain the state. A section can be a RocksDB
            database that also contains other states.

    Attributes:
        operator: The operator's uid, or its name if it has no uid.
        operator_id: The operator ID.
        name: The state name.
        kind: The distribution across subtasks: "keyed", "list", "union" or "broadcast".
        column_names: The column names. See `schema`.
    """

    def __init__(
        self,
        directory: str,
        operator: OperatorMetadata,
        state: StateInfo,
        sections: list[StateSection],
    ) -> None:
        self.operator = operator.uid or operator.name
        self.operator_id = operator.id
        self.name = state.name
        self.kind = state.distribution
        self.column_names = _column_names(state)
        self._state = state
        self._entries: int | None = None
        if all(section.content != DATABASE for section in sections):
            self._entries = sum(section.entries for section in sections)
        self._directory = directory
        self._sections = sections
        self._operator = operator
        self._column_types: Any = None

    def __str__(self) -> str:
        return f"{self.name} ({self.kind}) of {self.operator}"

    @property
    def entries(self) -> int:
        """The number of keys, timers or items.

        RocksDB's files do not store this number. For a native savepoint or an incremental
        checkpoint, the first access therefore reads the state, unless it has already been read.
        """
        if self._entries is None:
            return sum(chunk.entries for chunk in self._chunks())
        return self._entries

    @property
    def schema(self) -> pa.Schema:
        """The column names and types. The first access reads the entire state to infer them.

        Keyed state has the columns `key` and `value`, with `window` between them for window state.
        Broadcast state has `key` and `value`. List and union state have only `value`. Timers have
        `timestamp` (in milliseconds), `key` and `window`.
        """
        import pyarrow as pa

        return pa.schema([(name, arrow_type) for name, (arrow_type, _) in self._types().items()])

    def to_batches(self) -> Iterator[pa.RecordBatch]:
        """Read the state as Arrow record batches.

        Use this method for state that does not fit in memory.

        Yields:
            Record batches that match `schema`.

        Raises:
            FlowyarnError: If a file cannot be read or is corrupt, or a value cannot be converted to
                Arrow.
        """
        import pyarrow as pa

        from flowyarn.state.columns import to_array

        types, schema = self._types(), self.schema
        for columns in self.columns():
            try:
                arrays = [
                    to_array(columns[name], *conversion) for name, conversion in types.items()
                ]
            except (pa.ArrowException, TypeError, ValueError, OverflowError) as error:
                raise StateError(
                    f"{self} contains values that cannot be converted to Arrow",
                    detail=str(error),
                    hint="read the state as JSON with `rows()`, or with `flow savepoint inspect` "
                    "without -o",
                ) from error
            yield pa.RecordBatch.from_arrays(arrays, schema=schema)

    def to_table(self) -> pa.Table:
        """Return the entire state as an in-memory Arrow table."""
        import pyarrow as pa

        return pa.Table.from_batches(self.to_batches(), self.schema)

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        import pyarrow as pa

        reader = pa.RecordBatchReader.from_batches(self.schema, self.to_batches())
        return reader.__arrow_c_stream__(requested_schema)

    def _types(self) -> Any:
        """Return the cached result of `Column.make` for each column."""
        from flowyarn.state.columns import Column

        if self._column_types is None:
            is_map = self._state.content == "map"
            inferred = {name: Column(maps=is_map and name == "value") for name in self.column_names}
            for columns in self.columns():
                with self._without_cycles():
                    for name, values in columns.items():
                        inferred[name].observe(values)
            self._column_types = {name: column.make() for name, column in inferred.items()}
        return self._column_types

    def rows(self) -> Iterator[dict[str, Any]]:
        """Read the state row by row as JSON-compatible values.

        Yields:
            A dict from column name to value for each row. Objects are converted to dicts of their
            fields.

        Raises:
            FlowyarnError: If a file cannot be read or is corrupt.
        """
        from flowyarn.state.columns import plain

        for columns in self.columns():
            for values in zip(*columns.values(), strict=True):
                with self._without_cycles():
                    row = dict(zip(columns, map(plain, values), strict=True))
                yield row

    @contextmanager
    def _without_cycles(self) -> Iterator[None]:
        try:
            yield
        except RecursionError as error:
            raise StateError(f"{self} contains objects with circular references") from error

    def write(self, path: str) -> None:
        """Export the state to a Parquet, CSV or JSON Lines file.

        Args:
            path: A path or URL that ends in .parquet, .csv, .json or .jsonl. An existing file is
                overwritten.

        Raises:
            FlowyarnError: If the extension is not supported or the file cannot be written.
        """
        from flowyarn.state.export import write

        write(self, path)

    def columns(self) -> Iterator[Columns]:
        """Read the state in batches of Python values.

        Yields:
            A dict from column name to a list of values for each batch. Objects are represented as
            `Record` instances.
        """
        names = self.column_names
        gathered: Columns = {name: [] for name in names}
        batch_bytes = row_bytes = 0
        for part, is_continued, part_bytes in self._decoded_parts():
            if is_continued and gathered["value"] and row_bytes < _ROW_BYTES:
                _extend(gathered["value"][-1], part[-1][0])
                part = tuple(values[1:] for values in part)
            if part[0]:
                row_bytes = 0
                if len(gathered[names[0]]) >= BATCH_ROWS or batch_bytes >= _BATCH_BYTES:
                    yield gathered
                    gathered, batch_bytes = {name: [] for name in names}, 0
            for name, values in zip(names, part, strict=True):
                gathered[name] += values
            batch_bytes += part_bytes
            row_bytes += part_bytes
        if gathered[names[0]]:
            yield gathered

    def _decoded_parts(self) -> Iterator[tuple[tuple[list[Any], ...], bool, int]]:
        """Yield columns, whether their first row continues a collection, and their stored size."""
        sql_state = None
        for chunk in self._chunks():
            shape = chunk.state.type.partition(SHAPE_SEPARATOR)[2]
            is_collection = chunk.state.content in ("list", "map")
            chunk_bytes = chunk.size  # counted with the first part
            for part in _parts(chunk):
                is_continued = is_collection and len(part[0]) > chunk.entries  # see `Piece.entries`
                runs: Iterable[tuple[list[Any], int]] = [(part[-1], 0)]
                if shape:
                    from flowyarn.state.sql_state import SqlState

                    sql_state = sql_state or SqlState(self._collection_entries)
                    runs = sql_state.decoded_runs(shape, part[-1])
                start = 0
                for values, loaded_bytes in runs:
                    end = start + len(values)
                    keys = (column[start:end] for column in part[:-1])
                    yield (*keys, values), is_continued, chunk_bytes + loaded_bytes
                    start, is_continued, chunk_bytes = end, False, 0

    def _chunks(self) -> Iterator[Chunk]:
        """Yield the chunks of all sections, with at most one open database. Count their entries."""
        entries = 0
        for is_database, sections in groupby(self._sections, lambda it: it.content == DATABASE):
            chunks: Iterator[Chunk]
            if is_database:
                databases = (StoredDatabase(self._directory, section) for section in sections)
                chunks = (chunk for it in databases for chunk in chunks_in(it, self.name))
            else:
                chunks = (
                    Chunk(piece.state, piece.entries, len(piece.data), records_in(piece.data))
                    for piece in pieces_of(self._directory, sections)
                )
            for chunk in chunks:
                entries += chunk.entries
                yield chunk
        if self._entries is None:
            self._entries = entries

    def _collection_entries(self) -> Iterator[bytes]:
        """Yield the serialized chunks of the large collections of a SQL operator."""
        for subtask in self._operator.subtasks:
            sections = [section for section in subtask.sections if section.name == "entries"]
            for piece in pieces_of(self._directory, sections):
                yield piece.data
            for section in subtask.sections:
                if section.content == DATABASE:
                    yield from serialized_runs(StoredDatabase(self._directory, section), "entries")


def _extend(collection: Any, continuation: Any) -> None:
    if isinstance(collection, dict):
        collection.update(continuation)
    else:
        collection.extend(continuation)


def _column_names(state: StateInfo) -> tuple[str, ...]:
    if state.distribution == "broadcast":
        return "key", "value"
    if state.distribution != "keyed":
        return ("value",)
    if state.content == TIMERS:
        return "timestamp", "key", "window"
    if state.by_namespace or state.namespace is not None:
        return "key", "window", "value"
    return "key", "value"


def _parts(chunk: Chunk) -> Iterator[tuple[list[Any], ...]]:
    """Yield the entries of a chunk of state as tuples of columns."""
    state = chunk.state
    for read in chunk.contents:
        if state.distribution in ("list", "union"):
            yield (list(map(_split, read)) if state.name == SPLITS_STATE else read,)
        elif state.content == TIMERS:
            for timer in read:
                yield tuple([field] for field in timer)
        else:
            keys, values = read
            if state.with_ttl:
                values = [_without_timestamps(state, value) for value in values]
            if state.by_namespace:
                yield [key for key, _ in keys], [window for _, window in keys], values
            elif state.namespace is not None:
                # SQL identifies a window or a slice by its end.
                bound = "end" if state.type.startswith('"packed rows') else "start"
                yield keys, [Fields({bound: state.namespace})] * len(keys), values
            else:
                yield keys, values


def _split(data: Any) -> Any:
    """Decode a source split if it is pickled, as most are. Otherwise return the raw bytes."""
    try:
        [[split]] = records_in(data)
    except (StateError, TypeError, ValueError):
        return data
    return split


def _without_timestamps(state: StateInfo, value: Any) -> Any:
    """Remove the TTL last-access timestamps from a value."""
    if state.content == "list":
        return [item for item, _ in value]
    if state.content == "map":
        return {key: item for key, (item, _) in value.items()}
    return value[0]
