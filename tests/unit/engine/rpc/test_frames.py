from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.errors import ClusterError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc import frames
from flowyarn_engine.rpc.frames import FrameDecoder, encode


def event(payload: bytes) -> pb.ToSlot:
    return pb.ToSlot(operator_event=pb.OperatorEvent(payload=payload))


@given(st.lists(st.binary(max_size=300), max_size=8), st.lists(st.integers(1, 50), min_size=1))
def test_decoder_reassembles_frames_from_a_stream_split_at_arbitrary_positions(
    payloads: list[bytes], cuts: list[int]
) -> None:
    stream = b"".join(encode(event(payload)) for payload in payloads)
    decoder = FrameDecoder(pb.ToSlot)
    received = []
    position = 0
    while position < len(stream):
        size = cuts[position % len(cuts)]
        received += decoder.feed(stream[position : position + size])
        position += size
    assert [message.operator_event.payload for message in received] == payloads
    assert decoder.pending_bytes == 0


def test_decoder_keeps_the_bytes_of_an_incomplete_frame_buffered() -> None:
    decoder = FrameDecoder(pb.ToSlot)
    assert decoder.feed(encode(event(b"whole")) + encode(event(b"cut"))[:-1])
    assert decoder.pending_bytes > 0


def test_decoder_rejects_oversized_frame_length() -> None:
    with pytest.raises(ClusterError, match="control frame length"):
        FrameDecoder(pb.ToSlot).feed(b"\xff\xff\xff\xff")


def test_encoding_an_oversized_message_raises_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frames, "FRAME_BYTES_MAX", 10)
    with pytest.raises(ClusterError, match="exceeds the limit of 10 bytes"):
        encode(event(b"x" * 20))
