"""GTID sets, which identify the transactions that a server or binlog reader has processed."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from uuid import UUID

from flowyarn.errors import ConfigurationError


class GtidSet:
    """A mutable MySQL GTID set, with ranges of transaction numbers for each source.

    Args:
        text: The set in MySQL's notation, such as `uuid:1-5:8,uuid:1-3`.

    Raises:
        ConfigurationError: If `text` is not a valid GTID set or contains tagged GTIDs.
    """

    def __init__(self, text: str = "") -> None:
        #: Maps each source server's UUID to its ascending ranges of transaction numbers. Each range
        #: is stored as [first, last + 1].
        self._ranges: dict[str, list[list[int]]] = {}
        for part in filter(None, "".join(text.split()).split(",")):
            source, *ranges = part.split(":")
            try:
                self._ranges[source.lower()] = [_range(interval) for interval in ranges]
                bytes.fromhex(source.replace("-", ""))
            except ValueError as error:
                raise ConfigurationError(
                    f"unsupported GTID format: {part}",
                    hint="use the form 'uuid:1-5'; tagged GTIDs are not supported",
                ) from error

    def __str__(self) -> str:
        return ",".join(
            ":".join([source, *[_range_text(*interval) for interval in ranges]])
            for source, ranges in sorted(self._ranges.items())
        )

    @classmethod
    def decoded(cls, data: bytes) -> GtidSet:
        """Parse a set from its binary format in the binlog. See `encoded`."""
        gtids = cls()
        (sources,) = struct.unpack_from("<Q", data)
        at = 8
        for _ in range(sources):
            source, (count,) = (
                str(UUID(bytes=data[at : at + 16])),
                struct.unpack_from("<Q", data, at + 16),
            )
            at += 24
            numbers = struct.unpack_from(f"<{2 * count}Q", data, at)
            at += 16 * count
            pairs = zip(numbers[::2], numbers[1::2], strict=True)
            gtids._ranges[source] = [list(pair) for pair in pairs]
        return gtids

    def __bool__(self) -> bool:
        return bool(self._ranges)

    def add(self, source: str, number: int) -> None:
        """Add a transaction. The common case is the next number in the sequence."""
        ranges = self._ranges.setdefault(source, [])
        if ranges and ranges[-1][1] == number:
            ranges[-1][1] += 1
            return
        if (source, number) in self:
            return
        self._ranges[source] = _joined([*ranges, [number, number + 1]])

    def __contains__(self, gtid: tuple[str, int]) -> bool:
        source, number = gtid
        return any(first <= number < end for first, end in self._ranges.get(source, ()))

    def __le__(self, other: GtidSet) -> bool:
        """Return whether this set is a subset of `other`."""
        return all(
            any(first >= begin and end <= stop for begin, stop in other._ranges.get(source, ()))
            for source, ranges in self._ranges.items()
            for first, end in ranges
        )

    def encoded(self) -> bytes:
        """Return the set in the binary format of the `COM_BINLOG_DUMP_GTID` command."""
        parts = [struct.pack("<Q", len(self._ranges))]
        for source, ranges in self._ranges.items():
            parts += [bytes.fromhex(source.replace("-", "")), struct.pack("<Q", len(ranges))]
            parts += [struct.pack("<QQ", *interval) for interval in ranges]
        return b"".join(parts)


def _range(text: str) -> list[int]:
    first, _, last = text.partition("-")
    return [int(first), int(last or first) + 1]


def _range_text(first: int, end: int) -> str:
    return str(first) if end == first + 1 else f"{first}-{end - 1}"


def _joined(ranges: Iterable[list[int]]) -> list[list[int]]:
    """Sort the ranges and merge any that overlap or are adjacent."""
    joined: list[list[int]] = []
    for first, end in sorted(ranges):
        if joined and joined[-1][1] >= first:
            joined[-1][1] = max(end, joined[-1][1])
        else:
            joined.append([first, end])
    return joined


class MariaDbGtids:
    """A mutable MariaDB GTID position, such as `0-1-5,1-2-7`.

    MariaDB tracks only the last GTID of each replication domain.
    """

    def __init__(self, text: str = "") -> None:
        self._last = {gtid.split("-")[0]: gtid for gtid in filter(None, text.split(","))}

    def __str__(self) -> str:
        return ",".join([self._last[domain] for domain in sorted(self._last, key=int)])

    def add(self, domain: int, server_id: int, number: int) -> None:
        """Record a transaction as the latest in its domain."""
        self._last[str(domain)] = f"{domain}-{server_id}-{number}"

    def __le__(self, other: MariaDbGtids) -> bool:
        """Return whether `other` has reached or passed this position in every domain."""
        return all(
            domain in other._last and _number(gtid) <= _number(other._last[domain])
            for domain, gtid in self._last.items()
        )


def _number(gtid: str) -> int:
    return int(gtid.rpartition("-")[2])
