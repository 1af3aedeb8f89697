"""The client side of Thrift's binary protocol: structs, calls and replies.

A struct is a dataclass whose fields declare their IDs and types. Unknown fields are preserved as
raw bytes and sent back unchanged, so fields added by a newer server survive a read-modify-write.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Final, Protocol, TypeVar

S = TypeVar("S", bound="Struct")

_CALL, _ANSWER, _EXCEPTION = 1, 2, 3
_VERSION: Final = 0x8001
_STOP, _STRUCT = 0, 12
_UNKNOWN_METHOD: Final = 1

#: A longer string or list indicates that the peer is not a Metastore.
_SIZE_MAX: Final = 1 << 30


class ThriftError(Exception):
    """The peer's response is not valid in Thrift's binary protocol."""


class UnknownMethodError(Exception):
    """The server does not implement the method, because it runs a different version."""


class RefusedError(Exception):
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


class _Reader:
    """A buffered message reader that receives more data on demand."""

    def __init__(self, receive: Callable[[], bytes]) -> None:
        self._receive = receive
        self._data = bytearray()
        self.place = 0

    def take(self, size: int) -> bytes:
        """Read exactly `size` bytes."""
        end = self.place + size
        while len(self._data) < end:
            self._data += self._receive()
        data = bytes(self._data[self.place : end])
        self.place = end
        return data

    def since(self, place: int) -> bytes:
        """Return the bytes read since the offset `place`."""
        return bytes(self._data[place : self.place])

    def size(self) -> int:
        """Read the length of a string or a collection."""
        length: int = struct.unpack(">i", self.take(4))[0]
        if not 0 <= length <= _SIZE_MAX:
            raise ThriftError(f"invalid length of {length} bytes")
        return length


@dataclass(frozen=True)
class Codec:
    """The functions that read and write values of one Thrift type.

    Attributes:
        code: The Thrift type ID.
    """

    code: int
    read: Callable[[_Reader], Any]
    write: Callable[[bytearray, Any], None]


def _plain(code: int, form: str) -> Codec:
    packed = struct.Struct(form)
    return Codec(
        code,
        lambda reader: packed.unpack(reader.take(packed.size))[0],
        lambda out, value: out.extend(packed.pack(value)),
    )


def _read_text(reader: _Reader) -> str:
    return reader.take(reader.size()).decode(errors="replace")


def _write_text(out: bytearray, value: str) -> None:
    data = value.encode()
    out += struct.pack(">i", len(data)) + data


BOOL: Final = _plain(2, ">?")
BYTE: Final = _plain(3, ">b")
DOUBLE: Final = _plain(4, ">d")
I16: Final = _plain(6, ">h")
I32: Final = _plain(8, ">i")
I64: Final = _plain(10, ">q")
TEXT: Final = Codec(11, _read_text, _write_text)


def list_of(element: Codec) -> Codec:
    """Return the codec for lists of `element`."""

    def read(reader: _Reader) -> list[Any]:
        _expect(element.code, reader.take(1)[0])
        return [element.read(reader) for _ in range(reader.size())]

    def write(out: bytearray, values: Any) -> None:
        out += struct.pack(">bi", element.code, len(values))
        for value in values:
            element.write(out, value)

    return Codec(15, read, write)


def _read_texts(reader: _Reader) -> dict[str, str]:
    codes = reader.take(2)
    size = reader.size()
    if size:
        _expect(TEXT.code, codes[0])
        _expect(TEXT.code, codes[1])
    return {_read_text(reader): _read_text(reader) for _ in range(size)}


def _write_texts(out: bytearray, values: Mapping[str, str]) -> None:
    out += struct.pack(">bbi", TEXT.code, TEXT.code, len(values))
    for key, value in values.items():
        _write_text(out, key)
        _write_text(out, value)


#: The codec for `map<string, string>`.
TEXTS: Final = Codec(13, _read_texts, _write_texts)


def _expect(wanted: int, code: int) -> None:
    if code != wanted:
        raise ThriftError(f"expected a value of type {wanted}, got type {code}")


# ------------------------------------------------------------------------------------- structs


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


#: Maps the `id()` of each struct class to its field names and codecs, by field ID.
_known: dict[int, dict[int, tuple[str, Codec]]] = {}


def _numbers(kind: type[Struct]) -> dict[int, tuple[str, Codec]]:
    if id(kind) not in _known:
        _known[id(kind)] = {
            attribute.metadata["number"]: (attribute.name, attribute.metadata["codec"])
            for attribute in fields(kind)
            if attribute.metadata
        }
    return _known[id(kind)]


def struct_of(kind: type[Struct]) -> Codec:
    """Return the codec for a struct class."""
    return Codec(_STRUCT, lambda reader: _read_struct(reader, kind), _write_struct)


def _read_struct(reader: _Reader, kind: type[S]) -> S:
    declared_fields, unknown_fields = _numbers(kind), bytearray()
    values: dict[str, Any] = {}
    while True:
        start = reader.place
        code = reader.take(1)[0]
        if code == _STOP:
            return kind(**values, others=bytes(unknown_fields))
        number = struct.unpack(">h", reader.take(2))[0]
        name, codec = declared_fields.get(number, ("", None))
        if codec is not None and codec.code == code:
            values[name] = codec.read(reader)
        else:
            _skip(reader, code)
            unknown_fields += reader.since(start)


def _write_struct(out: bytearray, value: Struct) -> None:
    for number, (name, codec) in _numbers(type(value)).items():
        content = getattr(value, name)
        if content is not None:
            out += struct.pack(">bh", codec.code, number)
            codec.write(out, content)
    out += value.others
    out.append(_STOP)


def _skip(reader: _Reader, code: int, depth: int = 0) -> None:
    """Read and discard a value of any type."""
    if depth > 64:  # the limit of Apache Thrift
        raise ThriftError("value is nested too deeply")
    sizes = {2: 1, 3: 1, 4: 8, 6: 2, 8: 4, 10: 8}
    if code in sizes:
        reader.take(sizes[code])
    elif code == TEXT.code:
        reader.take(reader.size())
    elif code == _STRUCT:
        while inner := reader.take(1)[0]:
            reader.take(2)
            _skip(reader, inner, depth + 1)
    elif code in (13, 14, 15):
        codes = reader.take(2 if code == 13 else 1)
        for _ in range(reader.size()):
            for inner in codes:
                _skip(reader, inner, depth + 1)
    else:
        raise ThriftError(f"unknown value type {code}")


# --------------------------------------------------------------------------------------- calls


def call(channel: Channel, name: str, *arguments: tuple[Codec, Any], result: Codec | None) -> Any:
    """Call a method on the server and return its result.

    Args:
        channel: The connection to the server.
        name: The method name.
        arguments: The codec and value of each argument, in order.
        result: The codec of the result, or None for a void method.

    Raises:
        RefusedError: If the server responds with an exception.
        UnknownMethodError: If the server does not implement the method.
        ThriftError: If the response is malformed.
        OSError: If the connection is lost.
    """
    out = bytearray(struct.pack(">HHi", _VERSION, _CALL, len(name)) + name.encode() + bytes(4))
    for number, (codec, value) in enumerate(arguments, 1):
        out += struct.pack(">bh", codec.code, number)
        codec.write(out, value)
    out.append(_STOP)
    channel.send(bytes(out))
    reader = _Reader(channel.receive)
    version, kind = struct.unpack(">HH", reader.take(4))
    if version != _VERSION or kind not in (_ANSWER, _EXCEPTION):
        raise ThriftError(f"invalid response header {version:04x}{kind:04x}")
    reader.take(reader.size() + 4)
    return _result(reader, kind, result)


@dataclass
class _Error(Struct):
    """A Thrift exception. `kind` applies only to protocol-level exceptions."""

    message: str | None = numbered(1, TEXT)
    kind: int | None = numbered(2, I32)


def _result(reader: _Reader, kind: int, result: Codec | None) -> Any:
    if kind == _EXCEPTION:
        error = _read_struct(reader, _Error)
        if error.kind == _UNKNOWN_METHOD:
            raise UnknownMethodError(error.message)
        raise RefusedError(0, error.message or "")
    value, remote_error = None, None
    while code := reader.take(1)[0]:
        number = struct.unpack(">h", reader.take(2))[0]
        if number:
            remote_error = RefusedError(number, _read_struct(reader, _Error).message or "")
        elif result is None:
            _skip(reader, code)
        else:
            _expect(result.code, code)
            value = result.read(reader)
    if remote_error is not None:
        raise remote_error
    return value
