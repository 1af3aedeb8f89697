"""Tests for encoding calls and decoding replies in the Thrift binary protocol."""

from __future__ import annotations

import struct
from dataclasses import dataclass

import pytest

from flowyarn.hadoop.metastore import thrift
from flowyarn.hadoop.metastore.thrift import I32, TEXT, Struct, list_of, numbered, struct_of
from flowyarn.hadoop.metastore.types import Column, Storage, Table


class _Answering:
    """A fake connection that returns a fixed reply, one byte at a time."""

    def __init__(self, kind: int, fields: bytes) -> None:
        self.sent = b""
        head = struct.pack(">HHi", 0x8001, kind, 1) + b"f" + bytes(4)
        self._answer = iter(head + fields + b"\0")

    def send(self, data: bytes) -> None:
        self.sent += data

    def receive(self) -> bytes:
        return bytes([next(self._answer)])


def _text(number: int, text: bytes) -> bytes:
    return struct.pack(">bhi", 11, number, len(text)) + text


@dataclass
class _Older(Struct):
    """A table struct from an older client that knows only the name field."""

    name: str | None = numbered(1, TEXT)


def _sent(value: Struct) -> bytes:
    channel = _Answering(2, b"")
    thrift.call(channel, "f", (struct_of(type(value)), value), result=None)
    return channel.sent[16:-1]  # without the message header, the field header and the stop byte


def test_unknown_fields_are_preserved_when_a_struct_is_modified_and_sent_back() -> None:
    table = Table("t", "d", storage=Storage([Column("a", "int")], "/t"), parameters={"k": "v"})
    answer = b"\x0c\0\0" + _sent(table)
    older = thrift.call(_Answering(2, answer), "f", result=struct_of(_Older))
    older.name = "u"
    newer = thrift.call(_Answering(2, b"\x0c\0\0" + _sent(older)), "f", result=struct_of(Table))
    table.name = "u"
    assert newer == table


def test_call_is_encoded_in_binary_protocol() -> None:
    channel = _Answering(2, b"")
    thrift.call(channel, "f", (TEXT, "a"), (list_of(I32), [7]), result=None)
    assert channel.sent == (
        b"\x80\x01\0\x01\0\0\0\x01f\0\0\0\0"  # version, call, name, sequence
        b"\x0b\0\x01\0\0\0\x01a"
        b"\x0f\0\x02\x08\0\0\0\x01\0\0\0\x07"
        b"\0"
    )


def test_error_replies_raise_exceptions() -> None:
    refusal = b"\x0c\0\x02" + _text(1, b"no such table") + b"\0"
    with pytest.raises(thrift.RemoteError, match="no such table") as refused:
        thrift.call(_Answering(2, refusal), "f", result=TEXT)
    assert refused.value.number == 2
    unknown = _text(1, b"Invalid method") + struct.pack(">bhi", 8, 2, 1)
    with pytest.raises(thrift.UnknownMethodError):
        thrift.call(_Answering(3, unknown), "f", result=TEXT)


def test_non_thrift_reply_raises_thrift_error() -> None:
    class Web(_Answering):
        def receive(self) -> bytes:
            return b"HTTP/1.1 400 Bad Request\r\n"

    with pytest.raises(thrift.ThriftError):
        thrift.call(Web(2, b""), "f", result=TEXT)


def test_list_with_unexpected_element_type_is_rejected() -> None:
    integers = struct.pack(">bhbiii", 15, 0, 8, 2, 0, 0)
    assert thrift.call(_Answering(2, integers), "f", result=list_of(I32)) == [0, 0]
    with pytest.raises(thrift.ThriftError, match="expected elements of type"):
        thrift.call(_Answering(2, integers), "f", result=list_of(TEXT))
