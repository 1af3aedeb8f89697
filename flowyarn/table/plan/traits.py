"""What a relation promises of its records, and what its consumer needs of them.

Rows that are taken back travel as changes: the end of a row, and the beginning of the next one.
Subtasks work side by side, so changes that different ones tell overtake each other. `Traits.order`
says of which rows a single subtask tells everything, `Traits.keys` which columns tell rows apart.

Both are families of column sets: any set of a family will do, and fewer columns promise more. The
empty set promises it of all rows, the empty family promises nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from itertools import product
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from flowyarn.table.plan.windows import WindowColumns

Columns = frozenset[int]
Family = frozenset[Columns]

#: A promise that holds for all rows together, without a key.
OF_ALL: Final[Family] = frozenset({frozenset()})
#: No promise.
OF_NONE: Final[Family] = frozenset()

#: The limit of column sets in a trait. A column that a row has several times doubles them. Without
#: the others a table may only keep more state than it needs.
_SETS_MAX: Final = 16


@dataclass(frozen=True)
class Traits:
    """What holds of a relation's records.

    Attributes:
        is_updating: rows may be changed or taken back; else they come, and stay.
        order: sets of columns: of rows that agree in them one subtask tells all changes, as they
            happened. Rows that only come have no changes to mix up.
        keys: sets of columns in which no two rows agree that are there at the same time, once an
            update is told whole: two subtasks may tell of its parts, see `order`.
        times: columns that are ROWTIME (no record is behind the stream's watermarks, but for those
            that were so at the source) or PROCTIME.
        window: the window that each row belongs to: each comes before the watermark ends it.
    """

    is_updating: bool
    order: Family
    keys: Family
    times: Mapping[int, str]
    window: WindowColumns | None

    def __str__(self) -> str:
        """As EXPLAIN shows them beside a relation."""
        return f"order={_shown(self.order)}, keys={_shown(self.keys)}"


@dataclass(frozen=True)
class RequiredTraits:
    """What a consumer needs of a relation's records.

    Attributes:
        by: the columns by which it finds a row again: an update that changes none of them need not
            tell the row before. None: it needs all changes, with whole rows.
    """

    by: Columns | None = None

    def cover(self, others: RequiredTraits) -> bool:
        """Whether records that are made for these needs are enough for others."""
        return self.by is None or (others.by is not None and others.by <= self.by)


#: What consumers need that keep rows or pass all changes on.
EVERYTHING: Final = RequiredTraits()


def columns_of(*indices: int) -> Family:
    """The family of one set."""
    return frozenset({frozenset(indices)})


def holds_for(family: Family, columns: Iterable[int]) -> bool:
    """Whether what a family promises holds of rows that agree in some columns."""
    chosen = frozenset(columns)
    return any(one <= chosen for one in family)


def renamed(family: Family, places: Callable[[int], Iterable[int]]) -> Family:
    """A family over other columns.

    Args:
        family: what is promised.
        places: where a column stands now; nowhere: sets that have it are gone.
    """
    return _least(
        frozenset(chosen)
        for columns in sorted(family, key=len)
        for chosen in product(*[tuple(places(column)) for column in sorted(columns)])
    )


def joined(*families: Family) -> Family:
    """What holds where something is promised by each family."""
    return _least(frozenset().union(*sets) for sets in product(*families))


def either(*families: Family) -> Family:
    """What holds where something is promised by one of the families."""
    return _least(frozenset().union(*families))


def shifted_family(family: Family, by: int) -> Family:
    """A family over rows that have so many more columns in front."""
    return frozenset(frozenset(column + by for column in columns) for columns in family)


def without(family: Family, columns: Iterable[int | None]) -> Family:
    """A family of rows of which some columns are the same anyway."""
    known = frozenset(columns)
    return _least(one - known for one in family)


def _least(sets: Iterable[Columns]) -> Family:
    """Without sets that have a smaller one in them."""
    kept: list[Columns] = []
    for columns in sorted(set(sets), key=lambda one: (len(one), sorted(one))):
        if len(kept) < _SETS_MAX and not any(one <= columns for one in kept):
            kept.append(columns)
    return frozenset(kept)


def _shown(family: Family) -> str:
    sets = sorted(family, key=lambda one: (len(one), sorted(one)))
    return f"[{', '.join(['{' + ', '.join(map(str, sorted(one))) + '}' for one in sets])}]"
