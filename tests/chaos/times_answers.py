"""Expected output of times_job.py, computed from its input with plain loops."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from tests.chaos.answers import EXAMPLES, Outputs, difference
from tests.chaos.records import GAP_MS, NEAR_MS, WINDOW_MS, Record


def sums(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    """Check that each record extends its key's running sum, in any arrival order."""
    rows = sorted(outputs["sums"])
    yield from difference((one.number for one in all_records), (row[3] for row in rows))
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
    for one in all_records:
        if one.number not in dropped:
            totals[one.key, one.time // WINDOW_MS] += one.value
    yield from difference(
        ((*window, total) for window, total in totals.items()),
        (row[:3] for row in outputs["windows"]),
    )


def sessions(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    late = {row[0] for row in outputs["sessions-late"]}
    yield from _only_tardy(all_records, (row[0] for row in outputs["sessions-late"]))
    visitors: dict[int, list[Record]] = defaultdict(list)
    for one in all_records:
        if one.number not in late:
            visitors[one.visitor].append(one)
    expected = []
    for visitor, ones in visitors.items():
        for visit in _visits(sorted(ones, key=lambda one: one.time)):
            times = visit[0].time, visit[-1].time + GAP_MS
            expected.append((visitor, *times, len(visit), sum(one.value for one in visit)))
    yield from difference(expected, outputs["sessions"])


def _visits(ones: list[Record]) -> Iterator[list[Record]]:
    visit: list[Record] = []
    for one in ones:
        if visit and one.time > visit[-1].time + GAP_MS:
            yield visit
            visit = []
        visit.append(one)
    yield visit


def _only_tardy(all_records: list[Record], late: Iterable[int]) -> Iterator[str]:
    """Check that only `tardy` records are late. Faults must not make any others late."""
    wrong = Counter(late) - Counter(one.number for one in all_records if one.tardy)
    if wrong:
        yield (
            f"{wrong.total()} late records are unexpected or duplicated, for example "
            f"{sorted(wrong)[:EXAMPLES]}"
        )


def pairs(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    expected = []
    for ones in _by_key(all_records):
        odd = [one for one in ones if one.number % 2 == 1]
        begin = 0
        for left in (one for one in ones if one.number % 2 == 0):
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
        for ones in _by_key(all_records)
        for first, then in zip(ones, ones[1:], strict=False)
        if first.value % 3 == 0 and then.value % 3 != 0
    ]
    yield from difference(expected, outputs["matches"])


def _by_key(all_records: list[Record]) -> Iterable[list[Record]]:
    """Group the records that are not `tardy` by key, sorted by event time."""
    keys: dict[int, list[Record]] = defaultdict(list)
    for one in sorted((one for one in all_records if not one.tardy), key=lambda one: one.time):
        keys[one.key].append(one)
    return keys.values()


CHECKS = (sums, windows, sessions, pairs, matches)
