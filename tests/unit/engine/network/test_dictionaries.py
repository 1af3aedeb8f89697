from __future__ import annotations

from typing import Any

import pyarrow as pa

from flowyarn.common.typeinfo import Types
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network import codec
from flowyarn_engine.network.codec import Decoder, Encoder
from flowyarn_engine.network.dictionaries import (
    DictionaryReader,
    DictionaryWriter,
    has_dictionaries,
)

WORDS = pa.array([f"word-{i}" for i in range(1000)])


def batch(words: pa.Array, *indices: int) -> pa.RecordBatch:
    array = pa.DictionaryArray.from_arrays(pa.array(indices, pa.int32()), words)
    return pa.record_batch([array, pa.array(indices, pa.int64())], ["w", "i"])


def test_arrow_dictionary_types_are_detected_in_top_level_and_nested_fields() -> None:
    dictionary = pa.dictionary(pa.int8(), pa.string())
    assert has_dictionaries(pa.schema([("a", pa.int64()), ("b", dictionary)]))
    assert has_dictionaries(pa.schema([("a", pa.list_(pa.struct([("x", dictionary)])))]))
    assert not has_dictionaries(pa.schema([("a", pa.list_(pa.string()))]))


def test_unchanged_arrow_dictionary_is_sent_only_once() -> None:
    writer, reader = DictionaryWriter(), DictionaryReader()
    sizes = []
    for indices in ((1, 2), (3,), (999, 0, 5)):
        sent = batch(WORDS, *indices)
        chunks, begins = writer.encode(sent)
        data = b"".join(chunks)
        sizes.append(len(data))
        assert reader.decode(memoryview(data), begins).equals(sent)
    assert sizes[0] > 10_000 and max(sizes[1:]) < 1000


def test_changed_arrow_dictionary_is_sent_again() -> None:
    writer, reader = DictionaryWriter(), DictionaryReader()
    for words in (["a", "b"], ["c", "d", "e"], ["a", "b"]):
        sent = batch(pa.array(words), 0, 1)
        chunks, begins = writer.encode(sent)
        received = reader.decode(memoryview(b"".join(chunks)), begins)
        assert received.column(0).to_pylist() == words[:2]


def test_channel_can_mix_dictionary_and_plain_columns() -> None:
    type_info = Types.ROW_NAMED(["w", "i"], [Types.STRING(), Types.LONG()])
    encoder, decoder = Encoder(), Decoder()
    plain = pa.record_batch([pa.array(["x", "y"]), pa.array([1, 2], pa.int64())], ["w", "i"])
    for sent in (batch(WORDS, 5, 6), plain, batch(WORDS, 7), batch(pa.array(["z"]), 0), plain):
        received: list[Any] = []
        for frame in encoder.encode(RecordBatch.from_columns(sent, type_info)):
            payload = b"".join(bytes(part) for part in frame.parts)
            element = decoder.decode(frame.kind, frame.flags, frame.records, payload)
            received += [element] if element is not None else []
        assert [batch.columns() for batch in received] == [sent]


def test_frames_with_dictionary_columns_are_flagged() -> None:
    type_info = Types.ROW_NAMED(["w", "i"], [Types.STRING(), Types.LONG()])
    encoder = Encoder()
    frames = [
        encoder.encode(RecordBatch.from_columns(batch(WORDS, i), type_info))[-1] for i in (1, 2)
    ]
    assert [frame.flags for frame in frames] == [
        codec.DICTIONARIES | codec.STREAM_BEGINS,
        codec.DICTIONARIES,
    ]
