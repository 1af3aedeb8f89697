"""Conversion of MySQL binlog events to row changes and resumable read positions.

This module does no I/O, except to query a table's columns when the binlog does not describe them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from flowyarn.connectors.cdc.database import Change, Commit, Table
from flowyarn.connectors.cdc.mysql import binlog, binlog_tables
from flowyarn.connectors.cdc.mysql.binlog_rows import RowReader, row_reader
from flowyarn.connectors.cdc.mysql.catalog import BinlogOffset, Column, file_number
from flowyarn.connectors.cdc.mysql.gtids import GtidSet, MariaDbGtids
from flowyarn.errors import InputLostError

_RESNAPSHOT_HINT: Final = (
    "start the job without its checkpoints to take a new snapshot of the tables"
)
#: Matches statements that change rows or remove a table without logging row events.
_STATEMENT: Final = re.compile(
    r"(?:\s|/\*.*?\*/)*(truncate|insert|update|delete|replace|load"
    r"|(?:drop|rename)(?=\s+tables?\b)|create(?=\s+or\s+replace\s+table\b)"
    r"|alter(?=.*\b(?:partition|rename(?!\s+(?:column|index|key)\b))\b))\b",
    re.IGNORECASE | re.DOTALL,
)
#: Statements after which a table is empty or no longer exists.
_EMPTYING: Final = ("TRUNCATE", "DROP", "RENAME", "CREATE")
#: The maximum number of cached table definitions. Each ALTER TABLE creates a new definition.
_DEFINITIONS_MAX: Final = 1000


class Position(NamedTuple):
    """A binlog position from which reading can resume. It points to the start of a transaction.

    Attributes:
        server: The ID of the server that wrote the file. See `Catalog.server_id`.
        file: The binlog file, or "" if only the GTIDs identify the position.
        offset: The byte offset in the file.
        gtids: The GTIDs of all earlier transactions, or "" if unknown. They allow reading to resume
            on another server.
        emitted_count: The number of the transaction's changes that were already emitted.
    """

    server: str
    file: str
    offset: int
    gtids: str
    emitted_count: int = 0

    @property
    def place(self) -> BinlogOffset:
        """The position as a comparable binlog offset."""
        return BinlogOffset(self.server, file_number(self.file), self.offset)

    def __str__(self) -> str:
        return f"{self.file}:{self.offset}" if self.file else self.gtids


class Describer(Protocol):
    """A provider of a table's column definitions, for when the binlog omits them."""

    def columns(self, schema: str, table: str) -> Sequence[Column]:
        """Return the current columns of a table, as `Catalog.columns` does."""


