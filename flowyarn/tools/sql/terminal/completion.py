"""Completion of keywords, tables, columns and functions."""

from __future__ import annotations

import asyncio
import re
import threading
import time
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document

from flowyarn.table.catalog_backend import CatalogBackend
from flowyarn.table.functions.analytic import function_names
from flowyarn.table.session.catalogs import Catalogs, View
from flowyarn.table.sql.reader import RESERVED
from flowyarn.table.sql.unparse import quoted
from flowyarn.tools.sql.splitting import Lexeme, scan

_UNRESERVED: Final = """
    ADD ALTER ARRAY ASC BEGIN BIGINT BINARY BOOLEAN BYTES CALL CAST CATALOG CATALOGS CHAR COLUMNS
    COMMENT CREATE CUBE CUMULATE CURRENT DATABASE DATABASES DATE DAY DECIMAL DEFINE DESC DESCRIBE
    DESCRIPTOR DOUBLE DRAIN DROP ENFORCED EXECUTE EXPLAIN FALSE FILTER FLOAT FOLLOWING FUNCTION
    FUNCTIONS GROUPING HOP HOUR IF INPUT INSERT INT INTEGER INTERVAL JOB JOBS KEY LANGUAGE MAP
    MEASURES METADATA MINUTE ML_PREDICT MODEL MODELS MONTH MULTISET NULL NULLS OF OUTER OUTPUT
    OVERWRITE PARTITIONED PATTERN PRECEDING PRIMARY PYTHON RANGE RENAME RESET ROLLUP ROW ROWS
    SAVEPOINT SECOND SESSION SETS SHOW SMALLINT STATEMENT STOP STRING SYSTEM_TIME TABLES TEMPORARY
    TIME TIMESTAMP TIMESTAMP_LTZ TINYINT TRUE TUMBLE UNBOUNDED USE VARBINARY VARCHAR VIEW VIEWS
    VIRTUAL WATERMARK YEAR
"""
KEYWORDS: Final = RESERVED | frozenset(_UNRESERVED.split())

#: The time in seconds after which the menu opens without the names of a slow external catalog.
_CATALOG_WAIT_S: Final = 1.0
_BEFORE_TABLE: Final = frozenset(["FROM", "JOIN", "INTO", "OVERWRITE", "TABLE", "VIEW", "DESCRIBE"])
#: The functions whose arguments can contain the keyword FROM.
_FUNCTIONS_WITH_FROM: Final = frozenset(["EXTRACT", "OVERLAY", "SUBSTRING", "TRIM"])
_OTHER_CLAUSES: Final = frozenset(["SELECT", "WHERE", "BY", "HAVING", "DESCRIPTOR", "VALUES"])

Names = tuple[str, ...]


