"""What a key has of a window: how records get into it, and what comes out.

Sessions, windows of a number of records and those of any trigger hold it as one value. Windows that
end for all keys at once hold it in tables, and add many records at a time, so that nothing but the
user's own function is called for each.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream.functions import AggregateFunction
from flowyarn.records.values import as_it_is
from flowyarn_engine.keys.validation import usable_of
from flowyarn_engine.operators.aggregates.results import AggregateResults
from flowyarn_engine.operators.functions.function_operator import reducer
from flowyarn_engine.state.table import StateTable
from flowyarn_engine.state.values import Keep, combining

Tables = Sequence[StateTable]


class Contents(ABC):
    """What keys have of the windows of an operator.

    Attributes:
        state: the kind of state that it is, as `StateTable.kind` has it.
        form: the same in words, as in the types of tables.
        tables: how many tables an aligned window has for it.
    """

    state: ClassVar[str]
    form: ClassVar[str]
    tables = 1

    @property
    def are_records(self) -> bool:
        """Whether a window holds its records, not one value."""
        return self.state == "list"

    @property
    def type_info(self) -> TypeInformation | None:
        """The type of what windows give; None where it is not known."""
        return None

    def learn(self, records: TypeInformation | None) -> None:  # noqa: B027
        """Take the type of a batch, where it has one."""

    @abstractmethod
    def first(self, row: Any) -> Any:
        """What a window holds after its first record."""

    @abstractmethod
    def add(self, row: Any, held: Any) -> Any:
        """What a window holds after another record, given what it held."""

    @abstractmethod
    def merge(self, a: Any, b: Any) -> Any:
        """What a window holds that was made of two, given what these held."""

    def result(self, key: Any, held: Any) -> Any:
        """What the window of a key gives, or its function gets."""
        return held

    def of_records(self, key: Any, records: list[Any]) -> list[Any]:
        """What a function gets of records that were kept for an evictor."""
        if not records:
            return []
        held = self.first(records[0])
        for row in records[1:]:
            held = self.add(row, held)
        return [self.result(key, held)]

    # --------------------------------------------------------------------------------- tables

    @abstractmethod
    def add_to(self, held: dict[Any, Any], keys: Sequence[Any], rows: Sequence[Any]) -> None:
        """Add records to what their keys have of a window."""

    def add_all(self, tables: Tables, keys: Sequence[Any], rows: Sequence[Any]) -> None:
        """Add records to the tables of a window."""
        self.add_to(tables[0].writable(keys), keys, rows)

    def results(self, tables: Tables, keys: Sequence[Any]) -> list[Any]:
        """What each key's window gives."""
        entries = tables[0].whole()
        return list(map(tables[0].get if entries is None else entries.get, keys))


class Records(Contents):
    """The records themselves."""

    state, form = "list", "records"

    def first(self, row: Any) -> list[Any]:
        return [row]

    def add(self, row: Any, held: list[Any]) -> list[Any]:
        held.append(row)
        return held

    def merge(self, a: list[Any], b: list[Any]) -> list[Any]:
        return a + b

    def of_records(self, key: Any, records: list[Any]) -> list[Any]:
        return records

    def add_to(self, held: dict[Any, Any], keys: Sequence[Any], rows: Sequence[Any]) -> None:
        for key, row in zip(keys, rows, strict=True):
            records = held.get(key)
            if records is None:
                held[key] = [row]
            else:
                records.append(row)


class Reduced(Contents):
    """One record, to which a function has reduced them.

    Args:
        function: the user's.
        keep: makes last what it gives.
    """

    state, form = "reducing", "reduced"

    def __init__(self, function: Callable[[Any, Any], Any], keep: Keep) -> None:
        self._reduce = combining(function, keep)

    def first(self, row: Any) -> Any:
        return row

    def add(self, row: Any, held: Any) -> Any:
        return self._reduce(held, row)

    def merge(self, a: Any, b: Any) -> Any:
        return self._reduce(a, b)

    def add_to(self, held: dict[Any, Any], keys: Sequence[Any], rows: Sequence[Any]) -> None:
        get, reduce = held.get, self._reduce
        for key, row in zip(keys, rows, strict=True):
            before = get(key)
            held[key] = row if before is None else reduce(before, row)

    def add_by(self, held: dict[Any, Any], key_of: Callable[[Any], Any], rows: list[Any]) -> None:
        """The same, computing keys on the way; only a key that is new is looked at closely."""
        get, reduce = held.get, self._reduce
        for row in rows:
            key = key_of(row)
            try:
                before = get(key)
            except TypeError:
                before = None  # the key is not hashable: a list, most likely
            if before is None:
                key = usable_of(key, row)
                before = get(key)
            held[key] = row if before is None else reduce(before, row)


