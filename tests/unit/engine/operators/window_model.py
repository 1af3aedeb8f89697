"""A reference model of Flink's WindowOperator, triggers and evictors.

The model processes one record or timer at a time. It follows Flink's source code and shares only
names with the engine, so that tests can compare the two. A window is a (start, end) pair.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

Window = tuple[int, int]
Timer = tuple[int, Any, Window]

#: An element with its timestamp.
Element = tuple[Any, int]


class WindowModel:
    """A model of the windows of a keyed stream.

    Args:
        assign: Returns the windows for a timestamp.
        trigger: A `Trigger` from this module.
        merging: Whether overlapping or adjacent windows are merged.
        event_time: True for event time, False for processing time.
        evict: Two functions that select the elements to emit when a window fires and the elements
            to retain afterward. None disables eviction.
        lateness_ms: The allowed lateness in milliseconds.
    """

    def __init__(
        self,
        assign: Callable[[int], list[Window]],
        trigger: Trigger,
        *,
        merging: bool = False,
        event_time: bool = True,
        evict: tuple[Callable[[list[Element]], list[Element]], ...] | None = None,
        lateness_ms: int = 0,
    ) -> None:
        self._assign, self._trigger, self._evict = assign, trigger, evict
        self._merging, self._event_time, self._lateness_ms = merging, event_time, lateness_ms
        self.watermark, self.now = -(2**63), 0
        self.timers: dict[bool, dict[Timer, None]] = {True: {}, False: {}}
        #: Trigger state by key and window.
        self.state: dict[tuple[Any, Window], int] = {}
        self._contents: dict[tuple[Any, Window], list[Element]] = {}
        #: For each key, maps a window to the state window that stores its elements.
        self._state_windows: dict[Any, dict[Window, Window]] = {}
        #: (key, window, elements) of each firing since the test last reset the list, and the late
        #: elements.
        self.fired: list[tuple[Any, Window, list[Any]]] = []
        self.late: list[Any] = []

    # -------------------------------------------------------------------------------------- inputs

    def element(self, key: Any, value: Any, time: int) -> None:
        """Process a record."""
        skipped = True
        for window in self._assign(time if self._event_time else self.now):
            actual = state_window = window
            if self._merging:
                actual = self._add_window(key, window)
                state_window = self._state_windows[key][actual]
            if self._event_time and self._end_of_life(actual) <= self.watermark:
                self._state_windows.get(key, {}).pop(actual, None)
                continue
            skipped = False
            self._contents.setdefault((key, state_window), []).append((value, time))
            result = self._trigger.on_element(self, key, actual, time)
            self._follow(result, key, actual, state_window)
            self.timers[self._event_time][self._end_of_life(actual), key, actual] = None
        if skipped and self._event_time and time + self._lateness_ms <= self.watermark:
            self.late.append(value)

    def advance_watermark(self, watermark: int) -> None:
        """Advance event time and fire the timers that are due."""
        self.watermark = watermark
        self._fire(True, watermark)

    def advance_time(self, by_ms: int) -> None:
        """Advance processing time and fire the timers that are due."""
        self.now += by_ms
        self._fire(False, self.now)

    # ------------------------------------------------------------------------------ windows

    def _end_of_life(self, window: Window) -> int:
        return window[1] - 1 + (self._lateness_ms if self._event_time else 0)

    def _follow(self, result: str, key: Any, window: Window, state_window: Window) -> None:
        """Apply a trigger result, which contains "fire", "purge", both or neither."""
        contents = self._contents.get((key, state_window))
        if "fire" in result and contents:
            visible = contents if self._evict is None else self._evict[0](contents)
            self.fired.append((key, window, [value for value, _ in visible]))
            if self._evict is not None:
                self._contents[key, state_window] = self._evict[1](visible)
        if "purge" in result:
            self._contents.pop((key, state_window), None)

    def _fire(self, event_time: bool, until: int) -> None:
        timers = self.timers[event_time]
        while due := [timer for timer in timers if timer[0] <= until]:
            timer = min(due, key=lambda entry: entry[0])
            del timers[timer]
            time, key, window = timer
            state_window = window
            if self._merging:
                if window not in self._state_windows.get(key, {}):
                    continue  # since merged into another window
                state_window = self._state_windows[key][window]
            result = self._trigger.on_time(self, key, window, time, event_time)
            self._follow(result, key, window, state_window)
            if event_time == self._event_time and time == self._end_of_life(window):
                self._contents.pop((key, state_window), None)
                self._trigger.clear(self, key, window)
                self._state_windows.get(key, {}).pop(window, None)

    def _add_window(self, key: Any, new: Window) -> Window:
        """Merge a new window with overlapping or adjacent windows and return the result."""
        state_windows_of_key = self._state_windows.setdefault(key, {})
        # Flink does not specify the merge order. Sort, because evictors depend on it.
        touched = sorted(
            other for other in state_windows_of_key if other[0] <= new[1] and new[0] <= other[1]
        )
        if not touched:
            state_windows_of_key[new] = new
            return new
        merged = min(new[0], *(w[0] for w in touched)), max(new[1], *(w[1] for w in touched))
        state_windows = [state_windows_of_key.pop(other) for other in touched]
        state_windows_of_key[merged] = state_windows[0]
        if touched == [merged]:
            return merged
        self._trigger.on_merge(self, key, merged, touched)
        for other in touched:
            if other != merged:
                self._trigger.clear(self, key, other)
                self.timers[self._event_time].pop((self._end_of_life(other), key, other), None)
        for other in state_windows[1:]:
            if others := self._contents.pop((key, other), []):  # empty if purged
                self._contents.setdefault((key, state_windows[0]), []).extend(others)
        return merged


class Trigger:
    """A model of EventTimeTrigger and ProcessingTimeTrigger, which fire at the window end."""

    def __init__(self, event_time: bool) -> None:
        self._event_time = event_time

    def _now(self, model: WindowModel) -> int:
        return model.watermark if self._event_time else model.now

    def on_element(self, model: WindowModel, key: Any, window: Window, time: int) -> str:
        if self._event_time and window[1] - 1 <= model.watermark:
            return "fire"
        model.timers[self._event_time][window[1] - 1, key, window] = None
        return ""

    def on_time(
        self, model: WindowModel, key: Any, window: Window, time: int, event_time: bool
    ) -> str:
        return "fire" if event_time == self._event_time and time == window[1] - 1 else ""

    def clear(self, model: WindowModel, key: Any, window: Window) -> None:
        model.timers[self._event_time].pop((window[1] - 1, key, window), None)

    def on_merge(self, model: WindowModel, key: Any, into: Window, merged: list[Window]) -> None:
        if into[1] - 1 > self._now(model):
            model.timers[self._event_time][into[1] - 1, key, into] = None


class Counting(Trigger):
    """A model of CountTrigger."""

    def __init__(self, count: int) -> None:
        self._count = count

    def on_element(self, model: WindowModel, key: Any, window: Window, time: int) -> str:
        model.state[key, window] = model.state.get((key, window), 0) + 1
        if model.state[key, window] < self._count:
            return ""
        del model.state[key, window]
        return "fire"

    def on_time(self, *about: Any) -> str:
        return ""

    def clear(self, model: WindowModel, key: Any, window: Window) -> None:
        model.state.pop((key, window), None)

    def on_merge(self, model: WindowModel, key: Any, into: Window, merged: list[Window]) -> None:
        counts = [model.state.pop((key, other), 0) for other in merged]
        if any(counts):
            model.state[key, into] = sum(counts)


class Continuous(Trigger):
    """A model of ContinuousEventTimeTrigger and ContinuousProcessingTimeTrigger."""

    def __init__(self, event_time: bool, interval_ms: int) -> None:
        super().__init__(event_time)
        self._interval_ms = interval_ms

    def _await_next(self, model: WindowModel, key: Any, window: Window, time: int) -> None:
        when = min(time + self._interval_ms, window[1] - 1)
        model.state[key, window] = when
        model.timers[self._event_time][when, key, window] = None

    def on_element(self, model: WindowModel, key: Any, window: Window, time: int) -> str:
        if self._event_time and super().on_element(model, key, window, time):
            return "fire"
        if (key, window) not in model.state:
            start = time if self._event_time else model.now
            self._await_next(model, key, window, start - start % self._interval_ms)
        return ""

    def on_time(
        self, model: WindowModel, key: Any, window: Window, time: int, event_time: bool
    ) -> str:
        if super().on_time(model, key, window, time, event_time):
            return "fire"
        if event_time != self._event_time or model.state.get((key, window)) != time:
            return ""
        self._await_next(model, key, window, time)
        return "fire"

    def clear(self, model: WindowModel, key: Any, window: Window) -> None:
        when = model.state.pop((key, window), None)
        if when is not None:
            model.timers[self._event_time].pop((when, key, window), None)

    def on_merge(self, model: WindowModel, key: Any, into: Window, merged: list[Window]) -> None:
        awaited = [model.state.pop((key, other)) for other in merged if (key, other) in model.state]
        if awaited:
            model.state[key, into] = min(awaited)
            model.timers[self._event_time][min(awaited), key, into] = None


class Purging(Trigger):
    """A model of PurgingTrigger."""

    def __init__(self, inner: Trigger) -> None:
        self._inner = inner
        self.clear, self.on_merge = inner.clear, inner.on_merge  # type: ignore[method-assign]

    def on_element(self, *about: Any) -> str:
        return "fire, purge" if self._inner.on_element(*about) else ""

    def on_time(self, *about: Any) -> str:
        return "fire, purge" if self._inner.on_time(*about) else ""


def tumbling(size: int, offset: int) -> Callable[[int], list[Window]]:
    """Return an assigner of tumbling windows."""
    return lambda time: [
        ((time - offset) // size * size + offset, (time - offset) // size * size + offset + size)
    ]


def sliding(size: int, slide: int) -> Callable[[int], list[Window]]:
    """Return an assigner of sliding windows."""
    return lambda time: [
        (start, start + size) for start in range(time // slide * slide, time - size, -slide)
    ]


def session(gap: int) -> Callable[[int], list[Window]]:
    """Return an assigner of session windows, before merging."""
    return lambda time: [(time, time + gap)]


def last(count: int) -> Callable[[list[Element]], list[Element]]:
    """Return a model of CountEvictor."""
    return lambda elements: elements[-count:]


def recent(size: int) -> Callable[[list[Element]], list[Element]]:
    """Return a model of TimeEvictor."""
    return lambda elements: [
        element for element in elements if element[1] > max(time for _, time in elements) - size
    ]


def everything(elements: Iterable[Element]) -> list[Element]:
    """Return all elements without evicting any."""
    return list(elements)
