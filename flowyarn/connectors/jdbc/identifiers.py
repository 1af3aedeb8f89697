"""Table and column names in generated statements, following Flink's JDBC dialects."""

from __future__ import annotations

import re
import string
from dataclasses import dataclass
from typing import Final

_PLAIN_NAME: Final = re.compile(r"[^\W\d][\w$]*")
_QUOTED_NAME: Final = re.compile(r'"(?:[^"]|"")+"')
#: Characters that make a table name a fragment of SQL, such as a subquery or a quoted name.
_SQL_SYNTAX: Final = re.compile(r'[\s("\[]')
_ASCII_LOWER_CASE: Final = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)

#: The kinds of databases for which Flink does not quote names.
_UNQUOTED_KINDS: Final = ("postgresql", "oracle", "mssql", "db2", "ibm_db_sa", "crate")

#: The kinds of databases whose names are enclosed in backticks. SQLite also accepts double quotes,
#: but then reads the name of a missing column as a string literal.
_BACKTICK_KINDS: Final = ("mysql", "mariadb", "sqlite")


@dataclass(frozen=True)
class Identifiers:
    """The rules for writing names in the statements of one table.

    Attributes:
        kind: The kind of database, as in `Database.kind`.
        always_quoted: Whether to quote names even if Flink's dialect does not.
    """

    kind: str
    always_quoted: bool

    def column(self, name: str) -> str:
        """Return the SQL for a column name."""
        if self._is_quoted:
            return self._quote(name)
        if _PLAIN_NAME.fullmatch(name):
            return self._unquoted(name)
        return name if _QUOTED_NAME.fullmatch(name) else self._quote(name)

    def table(self, name: str) -> str:
        """Return the SQL for a table name, which may be schema-qualified or a subquery."""
        parts = name.split(".")
        if self._is_quoted and not name.lstrip().startswith("("):
            return ".".join(map(self._quote, parts))
        if _SQL_SYNTAX.search(name):
            return name
        return ".".join(map(self.column, parts))

    @property
    def _is_quoted(self) -> bool:
        return self.always_quoted or self.kind not in _UNQUOTED_KINDS

    def _unquoted(self, name: str) -> str:
        """Return SQL that refers to the same object as the name without quotes."""
        if self.kind != "postgresql":
            return name
        # PostgreSQL folds an unquoted name to lower case. Quoting the folded name also works for
        # reserved words, such as `user`, which would otherwise return the session's user.
        return self._quote(name.translate(_ASCII_LOWER_CASE))

    def _quote(self, name: str) -> str:
        mark = "`" if self.kind in _BACKTICK_KINDS else '"'
        return f"{mark}{name.replace(mark, mark * 2)}{mark}"
