"""One state of a savepoint: as Arrow, or row by row."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import StateError
from flowyarn.state.pieces import check_readable, pieces_of
from flowyarn_engine.checkpoint.metadata_pb2 import (
    BROADCAST,
    KEYED,
    OperatorMetadata,
    StateSection,
)
from flowyarn_engine.checkpoint.sections import from_message
from flowyarn_engine.operators.sources.operator import SPLITS_STATE
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.pickled_records import Fields, records_in
from flowyarn_engine.state.snapshot import Piece, StateInfo

if TYPE_CHECKING:
    import pyarrow as pa

#: A batch of state is complete with the piece that reaches this number of rows.
BATCH_ROWS: Final = 65_536
_BATCH_BYTES: Final = 16 << 20

#: Name of a column -> its values.
Columns = dict[str, list[Any]]


class SavepointState:
    """One state of a savepoint: a table, read a part at a time.

    It has a row for each key, or each item of a list that belongs to no key. What takes Arrow takes
    it as it is: `pyarrow.table(state)`, `polars.DataFrame(state)`, `SavepointWriter.with_state`.

    Attributes:
        operator: the uid of its operator; its name, if it has none.
        operator_id: its id.
        name: the state's.
        kind: how it belongs to subtasks: "keyed", "list", "union" or "broadcast".
        entries: how many rows there are.
        column_names: what its columns are called, see `schema`.
    """

    def __init__(
        self, directory: str, operator: OperatorMetadata, sections: list[StateSection]
    ) -> None:
        self.operator = operator.uid or operator.name
        self.operator_id = operator.id
        self.name = sections[0].name
        self.kind = from_message(sections[0], operator.id).state.distribution
        self.entries = sum(section.entries for section in sections)
        self.column_names = _column_names(sections[0])
        self._directory = directory
        self._sections = sections
        self._made: Any = None

    def __str__(self) -> str:
        return f"{self.name} ({self.kind}) of {self.operator}"

    def check(self) -> None:
        """See that it can be read.

        Raises:
            StateError: it is of a checkpoint that has a state backend's own files.
        """
        check_readable(self._directory, self._sections)

    @property
    def schema(self) -> pa.Schema:
        """Names and types of the columns; to know them all of the state is read once.

        Keyed state has the columns `key` and `value`, and `window` between them if it belongs to
        windows too. Broadcast state has `key` and `value`, lists have `value`. Timers have
        `timestamp` (ms), `key` and `window`.
        """
        import pyarrow as pa

        return pa.schema([(name, arrow_type) for name, (arrow_type, _) in self._types().items()])

    def to_batches(self) -> Iterator[pa.RecordBatch]:
        """The state as Arrow, a part at a time: it may be larger than memory.

        Raises:
            FlowyarnError: a file cannot be read, or is damaged.
        """
        import pyarrow as pa

        from flowyarn.state.columns import to_array

        types, schema = self._types(), self.schema
        for columns in self.columns():
            try:
                arrays = [to_array(columns[name], *made) for name, made in types.items()]
            except (pa.ArrowException, TypeError, ValueError, OverflowError) as error:
                raise StateError(
                    f"{self} has values that Arrow does not take",
                    detail=str(error),
                    hint="read it as JSON: `rows()`, or `flow savepoint inspect` without -o",
                ) from error
            yield pa.RecordBatch.from_arrays(arrays, schema=schema)

    def to_table(self) -> pa.Table:
        """All of the state as a table."""
        import pyarrow as pa

        return pa.Table.from_batches(self.to_batches(), self.schema)

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        import pyarrow as pa

        reader = pa.RecordBatchReader.from_batches(self.schema, self.to_batches())
        return reader.__arrow_c_stream__(requested_schema)

    def _types(self) -> Any:
        """Of each column, what `Column.make` says."""
        from flowyarn.state.columns import Column

        if self._made is None:
            is_map = self._sections[0].content == "map"
            looked = {name: Column(maps=is_map and name == "value") for name in self.column_names}
            for columns in self.columns():
                with self._without_cycles():
                    for name, values in columns.items():
                        looked[name].look(values)
            self._made = {name: column.make() for name, column in looked.items()}
        return self._made

    def rows(self) -> Iterator[dict[str, Any]]:
        """The state row by row, as JSON has it: objects are dicts of their fields.

        Raises:
            FlowyarnError: a file cannot be read, or is damaged.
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
            raise StateError(f"{self} has objects that hold themselves") from error

    def write(self, path: str) -> None:
        """Write the state into a file: Parquet, CSV, or JSON with an object a line.

        Args:
            path: a path or URL that ends in .parquet, .csv, .json or .jsonl; what is there goes.

        Raises:
            FlowyarnError: its ending is another one, or it cannot be written.
        """
        from flowyarn.state.export import write

        write(self, path)

    def columns(self) -> Iterator[Columns]:
        """The state as Python values, a part at a time. Objects are `Record`s."""
        self.check()
        names = self.column_names
        gathered: Columns = {name: [] for name in names}
        size = 0
        for piece in pieces_of(self._directory, self._sections):
            for part in _parts(piece):
                for name, values in zip(names, part, strict=True):
                    gathered[name] += values
            size += len(piece.data)
            if len(gathered[names[0]]) >= BATCH_ROWS or size >= _BATCH_BYTES:
                yield gathered
                gathered, size = {name: [] for name in names}, 0
        if gathered[names[0]]:
            yield gathered


def _column_names(section: StateSection) -> tuple[str, ...]:
    if section.distribution == BROADCAST:
        return "key", "value"
    if section.distribution != KEYED:
        return ("value",)
    if section.content == TIMERS:
        return "timestamp", "key", "window"
    if section.by_namespace or section.HasField("namespace"):
        return "key", "window", "value"
    return "key", "value"


def _parts(piece: Piece) -> Iterator[tuple[list[Any], ...]]:
    """The columns that a piece's entries are of."""
    state = piece.state
    for read in records_in(piece.data):
        if state.distribution in ("list", "union"):
            yield (list(map(_split, read)) if state.name == SPLITS_STATE else read,)
        elif state.content == TIMERS:
            for timer in read:
                yield tuple([one] for one in timer)
        else:
            keys, values = read
            if state.with_ttl:
                values = [_without_stamps(state, value) for value in values]
            if state.by_namespace:
                yield [key for key, _ in keys], [window for _, window in keys], values
            elif state.namespace is not None:
                yield keys, [Fields(start=state.namespace)] * len(keys), values
            else:
                yield keys, values


def _split(data: Any) -> Any:
    """A source's split, of which its operator knows only bytes; most sources pickle them."""
    try:
        [[split]] = records_in(data)
    except (StateError, TypeError, ValueError):
        return data
    return split


def _without_stamps(state: StateInfo, value: Any) -> Any:
    """A value without the time of its last access."""
    if state.content == "list":
        return [one for one, _ in value]
    if state.content == "map":
        return {key: one for key, (one, _) in value.items()}
    return value[0]
