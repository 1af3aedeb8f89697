"""Processing-time timers of a slot's operators: a heap, and what is due. Pure."""

from __future__ import annotations

import heapq
from typing import NamedTuple


class Timer(NamedTuple):
    """One request of an operator to be called."""

    when_ms: int
    attempt_id: str
    operator_id: str


class TimerQueue:
    """Timers in order of time. Asking twice for the same instant gives one call."""

    def __init__(self) -> None:
        self._heap: list[Timer] = []
        self._known: set[Timer] = set()

    def register(self, attempt_id: str, operator_id: str, when_ms: int) -> None:
        """Remember a request."""
        timer = Timer(when_ms, attempt_id, operator_id)
        if timer not in self._known:
            self._known.add(timer)
            heapq.heappush(self._heap, timer)

    def next_ms(self) -> int | None:
        """When the first timer is due (processing time); None: there is none."""
        return self._heap[0].when_ms if self._heap else None

    def due(self, now_ms: int) -> list[Timer]:
        """Take what is due at `now_ms`, earliest first."""
        taken = []
        while self._heap and self._heap[0].when_ms <= now_ms:
            timer = heapq.heappop(self._heap)
            self._known.discard(timer)
            taken.append(timer)
        return taken

    def forget(self, attempt_id: str) -> None:
        """Drop every timer of a task that has ended."""
        self._heap = [timer for timer in self._heap if timer.attempt_id != attempt_id]
        self._known = set(self._heap)
        heapq.heapify(self._heap)
