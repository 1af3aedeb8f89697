"""Tracking of each key's merging windows, such as sessions, and their state namespaces.

To avoid moving state on every merge, each window is mapped to a *state window*. The state window is
the namespace that stores the contents, and is inherited from one of the merged windows.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from flowyarn.datastream.window_assigner import MergingWindowAssigner

#: Called after a merge with (resulting window, source windows, resulting state window, state
#: windows to merge into it).
OnMerge = Callable[[Any, Collection[Any], Any, list[Any]], None]


class _Collect(MergingWindowAssigner.MergeCallback[Any]):
    """Merge callback that records the requested merges."""

    def __init__(self) -> None:
        self.merges: list[tuple[Any, list[Any]]] = []

    def merge(self, to_be_merged: Any, merge_result: Any) -> None:
        self.merges.append((merge_result, list(to_be_merged)))


def merge_into(
    state_windows: dict[Any, Any],
    window: Any,
    assigner: MergingWindowAssigner[Any, Any],
    on_merge: OnMerge,
) -> Any:
    """Add a window to a key's windows and perform the resulting merges.

    Args:
        state_windows: The state window of each of the key's windows. Modified in place.
        window: The new window.
        assigner: The assigner that decides which windows merge.
        on_merge: The callback for each merge. See `OnMerge`.

    Returns:
        The window that `window` was merged into, or `window` if it was not merged.
    """
    if window in state_windows:
        return window
    collected = _Collect()
    assigner.merge_windows([*state_windows, window], collected)
    result, merged_new = window, False
    for merge_result, merged in collected.merges:
        if window in merged:
            merged.remove(window)
            merged_new = True
            result = merge_result
        state_window, *others = [state_windows.pop(old) for old in _in_order(merged)]
        state_windows[merge_result] = state_window
        if merged != [merge_result]:
            on_merge(merge_result, merged, state_window, others)
    if not merged_new:
        state_windows[window] = window
    return result


def _in_order(windows: list[Any]) -> list[Any]:
    """Return the windows sorted, or unchanged if they are not comparable."""
    try:
        return sorted(windows)
    except TypeError:
        return windows
