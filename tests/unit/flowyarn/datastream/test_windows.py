from __future__ import annotations

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.datastream.window import (
    CountWindow,
    CountWindowSerializer,
    GlobalWindow,
    GlobalWindowSerializer,
    TimeWindow,
    TimeWindowSerializer,
)


class Merged:
    def __init__(self):
        self.calls = []

    def merge(self, to_be_merged, merge_result):
        self.calls.append((set(to_be_merged), merge_result))


def test_adjacent_and_overlapping_windows_are_merged():
    merged = Merged()
    a, b, c, d = TimeWindow(0, 5), TimeWindow(5, 9), TimeWindow(8, 12), TimeWindow(20, 22)
    TimeWindow.merge_windows([d, c, a, b], merged)
    assert merged.calls == [({a, b, c}, TimeWindow(0, 12))]


@given(st.lists(st.tuples(st.integers(0, 50), st.integers(1, 9))))
def test_windows_are_disjoint_after_merge(pairs):
    windows = {TimeWindow(start, start + size) for start, size in pairs}
    merged = Merged()
    TimeWindow.merge_windows(windows, merged)
    replaced = set().union(*(group for group, _ in merged.calls)) if merged.calls else set()
    left = sorted((windows - replaced) | {result for _, result in merged.calls})
    assert all(len(group) > 1 for group, _ in merged.calls)
    assert all(first.end < second.start for first, second in zip(left, left[1:], strict=False))


def test_windows_support_ordering_equality_and_hashing():
    assert TimeWindow(1, 2) < TimeWindow(1, 3) < TimeWindow(2, 3)
    assert TimeWindow(1, 2) == TimeWindow(1, 2)
    assert len({TimeWindow(1, 2), TimeWindow(1, 2), CountWindow(1), GlobalWindow.get()}) == 3
    assert TimeWindow(1, 2).max_timestamp() == 1
    assert CountWindow(3) == CountWindow(3) != CountWindow(4)


def test_window_start_is_computed_from_timestamp_and_offset():
    assert TimeWindow.get_window_start_with_offset(7, 0, 5) == 5
    assert TimeWindow.get_window_start_with_offset(7, 3, 5) == 3
    assert TimeWindow.get_window_start_with_offset(-1, 0, 5) == -5


@pytest.mark.parametrize(
    ("serializer", "window"),
    [
        (TimeWindowSerializer(), TimeWindow(-3, 2**40)),
        (CountWindowSerializer(), CountWindow(9)),
        (GlobalWindowSerializer(), GlobalWindow.get()),
    ],
)
def test_window_serializers_round_trip(serializer, window):
    stream = io.BytesIO()
    serializer.serialize(window, stream)
    stream.seek(0)
    assert serializer.deserialize(stream) == window
