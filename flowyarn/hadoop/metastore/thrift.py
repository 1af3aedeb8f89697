"""Thrift's binary protocol, as far as a client needs it: structs, calls and their answers.

A struct is a dataclass whose fields say their numbers and types. Fields that the class does not
know are kept as they came, and are sent back that way: so what a newer server has in a struct
survives a change that is made here.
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

#: Longer texts and lists mean that the peer is no Metastore.
_SIZE_MAX: Final = 1 << 30


class ThriftError(Exception):
    """What answers does not speak this protocol."""


class UnknownMethodError(Exception):
    """The server has no such call: it is of another version."""


class RefusedError(Exception):
    """The server's answer is one of the errors that the call may have.

    Attributes:
        number: of the error, as the call has them, from 1.
    """

    def __init__(self, number: int, text: str) -> None:
        super().__init__(text)
        self.number = number


class Channel(Protocol):
    """A connection, in which bytes keep their order."""

    def send(self, data: bytes) -> None:
        """Send a whole message."""

    def receive(self) -> bytes:
        """Some more bytes, at least one.

        Raises:
            OSError: the other side has closed the connection, or is silent.
        """


class _Reader:
    """What has come of a message, and more of it when that is wanted."""

    def __init__(self, receive: Callable[[], bytes]) -> None:
        self._receive = receive
        self._data = bytearray()
        self.place = 0

    def take(self, size: int) -> bytes:
        """The next bytes."""
        end = self.place + size
        while len(self._data) < end:
            self._data += self._receive()
        data = bytes(self._data[self.place : end])
        self.place = end
        return data

    def since(self, place: int) -> bytes:
        """What was read from there on."""
        return bytes(self._data[place : self.place])

    def size(self) -> int:
        """The length of a text or a collection."""
        length: int = struct.unpack(">i", self.take(4))[0]
        if not 0 <= length <= _SIZE_MAX:
            raise ThriftError(f"a length of {length} bytes")
        return length


@dataclass(frozen=True)
class Codec:
    """How values of a type are read and written.

    Attributes:
        code: the type's number in the protocol.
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
    """Lists of a type."""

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


#: Encodes maps from texts to texts.
TEXTS: Final = Codec(13, _read_texts, _write_texts)


def _expect(wanted: int, code: int) -> None:
    if code != wanted:
        raise ThriftError(f"a value of type {code} where {wanted} was expected")


# ------------------------------------------------------------------------------------- structs


def numbered(number: int, codec: Codec) -> Any:
    """A field of a struct; None: it is not sent."""
    return field(default=None, metadata={"number": number, "codec": codec})


@dataclass
class Struct:
    """A struct.

    Attributes:
        others: the fields that the class does not know, as they came.
    """

    others: bytes = field(default=b"", kw_only=True, repr=False)


#: Numbers of the fields of each class -> name and codec.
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
    """Structs of a class."""
    return Codec(_STRUCT, lambda reader: _read_struct(reader, kind), _write_struct)


def _read_struct(reader: _Reader, kind: type[S]) -> S:
    known, others = _numbers(kind), bytearray()
    values: dict[str, Any] = {}
    while True:
        begin = reader.place
        code = reader.take(1)[0]
        if code == _STOP:
            return kind(**values, others=bytes(others))
        number = struct.unpack(">h", reader.take(2))[0]
        name, codec = known.get(number, ("", None))
        if codec is not None and codec.code == code:
            values[name] = codec.read(reader)
        else:
            _skip(reader, code)
            others += reader.since(begin)


def _write_struct(out: bytearray, value: Struct) -> None:
    for number, (name, codec) in _numbers(type(value)).items():
        content = getattr(value, name)
        if content is not None:
            out += struct.pack(">bh", codec.code, number)
            codec.write(out, content)
    out += value.others
    out.append(_STOP)


def _skip(reader: _Reader, code: int, depth: int = 0) -> None:
    """Read a value of any type."""
    if depth > 64:  # the limit of Apache Thrift
        raise ThriftError("a value that is nested too deeply")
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
        raise ThriftError(f"a value of an unknown type {code}")


# --------------------------------------------------------------------------------------- calls


def call(channel: Channel, name: str, *arguments: tuple[Codec, Any], result: Codec | None) -> Any:
    """Call a server, and wait for its answer.

    Args:
        channel: the connection.
        name: of the call.
        arguments: the type and value of each, in order.
        result: the answer's type; None: it is empty.

    Raises:
        RefusedError: the answer is an error.
        UnknownMethodError: there is no such call.
        ThriftError: the answer is none.
        OSError: the connection is lost.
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
        raise ThriftError(f"an answer that begins with {version:04x}{kind:04x}")
    reader.take(reader.size() + 4)
    return _result(reader, kind, result)


@dataclass
class _Error(Struct):
    """What all errors have; `kind` those of the protocol itself."""

    message: str | None = numbered(1, TEXT)
    kind: int | None = numbered(2, I32)


def _result(reader: _Reader, kind: int, result: Codec | None) -> Any:
    if kind == _EXCEPTION:
        error = _read_struct(reader, _Error)
        if error.kind == _UNKNOWN_METHOD:
            raise UnknownMethodError(error.message)
        raise RefusedError(0, error.message or "")
    value, refused = None, None
    while code := reader.take(1)[0]:
        number = struct.unpack(">h", reader.take(2))[0]
        if number:
            refused = RefusedError(number, _read_struct(reader, _Error).message or "")
        elif result is None:
            _skip(reader, code)
        else:
            _expect(result.code, code)
            value = result.read(reader)
    if refused is not None:
        raise refused
    return value