class SqlCompleter(Completer):
    """A completer for the statement at the cursor.

    External catalogs are queried on daemon threads, so a slow catalog delays neither typing nor the
    shell's exit.
    """

    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs
        #: The cached responses of external catalogs. The value is None while a request is running.
        self._responses: dict[Names, list[str] | None] = {}
        self._is_incomplete = False

    def clear_cache(self) -> None:
        """Drop the cached names, which a statement may have changed."""
        for key, names in self._responses.copy().items():
            if names is not None:
                del self._responses[key]

    async def get_completions_async(
        self, document: Document, complete_event: CompleteEvent
    ) -> AsyncGenerator[Completion, None]:
        """Yield the completions, after waiting a limited time for external catalogs."""
        deadline_s = time.monotonic() + _CATALOG_WAIT_S
        while True:
            self._is_incomplete = False
            completions = list(self.get_completions(document, complete_event))
            if not self._is_incomplete or time.monotonic() > deadline_s:
                break
            await asyncio.sleep(0.05)
        for completion in completions:
            yield completion

    def get_completions(
        self, document: Document, complete_event: CompleteEvent
    ) -> Iterator[Completion]:
        """Yield the completions of the word at the cursor that are known without waiting."""
        typed = ""
        before = list(scan(document.text_before_cursor))
        if before:
            last = before[-1]
            if last.kind == "word" or (last.kind == "quoted" and not last.is_closed):
                typed = before.pop().text
            elif not last.is_closed or last.text.startswith("--"):
                return
        tokens = _statement_tokens(before, len(document.text))
        qualifier: Names = ()
        while len(tokens) > 1 and tokens[-1].text == "." and (name := _name_of(tokens[-2])):
            qualifier, tokens = (name, *qualifier), tokens[:-2]
        statement = _statement_tokens(list(scan(document.text)), document.cursor_position)
        if len(tokens) in _table_positions(tokens):
            candidates = self._children(qualifier)
            if not qualifier and tokens[-1].text.upper() in ("FROM", "JOIN", ","):
                candidates |= {"TABLE": "keyword", "LATERAL": "keyword", "UNNEST": "keyword"}
        else:
            candidates = self._expression_names(qualifier, _table_references(statement))
            if tokens and tokens[-1].text.upper() == "MODEL" and not qualifier:
                candidates = dict.fromkeys(self._catalogs.model_names(), "model") | candidates
        prefix = typed.removeprefix("`").lower()
        for name, kind in candidates.items():
            if not name.lower().startswith(prefix) or not name.isprintable():
                continue
            if kind in ("keyword", "function"):
                if typed.startswith("`") or not typed:
                    continue
                text = name.lower() if typed.islower() else name
            else:
                is_plain = re.fullmatch(r"[^\W\d]\w*", name) and name.upper() not in RESERVED
                text = name if is_plain and not typed.startswith("`") else quoted(name)
            yield Completion(text, -len(typed), display_meta=kind)

    def _expression_names(self, qualifier: Names, tables: dict[str, Names]) -> dict[str, str]:
        """Return the names that can occur in an expression, each with its kind."""
        if qualifier:
            path = tables.get(qualifier[0], qualifier) if len(qualifier) == 1 else qualifier
            return dict.fromkeys(self._columns(path), "column")
        names = {name: "column" for path in tables.values() for name in self._columns(path)}
        for kind, others in (
            ("table", [alias for alias, path in tables.items() if self._columns(path)]),
            ("keyword", sorted(KEYWORDS)),
            ("function", [*self._catalogs.function_names(), *function_names()]),
        ):
            names |= {name: kind for name in others if name not in names}
        return names

    def _children(self, qualifier: Names) -> dict[str, str]:
        """Return the tables, databases and catalogs that can follow a qualifier."""
        current, databases = self._catalogs.current, self._catalogs.databases
        if len(qualifier) > 2:
            return {}
        catalog, database = (*current[: 2 - len(qualifier)], *qualifier)
        tables = [path[2] for path in self._catalogs.entries if path[:2] == (catalog, database)]
        backend = self._catalogs.outside.get(catalog)
        if backend is not None and database in databases[catalog]:
            tables += self._request((catalog, database), partial(backend.tables, database))
        names = dict.fromkeys(sorted(tables), "table")
        if len(qualifier) == 1:
            names |= dict.fromkeys(databases.get(qualifier[0], ()), "database")
        if not qualifier:
            names |= {name: "database" for name in databases[catalog] if name != database}
            names |= {name: "catalog" for name in databases if name != catalog}
        return names

    def _columns(self, names: Names) -> Sequence[str]:
        if len(names) > 3:
            return ()
        path = self._catalogs.path(names)
        entry = self._catalogs.entries.get(path)
        if isinstance(entry, View):
            return entry.relation.names
        if entry is not None:
            return [column.name for column in entry.schema.columns]
        backend = self._catalogs.outside.get(path[0])
        if backend is None:
            return ()
        return self._request(path, partial(_external_columns, backend, path[1], path[2]))

    def _request(self, key: Names, fetch: Callable[[], list[str]]) -> list[str]:
        """Return the cached response of an external catalog, or request it in the background."""

        def run() -> None:
            names: list[str] = []
            with suppress(Exception):  # a statement that uses the catalog reports the error
                names = fetch()
            self._responses[key] = names

        if key not in self._responses:
            self._responses[key] = None
            threading.Thread(target=run, name="sql-completion", daemon=True).start()
        response = self._responses[key]
        self._is_incomplete |= response is None
        return response or []


def _external_columns(backend: CatalogBackend, database: str, name: str) -> list[str]:
    table = backend.table(database, name)
    return [] if table is None else [column.name for column in table.schema.columns]


def _statement_tokens(lexemes: Sequence[Lexeme], cursor: int) -> list[Lexeme]:
    """Return the tokens between the semicolons that surround the cursor."""
    tokens: list[Lexeme] = []
    for lexeme in lexemes:
        if lexeme.text == ";":
            if lexeme.start >= cursor:
                break
            tokens.clear()
        elif lexeme.kind not in ("space", "hint"):
            tokens.append(lexeme)
    return tokens


def _name_of(token: Lexeme) -> str | None:
    if token.kind == "quoted" and token.is_closed:
        return token.text[1:-1].replace("``", "`")
    return token.text if token.kind == "word" and token.text.upper() not in RESERVED else None


def _table_positions(tokens: Sequence[Lexeme]) -> Iterator[int]:
    """Yield the token indexes at which a table name can start."""
    # For each level of parentheses, whether a comma separates tables.
    in_from = [False]
    # For each level of parentheses, the word before it.
    callers = [""]
    words = [token.text.upper() for token in tokens]
    for index, (previous, word) in enumerate(pairwise(["", *words])):
        if word == "FROM" and (previous == "DISTINCT" or callers[-1] in _FUNCTIONS_WITH_FROM):
            continue
        if word == "(":
            in_from.append(False)
            callers.append(previous)
        elif word == ")" and len(in_from) > 1:
            in_from.pop()
            callers.pop()
        elif word == "FROM" or word in _OTHER_CLAUSES:
            in_from[-1] = word == "FROM"
        starts_table = word in _BEFORE_TABLE or (word, index) == ("DESC", 0)
        if starts_table or (word == "," and in_from[-1]) or (previous, word) == ("IF", "EXISTS"):
            yield index + 1


def _table_references(tokens: Sequence[Lexeme]) -> dict[str, Names]:
    """Return the tables of a statement by their alias, or by their name if they have no alias."""
    tables = {}
    for index in _table_positions(tokens):
        path: Names = ()
        while index < len(tokens) and (name := _name_of(tokens[index])):
            path, index = (*path, name), index + 1
            if index == len(tokens) or tokens[index].text != ".":
                break
            index += 1
        following = [token for token in tokens[index : index + 2] if token.text.upper() != "AS"]
        if path:
            alias = _name_of(following[0]) if following else None
            tables[alias or path[-1]] = path
    return tables
