"""Several INSERTs that are one job: `pyflink.table.statement_set`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flowyarn.errors import SqlError
from flowyarn.table.explain_detail import ExplainDetail
from flowyarn.table.session.insert_binder import InsertBinder
from flowyarn.table.session.session import TableSession
from flowyarn.table.session.sink_planning import Insertion, write
from flowyarn.table.sql.nodes import Insert, Node
from flowyarn.table.sql.statements import parse_statement
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    from flowyarn.table.table import Table
    from flowyarn.table.table_result import TableResult

__all__ = ["StatementSet"]


class StatementSet:
    """Collects what is written to tables; `execute` starts one job for all."""

    def __init__(self, session: TableSession, insertions: list[Insertion] | None = None) -> None:
        self._session = session
        self._insertions = [] if insertions is None else insertions

    def add_insert_sql(self, stmt: str) -> StatementSet:
        """Add an INSERT.

        Raises:
            SqlError: it is none, or is wrong.
        """
        return self.add_statement(parse_statement(stmt), SqlText(stmt))

    def add_statement(self, node: Node, text: SqlText) -> StatementSet:
        """Add an INSERT that was read already."""
        if not isinstance(node, Insert):
            raise text.error("an INSERT was expected", node.position)
        self._insertions.append(InsertBinder(self._session, text).insertion(node))
        return self

    def add_insert(
        self,
        target_path_or_descriptor: str | TableDescriptor,
        table: Table,
        overwrite: bool = False,
    ) -> StatementSet:
        """Add the rows of a table, to be written to another.

        Args:
            target_path_or_descriptor: where they are written to.
            table: has the rows.
            overwrite: as INSERT OVERWRITE: they replace what is there.
        """
        target, name = InsertBinder(self._session).named_target(target_path_or_descriptor)
        self._insertions.append(Insertion(table._relation, target, name, overwrite))
        return self

    def attach_as_datastream(self) -> None:
        """Let the next `execute()` of the streams' environment do it."""
        write(self._session.translation(), self._insertions)
        self._insertions.clear()

    def explain(self, *extra_details: ExplainDetail) -> str:
        """How the job is carried out."""
        return self._session.explain_insertions(self._insertions, extra_details)

    def execute(self, job_name: str = "") -> TableResult:
        """Start the job."""
        if not self._insertions:
            raise SqlError("there is nothing to insert")
        insertions = list(self._insertions)
        self._insertions.clear()
        return self._session.insert(insertions, job_name)
