"""Ranking by ascending event time, which includes deduplication that keeps the first row."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice
from operator import itemgetter
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.arrow import milliseconds_of
from flowyarn.records.batch import RecordBatch
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import Ints, rows_by_group
from flowyarn.table.runtime.stateful.collections import Handle
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.paged_lists import AnyList, PagedList, merge_sorted, saved_list
from flowyarn.table.runtime.stateful.top_n import Ranks

#: The number of timers whose rows are emitted together.
_TIMERS_MAX: Final = 8_192
_TIME: Final = itemgetter(0)

#: A row's time, the packed row and its rank.
Ranked = tuple[int, bytes, int]


@dataclass(slots=True)
class _Queue:
    """The state of a key.

    While rows are waiting, the state "waiting" has the tuple of all four fields, and the key has a
    timer at `due_ms`. Otherwise, the state "counts" has the first two fields, which can expire.

    Attributes:
        count: The number of rows that have been numbered.
        last_ms: The time of the last of these rows.
        waiting: The times and the packed rows that wait for the watermark, in time order.
        due_ms: The watermark at which the first row is numbered, or None if no row is waiting.
    """

    count: int = 0
    last_ms: int = NO_TIMESTAMP
    waiting: AnyList = field(default_factory=list)
    due_ms: int | None = None


class TimeRank(BatchFunction):
    """Numbers the rows of each key when the watermark reaches them, and emits a range of them.

    A row is late if a row of its key with the same or a later time has been numbered. Another row
    that is behind the watermark waits for the next watermark. A key does not expire while
    rows are waiting.
    """

    def __init__(self, signature: Signature, ranks: Ranks) -> None:
        super().__init__(signature)
        self._ranks = ranks

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._waiting, self._entries = state.owning_values("waiting"), state.entries
        self._idle = state.values("counts", self.changes.ttl_ms)
        self._timers = state.timers()
        self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows)
        packed = self.inputs[0].pack(rows.columns, rows.length)
        times = milliseconds_of(rows.columns[self._ranks.order[0].column])
        watermarks, last = reached_ms.tolist(), self._ranks.last
        queues, late = self._queues(keys), 0
        # As in Flink, a row after the last rank does not restart the TTL.
        open_keys = [n for n, queue in enumerate(queues) if last is None or queue.count < last]
        ranked: list[Ranked] = []
        for key, queue, members in zip(keys, queues, rows_by_group(groups, len(keys)), strict=True):
            due_ms = queue.due_ms
            added: list[tuple[int, bytes]] = []
            for row in members:
                time_ms, watermark = times[row], watermarks[row]
                # A row ahead of the watermark follows all due rows, so these can wait.
                if time_ms <= watermark and queue.due_ms is not None and queue.due_ms <= watermark:
                    self._insert(queue, added)
                    self._release(queue, watermark, ranked)
                if time_ms <= queue.last_ms:
                    late += 1
                elif last is None or queue.count < last:
                    added.append((time_ms, packed[row]))
                    if queue.due_ms is None or time_ms < queue.due_ms:
                        queue.due_ms = max(time_ms, watermark + 1)
            self._insert(queue, added)
            if queue.due_ms is not None and queue.due_ms != due_ms:
                self._timers.add(queue.due_ms, key)
        self._late.inc(late)
        self._store([keys[n] for n in open_keys], [queues[n] for n in open_keys])
        return self._output(ranked)

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        while timers := list(islice(self._timers.due(time_ms), _TIMERS_MAX)):
            candidates = list(dict.fromkeys([timer[1] for timer in timers]))
            keys, queues = [], []
            ranked: list[Ranked] = []
            for key, queue in zip(candidates, self._queues(candidates), strict=True):
                if queue.due_ms is not None and queue.due_ms <= time_ms:
                    self._release(queue, time_ms, ranked)
                    keys.append(key)
                    queues.append(queue)
                    if queue.due_ms is not None:
                        self._timers.add(queue.due_ms, key)
            self._store(keys, queues)
            yield from self._output(ranked)

    def shape(self, name: str) -> shapes.Shape:
        waiting = shapes.each(shapes.fields(time=None, row=super().shape(name)))
        return shapes.fields(count=None, last_time=None, waiting=waiting)

    def next_due_ms(self) -> int | None:
        return self._timers.next_ms()

    def _queues(self, keys: list[Any]) -> list[_Queue]:
        pairs = zip(self._waiting.get(keys), self._idle.get(keys), strict=True)
        values: list[Any] = [waiting or idle or () for waiting, idle in pairs]
        for index, value in enumerate(values):
            if len(value) > 2 and type(value[2]) is Handle:
                count, last_ms, handle, due_ms = value
                values[index] = count, last_ms, PagedList(self._entries, handle), due_ms
        return [_Queue(*value) for value in values]

    def _insert(self, queue: _Queue, added: list[tuple[int, bytes]]) -> None:
        """Move rows to the waiting rows, and drop those after the last rank."""
        if added:
            added.sort(key=_TIME)
            merge_sorted(queue.waiting, added, _TIME)
            added.clear()
            if self._ranks.last is not None:
                del queue.waiting[self._ranks.last - queue.count :]

    def _store(self, keys: list[Any], queues: list[_Queue]) -> None:
        lists = [
            queue.waiting and saved_list(self._entries, key, queue.waiting)
            for key, queue in zip(keys, queues, strict=True)
        ]
        values = [
            (queue.count, queue.last_ms, waiting, queue.due_ms)
            for queue, waiting in zip(queues, lists, strict=True)
        ]
        self._waiting.put(keys, [value if value[2] else None for value in values])
        self._idle.put(keys, [None if value[2] else value[:2] for value in values])

    def _release(self, queue: _Queue, watermark: int, ranked: list[Ranked]) -> None:
        """Number the waiting rows up to the watermark, and append those in the rank range."""
        waiting = queue.waiting
        count = bisect_right(waiting, watermark, key=_TIME)
        for time_ms, row in waiting[:count]:
            queue.count, queue.last_ms = queue.count + 1, time_ms
            if queue.count >= self._ranks.first:
                ranked.append((time_ms, row, queue.count))
        del waiting[:count]
        queue.due_ms = waiting[0][0] if waiting else None

    def _output(self, ranked: list[Ranked]) -> Iterator[RecordBatch]:
        if not ranked:
            return iter(())
        _, rows, ranks = zip(*sorted(ranked, key=_TIME), strict=True)
        appended = ranks if self._ranks.numbered else None
        return self.updates(self.inputs[0], [None] * len(rows), rows, appended)
