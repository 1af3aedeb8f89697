"""Expected output of kafka_job.py: each record exactly once, in order per key."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from tests.chaos.answers import difference
from tests.chaos.records import Record

#: The key, the record number and the record's 1-based position within its key.
Copied = tuple[int, int, int]


def copied(all_records: Iterable[Record], rows: Iterable[Copied]) -> Iterator[str]:
    """Yield the problems in the copied records.

    Args:
        all_records: The input records.
        rows: The output rows, in order within each partition.
    """
    expected: dict[int, list[Copied]] = defaultdict(list)
    for record in all_records:
        of_key = expected[record.key]
        of_key.append((record.key, record.number, len(of_key) + 1))
    actual: dict[int, list[Copied]] = defaultdict(list)
    for row in rows:
        actual[row[0]].append(row)
    wrong = list(difference(_all(expected), _all(actual)))
    yield from wrong
    if not wrong:
        disordered = [key for key, of_key in expected.items() if actual[key] != of_key]
        if disordered:
            yield f"not in order: keys {disordered[:5]}"


def _all(by_key: dict[int, list[Copied]]) -> Iterator[Copied]:
    return (row for of_key in by_key.values() for row in of_key)
