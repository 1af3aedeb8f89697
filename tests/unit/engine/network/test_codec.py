from __future__ import annotations

import pickle
from array import array
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.errors import ClusterError, SerializationError
from flowyarn.records.batch import KeyIds, RecordBatch
from flowyarn_engine.network import codec
from flowyarn_engine.network.codec import Decoder, Encoder, Frame
from flowyarn_engine.network.elements import (
    Barrier,
    Element,
    EndOfData,
    EndOfInput,
    StreamStatus,
    Watermark,
)

TYPE = Types.ROW_NAMED(["k", "v"], [Types.STRING(), Types.LONG()])


def columns(*values: tuple[str, int], names: tuple[str, str] = ("k", "v")) -> RecordBatch:
    arrays = [pa.array([v[0] for v in values]), pa.array([v[1] for v in values], pa.int64())]
    return RecordBatch.from_columns(pa.record_batch(arrays, names), TYPE)


class Link:
    """An encoder and a decoder that exchange serialized frames."""

    def __init__(self) -> None:
        self.encoder = Encoder()
        self.decoder = Decoder()
        self.kinds: list[int] = []

    def send(self, element: Element, cache: list[Frame] | None = None) -> list[Any]:
        received = []
        for frame in self.encoder.encode(element, cache):
            head = codec.HEADER.unpack(codec.header(frame, 5))
            payload = bytearray(b"".join(bytes(part) for part in frame.parts))
            assert head == (codec.VERSION, frame.kind, frame.flags, 5, len(payload), frame.records)
            self.kinds.append(frame.kind)
            decoded = self.decoder.decode(frame.kind, frame.flags, frame.records, payload)
            if decoded is not None:
                received.append(decoded)
        return received


@pytest.mark.parametrize(
    "element",
    [
        Watermark(-(2**63)),
        Watermark(2**63 - 1),
        StreamStatus(True),
        StreamStatus(False),
        Barrier(7, 1_700_000_000_000),
        EndOfData(),
        EndOfInput(True),
        EndOfInput(False),
    ],
    ids=str,
)
def test_non_record_stream_elements_survive_encoding_and_decoding(element: Any) -> None:
    assert Link().send(element) == [element]


def test_rows_round_trip_with_timestamps_keys_and_watermarks() -> None:
    batch = RecordBatch(
        [("a", 1), ("b", None), ["c"]],
        None,
        array("q", [5, NO_TIMESTAMP, 2**62]),
        ["a", "b", "c"],
        None,
        ((0, 4), (2, 9)),
    )
    (received,) = Link().send(batch)
    assert received.rows() == batch.rows() and received.keys == batch.keys
    assert received.timestamps == batch.timestamps and received.watermarks == batch.watermarks


def test_key_taken_from_a_record_field_is_the_same_object_as_that_field_after_decoding() -> None:
    words = [(f"word-{i}", i) for i in range(50)]
    keyed = RecordBatch.from_rows(words, keys=[word for word, _ in words])
    (received,) = Link().send(keyed)
    assert all(key is row[0] for key, row in zip(received.keys, received.rows(), strict=True))


def test_schema_is_sent_only_when_it_changes() -> None:
    link = Link()
    (first,), (second,) = link.send(columns(("a", 1))), link.send(columns(("b", 2), ("c", 3)))
    assert link.kinds == [codec.TYPE, codec.SCHEMA, codec.COLUMNS, codec.COLUMNS]
    assert second.rows() == columns(("b", 2), ("c", 3)).rows() and first.type_info == TYPE
    assert not first.has_rows
    (other,) = link.send(columns(("b", 2), names=("x", "y")))
    assert link.kinds[4:] == [codec.SCHEMA, codec.COLUMNS]
    assert other.columns().schema.names == ["x", "y"]


def test_columns_round_trip_with_timestamps_watermarks_and_nulls() -> None:
    arrays = [pa.array(["a", None, "c"]), pa.array([1, None, 3], pa.int64())]
    sent = RecordBatch.from_columns(
        pa.record_batch(arrays, ["k", "v"]), TYPE, array("q", [1, 2, 3])
    )
    sent = sent.with_timestamps(sent.timestamps, ((1, 77),))
    (received,) = Link().send(sent.slice(1, 2).with_timestamps(array("q", [2, 3]), ((1, 77),)))
    assert received.columns().to_pydict() == {"k": [None, "c"], "v": [None, 3]}
    assert received.timestamps == array("q", [2, 3]) and received.watermarks == ((1, 77),)


def test_dictionary_encoded_keys_still_identify_their_dictionary_after_decoding() -> None:
    link = Link()
    key_numbers = []
    for index, values in (("x", "ab"), ("x", "abb"), ("y", "b")):
        batch = columns(*[(value, 1) for value in values])
        batch.key_numbers = KeyIds(index, np.array([ord(value) for value in values], np.int32))
        (received,) = link.send(batch)
        assert received.rows() == batch.rows()
        assert received.key_numbers.numbers.tolist() == [ord(value) for value in values]
        key_numbers.append(received.key_numbers.key_index)
    assert key_numbers[0] is key_numbers[1] and key_numbers[2] is not key_numbers[1]
    (received,) = link.send(columns(("a", 1)))
    assert received.key_numbers is None


def test_decoded_columns_are_zero_copy_views_of_payload() -> None:
    frame = codec.encode_columns(columns(*[("abc", 5)] * 100))
    decoder = Decoder()
    schema = codec.frame(codec.SCHEMA, memoryview(columns(("", 0)).columns().schema.serialize()))
    decoder.decode(codec.SCHEMA, 0, 0, b"".join(schema.parts))
    payload = bytearray(b"".join(bytes(part) for part in frame.parts))
    received = decoder.decode(frame.kind, frame.flags, frame.records, payload)
    assert isinstance(received, RecordBatch)
    address = received.columns().column(1).buffers()[1].address
    start = pa.py_buffer(payload).address
    assert start < address < start + len(payload)


