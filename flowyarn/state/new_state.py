"""Tables as pieces of state: what a snapshot would have of a job that had put the rows in."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.errors import StateError, TypeMismatchError
from flowyarn.records.conversion import converter
from flowyarn_engine.keys.groups import KeyGrouper, key_group_range
from flowyarn_engine.keys.validation import PLAIN_KEYS, usable
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.snapshot import Distribution, Piece, StateInfo
from flowyarn_engine.state.table import PIECE_ENTRIES

if TYPE_CHECKING:
    import pyarrow as pa

#: The number of rows that are in memory as Python values at a time.
_ROWS_MAX: Final = 65_536

#: Keyed state is written in at most this many ranges of key groups. A restored task skips the
#: ranges of other tasks.
_RANGES_MAX: Final = 16

#: Converts a value of a column.
Make = Callable[[Any], Any]


@dataclass(frozen=True)
class Place:
    """Which columns hold the keys, or the values, and what these are to become.

    Attributes:
        columns: one, or several that make up a tuple or Row.
        type_info: what the values have to be; None: any.
        make: makes them; gets dicts of structs, and of several columns.
    """

    columns: Sequence[str]
    type_info: TypeInformation | None = None
    make: Make | None = None


@dataclass(frozen=True)
class NewState:
    """State that is yet to be written.

    Attributes:
        name: the state's.
        distribution: how it belongs to subtasks.
        content: what its entries are, see `StateInfo`.
        table: whatever has an Arrow stream.
        value: where its values are, or of timers their times.
        key: where its keys are; None: it has none.
        type: what it is declared as, see `StateInfo`.
    """

    name: str
    distribution: Distribution
    content: str
    table: Any
    value: Place
    key: Place | None = None
    type: str = ""

    def open(self) -> pa.RecordBatchReader:
        """The table, whose columns are there.

        Raises:
            StateError: it is none, or lacks a column.
        """
        import pyarrow as pa

        if not hasattr(self.table, "__arrow_c_stream__"):
            raise StateError(
                f"state {self.name!r} cannot be made of a {type(self.table).__name__}",
                hint="give it a pyarrow.Table or RecordBatchReader, or a DataFrame",
            )
        reader = pa.RecordBatchReader.from_stream(self.table)
        names = reader.schema.names
        wanted = [*(self.key.columns if self.key else ()), *self.value.columns]
        missing = [one for one in wanted if one not in names]
        if missing:
            raise StateError(
                f"the table of state {self.name!r} has no column {missing[0]!r}",
                detail=f"it has {', '.join(names)}",
                hint='say which columns it is: key="user", value="count"',
            )
        if "window" in names and not pa.types.is_null(reader.schema.field("window").type):
            raise StateError(
                f"state {self.name!r} belongs to windows, and cannot be written",
                hint="drop the column `window` if it is another one",
            )
        return reader

    def pieces(self, reader: pa.RecordBatchReader, max_parallelism: int) -> Iterator[Piece]:
        """The state in pieces.

        Raises:
            TypeMismatchError: a value is not of its type, or cannot be a key.
        """
        for batch in reader:
            for start in range(0, batch.num_rows, _ROWS_MAX):
                part = batch.slice(start, _ROWS_MAX)
                values = self._values(part, self.value)
                if self.key is None:
                    info = StateInfo(self.name, self.distribution, "items", type=self.type)
                    yield from self._written(info, values)
                    continue
                keys = self._values(part, self.key, is_key=True)
                if self.distribution == "broadcast":
                    info = StateInfo(self.name, "broadcast", type=self.type)
                    yield from self._written(info, dict(zip(keys, values, strict=True)).items())
                else:
                    yield from self._by_key_group(keys, values, max_parallelism)

    def _by_key_group(
        self, keys: list[Any], values: list[Any], max_parallelism: int
    ) -> Iterator[Piece]:
        count = min(_RANGES_MAX, max_parallelism)
        ranges: list[Any] = [{} for _ in range(count)]
        grouped = KeyGrouper(max_parallelism, count).subtasks(keys)
        if self.content == TIMERS:
            ranges = [[] for _ in range(count)]
            for key, time, index in zip(keys, values, grouped, strict=True):
                ranges[index].append((time, key, None))
        else:
            # Empty lists and maps count as no state, and are left out.
            is_collection = self.content in ("list", "map")
            for key, value, index in zip(keys, values, grouped, strict=True):
                if value is None or (is_collection and not value):
                    continue
                ranges[index][key] = value
        for index, entries in enumerate(ranges):
            groups = key_group_range(index, max_parallelism, count)
            info = StateInfo(
                self.name,
                content=self.content,
                key_groups=(groups[0], groups[-1]),
                type=self.type,
            )
            yield from self._written(info, entries if self.content == TIMERS else entries.items())

    def _written(self, info: StateInfo, entries: Any) -> Iterator[Piece]:
        rest = iter(entries)
        while some := list(islice(rest, PIECE_ENTRIES)):
            pairs = info.distribution == "broadcast" or info.content not in (TIMERS, "items")
            data = tuple(map(list, zip(*some, strict=True))) if pairs else some
            yield Piece(info, len(some), pickling.dumps(data, f"state {self.name!r}"))

    def _values(self, batch: pa.RecordBatch, place: Place, *, is_key: bool = False) -> list[Any]:
        """The keys or values of a batch."""
        convert = None if place.type_info is None else converter(place.type_info)
        as_dicts = place.make is not None or (convert is None and not is_key)
        values = _read(batch.select(place.columns), as_dicts=as_dicts)
        if is_key and not as_dicts and len(place.columns) > 1:
            values = list(map(tuple, values))
        if place.make is not None:
            values = [None if value is None else place.make(value) for value in values]
        try:
            if convert is not None:
                values = convert(values)
            is_usable = not is_key or PLAIN_KEYS.issuperset(map(type, values))
            return values if is_usable else list(map(_key, values))
        except TypeMismatchError as error:
            what = "a key of state" if is_key else "state"
            error.message = f"{what} {self.name!r}: {error.message}"
            error.hint = "cast the column, or declare the type that it has"
            raise


def _read(columns: pa.RecordBatch, *, as_dicts: bool) -> list[Any]:
    """The values of a column, or a Row for each row of several; Rows can be had as dicts."""
    import pyarrow as pa

    from flowyarn.common.typeinfo import Types
    from flowyarn.records.arrow import rows_from_columns
    from flowyarn_engine.operators.arrow_types import type_of

    arrays = [
        # Pandas has timestamps in nanoseconds, savepoints have microseconds.
        column.cast(pa.timestamp("us", column.type.tz), safe=False)
        if pa.types.is_timestamp(column.type)
        else column
        for column in columns.columns
    ]
    types = [type_of(array.type) for array in arrays]
    if len(arrays) == 1 and not pa.types.is_nested(arrays[0].type):
        return rows_from_columns(pa.RecordBatch.from_arrays(arrays, ["f0"]), types[0])
    names = columns.schema.names
    rows: list[Any] = rows_from_columns(
        pa.RecordBatch.from_arrays(arrays, names), Types.ROW_NAMED(names, types)
    )
    if as_dicts:
        rows = [row.as_dict(recursive=True) for row in rows]
    return rows if len(names) > 1 else [row[names[0]] for row in rows]


def _key(key: Any) -> Any:
    """A key as a job has it: of several fields it is a tuple, unless these have names."""
    if isinstance(key, Row) and key._fields == [f"f{index}" for index in range(len(key))]:
        key = tuple(key)
    return usable(key)
