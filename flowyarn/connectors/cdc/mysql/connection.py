"""Protocol features that PyMySQL lacks: binlog streaming and raw, columnar query results.

PyMySQL handles TLS and authentication. This module then reads from the connection's socket
directly, using PyMySQL's private attributes.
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
#: Flags of the binlog dump commands. `_NON_BLOCK` stops the stream at the end of the binlog.
#: `_THROUGH_GTID` starts the stream from a GTID set.
_NON_BLOCK: Final = 1
_THROUGH_GTID: Final = 4

#: Values of a packet's first byte, which identifies the packet type.
_ERROR: Final = 255
_END: Final = 254
_NULL: Final = 251

#: The maximum packet size. A longer payload continues in the next packet.
_PACKET_BYTES_MAX: Final = 0xFFFFFF
_RECEIVED_BYTES: Final = 1 << 18
_CHECKSUM_BYTES: Final = 4
#: The timeout for receiving events that are already in the binlog, in seconds.
_RESPONSE_TIMEOUT_S: Final = 60.0


class BinlogServerError(Exception):
    """An error packet with which the server ended a binlog stream or a query.

    Attributes:
        number: The MySQL error code, such as 1236 if the server cannot send the binlog.
    """

    def __init__(self, packet: bytes) -> None:
        self.number = int.from_bytes(packet[1:3], "little")
        text = packet[9:] if packet[3:4] == b"#" else packet[3:]
        super().__init__(text.decode(errors="replace"))


class BinlogStream:
    """A stream of binlog events, starting at a requested position.

    Args:
        connection: The connection to read from. It cannot be used for anything else afterward.
        has_checksums: Whether the server currently writes checksums. The first event of each binlog
            file overrides this value.

    Attributes:
        has_ended: Whether the stream has reached the end of the binlog. This applies to streams
            started with `ends=True`, which do not wait for new events. See `until_end`.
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
        """Request the events that start at an offset in a binlog file."""
        flags = _NON_BLOCK if ends else 0
        command = struct.pack("<BIHI", _COM_BINLOG_DUMP, offset, flags, server_id)
        self._send(command + file.encode())

    def begin_after_gtids(self, server_id: int, gtids: bytes, ends: bool = False) -> None:
        """Request all MySQL transactions that are not in a GTID set (see `GtidSet.encoded`)."""
        flags = _THROUGH_GTID | (_NON_BLOCK if ends else 0)
        command = struct.pack("<BHII", _COM_BINLOG_DUMP_GTID, flags, server_id, 0)
        self._send(command + struct.pack("<QI", 4, len(gtids)) + gtids)

    def _send(self, command: bytes) -> None:
        self._connection._write_bytes(struct.pack("<I", len(command)) + command)

    def read(self) -> bytes | None:
        """Return the next event without its checksum, or None if none is available.

        None also marks the end of the stream; see `has_ended`.

        Raises:
            BinlogServerError: If the server terminated the stream with an error.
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
        """Yield all events up to the current end of the binlog.

        The stream must have been started with `ends=True`.
        """
        while not self.has_ended:
            event = self.read()
            if event is not None:
                yield event
            elif not self.has_ended and not self.wait(_RESPONSE_TIMEOUT_S):
                raise TimeoutError("timed out waiting for the server to send its binlog")

    def wait(self, timeout_s: float) -> bool:
        """Receive more data, and return False if none arrives within the timeout.

        Raises:
            OSError: If the connection was lost.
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
        """Close the connection, which is the only way to stop a binlog stream."""
        self._connection._force_close()


def query_columns(
    connection: Connection[Any], sql: str, rows: int
) -> Iterator[list[tuple[bytes | None, ...]]]:
    """Run a query and yield columnar batches of up to `rows` rows, with undecoded values.

    PyMySQL converts one value at a time, which takes three times as long. The iterator may be
    closed early, but the connection is then unusable.

    Raises:
        BinlogServerError: If the query fails.
    """
    connection._execute_command(_COM_QUERY, sql.encode("utf-8", "surrogateescape"))
    read = connection._rfile.read

    def packet() -> bytes:
        payload = b""
        while True:
            header = read(4)
            if len(header) < 4:
                raise ConnectionResetError("the server closed the connection")
            size = int.from_bytes(header[:3], "little")
            data: bytes = read(size)
            if size < _PACKET_BYTES_MAX:
                break
            payload += data
        data = payload + data if payload else data
        if data[0] == _ERROR and data[3:4] == b"#":
            raise BinlogServerError(data)
        return data

    width = packet()[0]
    for _ in range(width + 1):  # skip the column definitions and the EOF packet
        packet()
    block: list[list[bytes | None]] = []
    while True:
        data = packet()
        if data[0] == _END and len(data) < 9:
            break
        block.append(_split_row(data, width))
        if len(block) == rows:
            yield list(zip(*block, strict=True))
            block = []
    if block:
        yield list(zip(*block, strict=True))


def _split_row(data: bytes, width: int) -> list[bytes | None]:
    """Split a result row packet into its undecoded values."""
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
    """Return the statement with each `%s` replaced by its escaped value."""
    with connection.cursor() as cursor:
        return str(cursor.mogrify(sql, list(values)))
