"""Expected output of functions_job.py, computed from its input with plain loops."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from tests.chaos.answers import Outputs, difference
from tests.chaos.records import COUNT_WINDOW, LINES, Record, factor


def delayed(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    yield from difference(((record.number,) for record in all_records), outputs["delayed"])


def together(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    """Check the count windows. Their contents depend on arrival order, but must not overlap."""
    rows = outputs["together"]
    windows = Counter(record.key for record in all_records)
    yield from difference(
        (key for key, count in windows.items() for _ in range(count // COUNT_WINDOW)),
        (row[0] for row in rows),
    )
    seen = Counter(number for row in rows for number in row[1:])
    if seen and max(seen.values()) > 1:
        yield (
            "records in more than one window: "
            f"{[number for number, count in seen.items() if count > 1][:5]}"
        )
    for key, *numbers in rows:
        if len(numbers) != COUNT_WINDOW or any(
            all_records[number].key != key for number in numbers
        ):
            yield f"invalid window for key {key}: {numbers}"


def multiplied(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    yield from difference(
        (
            (record.number, record.value * factor(record.key))
            for record in all_records
            if not record.tardy
        ),
        outputs["multiplied"],
    )


def asked(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    yield from difference(
        ((record.number, -record.value) for record in all_records), outputs["asked"]
    )


def lines(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    yield from difference(((number,) for number in range(LINES)), outputs["lines"])


def counted(all_records: list[Record], outputs: Outputs) -> Iterator[str]:
    """Check the records that the client collected, including their order."""
    expected = [(number,) for number in range(len(all_records) // 10)]
    yield from difference(expected, outputs["counted"])
    if outputs["counted"] != expected:
        yield "not in order"


CHECKS = (delayed, together, multiplied, asked, lines, counted)