class Accumulated(Contents):
    """An accumulator of the user's."""

    state, form = "aggregating", "accumulated"

    def __init__(self, function: AggregateFunction, keep: Keep) -> None:
        self._function = function
        self._keep = keep
        self._merge = combining(function.merge, keep)
        if keep is as_it_is:  # if values need no copies, the user's method is called directly
            self.add = function.add  # type: ignore[assignment, method-assign]

    def first(self, row: Any) -> Any:
        return self.add(row, self._keep(self._function.create_accumulator()))

    def add(self, row: Any, held: Any) -> Any:
        added = self._function.add(row, held)
        return added if added is held else self._keep(added)

    def merge(self, a: Any, b: Any) -> Any:
        return self._merge(a, b)

    def result(self, key: Any, held: Any) -> Any:
        return self._keep(self._function.get_result(held))

    def of_records(self, key: Any, records: list[Any]) -> list[Any]:
        # An aggregate of no records has a result; a reduce of none has not.
        nothing = self._function.create_accumulator
        return super().of_records(key, records) or [self.result(key, nothing())]

    def add_to(self, held: dict[Any, Any], keys: Sequence[Any], rows: Sequence[Any]) -> None:
        add = self._function.add
        get, create, keep = held.get, self._function.create_accumulator, self._keep
        for key, row in zip(keys, rows, strict=True):
            accumulator = get(key)
            if accumulator is None:
                accumulator = keep(create())
            added = add(row, accumulator)
            # An accumulator that was changed in place belongs to the state already and needs no
            # copy.
            held[key] = added if added is accumulator else keep(added)

    def results(self, tables: Tables, keys: Sequence[Any]) -> list[Any]:
        keep, get_result = self._keep, self._function.get_result
        return [keep(get_result(held)) for held in super().results(tables, keys)]


class Fields(Contents):
    """Built-in aggregates of fields: the first record, and the state of each aggregate.

    Each of them has a table of its own. As one value they are a list.
    """

    state, form = "aggregating", "accumulated"

    def __init__(self, fields: AggregateResults) -> None:
        self.fields = fields
        self.tables = 1 + len(fields.aggregates)

    @property
    def type_info(self) -> TypeInformation | None:
        return self.fields.type_info

    def learn(self, records: TypeInformation | None) -> None:
        self.fields.learn(records)

    def first(self, row: Any) -> list[Any]:
        return self.add(row, [row, *[None] * len(self.fields.aggregates)])

    def add(self, row: Any, held: list[Any]) -> list[Any]:
        for index, aggregate in enumerate(self.fields.aggregates, 1):
            states = {} if held[index] is None else {0: held[index]}
            aggregate.add(states, [0], [row])
            held[index] = states[0]
        return held

    def merge(self, a: list[Any], b: list[Any]) -> list[Any]:
        every = zip(self.fields.aggregates, a[1:], b[1:], strict=True)
        return [a[0], *(aggregate.merge(*states) for aggregate, *states in every)]

    def result(self, key: Any, held: list[Any]) -> Any:
        first, *states = held
        values = [
            aggregate.results([state])
            for aggregate, state in zip(self.fields.aggregates, states, strict=True)
        ]
        return self.fields.rows([key], [first], values)[0]

    def add_to(self, held: dict[Any, Any], keys: Sequence[Any], rows: Sequence[Any]) -> None:
        for key, row in zip(keys, rows, strict=True):
            if key not in held:
                held[key] = row

    def add_all(self, tables: Tables, keys: Sequence[Any], rows: Sequence[Any]) -> None:
        super().add_all(tables, keys, rows)
        for aggregate, table in zip(self.fields.aggregates, tables[1:], strict=True):
            aggregate.add(table.writable(keys), keys, rows)

    def results(self, tables: Tables, keys: Sequence[Any]) -> list[Any]:
        return self.fields.of_states(tables[0], tables[1:], keys)


def contents_of(
    aggregation: Any,
    key_fields: Sequence[int | str] | None,
    records: TypeInformation | None,
    keep: Keep,
) -> Contents:
    """What windows hold.

    Args:
        aggregation: as in their spec.
        key_fields: see `AggregateResults`.
        records: their type, if it is known.
        keep: makes last what the user's functions give.
    """
    if aggregation is None:
        return Records()
    if isinstance(aggregation, tuple):
        return Fields(AggregateResults(aggregation, key_fields, records))
    if isinstance(aggregation, AggregateFunction):
        return Accumulated(aggregation, keep)
    return Reduced(reducer(aggregation, records), keep)
