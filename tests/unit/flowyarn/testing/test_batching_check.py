"""Tests that `check_operator` restores snapshots written while the script kept running."""

from __future__ import annotations

import random

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.testing.batching_check import Script, check_operator
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.state import table


class InPlace(KeyedProcessFunction):
    """A function that mutates a value read from state in place."""

    def open(self, runtime_context):
        self.value = runtime_context.get_state(
            ValueStateDescriptor("v", Types.PICKLED_BYTE_ARRAY())
        )
        self.items = runtime_context.get_list_state(ListStateDescriptor("l", Types.LONG()))

    def process_element(self, value, ctx):
        seen = self.value.value()
        if seen is None:
            self.value.update([value])
        else:
            seen.append(value)
        self.items.add(value)
        yield value, len(seen or "1"), sum(self.items.get())


def play(seed: int) -> None:
    rng = random.Random(seed)
    script = Script().records([rng.randrange(20) for _ in range(30)])
    check_operator(
        lambda room: OperatorHarness.keyed_process(InPlace(), lambda n: n % 3, room=room),
        script,
        seed,
    )


def test_state_mutated_in_place_is_restored_to_snapshot_value() -> None:
    for seed in range(20):
        play(seed)


def test_operator_checker_detects_a_snapshot_that_is_mutated_while_being_written(
    monkeypatch,
) -> None:
    monkeypatch.setattr(table._TableSnapshot, "write_first", lambda self, keys: None)
    with pytest.raises(AssertionError, match="seed"):
        for seed in range(20):
            play(seed)