class TransactionReader:
    """A reader that converts binlog events to changes, one event at a time.

    Args:
        server: The ID of the server that wrote the events.
        is_mariadb: Whether the GTIDs are in MariaDB's format.
        position: The position of the first event.
        tables: The tables to capture.
        charsets: The result of `Catalog.charsets`.
        describer: Provides the columns of tables that the binlog does not describe.
        ignores_truncate: Whether to ignore statements that empty or remove a table.
    """

    def __init__(
        self,
        server: str,
        is_mariadb: bool,
        position: Position,
        tables: Sequence[Table],
        charsets: Mapping[int, str],
        describer: Describer,
        ignores_truncate: bool = False,
    ) -> None:
        self._server = server
        self._tables = {(table.schema, table.name): table for table in tables}
        self._charsets = charsets
        self._describer = describer
        self._ignores_truncate = ignores_truncate
        self._gtids = MariaDbGtids(position.gtids) if is_mariadb else GtidSet(position.gtids)
        #: The binlog position after the last completely read transaction. If reading started from
        #: GTIDs, the position's file and offset are unknown until the first transaction is read.
        self._position = position
        self._file = position.file
        self._begins_by_gtids = not position.file or position.server != server
        #: The transaction that is being read.
        self._commit: Commit | None = None
        self._gtid: tuple[Any, ...] | None = None
        self._is_open = False
        self._count = 0
        self._skipped = position.emitted_count
        #: Maps each table ID in the current binlog file to the decoder of that table's row events,
        #: or to None if the table is not captured.
        self._readers: dict[bytes, _TableReader | None] = {}
        self._definitions: dict[bytes, _TableReader | None] = {}

    @property
    def position(self) -> Position:
        """The position from which to resume reading."""
        if self._gtids_changed:
            self._gtids_changed = False
            self._position = self._position._replace(gtids=str(self._gtids))
        return self._position

    _gtids_changed = False

    def take(self, event: bytes, changes: list[Change]) -> None:
        """Process the next event and append its changes to `changes`.

        Raises:
            InputLostError: If the changed rows cannot be determined from the binlog, or if the
                binlog uses an unsupported feature such as tagged GTIDs.
        """
        header = binlog.read_header(event)
        if header.event_type == binlog.ROTATE:
            self._file, offset = binlog.read_rotate(event)
            if not self._is_open and not self._begins_by_gtids:
                self._position = self._position._replace(
                    file=self._file, offset=offset, emitted_count=0
                )
            self._readers.clear()
        elif header.event_type == binlog.TRANSACTION_PAYLOAD:
            for inner in binlog.unpack_transaction(event):
                self._take(inner, binlog.read_header(inner).event_type, header, changes)
        else:
            self._take(event, header.event_type, header, changes)

    def _take(
        self, event: bytes, event_type: int, header: binlog.Header, changes: list[Change]
    ) -> None:
        """Process one binlog event according to its type.

        `header` specifies the binlog position. For an event inside a compressed transaction, it is
        the header of the enclosing event.
        """
        if event_type == binlog.TABLE_MAP:
            self._take_table(event)
        elif event_type in binlog.ROWS:
            self._take_rows(event, event_type, changes)
        elif event_type == binlog.XID:
            self._end(header)
        elif event_type in (binlog.QUERY, binlog.COMPRESSED_QUERY):
            self._take_statement(*binlog.read_query(event, event_type), header)
        elif event_type in (binlog.GTID, binlog.ANONYMOUS_GTID, binlog.MARIADB_GTID):
            self._begin(event, event_type, header)
        elif event_type == binlog.XA_PREPARE:
            self._end(header)
        elif event_type == binlog.PARTIAL_UPDATE_ROWS:
            self._reject_partial_update(event)
        elif event_type == binlog.TAGGED_GTID:
            raise InputLostError("the binlog contains tagged GTIDs, which are not supported")
        elif self._commit is None and not self._begins_by_gtids:
            if event_type == binlog.PREVIOUS_GTIDS and isinstance(self._gtids, GtidSet):
                self._gtids = self._gtids or GtidSet.decoded(event[binlog.HEADER_BYTES :])
            # This event is outside any transaction. Advance the read position past it anyway,
            # because it may be the last event in the binlog.
            if header.end > self._position.offset:
                self._position = self._position._replace(offset=header.end, emitted_count=0)

    # ---------------------------------------------------------------------------- transactions

    def _begin(self, event: bytes, event_type: int, header: binlog.Header) -> None:
        if event_type == binlog.GTID:
            self._gtid = binlog.read_gtid(event)
        elif event_type == binlog.MARIADB_GTID:
            gtid = binlog.read_mariadb_gtid(event)
            self._gtid = gtid[:3]
            self._is_open = not gtid.is_statement
            self._is_prepared = gtid.is_prepared
        self._start_transaction(header)

    _is_prepared = False

    def _start_transaction(self, header: binlog.Header) -> None:
        """Start a new transaction at the event with this header."""
        offset = header.end - header.size
        separator = ":" if isinstance(self._gtids, GtidSet) else "-"
        source = {"file": self._file, "pos": offset, "server_id": header.server_id}
        if self._gtid is not None:
            source["gtid"] = separator.join(map(str, self._gtid))
        self._commit = Commit(
            BinlogOffset(self._server, file_number(self._file), offset),
            header.time_s * 1000,
            source,
        )
        self._position = Position(self._server, self._file, offset, self._position.gtids)
        self._begins_by_gtids = False
        self._count = 0

    def _end(self, header: binlog.Header) -> None:
        """Finish the current transaction and advance the position past it."""
        if self._gtid is not None:
            self._gtids.add(*self._gtid)
            self._gtids_changed = True
        # An event's end offset has 32 bits and wraps around at 4 GB. Ignore a wrapped offset, so
        # that the read position does not move backward. A new binlog file follows such an event.
        if header.end > self._position.offset:
            self._position = self._position._replace(offset=header.end, emitted_count=0)
        self._commit = self._gtid = None
        self._is_open = self._is_prepared = False
        self._skipped = 0

    def _take_statement(self, schema: str, statement: str, header: binlog.Header) -> None:
        word = statement[:8].upper()
        if self._commit is None:
            self._start_transaction(header)
        if word == "BEGIN" or word == "XA START":
            self._is_open = True
            self._is_prepared = word == "XA START"
        elif word in ("COMMIT", "ROLLBACK") and self._is_open:
            self._end(header)
        else:
            self._check(schema, statement)
            if not self._is_open:
                self._end(header)

    def _check(self, schema: str, statement: str) -> None:
        """Raise an error if a statement changes a captured table without logging row events."""
        match = _STATEMENT.match(statement)
        if match is None:
            return
        word = match.group(1).upper()
        if word in _EMPTYING and self._ignores_truncate:
            return
        names = statement[match.end() : match.end() + 1000]
        for table in self._tables.values():
            if schema != table.schema and table.schema not in names:
                continue
            name = rf"(?<![\w$]){re.escape(table.name)}(?![\w$])"
            # Online schema change tools swap in a copy of a table: RENAME a TO b, copy TO a. Allow
            # such a statement, because the captured table still exists afterward.
            is_replaced = re.search(rf"\bto\s+(?:\S+\.)?`?{name}", names, re.IGNORECASE)
            if re.search(name, names) and not is_replaced:
                raise InputLostError(
                    f"the binlog does not contain the rows of table {table.path} that were "
                    f"changed by {word}",
                    detail=f"statement: {statement[:200]}",
                    hint=_hint(word),
                )

    # ---------------------------------------------------------------------------------- tables

    def _take_table(self, event: bytes) -> None:
        definition = binlog.table_definition(event)
        if definition not in self._definitions:
            if len(self._definitions) >= _DEFINITIONS_MAX:
                self._definitions.clear()
            table = self._tables.get(binlog_tables.read_table_name(definition))
            self._definitions[definition] = (
                None if table is None else self._reader(table, definition)
            )
        self._readers[binlog.table_number(event)] = self._definitions[definition]

    def _reader(self, table: Table, definition: bytes) -> _TableReader:
        """Create a reader for rows that are logged with this table definition."""
        _, _, columns, is_described = binlog_tables.read_table(definition, self._charsets)
        if not is_described:
            catalog_columns = self._describer.columns(table.schema, table.name)
            column_pairs = zip(catalog_columns, columns, strict=False)
            described = [column.logged(event) for column, event in column_pairs]
            if len(catalog_columns) != len(columns) or None in described:
                raise InputLostError(
                    f"table {table.path} was altered, and the binlog does not describe its "
                    "earlier columns",
                    hint=f"SET GLOBAL binlog_row_metadata = 'FULL'; then {_RESNAPSHOT_HINT}",
                )
            columns = tuple([column for column in described if column is not None])
        return _TableReader(table, columns)

    def _take_rows(self, event: bytes, event_type: int, changes: list[Change]) -> None:
        reader = self._readers[binlog.table_number(event)]
        if reader is None:
            return
        assert self._commit is not None, "rows outside of a transaction"
        path = reader.table.path
        if self._is_prepared:
            raise InputLostError(
                f"table {path} was modified by an XA transaction",
                detail="the binlog contains its rows before the commit, even if it is never "
                "committed",
                hint=_RESNAPSHOT_HINT,
            )
        rows = binlog.read_rows(event, event_type)
        if not rows.is_whole:
            raise InputLostError(
                f"the binlog does not contain all columns of table {path}",
                hint=f"SET GLOBAL binlog_row_image = 'FULL'; then {_RESNAPSHOT_HINT}",
            )
        event_changes = reader.changes(rows, event_type, self._commit)
        self._count += len(event_changes)
        if self._count <= self._skipped:
            return
        skipped_here = max(0, self._skipped - self._count + len(event_changes))
        changes += event_changes[skipped_here:] if skipped_here else event_changes
        self._position = self._position._replace(emitted_count=self._count)

    def _reject_partial_update(self, event: bytes) -> None:
        reader = self._readers[binlog.table_number(event)]
        if reader is not None:
            raise InputLostError(
                f"the binlog contains partial JSON updates for table {reader.table.path}",
                hint=f"SET GLOBAL binlog_row_value_options = ''; then {_RESNAPSHOT_HINT}",
            )


