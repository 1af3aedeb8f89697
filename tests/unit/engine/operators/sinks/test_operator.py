import pickle

import pytest

from flowyarn.datastream.operator_specs import SinkSpec
from flowyarn.errors import FlowyarnError
from flowyarn.io.base import Committer, Sink, SinkWriter
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.operators.sinks import operator as sink_operator
from flowyarn_engine.operators.sinks.operator import COMMITTABLES_STATE, LAST, MORE, OF_STATE
from flowyarn_engine.state.snapshot import items_of

#: The external effects of the sinks. This list is global because sinks are pickled.
world = []


class Writer(SinkWriter):
    def __init__(self, context, recovered):
        self.context = context
        self.buffered = [item for items in recovered for item in items]
        self.ready = []
        context.call_later(1000, self.roll)

    def write(self, value, context):
        if value == "bad":
            raise ValueError("mine")
        self.buffered.append((value, context.timestamp, context.watermark))
        if value == "full":
            self.roll()
            self.context.commit_soon()

    def roll(self):
        self.ready += self.buffered
        self.buffered = []
        self.context.call_later(1000, self.roll)

    def flush(self, end_of_input):
        if end_of_input:
            self.roll()

    def prepare_commit(self):
        ready, self.ready = self.ready, []
        return ready

    def snapshot_state(self, checkpoint_id):
        return [list(self.buffered)]

    def close(self):
        world.append("closed")


class Once(Committer):
    def __init__(self, refuse):
        self.refuse = refuse

    def commit(self, committables):
        if self.refuse:
            self.refuse -= 1
            return committables
        world.extend(item[0] for item in committables if item[0] not in world)
        return ()


class TwoPhase(Sink):
    two_phase = True

    def __init__(self, refuse=0):
        self.refuse = refuse

    def create_writer(self, context, recovered=()):
        return Writer(context, recovered)

    def create_committer(self):
        return Once(self.refuse)


@pytest.fixture(autouse=True)
def nothing_seen():
    world.clear()


def harness_of(sink, **options):
    return OperatorHarness(SinkSpec(sink=sink), **options).open()


def committables_of(snapshot):
    """Return the committables that the task extracts from a snapshot for the coordinator."""
    pieces = [piece for pieces in snapshot.values() for piece in pieces]
    return [
        item
        for piece in pieces
        if piece.state.name == COMMITTABLES_STATE
        for item in items_of(piece)
    ]


def names(committables):
    """Return the records in committables and in writer state reported to the coordinator."""
    state_payloads = [
        committable.removeprefix(OF_STATE)
        for committable in committables
        if committable.startswith(OF_STATE)
    ]
    rest = [committable for committable in committables if not committable.startswith(OF_STATE)]
    return [pickle.loads(payload)[0] for payload in rest], [
        item[0] for payload in state_payloads for item in pickle.loads(payload)
    ]


def test_committables_stay_in_snapshots_until_checkpoint_completes():
    harness = harness_of(TwoPhase(), checkpointed=True)
    harness.process_elements("a")
    harness.advance_time(1000)
    harness.process_elements("b")
    assert names(committables_of(harness.snapshot())) == (["a"], [])
    harness.advance_time(1000)
    assert names(committables_of(harness.snapshot())) == (["a", "b"], [])
    harness.process_elements("c")
    harness.advance_time(1000)
    harness.notify_complete()
    assert names(committables_of(harness.snapshot())) == (["c"], []), "only pending committables"
    assert world == [], "only the coordinator may commit"


def test_writer_state_is_restored():
    harness = harness_of(TwoPhase(), checkpointed=True)
    harness.process_elements("a")
    snapshot = harness.snapshot()
    harness.process_elements("lost")
    harness.restore(snapshot)
    harness.advance_time(1000)
    assert names(committables_of(harness.snapshot())) == (["a"], [])


