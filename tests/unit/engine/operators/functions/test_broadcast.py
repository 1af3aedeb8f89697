from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import BroadcastProcessFunction, KeyedBroadcastProcessFunction
from flowyarn.datastream.state import MapStateDescriptor, ValueStateDescriptor
from flowyarn.errors import StateError
from flowyarn.testing import OperatorHarness, Script, check_operator

RULES = MapStateDescriptor("rules", Types.STRING(), Types.LONG())


class Keyed(KeyedBroadcastProcessFunction):
    def open(self, runtime_context) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("n", Types.LONG()))

    def process_element(self, value, ctx):
        self.count.update((self.count.value() or 0) + 1)
        if value[1] > ctx.timer_service().current_watermark():
            ctx.timer_service().register_event_time_timer(value[1])
        yield value, self.count.value(), sorted(ctx.get_broadcast_state(RULES).items())

    def process_broadcast_element(self, value, ctx):
        ctx.get_broadcast_state(RULES).put(*value)
        yield "rule", value

    def on_timer(self, timestamp, ctx):
        yield timestamp, ctx.get_current_key(), sorted(ctx.get_broadcast_state(RULES).keys())


@pytest.mark.extended(except_for=["hashmap"])
@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(
    steps=st.lists(st.tuples(st.booleans(), st.sampled_from("ab"), st.integers(0, 9)), max_size=20),
    seed=st.integers(0, 500),
)
def test_both_inputs_share_broadcast_state(steps, seed) -> None:
    events = Script()
    for index, (rule, key, value) in enumerate(steps):
        events.record((key, value), None, 1 if rule else 0)
        if index % 4 == 3:
            events.watermark(index)
    check_operator(
        lambda room: OperatorHarness.broadcast_process(
            Keyed(), [RULES], key=lambda r: r[0], room=room
        ),
        events,
        seed,
        watermarks=False,
    )


def test_only_first_subtask_snapshots_broadcast_state_until_inputs_end() -> None:
    def written(harness):
        pieces = harness.snapshot().get("0" * 32, [])
        return [piece.entries for piece in pieces if piece.state.distribution == "broadcast"]

    for index, copies in enumerate(([2], [])):
        with OperatorHarness.broadcast_process(
            Keyed(), [RULES], key=lambda r: r[0], subtask_index=index, parallelism=2
        ) as harness:
            harness.process_elements(("x", 1), ("y", 2), input=1)
            assert written(harness) == copies
            harness.chain.end_input(0)
            assert written(harness) == copies
            harness.chain.end_input(1)
            assert written(harness) == [2]


def test_broadcast_state_is_read_only_on_the_non_broadcast_side_of_a_non_keyed_function() -> None:
    class Plain(BroadcastProcessFunction):
        def process_element(self, value, ctx):
            state = ctx.get_broadcast_state(RULES)
            assert not hasattr(state, "put")
            yield value, state.get("x"), ctx.current_watermark()

        def process_broadcast_element(self, value, ctx):
            ctx.get_broadcast_state(RULES)["x"] = value
            ctx.get_broadcast_state(MapStateDescriptor("rules", Types.STRING(), Types.LONG()))

    with OperatorHarness.broadcast_process(Plain(), [RULES]) as harness:
        harness.process_element("a")
        harness.process_element(5, input=1)
        harness.process_watermark(7)
        harness.process_element("b")
        assert harness.records == [("a", None, -(2**63)), ("b", 5, 7)]


def test_undeclared_state_descriptor_is_rejected() -> None:
    class Wrong(BroadcastProcessFunction):
        def process_element(self, value, ctx):
            yield value

        def process_broadcast_element(self, value, ctx):
            ctx.get_broadcast_state(MapStateDescriptor("other", Types.STRING(), Types.LONG()))

    harness = OperatorHarness.broadcast_process(Wrong(), [RULES]).open()
    with pytest.raises(StateError, match="other"):
        harness.process_element(1, input=1)


def test_apply_to_keyed_state_visits_every_key() -> None:
    count = ValueStateDescriptor("n", Types.LONG())

    class Reset(Keyed):
        def process_broadcast_element(self, value, ctx):
            seen = []

            def halve(key, state):
                seen.append((key, state.value()))
                if state.value() > 1:
                    state.update(state.value() // 2)
                else:
                    state.clear()

            ctx.apply_to_keyed_state(count, halve)
            yield sorted(seen)

    with OperatorHarness.broadcast_process(Reset(), [RULES], key=lambda r: r[0]) as harness:
        for key in "aabaaab":
            harness.process_element((key, 0))
        harness.process_element(("x", 1), input=1)
        harness.process_element(("x", 1), input=1)
        harness.process_element(("x", 1), input=1)
        harness.process_element(("a", 0))
        assert harness.records[-4:] == [
            [("a", 5), ("b", 2)],
            [("a", 2), ("b", 1)],
            [("a", 1)],
            (("a", 0), 1, []),
        ]


def test_broadcast_input_has_no_current_key() -> None:
    class Wrong(Keyed):
        def process_broadcast_element(self, value, ctx):
            yield self.count.value()

    with OperatorHarness.broadcast_process(Wrong(), [RULES], key=lambda r: r[0]) as harness:
        harness.process_element(("a", 0))
        with pytest.raises(StateError, match="no current key"):
            harness.process_element(("x", 1), input=1)