def _hint(word: str) -> str:
    """Return the error hint for a statement that logs no row events."""
    if word in _EMPTYING:
        keep = "set 'debezium.skipped.operations' = 't' to keep the rows that were already read"
        return f"{_RESNAPSHOT_HINT}; or {keep}"
    return (
        _RESNAPSHOT_HINT
        if word == "ALTER"
        else f"SET GLOBAL binlog_format = 'ROW'; then {_RESNAPSHOT_HINT}"
    )


class _TableReader:
    """A decoder of row events for one definition of a table."""

    def __init__(self, table: Table, columns: Sequence[binlog_tables.LoggedColumn]) -> None:
        self.table = table
        names = [column.name for column in columns]
        missing = [name for name in table.columns if name not in names]
        if missing:
            raise InputLostError(
                f"table {table.path} no longer has column {missing[0]!r}",
                detail=f"available columns: {', '.join(names)}",
                hint="remove the column from the table declaration, and restart the job",
            )
        column_indexes = [names.index(name) for name in table.columns]
        self._read: RowReader = row_reader(columns, column_indexes)

    def changes(self, logged: binlog.LoggedRows, event_type: int, commit: Commit) -> list[Change]:
        """Return the changes in a row event."""
        table = self.table
        rows = self._read(logged.data, logged.begin, len(logged.data))
        if event_type in binlog.INSERTED:
            return [Change(table, None, row, commit) for row in rows]
        if event_type in binlog.DELETED:
            return [Change(table, row, None, commit) for row in rows]
        pairs = zip(rows[::2], rows[1::2], strict=True)
        return [Change(table, before, after, commit) for before, after in pairs]
