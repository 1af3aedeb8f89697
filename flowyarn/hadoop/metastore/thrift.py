"""Thrift calls with dataclasses as structs, on top of Apache Thrift's binary protocol.

A struct is a dataclass whose fields declare their IDs and types. Unlike generated Thrift code, it
preserves unknown fields, so the fields that a newer server adds survive a read-modify-write.
"""

from __future__ import annotations

import functools
import io
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from typing import Any, Final, NamedTuple, Protocol, Self, cast

from thrift.protocol.TBinaryProtocol import TBinaryProtocol
from thrift.Thrift import TApplicationException, TException, TMessageType, TType

#: The maximum length of a string or list in a response. A larger length indicates that the peer is
#: not a Metastore.
_SIZE_MAX: Final = 1 << 30


class ThriftError(Exception):
    """The peer's response is not valid in Thrift's binary protocol."""


class UnknownMethodError(Exception):
    """The server does not implement the method, because it runs a different version."""


class RemoteError(Exception):
    """The server responded to a call with an exception.

    Attributes:
        number: The exception's field ID in the method's `throws` clause, starting at 1, or 0 for a
            Thrift application exception.
    """

    def __init__(self, number: int, text: str) -> None:
        super().__init__(text)
        self.number = number


class Channel(Protocol):
    """A connection that delivers bytes in order."""

    def send(self, data: bytes) -> None:
        """Send a whole message."""

    def receive(self) -> bytes:
        """Return the next available bytes, at least one.

        Raises:
            OSError: If the peer closed the connection or the read timed out.
        """


class _Transport:
    """A Thrift transport that buffers one request and its response in memory.

    Response bytes remain available after they are read, so `Struct.read` can copy unknown fields.
    """

    def __init__(self, receive: Callable[[], bytes]) -> None:
        self._receive = receive
        self.request = io.BytesIO()
        self.write = self.request.write
        self.response = bytearray()
        self.position = 0

    def readAll(self, size: int) -> bytes:
        start, self.position = self.position, self.position + size
        while len(self.response) < self.position:
            self.response += self._receive()
        return bytes(self.response[start : self.position])


class Codec(NamedTuple):
    """A Thrift type, in the form that `TProtocolBase.readFieldByTType` accepts.

    Attributes:
        code: The `TType` constant.
        spec: The element types of a container, or the class of a struct.
    """

    code: int
    spec: Any = None


BOOL: Final = Codec(TType.BOOL)
I16: Final = Codec(TType.I16)
I32: Final = Codec(TType.I32)
I64: Final = Codec(TType.I64)
TEXT: Final = Codec(TType.STRING)
#: The codec for `map<string, string>`.
STRING_MAP: Final = Codec(TType.MAP, (*TEXT, *TEXT, False))


def list_of(element: Codec) -> Codec:
    """Return the codec for lists of `element`."""
    return Codec(TType.LIST, (*element, False))


def struct_of(kind: type[Struct]) -> Codec:
    """Return the codec for a struct class."""
    return Codec(TType.STRUCT, (kind, None))


def numbered(number: int, codec: Codec) -> Any:
    """Declare a struct field with its ID and codec. A field that is None is not sent."""
    return field(default=None, metadata={"number": number, "codec": codec})


@dataclass
class Struct:
    """Base class of Thrift structs.

    Attributes:
        others: The raw bytes of the fields that the class does not declare.
    """

    others: bytes = field(default=b"", kw_only=True, repr=False)

    @classmethod
    def read(cls, protocol: TBinaryProtocol) -> Self:
        """Decode a struct."""
        declared, transport = _fields_by_id(cast(type, cls)), protocol.trans
        values: dict[str, Any] = {}
        unknown = bytearray()
        while True:
            start = transport.position
            _, code, number = protocol.readFieldBegin()
            if code == TType.STOP:
                return cls(**values, others=bytes(unknown))
            if number in declared and declared[number][1].code == code:
                name, codec = declared[number]
                values[name] = protocol.readFieldByTType(*codec)
            else:
                protocol.skip(code)
                unknown += transport.response[start : transport.position]

    def write(self, protocol: TBinaryProtocol) -> None:
        """Encode this struct."""
        for number, (name, codec) in _fields_by_id(cast(type, type(self))).items():
            if (value := getattr(self, name)) is not None:
                _write_field(protocol, number, codec, value)
        protocol.trans.write(self.others)
        protocol.writeFieldStop()


