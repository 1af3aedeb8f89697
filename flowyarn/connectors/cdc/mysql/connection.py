"""What PyMySQL does not do: the stream of the binary log, and answers to queries as columns of
texts.

PyMySQL logs in, with TLS and whatever the server wants; then its socket is read here. Only this
module uses names of it that are not public.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.cdc.mysql.binlog import FORMAT_DESCRIPTION, length_encoded

if TYPE_CHECKING:
    from pymysql.connections import Connection

_COM_QUERY: Final = 3
_COM_BINLOG_DUMP: Final = 18
_COM_BINLOG_DUMP_GTID: Final = 30
#: Flags of the commands that read the log: end when nothing is left, and begin by GTIDs.
_NON_BLOCK: Final = 1
_THROUGH_GTID: Final = 4

#: The first bytes of packets, which tell their kind.
_ERROR: Final = 255
_END: Final = 254
_NULL: Final = 251

#: The longest packet: a longer one continues in the next.
_PACKET_BYTES_MAX: Final = 0xFFFFFF
_RECEIVED_BYTES: Final = 1 << 18
_CHECKSUM_BYTES: Final = 4
#: How long the server may take to send what is already in the log, s.
_ANSWER_MAX_S: Final = 60.0


class BinlogServerError(Exception):
    """The server ended a stream with an error.

    Attributes:
        number: MySQL's, 1236 if it cannot send the log.
    """

    def __init__(self, packet: bytes) -> None:
        self.number = int.from_bytes(packet[1:3], "little")
        text = packet[9:] if packet[3:4] == b"#" else packet[3:]
        super().__init__(text.decode(errors="replace"))


class BinlogStream:
    """The events of the binary log from a place on.

    Args:
        connection: is used up.
        has_checksums: the server writes them now. (Of each file its first event says it.)

    Attributes:
        has_ended: there was nothing more, and `ends` was asked for. See `until_end`.
    """

    def __init__(self, connection: Connection[Any], has_checksums: bool) -> None:
        self._connection = connection
        self._socket = connection._sock
        self._checksum_bytes = _CHECKSUM_BYTES if has_checksums else 0
        self._data = b""
        self._at = 0
        #: The received parts of a packet that has not arrived completely.
        self._received: list[bytes] = []
        self._missing = 0
        self._long_packet = b""
        self.has_ended = False

    def begin(self, server_id: int, file: str, offset: int, ends: bool = False) -> None:
        """Ask for what follows a place in a file."""
        flags = _NON_BLOCK if ends else 0
        command = struct.pack("<BIHI", _COM_BINLOG_DUMP, offset, flags, server_id)
        self._send(command + file.encode())

    def begin_behind(self, server_id: int, gtids: bytes, ends: bool = False) -> None:
        """Ask MySQL for all transactions that are not in a set, as `GtidSet.encoded` has it."""
        flags = _THROUGH_GTID | (_NON_BLOCK if ends else 0)
        command = struct.pack("<BHII", _COM_BINLOG_DUMP_GTID, flags, server_id, 0)
        self._send(command + struct.pack("<QI", 4, len(gtids)) + gtids)

    def _send(self, command: bytes) -> None:
        self._connection._write_bytes(struct.pack("<I", len(command)) + command)

    def read(self) -> bytes | None:
        """The next event, without its checksum; None if there is none yet.

        Raises:
            BinlogServerError: it ends the stream, and why.
        """
        while True:
            data, at = self._data, self._at
            if len(data) < at + 4:
                self._missing = at + 4 - len(data)
                return None
            size = int.from_bytes(data[at : at + 3], "little")
            begin, end = at + 4, at + 4 + size
            if len(data) < end:
                self._missing = end - len(data)
                return None
            self._at = end
            if size < _PACKET_BYTES_MAX and not self._long_packet:
                break
            self._long_packet += data[begin:end]
            if size < _PACKET_BYTES_MAX:
                data, begin, end = self._long_packet, 0, len(self._long_packet)
                self._long_packet = b""
                break
        first = data[begin]
        if first == 0:
            if data[begin + 5] == FORMAT_DESCRIPTION:
                self._checksum_bytes = _CHECKSUM_BYTES if data[end - 5] == 1 else 0
                return data[begin + 1 : end - _CHECKSUM_BYTES]
            return data[begin + 1 : end - self._checksum_bytes]
        if first == _ERROR:
            raise BinlogServerError(data[begin:end])
        self.has_ended = True
        return None

    def until_end(self) -> Iterator[bytes]:
        """All events that there are now, of a stream that ends."""
        while not self.has_ended:
            event = self.read()
            if event is not None:
                yield event
            elif not self.has_ended and not self.wait(_ANSWER_MAX_S):
                raise TimeoutError("the server does not send its log")

    def wait(self, timeout_s: float) -> bool:
        """Receive more; False if nothing came in time.

        Raises:
            OSError: the connection broke.
        """
        self._socket.settimeout(timeout_s)
        try:
            received = self._socket.recv(max(_RECEIVED_BYTES, self._missing))
        except TimeoutError:
            return False
        if not received:
            raise ConnectionResetError("the server closed the connection")
        self._received.append(received)
        self._missing -= len(received)
        if self._missing <= 0:
            self._data = b"".join([self._data[self._at :], *self._received])
            self._at = 0
            self._received.clear()
        return True

    def close(self) -> None:
        """Hang up: there is no other way to end a stream."""
        self._connection._force_close()


def query_columns(
    connection: Connection[Any], sql: str, rows: int
) -> Iterator[list[tuple[bytes | None, ...]]]:
    """The columns of an answer, as many rows at a time; their values are texts.

    (PyMySQL makes a value after the other: three times as slow.) The iterator may be closed in the
    middle; then the connection cannot be used for more.

    Raises:
        BinlogServerError: the query failed.
    """
    connection._execute_command(_COM_QUERY, sql.encode("utf-8", "surrogateescape"))
    read = connection._rfile.read

    def packet() -> bytes:
        whole = b""
        while True:
            header = read(4)
            if len(header) < 4:
                raise ConnectionResetError("the server closed the connection")
            size = int.from_bytes(header[:3], "little")
            data: bytes = read(size)
            if size < _PACKET_BYTES_MAX:
                break
            whole += data
        data = whole + data if whole else data
        if data[0] == _ERROR and data[3:4] == b"#":
            raise BinlogServerError(data)
        return data

    width = packet()[0]
    for _ in range(width + 1):  # skips the descriptions of the columns and the end mark
        packet()
    block: list[list[bytes | None]] = []
    while True:
        data = packet()
        if data[0] == _END and len(data) < 9:
            break
        block.append(_texts(data, width))
        if len(block) == rows:
            yield list(zip(*block, strict=True))
            block = []
    if block:
        yield list(zip(*block, strict=True))


def _texts(data: bytes, width: int) -> list[bytes | None]:
    """The values of a row."""
    at = 0
    row: list[bytes | None] = []
    for _ in range(width):
        size = data[at]
        at += 1
        if size == _NULL:
            row.append(None)
            continue
        if size > _NULL:
            size, at = length_encoded(data, at - 1)
        row.append(data[at : at + size])
        at += size
    return row


def with_values(connection: Connection[Any], sql: str, values: Sequence[Any]) -> str:
    """A statement with its values in place of `%s`."""
    with connection.cursor() as cursor:
        return str(cursor.mogrify(sql, list(values)))
