"""Expected output of times_job.py, computed from its input with plain loops."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from tests.chaos.answers import EXAMPLES, Outputs, difference
from tests.chaos.records import GAP_MS, NEAR_MS, WINDOW_MS, Record


def sums(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    """Check that each record extends its key's running sum, in any arrival order."""
    rows = sorted(outputs["sums"])
    yield from difference((record.number for record in all_records), (row[3] for row in rows))
    before: dict[int, tuple[int, int]] = defaultdict(lambda: (0, 0))
    for key, count, total, number in rows:
        expected = before[key][0] + 1, before[key][1] + all_records[number].value
        if (count, total) != expected or all_records[number].key != key:
            yield (
                f"{(key, count, total, number)} is inconsistent with the previous count and "
                f"sum {before[key]}"
            )
            return
        before[key] = count, total


def windows(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    late = outputs["windows-late"]
    yield from _only_tardy(all_records, (row[3] for row in late))
    dropped = {row[3] for row in late}
    totals: Counter[tuple[int, int]] = Counter()
    for record in all_records:
        if record.number not in dropped:
            totals[record.key, record.time // WINDOW_MS] += record.value
    yield from difference(
        ((*window, total) for window, total in totals.items()),
        (row[:3] for row in outputs["windows"]),
    )


def sessions(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    late = {row[0] for row in outputs["sessions-late"]}
    yield from _only_tardy(all_records, (row[0] for row in outputs["sessions-late"]))
    visitors: dict[int, list[Record]] = defaultdict(list)
    for record in all_records:
        if record.number not in late:
            visitors[record.visitor].append(record)
    expected = []
    for visitor, clicks in visitors.items():
        for visit in _visits(sorted(clicks, key=lambda record: record.time)):
            times = visit[0].time, visit[-1].time + GAP_MS
            expected.append((visitor, *times, len(visit), sum(record.value for record in visit)))
    yield from difference(expected, outputs["sessions"])


def _visits(records: list[Record]) -> Iterator[list[Record]]:
    visit: list[Record] = []
    for record in records:
        if visit and record.time > visit[-1].time + GAP_MS:
            yield visit
            visit = []
        visit.append(record)
    yield visit


def _only_tardy(all_records: list[Record], late: Iterable[int]) -> Iterator[str]:
    """Check that only `tardy` records are late. Faults must not make any others late."""
    wrong = Counter(late) - Counter(record.number for record in all_records if record.tardy)
    if wrong:
        yield (
            f"{wrong.total()} late records are unexpected or duplicated, for example "
            f"{sorted(wrong)[:EXAMPLES]}"
        )


def pairs(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    expected = []
    for of_key in _by_key(all_records):
        odd = [record for record in of_key if record.number % 2 == 1]
        begin = 0
        for left in (record for record in of_key if record.number % 2 == 0):
            while begin < len(odd) and odd[begin].time < left.time - NEAR_MS:
                begin += 1
            for right in odd[begin:]:
                if right.time > left.time + NEAR_MS:
                    break
                expected.append((left.number, right.number))
    yield from difference(expected, outputs["pairs"])


def matches(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    expected = [
        (first.number, then.number)
        for of_key in _by_key(all_records)
        for first, then in zip(of_key, of_key[1:], strict=False)
        if first.value % 3 == 0 and then.value % 3 != 0
    ]
    yield from difference(expected, outputs["matches"])


def _by_key(all_records: list[Record]) -> Iterable[list[Record]]:
    """Group the records that are not `tardy` by key, sorted by event time."""
    keys: dict[int, list[Record]] = defaultdict(list)
    for record in sorted(
        (record for record in all_records if not record.tardy), key=lambda record: record.time
    ):
        keys[record.key].append(record)
    return keys.values()


CHECKS = (sums, windows, sessions, pairs, matches)
