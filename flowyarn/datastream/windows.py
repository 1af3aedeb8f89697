"""Window types and their serializers. Import them from `flowyarn.datastream.window`."""

from __future__ import annotations

import struct
from abc import ABC, abstractmethod
from collections.abc import Iterable
from functools import total_ordering
from typing import TYPE_CHECKING, BinaryIO

from flowyarn.records.batch import MAX_WATERMARK

if TYPE_CHECKING:
    from flowyarn.datastream.window_assigner import MergingWindowAssigner


class Window(ABC):
    """Base class for windows, which group the records of a stream into finite buckets."""

    @abstractmethod
    def max_timestamp(self) -> int:
        """Return the largest timestamp that belongs to this window, in milliseconds."""


@total_ordering
class TimeWindow(Window):
    """A window that covers the half-open time interval `[start, end)`.

    Args:
        start: The start timestamp in milliseconds, inclusive.
        end: The end timestamp in milliseconds, exclusive.
    """

    __slots__ = ("end", "start")

    def __init__(self, start: int, end: int) -> None:
        self.start = start
        self.end = end

    def max_timestamp(self) -> int:
        """Return `end - 1` in milliseconds, capped at the maximum watermark."""
        return self.end - 1 if self.end <= MAX_WATERMARK else MAX_WATERMARK

    def intersects(self, other: TimeWindow) -> bool:
        """Return whether this window overlaps or is adjacent to another window.

        Args:
            other: The window to compare with.
        """
        return self.start <= other.end and self.end >= other.start

    def cover(self, other: TimeWindow) -> TimeWindow:
        """Return the smallest window that covers both this window and another window.

        Args:
            other: The other window to cover.
        """
        return TimeWindow(min(self.start, other.start), max(self.end, other.end))

    @staticmethod
    def get_window_start_with_offset(timestamp: int, offset: int, window_size: int) -> int:
        """Return the start of the window that contains a timestamp, in milliseconds.

        Args:
            timestamp: The timestamp in milliseconds.
            offset: The shift of the window boundaries from the epoch, in milliseconds.
            window_size: The window size in milliseconds.
        """
        return timestamp - (timestamp - offset) % window_size

    @staticmethod
    def merge_windows(
        windows: Iterable[TimeWindow], callback: MergingWindowAssigner.MergeCallback[TimeWindow]
    ) -> None:
        """Report each group of overlapping or adjacent windows to a merge callback.

        Args:
            windows: The candidate windows, in any order.
            callback: The callback whose `merge` method receives each group of two or more windows,
                along with the window that covers the group.
        """
        merged: TimeWindow | None = None
        group: set[TimeWindow] = set()
        for window in sorted(windows):
            if merged is not None and merged.intersects(window):
                merged = merged.cover(window)
                group.add(window)
                continue
            if merged is not None and len(group) > 1:
                callback.merge(group, merged)
            merged, group = window, {window}
        if merged is not None and len(group) > 1:
            callback.merge(group, merged)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TimeWindow) and self.start == other.start and self.end == other.end

    def __lt__(self, other: TimeWindow) -> bool:
        return (self.start, self.end) < (other.start, other.end)

    def __hash__(self) -> int:
        return hash((self.start, self.end))

    def __repr__(self) -> str:
        return f"TimeWindow(start={self.start}, end={self.end})"


class CountWindow(Window):
    """A window that groups records by count rather than by time.

    Args:
        id: The sequence number of the window within its key.
    """

    __slots__ = ("id",)

    def __init__(self, id: int) -> None:
        self.id = id

    def max_timestamp(self) -> int:
        """Return the maximum watermark, because a count window has no end time."""
        return MAX_WATERMARK

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CountWindow) and self.id == other.id

    def __hash__(self) -> int:
        return hash(("CountWindow", self.id))

    def __repr__(self) -> str:
        return f"CountWindow(id={self.id})"


class GlobalWindow(Window):
    """The single window that contains all records and has no end time."""

    __slots__ = ()

    @staticmethod
    def get() -> GlobalWindow:
        """Return the global window. All instances are equal."""
        return GlobalWindow()

    def max_timestamp(self) -> int:
        return MAX_WATERMARK

    def __eq__(self, other: object) -> bool:
        return isinstance(other, GlobalWindow)

    def __hash__(self) -> int:
        return 0

    def __repr__(self) -> str:
        return "GlobalWindow"


class TimeWindowSerializer:
    """A serializer that encodes a `TimeWindow` in 16 bytes."""

    def serialize(self, element: TimeWindow, stream: BinaryIO) -> None:
        """Write the start and end of a window as big-endian 64-bit integers.

        Args:
            element: The window to serialize.
            stream: The binary stream to write to.
        """
        stream.write(struct.pack(">qq", element.start, element.end))

    def deserialize(self, stream: BinaryIO) -> TimeWindow:
        """Read a window that was written by `serialize`.

        Args:
            stream: The binary stream to read 16 bytes from.

        Returns:
            The deserialized window.
        """
        return TimeWindow(*struct.unpack(">qq", stream.read(16)))


class CountWindowSerializer:
    """A serializer that encodes a `CountWindow` in 8 bytes."""

    def serialize(self, element: CountWindow, stream: BinaryIO) -> None:
        """Write the ID of a window as a big-endian 64-bit integer.

        Args:
            element: The window to serialize.
            stream: The binary stream to write to.
        """
        stream.write(struct.pack(">q", element.id))

    def deserialize(self, stream: BinaryIO) -> CountWindow:
        """Read a window that was written by `serialize`.

        Args:
            stream: The binary stream to read 8 bytes from.

        Returns:
            The deserialized window.
        """
        return CountWindow(*struct.unpack(">q", stream.read(8)))


class GlobalWindowSerializer:
    """A serializer that encodes the `GlobalWindow` in a single byte."""

    def serialize(self, element: GlobalWindow, stream: BinaryIO) -> None:
        """Write a zero byte that represents the global window.

        Args:
            element: The global window.
            stream: The binary stream to write to.
        """
        stream.write(b"\x00")

    def deserialize(self, stream: BinaryIO) -> GlobalWindow:
        """Read the byte that was written by `serialize`.

        Args:
            stream: The binary stream to read from.

        Returns:
            The global window.
        """
        stream.read(1)
        return GlobalWindow()
