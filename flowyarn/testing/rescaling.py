"""The same operator as several subtasks, of which there are more or fewer after a restore."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import RecordBatch
from flowyarn.testing.harness import OperatorHarness, Snapshot
from flowyarn.testing.output import Emitted
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.operators.functions.function_operator import key_reader
from flowyarn_engine.state.snapshot import Piece, items_of, items_piece

#: Emitted records without their order: (record, its timestamp, the last watermark before it) -> how
#: often.
Results = Counter[tuple[str, int | None, int]]


class Subtasks:
    """Subtasks of a keyed operator. Each gets the records of its keys; an input without key, all.

    Args:
        template: a harness of the operator, which is not used otherwise.
    """

    def __init__(self, template: OperatorHarness, parallelism: int) -> None:
        self._template = template
        self._gone: list[OperatorHarness] = []
        self.running: list[OperatorHarness] = []
        self._start([None] * parallelism, None)

    def _start(self, restored: Sequence[Snapshot | None], watermark_ms: int | None) -> None:
        self.running = [
            self._template.subtask(index, len(restored)).open(state, watermark_ms)
            for index, state in enumerate(restored)
        ]

    def of_record(self, record: Any, input_index: int) -> Sequence[int]:
        """Who gets a record."""
        key = self._template.keys[input_index]
        if key is None:
            return range(len(self.running))
        most, parallelism = self._template.task.max_parallelism, len(self.running)
        (value,) = key_reader(key)(RecordBatch.from_rows([record]))
        return [subtask_for_key_group(key_group(value, most), most, parallelism)]

    def rescale(self, parallelism: int) -> None:
        """Take a checkpoint, and go on from it with so many subtasks."""
        states = [one.snapshot() for one in self.running]
        for one in self.running:
            one.chain.close()
        self._gone += self.running
        now_ms, watermark_ms = self.running[0].clock.now_ms(), self.running[0].position()[0]
        self._template.clock.advance(now_ms - self._template.clock.now_ms())
        known_ms = None if watermark_ms == NO_TIMESTAMP else watermark_ms
        self._start(dealt_out(states, parallelism), known_ms)

    def results(self, tag: str | None = None) -> Results:
        """What all have emitted, or what they have on a side output."""
        counts: Results = Counter()
        for one in (*self._gone, *self.running):
            counts += results(one.emitted if tag is None else one.side_emitted(tag))
        return counts


def results(emitted: Iterable[Emitted]) -> Results:
    """What an output got."""
    counts: Results = Counter()
    watermark_ms = NO_TIMESTAMP
    for one in emitted:
        if one.kind == "record":
            counts[repr(one.value), one.timestamp, watermark_ms] += 1
        elif one.kind == "watermark":
            watermark_ms = one.value
    return counts


def dealt_out(states: Sequence[Snapshot], parallelism: int) -> list[Snapshot]:
    """The state of all subtasks as so many others get it."""
    shares: list[Snapshot] = [{} for _ in range(parallelism)]
    broadcast: dict[tuple[str, str], int] = {}
    for writer, state in enumerate(states):
        for operator_id, pieces in state.items():
            for piece in pieces:
                name, distribution = piece.state.name, piece.state.distribution
                if (
                    distribution == "broadcast"
                    and broadcast.setdefault((operator_id, name), writer) != writer
                ):
                    continue
                for index, share in enumerate(shares):
                    own = _items(piece, index, parallelism) if distribution == "list" else piece
                    share.setdefault(operator_id, []).append(own)
    return shares


def _items(piece: Piece, index: int, parallelism: int) -> Piece:
    return items_piece(piece.state.name, items_of(piece)[index::parallelism])
