"""Tests of how a checkpoint barrier passes through a chain, one operator at a time."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.datastream.operator_specs import FlatMapSpec, OperatorSpec
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import CollectingOutput
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import CheckpointRequest, Operator
from flowyarn_engine.operators.registry import implements
from tests.unit.engine.operators.test_chain import chain

FIRST = CheckpointRequest(1, 0)


class HoldsSpec(OperatorSpec, frozen=True, kw_only=True):
    """Spec of an operator that buffers records and flushes them only at barriers."""

    waits: bool = False


@implements(HoldsSpec)
class Holds(Operator[HoldsSpec]):
    """A buffering operator. If `waits` is set, it blocks barriers until the test sets `ready`."""

    ready = False

    def __init__(self, spec: HoldsSpec) -> None:
        super().__init__(spec)
        self.buffered: list[Any] = []

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        self.buffered += batch.rows()

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        self.suspended = self.spec.waits and not self.ready
        if not self.suspended:
            rows, self.buffered = self.buffered, []
            self.output.emit(RecordBatch.from_rows(rows))

    def finish(self) -> None:
        self.prepare_barrier(FIRST)

    def resume(self) -> None:
        self.suspended = not self.ready


def repeated(count: int) -> FlatMapSpec:
    return FlatMapSpec(function=lambda value: [value] * count)


def prepare(operator_chain: Chain, room: list[bool]) -> None:
    """Resume the chain until the barrier can pass, with the output full on every other attempt."""
    for _ in range(100):
        if operator_chain.prepare_barrier(FIRST):
            return
        room[0] = not room[0]
        operator_chain.resume()
    pytest.fail("the barrier does not pass")


def test_records_flushed_at_a_barrier_reach_the_next_operator_before_the_barrier_does() -> None:
    room = [True]
    output = CollectingOutput(lambda: room[0])
    operator_chain = chain(
        (HoldsSpec(), -1), (repeated(3000), 0), (HoldsSpec(), 1), outputs=[(2, "", output)]
    )
    operator_chain.open()
    operator_chain.process_batch(RecordBatch.from_rows([1, 2, 3]))
    room[0] = False
    prepare(operator_chain, room)
    assert [element.value for element in output.emitted] == [
        n for n in (1, 2, 3) for _ in range(3000)
    ]


def test_records_produced_by_a_mailbox_action_are_emitted_before_a_pending_barrier() -> None:
    output = CollectingOutput()
    operator_chain = chain((HoldsSpec(), -1), (HoldsSpec(waits=True), 0), outputs=[(1, "", output)])
    operator_chain.open()
    first, second = operator_chain.operators.values()
    assert not operator_chain.prepare_barrier(FIRST)
    first.process_batch(RecordBatch.from_rows(["late"]))
    second.ready = True  # type: ignore[attr-defined]
    prepare(operator_chain, [True])
    assert [element.value for element in output.emitted] == ["late"]


def test_backpressuring_operator_blocks_input_but_not_checkpoint_barriers() -> None:
    output = CollectingOutput()
    operator_chain = chain((repeated(3000), -1), (HoldsSpec(), 0), outputs=[(1, "", output)])
    operator_chain.open()
    holds: Any = operator_chain.operators["1"]
    holds.full = True
    assert not operator_chain.available()
    operator_chain.process_batch(RecordBatch.from_rows([1]))
    operator_chain.resume()
    assert operator_chain.suspended and len(holds.buffered) < 3000, (
        "a full operator suspends its producer"
    )
    prepare(operator_chain, [True])
    assert len(output.emitted) == 3000
    operator_chain.snapshot(FIRST)
    assert not operator_chain.available()


def test_backpressuring_operator_that_needs_a_checkpoint_accepts_records_up_to_the_barrier() -> (
    None
):
    operator_chain = chain((repeated(3000), -1), (HoldsSpec(), 0), outputs=[])
    operator_chain.open()
    operator_chain.operators["1"].full = operator_chain.operators["1"].awaits_checkpoint = True
    assert not operator_chain.available()
    operator_chain.expects_barrier = True
    assert operator_chain.available()
    operator_chain.process_batch(RecordBatch.from_rows([1]))
    assert not operator_chain.suspended


def test_backpressuring_operator_accepts_the_remaining_records_when_the_chain_finishes() -> None:
    output = CollectingOutput()
    operator_chain = chain(
        (HoldsSpec(), -1), (repeated(3000), 0), (HoldsSpec(), 1), outputs=[(2, "", output)]
    )
    operator_chain.open()
    operator_chain.process_batch(RecordBatch.from_rows([1]))
    operator_chain.operators["2"].full = True
    assert operator_chain.finish(), "a full operator does not delay finish()"
    assert len(output.emitted) == 3000


def test_aborting_a_checkpoint_restores_backpressure_that_was_lifted_for_its_barrier() -> None:
    operator_chain = chain((HoldsSpec(waits=True), -1), outputs=[])
    operator_chain.open()
    assert not operator_chain.prepare_barrier(FIRST)
    (holds,) = operator_chain.operators.values()
    holds.full = True
    assert operator_chain.available()
    operator_chain.notify_checkpoint(1, False)
    assert not operator_chain.available()
