"""Queries about publications, which define the tables whose changes a server sends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from flowyarn.connectors.cdc.database import Table
from flowyarn.connectors.cdc.postgres.order import qualified_name

if TYPE_CHECKING:
    from psycopg import Connection


class Published(NamedTuple):
    """A table in a publication.

    Attributes:
        oid: The table's OID, which changes if the table is dropped and recreated.
        condition: The row filter, or None if all rows are published.
    """

    oid: int
    condition: str | None


def published(connection: Connection[Any], publication: str) -> dict[tuple[str, str], Published]:
    """Return the tables of a publication, keyed by schema and name."""
    rows = connection.execute(
        # The `rowfilter` column was added in PostgreSQL 15. Read it through `to_jsonb`, so that the
        # query also works on older servers.
        "SELECT schemaname, tablename, to_regclass(format('%%I.%%I', schemaname, tablename))::oid, "
        "to_jsonb(p)->>'rowfilter' FROM pg_publication_tables p WHERE pubname = %s",
        (publication,),
    ).fetchall()
    return {(schema, name): Published(*rest) for schema, name, *rest in rows}


def exists(connection: Connection[Any], table: Table) -> bool:
    """Return whether the table exists."""
    name = qualified_name(table).replace("%%", "%")
    row = connection.execute("SELECT to_regclass(%s) IS NOT NULL", (name,)).fetchone()
    return row is not None and bool(row[0])
