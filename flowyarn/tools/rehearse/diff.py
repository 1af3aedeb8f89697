"""How the results of a new version of a job differ from those of the old one.

Rows are literals, a line each (`flowyarn.records.literals`). The old version has run twice: rows
that only one of its runs has are noise, as those with the time of day in them, and say nothing of
the new one.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from flowyarn.records.literals import read_literals, shown

#: The number of differences that are shown, and of rows for each.
SHOWN_MAX: Final = 10
ROWS_SHOWN_MAX: Final = 3

#: The values of some fields.
_Key = tuple[Any, ...]


class Differences:
    """What became of the rows of one sink.

    Args:
        runs: the rows of the old version, of its second run, and of the new version.
        by: the fields that say what a row is about.

    Attributes:
        same: how many rows are as before.
        noise: how many differ between the runs of the old version.
        gone, came: the rows that differ, in order, by the values of those fields.
        met: which of the fields there are.
    """

    def __init__(self, runs: Sequence[Iterable[str]], by: Sequence[str] = ()) -> None:
        first, second, new = map(Counter, runs)
        always, ever = first & second, first | second
        noise = ever - always
        self._by = by
        self.met: set[str] = set()
        self.same = (always & new).total()
        self.noise = noise.total()
        noisy = {self._key(row) for row in noise} if by else set()
        self.gone = self._grouped(always - new, noisy)
        self.came = self._grouped(new - ever, noisy)

    def __bool__(self) -> bool:
        """Whether anything differs that is no noise."""
        return bool(self.gone or self.came)

    def _grouped(self, rows: Counter[str], noisy: set[_Key]) -> dict[_Key, list[str]]:
        groups: dict[_Key, list[str]] = {}
        for row in rows.elements():
            if (key := self._key(row)) not in noisy:
                groups.setdefault(key, []).append(row)
        return groups

    def _key(self, row: str) -> _Key:
        return tuple(self._field(read_literals(row), name) for name in self._by)

    def _field(self, row: Any, name: str) -> Any:
        """A field of a row, as what can be a key; None where it has none of that name."""
        if isinstance(row, str | bytes):
            try:
                row = json.loads(row)  # values in Kafka are mostly JSON texts
            except ValueError:
                return None
        if isinstance(row, dict):
            if "$Row" in row:
                row = dict(zip(row.get("names") or map(str, range(99)), row["$Row"], strict=False))
            row = row.get("attributes", row) if "$object" in row else row
        elif isinstance(row, list | tuple):
            row = {str(index): value for index, value in enumerate(row)}
        if not isinstance(row, dict) or name not in row:
            return None
        self.met.add(name)
        return repr(row[name])

    # ------------------------------------------------------------------------------- for people

    def describe(self, sink: str) -> Iterator[str]:
        """The differences, line by line: first how many."""
        gone, came = (sum(map(len, rows.values())) for rows in (self.gone, self.came))
        changed = 0
        if self._by:
            changed = sum(
                min(len(old), len(self.came.get(key, ()))) for key, old in self.gone.items()
            )
        yield (
            f"{sink}: {self.same:,} rows as before, {changed:,} changed, "
            f"{gone - changed:,} gone, {came - changed:,} new"
        )
        if self.noise:
            yield f"  {self.noise:,} rows differ between two runs of the old version" + (
                "" if self._by else ": --key FIELDS would tell them from changes"
            )
        keys = [*self.gone, *(key for key in self.came if key not in self.gone)]
        for key in keys[:SHOWN_MAX]:
            old, new = self.gone.get(key, []), self.came.get(key, [])
            if self._by:
                named = [pair for pair in zip(self._by, key, strict=True) if pair[1] is not None]
                if named:  # the rows of one sink may lack fields that those of another have
                    told = (f"{name} {shown(read_literals(value))}" for name, value in named)
                    yield "  " + ", ".join(told)
            for sign, rows in (("-", old), ("+", new)):
                most = ROWS_SHOWN_MAX if self._by else SHOWN_MAX
                for row in islice(rows, most):
                    yield f"    {sign} {shown(read_literals(row))}"
                if len(rows) > most:
                    yield f"    {sign} ... {len(rows) - most:,} more"
        if len(keys) > SHOWN_MAX:
            yield f"  ... {len(keys) - SHOWN_MAX:,} more"