def test_columnar_batch_with_keys_is_sent_as_rows() -> None:
    link = Link()
    (received,) = link.send(columns(("a", 1)).with_keys(["A"]))
    assert codec.ROWS in link.kinds and received.keys == ["A"]


def test_type_information_is_sent_only_when_it_changes() -> None:
    link = Link()
    for type_info in (None, Types.STRING(), Types.STRING(), None):
        (received,) = link.send(RecordBatch.from_rows(["x"], type_info=type_info))
        assert received.type_info == type_info
    assert link.kinds.count(codec.TYPE) == 2


def test_large_buffers_are_pickled_out_of_band() -> None:
    arrays = [np.arange(1000), np.arange(3, dtype=np.int8), np.zeros((2, 2))]
    frame = codec.encode_rows(RecordBatch.from_rows(arrays))
    assert frame.flags & codec.BUFFERS
    (received,) = Link().send(RecordBatch.from_rows(arrays))
    for sent, decoded in zip(arrays, received.rows(), strict=True):
        assert np.array_equal(sent, decoded) and decoded.dtype == sent.dtype
        decoded[:1] = 7  # the array is still writable


def test_many_small_buffers_are_pickled_in_band() -> None:
    batch = RecordBatch.from_rows([np.arange(3) for _ in range(500)])
    assert not codec.encode_rows(batch).flags & codec.BUFFERS


def test_non_importable_classes_are_pickled_by_value() -> None:
    class Reading:
        def __init__(self, value: int) -> None:
            self.value = value

    (received,) = Link().send(RecordBatch.from_rows([Reading(3), Reading(4)]))
    assert [row.value for row in received.rows()] == [3, 4]


def test_serialization_error_names_unpicklable_object() -> None:
    import threading

    with pytest.raises(SerializationError, match="lock"):
        Link().send(RecordBatch.from_rows([("a", threading.Lock())]))


def test_large_batch_is_split_with_its_keys_timestamps_and_watermarks() -> None:
    count = 15_000
    batch = RecordBatch(
        list(range(count)), None, array("q", range(count)), list(range(count)), None,
        tuple((at, at) for at in range(0, count, 700)),
    )  # fmt: skip
    received = Link().send(batch)
    assert len(received) > 2
    assert [row for batch in received for row in batch.rows()] == batch.rows()
    assert [key for batch in received for key in batch.keys] == batch.keys
    offset, watermarks = 0, []
    for received_batch in received:
        watermarks += [(offset + at, stamp) for at, stamp in received_batch.watermarks]
        assert list(received_batch.timestamps) == received_batch.rows()
        offset += len(received_batch)
    assert tuple(watermarks) == batch.watermarks


def test_wide_rows_are_split_into_smaller_frames() -> None:
    batch = RecordBatch.from_rows([bytes(400_000)] * 10)
    assert 3 <= len(codec.split_batch(batch)) <= 10


def test_large_columnar_batch_is_split() -> None:
    batch = columns(*[("x" * 100, 1)] * 40_000)
    received = Link().send(batch)
    assert len(received) > 2 and sum(map(len, received)) == 40_000


def test_broadcast_batch_is_encoded_once() -> None:
    first_link, second_link = Link(), Link()
    cache: list[Frame] = []
    batch = columns(("a", 1))
    (first,), (second,) = first_link.send(batch, cache), second_link.send(batch, cache)
    assert first.rows() == second.rows() == batch.rows()
    assert len(cache) == 1 and second_link.kinds == [codec.TYPE, codec.SCHEMA, codec.COLUMNS]


def test_decoder_rejects_unknown_frame_kind() -> None:
    with pytest.raises(ClusterError, match="kind 99"):
        Decoder().decode(99, 0, 0, b"")


def test_upper_byte_of_the_frame_flags_is_reserved_for_row_kinds() -> None:
    flags = codec.TIMESTAMPS | codec.MARKS | codec.BUFFERS | codec.KEYS
    flags |= codec.DICTIONARIES | codec.STREAM_BEGINS
    assert flags & 0xFF00 == 0
    assert codec.HEADER.size == 16 and pickle.HIGHEST_PROTOCOL >= 5


def test_rows_with_shared_or_cyclic_references_round_trip() -> None:
    shared = ["x"]
    odd: list[Any] = [("a", 1), ("b", shared), ("c", {"k": shared}), ("d", 2), ("e", 3)]
    loop: list[Any] = []
    loop.append(loop)
    for values in (odd, [("a", 1), ("b", loop), ("c", 2), ("d", 3), ("e", 4)]):
        encoded = codec.encode_rows(RecordBatch.from_rows(values))
        payload = b"".join(bytes(part) for part in encoded.parts)
        decoded = Decoder().decode(encoded.kind, encoded.flags, encoded.records, payload)
        assert isinstance(decoded, RecordBatch)
        assert repr(decoded.rows()) == repr(values)


def test_received_records_are_private_only_if_they_were_sent_as_private() -> None:
    (private,) = Link().send(RecordBatch.from_rows([[1], [2]], private=True))
    assert private.own_records() is private
    (shared,) = Link().send(RecordBatch.from_rows([[1]] * 2))
    first, second = shared.own_records().rows()
    assert first is not second
    (views,) = Link().send(RecordBatch.from_rows([np.arange(1000)], private=True))
    assert not views.private
