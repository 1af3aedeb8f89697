"""Deterministic input records for the chaos jobs. Times are in milliseconds."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

#: The event-time step between records, and the maximum out-of-orderness.
STEP_MS: Final = 10
DISORDER_MS: Final = 100
KEYS: Final = 40
#: The number of consecutive records that belong to the same visitor.
BURST: Final = 100
VISITORS: Final = 10
ROUND_MS: Final = BURST * VISITORS * STEP_MS
#: The session gap, which is much shorter than a round.
GAP_MS: Final = 2_000
WINDOW_MS: Final = 5_000
#: The maximum time difference between two joined records.
NEAR_MS: Final = 300
#: The size of a count window.
COUNT_WINDOW: Final = 10
#: The number of lines that the file source reads.
LINES: Final = 3_000
#: The file name of the totals database, which is next to the output directory.
TOTALS: Final = "totals.db"
#: The number of partitions in the input topic.
PARTITIONS: Final = 6


def factor(key: int) -> int:
    """Return the multiplier for a key's values."""
    return key % 7 + 1


class Record(NamedTuple):
    """An input record.

    Attributes:
        time: The event time, which is unique among records that are not `tardy`.
        tardy: Whether the event time falls in an earlier visit, so that the record's windows may
            have fired before it arrives.
    """

    number: int
    key: int
    visitor: int
    time: int
    value: int
    tardy: bool


def record(number: int) -> Record:
    """Generate the record with this number."""
    chance = (number * 2_654_435_761 & 0xFFFFFFFF) >> 8
    time = number * STEP_MS + chance % 10 * (DISORDER_MS // 10) + number % 10
    rounds = 1 + chance // 10 % 6
    # Late records fall in the middle of a visit, so that they never extend a session.
    tardy = number % 23 == 7 and 20 <= number % BURST < 80 and time > rounds * ROUND_MS
    return Record(
        number=number,
        key=chance // 100 % KEYS,
        visitor=number // BURST % VISITORS,
        time=time - rounds * ROUND_MS if tardy else time,
        value=chance % 1_000,
        tardy=tardy,
    )


def records(count: int) -> Iterator[Record]:
    """Generate the first `count` records in order."""
    return map(record, range(count))


def partition_of(value: Record) -> int:
    """Return the record's topic partition, which depends only on its key."""
    return value.key % PARTITIONS
