"""Fetched Kafka messages for tests that have no broker."""

from __future__ import annotations

from array import array
from collections.abc import Sequence

from flowyarn.connectors.kafka.fetched import Run


def run_of(
    values: Sequence[bytes | None], keys: Sequence[bytes | None] | None = None, partition: int = 0
) -> Run:
    """Return messages of the topic `t` from offset 0, with the timestamp 0 and without headers."""
    count = len(values)
    return Run(
        "t",
        partition,
        list(values),
        array("q", range(count)),
        array("q", [0] * count),
        list(keys or [None] * count),
        [()] * count,
        [None] * count,
        [1] * count,
    )
