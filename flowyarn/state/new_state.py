"""Conversion of Arrow tables to serialized state, in the format of a job's snapshot."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.errors import StateError, TypeMismatchError
from flowyarn.records.conversion import converter
from flowyarn_engine.keys.groups import KeyGrouper, key_group_range
from flowyarn_engine.keys.validation import PLAIN_KEYS, normalize_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.snapshot import Distribution, Piece, StateInfo
from flowyarn_engine.state.table import PIECE_ENTRIES

if TYPE_CHECKING:
    import pyarrow as pa

#: The maximum number of rows that are converted to Python values at a time.
_ROWS_MAX: Final = 65_536

#: Keyed state is written in at most this many ranges of key groups. A restored task skips the
#: ranges of other tasks.
_RANGES_MAX: Final = 16

#: The target size of a piece. A task loads a whole piece at once when it restores the state.
_PIECE_BYTES: Final = 256 << 10

#: Converts a value of a column.
Make = Callable[[Any], Any]


@dataclass(frozen=True)
class Place:
    """The columns that contain a state's keys or values, and their conversion.

    Attributes:
        columns: A single column, or several columns that form a tuple or Row.
        type_info: The required type of the values, or None to accept any type.
        make: Creates each value. Receives a dict for a struct or for several columns.
    """

    columns: Sequence[str]
    type_info: TypeInformation | None = None
    make: Make | None = None


@dataclass(frozen=True)
class NewState:
    """A state that has not been written yet.

    Attributes:
        name: The state name.
        distribution: The distribution of the state across subtasks.
        content: The kind of entries. See `StateInfo`.
        table: Any object that exports an Arrow stream.
        value: The value columns, or the timestamp column for timers.
        key: The key columns, or None if the state has no keys.
        type: The declared type. See `StateInfo`.
    """

    name: str
    distribution: Distribution
    content: str
    table: Any
    value: Place
    key: Place | None = None
    type: str = ""

    def open(self) -> pa.RecordBatchReader:
        """Open the table and check its columns.

        Raises:
            StateError: If the table does not export an Arrow stream, lacks a required column, or
                contains window state.
        """
        import pyarrow as pa

        if not hasattr(self.table, "__arrow_c_stream__"):
            raise StateError(
                f"cannot create state {self.name!r} from a {type(self.table).__name__}",
                hint="pass a pyarrow.Table, a RecordBatchReader or a DataFrame",
            )
        reader = pa.RecordBatchReader.from_stream(self.table)
        names = reader.schema.names
        required = [*(self.key.columns if self.key else ()), *self.value.columns]
        missing = [column for column in required if column not in names]
        if missing:
            raise StateError(
                f"the table of state {self.name!r} has no column {missing[0]!r}",
                detail=f"available columns: {', '.join(names)}",
                hint='specify the columns, for example key="user", value="count"',
            )
        if "window" in names and not pa.types.is_null(reader.schema.field("window").type):
            raise StateError(
                f"cannot write state {self.name!r}: window state is not supported",
                hint="if the `window` column is unrelated to window state, drop it",
            )
        return reader

    def pieces(self, reader: pa.RecordBatchReader, max_parallelism: int) -> Iterator[Piece]:
        """Yield the state as `Piece` objects, which are serialized chunks of its entries.

        Raises:
            TypeMismatchError: If a value does not match its type or cannot be used as a key.
        """
        for batch in reader:
            for start in range(0, batch.num_rows, _ROWS_MAX):
                part = batch.slice(start, _ROWS_MAX)
                values = self._values(part, self.value)
                if self.key is None:
                    info = StateInfo(self.name, self.distribution, "items", type=self.type)
                    yield from self._serialize(info, values)
                    continue
                keys = self._values(part, self.key, is_key=True)
                if self.distribution == "broadcast":
                    info = StateInfo(self.name, "broadcast", type=self.type)
                    yield from self._serialize(info, dict(zip(keys, values, strict=True)).items())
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
            # Skip empty lists and maps, which are equivalent to no state.
            is_collection = self.content in ("list", "map")
            for key, value, index in zip(keys, values, grouped, strict=True):
                if value is None or (is_collection and not value):
                    continue
                if not is_collection:
                    ranges[index][key] = value
                elif self.content == "list":
                    ranges[index].setdefault(key, []).extend(value)
                else:
                    ranges[index].setdefault(key, {}).update(value)
        for index, entries in enumerate(ranges):
            groups = key_group_range(index, max_parallelism, count)
            info = StateInfo(
                self.name,
                content=self.content,
                key_groups=(groups[0], groups[-1]),
                type=self.type,
            )
            yield from self._serialize(info, entries if self.content == TIMERS else entries.items())

    def _serialize(self, info: StateInfo, entries: Iterable[Any]) -> Iterator[Piece]:
        """Yield pieces of about `_PIECE_BYTES`. A list or map can continue in the next piece."""
        is_collection = info.content in ("list", "map")
        if is_collection:
            elements_of: Any = dict.items if info.content == "map" else iter
            entries = ((key, element) for key, value in entries for element in elements_of(value))
        elements = list(entries)
        start, count = 0, PIECE_ENTRIES
        while chunk := elements[start : start + count]:
            entry_count, content = _piece_content(info, chunk)
            data = pickling.dumps(content, f"state {self.name!r}")
            count = max(1, min(len(chunk) * _PIECE_BYTES // len(data), 2 * count, PIECE_ENTRIES))
            if len(data) <= 2 * _PIECE_BYTES or len(chunk) == 1:  # otherwise, retry with fewer
                is_continued = is_collection and start > 0 and elements[start - 1][0] is chunk[0][0]
                yield Piece(info, entry_count - is_continued, data)
                start += len(chunk)

    def _values(self, batch: pa.RecordBatch, place: Place, *, is_key: bool = False) -> list[Any]:
        """Return the keys or values of a batch as Python objects."""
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
            subject = "a key of state" if is_key else "state"
            error.message = f"{subject} {self.name!r}: {error.message}"
            error.hint = "cast the column, or declare its actual type"
            raise


def _piece_content(info: StateInfo, chunk: list[Any]) -> tuple[int, Any]:
    """Return the number of entries in a chunk, and the object that its piece stores.

    For list state and map state, the chunk has one pair of a key and an element per element.
    """
    if info.content in (TIMERS, "items"):
        return len(chunk), chunk
    if info.content in ("list", "map"):
        collect: Any = dict if info.content == "map" else list
        groups = groupby(chunk, itemgetter(0))
        chunk = [(key, collect(map(itemgetter(1), pairs))) for key, pairs in groups]
    return len(chunk), tuple(map(list, zip(*chunk, strict=True)))


def _read(columns: pa.RecordBatch, *, as_dicts: bool) -> list[Any]:
    """Return the values of a single column, or a Row (or dict) per row of several columns."""
    import pyarrow as pa

    from flowyarn.common.typeinfo import Types
    from flowyarn.records.arrow import rows_from_columns
    from flowyarn_engine.operators.arrow_types import type_of

    arrays = [
        # Pandas timestamps are in nanoseconds, but Python's `datetime` has only microseconds.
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
    """Normalize a key as a job would. A Row with the fields f0, f1, ... becomes a tuple."""
    if isinstance(key, Row) and key._fields == [f"f{index}" for index in range(len(key))]:
        key = tuple(key)
    return normalize_key(key)
