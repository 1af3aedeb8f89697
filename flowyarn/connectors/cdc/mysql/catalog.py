"""What a server says of itself and of its tables."""

from __future__ import annotations

import re
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.connectors.cdc.mysql import binlog_tables
from flowyarn.connectors.cdc.mysql.server import query, value

if TYPE_CHECKING:
    from pymysql.connections import Connection

#: Type in `information_schema.columns.data_type` -> its number in the log.
_TYPE_CODES: Final = {
    "tinyint": 1,
    "smallint": 2,
    "int": 3,
    "float": 4,
    "double": 5,
    "bigint": 8,
    "mediumint": 9,
    "date": 10,
    "year": 13,
    "varchar": binlog_tables.VARCHAR,
    "varbinary": binlog_tables.VARCHAR,
    "bit": binlog_tables.BIT,
    "timestamp": 17,
    "datetime": 18,
    "time": 19,
    "vector": 242,
    "json": 245,
    "decimal": 246,
    "enum": binlog_tables.ENUM,
    "set": binlog_tables.SET,
    **dict.fromkeys(("tinytext", "text", "mediumtext", "longtext"), binlog_tables.BLOB),
    **dict.fromkeys(("tinyblob", "blob", "mediumblob", "longblob"), binlog_tables.BLOB),
    "char": binlog_tables.STRING,
    "binary": binlog_tables.STRING,
}
#: The number for all other types, which are geometries.
_GEOMETRY: Final = 255


class Column(NamedTuple):
    """A column of a table.

    Attributes:
        data_type: as "int".
        declaration: the whole type, as "int unsigned" or "enum('a','b')".
        charset: "binary" for what is no text.
        collation: "" for what is no text.
    """

    name: str
    data_type: str
    declaration: str
    charset: str
    collation: str

    def logged(self, event: binlog_tables.LoggedColumn) -> binlog_tables.LoggedColumn | None:
        """What the log does not say of it; None if the log has another type."""
        if event.type_code != _TYPE_CODES.get(self.data_type, _GEOMETRY):
            return None
        words = re.findall("'((?:[^']|'')*)'", self.declaration)
        return event._replace(
            name=self.name,
            is_unsigned="unsigned" in self.declaration,
            charset=self.charset,
            words=tuple([word.replace("''", "'") for word in words]),
        )


class BinlogOffset(NamedTuple):
    """A place in a server's log, by which transactions are compared.

    Attributes:
        server: places of different ones cannot be compared.
        file_number: the end of the file's name.
    """

    server: str
    file_number: int
    offset: int


class Catalog:
    """Asks a server. Keeps the connection that it is given."""

    def __init__(self, connection: Connection[Any]) -> None:
        self.connection = connection
        self.is_mariadb = "MariaDB" in value(connection, "SELECT version()")

    @cached_property
    def server_id(self) -> str:
        """Tells the server from all that have other logs."""
        variable = "server_id" if self.is_mariadb else "server_uuid"
        return str(value(self.connection, f"SELECT @@{variable}"))

    @cached_property
    def has_gtids(self) -> bool:
        """Whether all transactions have GTIDs: MariaDB's do."""
        return self.is_mariadb or value(self.connection, "SELECT @@gtid_mode") == "ON"

    def log_end(self) -> tuple[str, int]:
        """File and offset behind the last transaction in the log."""
        try:
            rows = query(self.connection, "SHOW MASTER STATUS")
        except Exception as error:
            if error.args[0] != _SYNTAX_ERROR:
                raise
            # The statement of MySQL since 8.4.
            rows = query(self.connection, "SHOW BINARY LOG STATUS")
        file, offset = rows[0][:2]
        return file, offset

    def executed(self) -> str:
        """The GTIDs of all transactions that can be seen for sure."""
        if not self.has_gtids or self.is_mariadb:
            return ""
        return "".join(value(self.connection, "SELECT @@gtid_executed").split())

    def gtids_at(self, file: str, offset: int) -> str | None:
        """MariaDB's GTIDs at a place of its log; None if it does not have that place."""
        gtids: str | None = value(self.connection, "SELECT BINLOG_GTID_POS(%s, %s)", (file, offset))
        return gtids

    def log_files(self) -> list[str]:
        """Those that the server still has, in order."""
        return [row[0] for row in query(self.connection, "SHOW BINARY LOGS")]

    def columns(self, schema: str, table: str) -> list[Column]:
        """The columns of a table, in order; none if there is no such table."""
        rows = query(
            self.connection,
            "SELECT column_name, data_type, column_type, character_set_name, collation_name "
            "FROM information_schema.columns WHERE table_schema = %s AND table_name = %s "
            "ORDER BY ordinal_position",
            (schema, table),
        )
        return [
            Column(name, data_type.lower(), declaration, charset or "binary", collation or "")
            for name, data_type, declaration, charset, collation in rows
        ]

    def charsets(self) -> dict[int, str]:
        """The names of character sets by the numbers of their collations."""
        rows = query(
            self.connection,
            "SELECT id, character_set_name FROM information_schema.collations "
            "WHERE character_set_name IS NOT NULL",
        )
        if self.is_mariadb:  # in MariaDB a collation may belong to several character sets
            rows += query(
                self.connection,
                "SELECT id, character_set_name "
                "FROM information_schema.collation_character_set_applicability",
            )
        return dict(rows)


_SYNTAX_ERROR: Final = 1064


def file_number(file: str) -> int:
    """The number at the end of a log file's name, by which they are in order."""
    return int(file.rpartition(".")[2])


def quoted(name: str) -> str:
    """A name as SQL has it, in statements with placeholders."""
    return "`{}`".format(name.replace("`", "``").replace("%", "%%"))
