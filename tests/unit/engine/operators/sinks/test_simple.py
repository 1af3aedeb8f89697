import pickle

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.functions import RichSinkFunction
from flowyarn.datastream.operator_specs import (
    CollectSpec,
    DiscardSpec,
    LegacySinkSpec,
    MapSpec,
    OperatorBlob,
    PrintSpec,
)
from flowyarn.errors import OutputError
from flowyarn.records.batch import RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.operators.sinks import simple as simple_sinks
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.frames import encode
from flowyarn_engine.state.snapshot import items_of


@pytest.mark.parametrize(
    "identifier,parallelism,prefix",
    [("", 1, ""), ("", 2, "2> "), ("mine", 1, "mine> "), ("mine", 2, "mine:2> ")],
)
def test_print_sink_prefixes_lines_with_its_identifier_and_subtask_number(
    capsys, identifier, parallelism, prefix
):
    spec = PrintSpec(sink_identifier=identifier)
    harness = OperatorHarness(spec, parallelism=parallelism, subtask_index=parallelism - 1)
    with harness:
        harness.process_elements("a", ("b", 1), None)
    assert capsys.readouterr().out == f"{prefix}a\n{prefix}('b', 1)\n{prefix}None\n"


def test_print_sink_can_write_to_stderr(capsys):
    with OperatorHarness(PrintSpec(to_error=True)) as harness:
        harness.process_elements("a")
    assert capsys.readouterr().err == "a\n"


@pytest.mark.parametrize(
    "type_info,value,text",
    [
        (Types.TUPLE([Types.STRING(), Types.LONG()]), ("a", 1), "(a,1)"),
        (Types.ROW([Types.STRING(), Types.BOOLEAN()]), Row("a", True), "+I[a, true]"),
        (Types.STRING(), None, "null"),
        (Types.DOUBLE(), 1.0, "1.0"),
        (Types.PICKLED_BYTE_ARRAY(), ("a", 1), "('a', 1)"),
    ],
)
def test_typed_records_are_formatted_as_in_java(capsys, type_info, value, text):
    from flowyarn_engine.operators.sinks.simple import strings_of

    assert list(strings_of(type_info)([value])) == [text]


def test_discarding_sink_emits_nothing():
    with OperatorHarness(DiscardSpec()) as harness:
        harness.process_elements(1, 2)
    assert harness.records == []


class Recording(RichSinkFunction):
    seen = []

    def open(self, runtime_context):
        super().open(runtime_context)
        self.seen.clear()
        self.seen.append(runtime_context.get_index_of_this_subtask())

    def invoke(self, value, context):
        self.seen.append(
            (
                value,
                context.timestamp(),
                context.current_watermark(),
                context.current_processing_time(),
            )
        )

    def close(self):
        self.seen.append("closed")


def test_sink_function_is_opened_invoked_and_closed():
    with OperatorHarness(LegacySinkSpec(function=Recording())) as harness:
        operator = harness.chain.operators["0" * 32]
        harness.process_elements("a")
        harness.process_watermark(5)
        harness.process_elements("b", "c", timestamps=[7, None])
        seen = operator.spec.function.seen
        none = -(2**63)
        now = harness.clock.now_ms()
        assert seen == [0, ("a", None, none, now), ("b", 7, 5, now), ("c", None, 5, now)]
    assert seen[-1] == "closed"


def test_sink_accepts_callable():
    seen = []
    harness = OperatorHarness(LegacySinkSpec(function=seen.append))
    with harness:
        harness.process_elements(1, 2)
        collected = harness.chain.operators["0" * 32].spec.function.__self__
    assert collected == [1, 2]


class Collected:
    """Simulates the JobMaster and the client that fetch collected records."""

    def __init__(self, harness):
        self.harness = harness
        self.records = []

    def fetch(self):
        events, self.harness.events[:] = list(self.harness.events), []
        for operator, payload in events:
            self.records += cloudpickle_io.loads(payload)
            self.harness.chain.handle_event(operator, b"ack")
        return len(events)


