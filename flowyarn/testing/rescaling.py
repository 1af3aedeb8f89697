"""Simulation of an operator's parallel subtasks and of rescaling on restore."""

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

#: A multiset of emitted records, keyed by (record repr, timestamp, preceding watermark).
Results = Counter[tuple[str, int | None, int]]


class Subtasks:
    """The parallel subtasks of a keyed operator.

    Each subtask receives the records of its keys and all records of a non-keyed input.

    Args:
        template: A harness from which the subtasks are created. It does not process records.
    """

    def __init__(self, template: OperatorHarness, parallelism: int) -> None:
        self._template = template
        self._closed: list[OperatorHarness] = []
        self.running: list[OperatorHarness] = []
        self._start([None] * parallelism, None)

    def _start(self, restored: Sequence[Snapshot | None], watermark_ms: int | None) -> None:
        self.running = [
            self._template.subtask(index, len(restored)).open(state, watermark_ms)
            for index, state in enumerate(restored)
        ]

    def target_indexes(self, record: Any, input_index: int) -> Sequence[int]:
        """Return the indexes of the subtasks that receive a record."""
        key = self._template.keys[input_index]
        if key is None:
            return range(len(self.running))
        max_parallelism, parallelism = self._template.task.max_parallelism, len(self.running)
        (value,) = key_reader(key)(RecordBatch.from_rows([record]))
        return [
            subtask_for_key_group(key_group(value, max_parallelism), max_parallelism, parallelism)
        ]

    def rescale(self, parallelism: int) -> None:
        """Take a checkpoint and restore it into `parallelism` new subtasks."""
        states = [subtask.snapshot() for subtask in self.running]
        for subtask in self.running:
            subtask.chain.close()
        self._closed += self.running
        now_ms, watermark_ms = self.running[0].clock.now_ms(), self.running[0].position()[0]
        self._template.clock.advance(now_ms - self._template.clock.now_ms())
        restored_watermark_ms = None if watermark_ms == NO_TIMESTAMP else watermark_ms
        self._start(redistribute_state(states, parallelism), restored_watermark_ms)

    def results(self, tag: str | None = None) -> Results:
        """Count the records that all past and current subtasks emitted.

        Args:
            tag: The tag of a side output, or None for the main output.
        """
        counts: Results = Counter()
        for subtask in (*self._closed, *self.running):
            counts += results(subtask.emitted if tag is None else subtask.side_emitted(tag))
        return counts


def results(emitted: Iterable[Emitted]) -> Results:
    """Count emitted records by value, timestamp and preceding watermark."""
    counts: Results = Counter()
    watermark_ms = NO_TIMESTAMP
    for element in emitted:
        if element.kind == "record":
            counts[repr(element.value), element.timestamp, watermark_ms] += 1
        elif element.kind == "watermark":
            watermark_ms = element.value
    return counts


def redistribute_state(states: Sequence[Snapshot], parallelism: int) -> list[Snapshot]:
    """Redistribute the state of all subtasks to `parallelism` new subtasks."""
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
                    assigned_piece = (
                        _items(piece, index, parallelism) if distribution == "list" else piece
                    )
                    share.setdefault(operator_id, []).append(assigned_piece)
    return shares


def _items(piece: Piece, index: int, parallelism: int) -> Piece:
    return items_piece(piece.state.name, items_of(piece)[index::parallelism])