def test_final_committables_wait_for_checkpoint_after_end_of_input():
    harness = harness_of(TwoPhase(), checkpointed=True)
    harness.process_elements("a")
    harness.snapshot()
    harness.end_input()
    harness.notify_complete()  # this checkpoint precedes the end of input
    assert harness.events == []
    snapshot = harness.snapshot()
    assert names(committables_of(snapshot)) == (["a"], [])
    assert [piece.state.name for piece in snapshot["0" * 32]] == [COMMITTABLES_STATE], (
        "no writer state"
    )
    harness.notify_complete()
    assert not committables_of(harness.snapshot())


class CleansUp(TwoPhase):
    def clean_up(self, sink_id, checkpointed, is_later):
        raise AssertionError("a writer's side cleans nothing up")


def test_coordinator_receives_the_writer_state_if_the_sink_defines_a_clean_up_method():
    harness = harness_of(CleansUp(), checkpointed=True)
    harness.process_elements("a")
    harness.advance_time(1000)
    harness.process_elements("b")
    assert names(committables_of(harness.snapshot())) == (["a"], ["b"])


def test_without_checkpointing_committables_are_sent_to_the_coordinator_at_end_of_input(
    monkeypatch,
):
    monkeypatch.setattr(sink_operator, "EVENT_BYTES_MAX", 100)
    harness = harness_of(TwoPhase())
    records = [f"record {number}" for number in range(10)]
    harness.process_elements(*records)
    assert not harness.events
    harness.end_input()
    payloads = [payload for _, payload in harness.events]
    assert {payload[:1] for payload in payloads[:-1]} == {MORE} and payloads[-1][:1] == LAST
    sent = [item for payload in payloads for item in pickle.loads(payload[1:])]
    assert names(sent) == (records, [])
    assert world == []
    harness.chain.close()
    assert world == ["closed"]


def endless(refuse=0, **options):
    """Return a harness for an unbounded stream."""
    return harness_of(TwoPhase(refuse), bounded=False, **options)


def test_unbounded_sink_without_checkpointing_commits_periodically_or_at_the_writers_request():
    harness = endless(configuration={"sink.commit-interval": "2500 ms"})
    harness.process_elements("a")
    harness.advance_time(2000)
    assert world == [], "no commit was requested and the interval has not elapsed"
    harness.advance_time(1000)
    assert world == ["a"]
    harness.process_elements("b", "full")
    assert world == ["a", "b", "full"]
    harness.process_elements("c")
    harness.advance_time(2500)
    assert world == ["a", "b", "full", "c"]


@pytest.mark.parametrize("refuse", [0, 2])
def test_unbounded_sink_without_checkpointing_commits_at_end_of_input(refuse):
    harness = endless(refuse)
    harness.process_elements("a")
    harness.end_input()
    assert world == ["a"]
    harness.chain.close()
    assert world == ["a", "closed"]


def test_unbounded_sink_raises_an_error_if_its_final_commit_fails():
    harness = endless(refuse=1000)
    harness.process_elements("a", "b")
    with pytest.raises(FlowyarnError, match="could not commit 2 results"):
        harness.end_input()


def test_cancelled_sink_commits_pending_records_only_if_its_input_is_unbounded():
    harness = endless()
    assert harness.chain.completes
    harness.process_elements("a")
    harness.chain.close()
    assert world == ["a", "closed"]
    harness = harness_of(TwoPhase())
    assert not harness.chain.completes
    harness.process_elements("b")
    harness.chain.close()
    assert world == ["a", "closed", "closed"], "bounded input must be committed all or nothing"


def test_pending_records_of_failed_writer_are_not_committed():
    harness = endless()
    harness.process_elements("a")
    with pytest.raises(ValueError, match="mine"):
        harness.process_elements("bad")
    harness.chain.close()
    assert world == ["closed"]


class Plain(Sink):
    def create_writer(self, context, recovered=()):
        return PlainWriter()


class PlainWriter(SinkWriter):
    def write(self, value, context):
        world.append((value, context.timestamp, context.watermark))

    def write_watermark(self, timestamp_ms):
        world.append(timestamp_ms)


def test_sink_without_a_committer_receives_records_and_watermarks():
    harness = harness_of(Plain())
    harness.process_watermark(5)
    harness.process_elements("a", timestamps=[7])
    harness.process_elements("b")
    assert world == [5, ("a", 7, 5), ("b", None, 5)]
    harness.end_input()
