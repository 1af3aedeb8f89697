"""Opens the stream of a server's log."""

from __future__ import annotations

from typing import Final

from flowyarn.connectors.cdc.mysql.connection import BinlogStream
from flowyarn.connectors.cdc.mysql.gtids import GtidSet
from flowyarn.connectors.cdc.mysql.server import Server, query, value
from flowyarn.connectors.cdc.mysql.transactions import Position

#: How often an idle server sends a sign of life, s.
HEARTBEAT_S: Final = 10
#: The value by which a client tells MariaDB that it understands GTIDs.
_MARIADB_CAPABILITY: Final = 4


def open_stream(
    server: Server, position: Position, ends: bool = False, is_mariadb: bool = False
) -> BinlogStream:
    """The events from a position on: of its file, or by its GTIDs if it has none.

    Args:
        server: whose.
        position: where to begin.
        ends: the stream ends with the last event that there is now.
        is_mariadb: by GTIDs it is asked in another way.
    """
    connection = server.connect()
    has_checksums = value(connection, "SELECT @@global.binlog_checksum") == "CRC32"
    # MySQL and MariaDB read different names, so both are set.
    period_ns = HEARTBEAT_S * 10**9
    query(
        connection,
        "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', "
        f"@master_heartbeat_period = {period_ns}, @source_heartbeat_period = {period_ns}, "
        f"@mariadb_slave_capability = {_MARIADB_CAPABILITY}",
    )
    stream = BinlogStream(connection, has_checksums)
    if position.file:
        stream.begin(server.replica_id(), position.file, position.offset, ends)
    elif is_mariadb:
        query(
            connection,
            "SET @slave_connect_state = %s, @slave_gtid_strict_mode = 1",
            [position.gtids],
        )
        stream.begin(server.replica_id(), "", 4, ends)
    else:
        stream.begin_behind(server.replica_id(), GtidSet(position.gtids).encoded(), ends)
    return stream