@functools.cache
def _fields_by_id(kind: type) -> dict[int, tuple[str, Codec]]:
    """Return the name and codec of each field of a struct class, by field ID."""
    return {
        attribute.metadata["number"]: (attribute.name, attribute.metadata["codec"])
        for attribute in fields(kind)
        if attribute.metadata
    }


def _write_field(protocol: TBinaryProtocol, number: int, codec: Codec, value: Any) -> None:
    protocol.writeFieldBegin("", codec.code, number)
    protocol.writeFieldByTType(codec.code, value, codec.spec)


class _Protocol(TBinaryProtocol):  # type: ignore[misc]
    """The binary protocol, which also tolerates invalid UTF-8 and checks element types."""

    def readString(self) -> str:
        return str(self.readBinary(), errors="replace")

    def readContainerList(self, spec: Any) -> Any:
        self._check_elements(spec[:1])
        return super().readContainerList(spec)

    def readContainerMap(self, spec: Any) -> Any:
        self._check_elements(spec[0:3:2])
        return super().readContainerMap(spec)

    def _check_elements(self, expected: tuple[int, ...]) -> None:
        """Peek at a container's header, whose element types the library would ignore."""
        start = self.trans.position
        actual, size = tuple(self.trans.readAll(len(expected))), self.readI32()
        self.trans.position = start
        if size and actual != expected:
            raise ThriftError(f"expected elements of type {expected}, got {actual}")


def call(channel: Channel, name: str, *arguments: tuple[Codec, Any], result: Codec | None) -> Any:
    """Call a method on the server and return its result.

    Args:
        channel: The connection to the server.
        name: The method name.
        arguments: The codec and value of each argument, in order.
        result: The codec of the result, or None for a void method.

    Raises:
        RemoteError: If the server responds with an exception.
        UnknownMethodError: If the server does not implement the method.
        ThriftError: If the response is malformed.
        OSError: If the connection is lost.
    """
    transport = _Transport(channel.receive)
    protocol = _Protocol(
        transport, strictRead=True, string_length_limit=_SIZE_MAX, container_length_limit=_SIZE_MAX
    )
    protocol.writeMessageBegin(name, TMessageType.CALL, 0)
    for number, (codec, value) in enumerate(arguments, 1):
        _write_field(protocol, number, codec, value)
    protocol.writeFieldStop()
    channel.send(transport.request.getvalue())
    try:
        return _read_result(protocol, result)
    except TException as error:
        raise ThriftError(str(error)) from error


@dataclass
class _Error(Struct):
    """A Thrift exception. `kind` applies only to a `TApplicationException`."""

    message: str | None = numbered(1, TEXT)
    kind: int | None = numbered(2, I32)


def _read_result(protocol: TBinaryProtocol, result: Codec | None) -> Any:
    _, message_type, _ = protocol.readMessageBegin()
    if message_type == TMessageType.EXCEPTION:
        error = _Error.read(protocol)
        if error.kind == TApplicationException.UNKNOWN_METHOD:
            raise UnknownMethodError(error.message)
        raise RemoteError(0, error.message or "")
    if message_type != TMessageType.REPLY:
        raise ThriftError(f"expected a reply, got message type {message_type}")
    value, remote_error = None, None
    while True:
        _, code, number = protocol.readFieldBegin()
        if code == TType.STOP:
            break
        if number:
            remote_error = RemoteError(number, _Error.read(protocol).message or "")
        elif result is None:
            protocol.skip(code)
        elif code == result.code:
            value = protocol.readFieldByTType(*result)
        else:
            raise ThriftError(f"expected a result of type {result.code}, got type {code}")
    if remote_error is not None:
        raise remote_error
    return value