def test_collect_sink_applies_backpressure_until_the_client_fetches_results():
    with OperatorHarness(
        CollectSpec(window_bytes=2 * simple_sinks.COLLECT_CHUNK_BYTES_MIN)
    ) as harness:
        client = Collected(harness)
        for i in range(4):
            harness.chain.process_batch(RecordBatch.from_rows([i]))
        assert len(harness.events) == 2
        assert harness.chain.suspended
        assert client.fetch() == 2
        harness.chain.resume()
        assert client.fetch() == 2
        assert not harness.chain.suspended
        assert client.records == [0, 1, 2, 3]


def chunks_of(snapshot):
    pieces = [piece for pieces in snapshot.values() for piece in pieces]
    return [cloudpickle_io.loads(chunk[8:]) for piece in pieces for chunk in items_of(piece)]


def test_collect_sink_keeps_results_in_its_snapshots_until_a_checkpoint_completes():
    with OperatorHarness(CollectSpec(), checkpointed=True) as harness:
        harness.process_elements(1, 2)
        assert chunks_of(harness.snapshot()) == [[1, 2]]
        harness.process_elements(3)
        assert chunks_of(harness.snapshot()) == [[1, 2], [3]], "checkpoint 1 is not complete"
        harness.process_elements(4)
        harness.notify_complete()
        snapshot = harness.snapshot()
        assert chunks_of(snapshot) == [[4]]
        harness.restore(snapshot)
        assert chunks_of(harness.snapshot()) == [], "restored chunks belong to the client"
        assert harness.events == []


def test_full_collect_sink_applies_backpressure_until_results_are_checkpointed_and_fetched(
    monkeypatch,
):
    monkeypatch.setattr(simple_sinks, "COLLECT_HELD_BYTES_MAX", 100)
    with OperatorHarness(CollectSpec(), checkpointed=True) as harness:
        operator = harness.chain.operators["0" * 32]
        harness.process_elements("x" * 60)
        assert not operator.full
        harness.process_elements("y" * 60)
        assert operator.full and not operator.suspended and operator.awaits_checkpoint
        assert [payload for _, payload in harness.events] == [b"full"]
        harness.snapshot()
        harness.notify_complete()
        assert operator.full and not operator.awaits_checkpoint, "the client has not fetched yet"
        assert len(harness.events) == 1, "another checkpoint would not help"
        harness.chain.handle_event("0" * 32, b"ack")
        assert not operator.full and harness.run_mail() == 1
        harness.snapshot()
        for _ in range(2):
            harness.chain.process_batch(RecordBatch.from_rows(["z" * 60]))
        harness.notify_complete()
        assert len(harness.events) == 1, "the client has something to fetch"
        harness.chain.handle_event("0" * 32, b"ack")
        assert len(harness.events) == 2, "the remaining records arrived after the barrier"
        with pytest.raises(OutputError, match="too large to be collected"):
            harness.process_elements("z" * 200)


def test_collect_sink_splits_results_into_messages_of_limited_size(monkeypatch):
    monkeypatch.setattr(simple_sinks, "COLLECT_CHUNK_BYTES", 1000)
    rows = ["x" * 300 for _ in range(10)] + ["y" * 5000]
    with OperatorHarness(CollectSpec()) as harness:
        harness.process_elements(*rows)
        sizes = [len(payload) for _, payload in harness.events]
        client = Collected(harness)
        client.fetch()
    assert client.records == rows
    assert max(sizes[:-1]) <= 1000


def test_collect_sink_supports_records_that_require_cloudpickle():
    with OperatorHarness(CollectSpec()) as harness:
        harness.process_elements(lambda: 42)
        client = Collected(harness)
        client.fetch()
    assert client.records[0]() == 42


def test_operator_definition_keeps_its_user_function_after_pickling():
    blob = OperatorBlob(spec=MapSpec(function=str))
    assert pickle.loads(pickle.dumps(blob)).spec.function is str


def test_collect_sink_rejects_a_record_that_exceeds_the_message_size_limit(monkeypatch):
    def send_event(payload):
        encode(pb.FromSlot(operator_event=pb.OperatorEvent(payload=payload)))

    with OperatorHarness(CollectSpec()) as harness:
        monkeypatch.setattr(harness.chain.operators["0" * 32].context, "send_event", send_event)
        with pytest.raises(OutputError, match="a record of 64 MiB is too large to be collected"):
            harness.process_elements(bytes(64 << 20))
