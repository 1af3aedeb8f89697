"""Comparison of the output of a job's old and new versions.

The output has one row per line, encoded as a Python literal (`flowyarn.records.literals`). The old
version runs twice to detect nondeterministic rows, such as rows that contain the current time. A
row that appears in only one of the two runs counts as noise and is excluded from the comparison.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from flowyarn.records.literals import format_literals, read_literals

#: Output limits per sink. With `--key`, at most `SHOWN_MAX` keys are printed, each with at most
#: `ROWS_SHOWN_MAX` removed and as many added rows. Without `--key`, at most `SHOWN_MAX` removed and
#: as many added rows are printed.
SHOWN_MAX: Final = 10
ROWS_SHOWN_MAX: Final = 3

#: The values of a row's key fields.
_Key = tuple[Any, ...]


class Differences:
    """The differences between the rows that a job's old and new versions sent to one sink.

    Args:
        runs: The rows of the old version's first run, of its second run, and of the new version.
        by: The names of the key fields, which identify a row.

    Attributes:
        same: The number of unchanged rows.
        noise: The number of rows that differ between the two runs of the old version.
        removed: The removed rows in order, grouped by key.
        added: The added rows in order, grouped by key.
        seen_fields: The key fields that were found in at least one row that differs between runs.
    """

    def __init__(self, runs: Sequence[Iterable[str]], by: Sequence[str] = ()) -> None:
        first, second, new = map(Counter, runs)
        always, ever = first & second, first | second
        noise = ever - always
        self._by = by
        self.seen_fields: set[str] = set()
        self.same = (always & new).total()
        self.noise = noise.total()
        noisy = {self._key(row) for row in noise} if by else set()
        self.removed = self._grouped(always - new, noisy)
        self.added = self._grouped(new - ever, noisy)

    def __bool__(self) -> bool:
        """Return whether the versions differ in their output, ignoring nondeterministic rows."""
        return bool(self.removed or self.added)

    def _grouped(self, rows: Counter[str], noisy: set[_Key]) -> dict[_Key, list[str]]:
        groups: dict[_Key, list[str]] = {}
        for row in rows.elements():
            if (key := self._key(row)) not in noisy:
                groups.setdefault(key, []).append(row)
        return groups

    def _key(self, row: str) -> _Key:
        return tuple(self._field(read_literals(row), name) for name in self._by)

    def _field(self, row: Any, name: str) -> Any:
        """Return the `repr` of a row's field for use in a key, or None if the field is missing."""
        if isinstance(row, str | bytes):
            try:
                row = json.loads(row)  # Kafka values are usually JSON strings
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
        self.seen_fields.add(name)
        return repr(row[name])

    # ---------------------------------------------------------------------------------- formatting

    def describe(self, sink: str) -> Iterator[str]:
        """Yield a summary line with the counts, followed by the differences."""
        removed, added = (sum(map(len, rows.values())) for rows in (self.removed, self.added))
        changed = 0
        if self._by:
            changed = sum(
                min(len(old), len(self.added.get(key, ()))) for key, old in self.removed.items()
            )
        yield (
            f"{sink}: {self.same:,} rows unchanged, {changed:,} changed, {removed - changed:,} "
            f"removed, {added - changed:,} new"
        )
        if self.noise:
            yield f"  {self.noise:,} rows differ between two runs of the old version" + (
                "" if self._by else ": use --key FIELDS to distinguish them from changes"
            )
        keys = [*self.removed, *(key for key in self.added if key not in self.removed)]
        for key in keys[:SHOWN_MAX]:
            old, new = self.removed.get(key, []), self.added.get(key, [])
            if self._by:
                named = [pair for pair in zip(self._by, key, strict=True) if pair[1] is not None]
                # `--key` applies to all sinks, but this sink's rows may lack those fields
                if named:
                    labels = (
                        f"{name} {format_literals(read_literals(value))}" for name, value in named
                    )
                    yield "  " + ", ".join(labels)
            for sign, rows in (("-", old), ("+", new)):
                max_rows = ROWS_SHOWN_MAX if self._by else SHOWN_MAX
                for row in islice(rows, max_rows):
                    yield f"    {sign} {format_literals(read_literals(row))}"
                if len(rows) > max_rows:
                    yield f"    {sign} ... {len(rows) - max_rows:,} more"
        if len(keys) > SHOWN_MAX:
            yield f"  ... {len(keys) - SHOWN_MAX:,} more"
