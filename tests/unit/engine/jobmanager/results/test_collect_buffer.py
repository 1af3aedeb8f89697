from __future__ import annotations

import pytest

from flowyarn_engine.jobmanager.results import collect_buffer
from flowyarn_engine.jobmanager.results.collect_buffer import CollectBuffer
from flowyarn_engine.rpc import control_pb2 as pb


def filled(*payloads: bytes) -> CollectBuffer:
    buffer = CollectBuffer()
    for index, payload in enumerate(payloads):
        buffer.add(pb.OperatorEvent(subtask_index=index, payload=payload))
    return buffer


def test_unacknowledged_result_batches_are_returned_again_by_the_next_fetch() -> None:
    buffer = filled(b"a", b"b")
    for _ in range(2):
        fetched = buffer.fetch(0)
        assert fetched.chunks == [b"a", b"b"]
        assert fetched.position == 2
        assert fetched.acknowledge == []


def test_result_batches_received_by_the_client_are_acknowledged_to_the_sink() -> None:
    buffer = filled(b"a", b"b", b"c")
    fetched = buffer.fetch(2)
    assert fetched.chunks == [b"c"]
    assert [(e.subtask_index, e.payload) for e in fetched.acknowledge] == [(0, b"ack"), (1, b"ack")]
    assert buffer.fetch(3).chunks == []
    assert buffer.end == 3


def test_fetch_respects_the_size_limit_but_returns_at_least_one_result_batch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(collect_buffer, "RESPONSE_BYTES_MAX", 3)
    buffer = filled(b"long one", b"a", b"bc", b"d")
    assert buffer.fetch(0).chunks == [b"long one"]
    assert buffer.fetch(1).chunks == [b"a", b"bc"]
