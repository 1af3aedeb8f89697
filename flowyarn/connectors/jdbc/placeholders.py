"""Scanning of SQL text for JDBC's `?` placeholders and for an ORDER BY clause.

Both ignore quoted text and comments, whose syntax depends on the kind of database. For example, a
backslash escapes a quote in MySQL's strings but not in PostgreSQL's. The scanner assumes each
database's default settings.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final

#: A doubled quote needs no rule of its own: `'it''s'` is scanned as two adjacent strings.
_STANDARD: Final = r"""'[^']*' | "[^"]*" | --[^\n]*"""
_COMMENT: Final = r"/\*.*?(?:\*/|\Z)"
#: A regular expression cannot match nested comments, so this one matches only the start.
_NESTED_COMMENT: Final = r"(?P<nested>/\*)"
_DOLLAR_QUOTED: Final = r"(?<![\w$])\$(?P<tag>\w*)\$.*?\$(?P=tag)\$"
_BACKSLASH_STRING: Final = r"'(?:[^'\\]|\\.|'')*'"
#: A string with a delimiter of the user's choice, such as `q'[it's]'` or `q'!it's!'`.
_ORACLE_STRING: Final = r"""
    (?<![\w$])[nN]?[qQ]'(?: \[.*?\] | \(.*?\) | \{.*?\} | <.*?> | (?P<mark>\S).*?(?P=mark) )'"""
_MYSQL: Final = rf"""
    {_BACKSLASH_STRING} | "(?:[^"\\]|\\.)*" | `[^`]*` | (?:\#|--(?!\S))[^\n]* | {_COMMENT}"""

#: The patterns of quoted text and comments, by kind of database.
_QUOTED: Final = {
    "mariadb": _MYSQL,
    "mssql": rf"{_STANDARD} | \[(?:[^\]]|\]\])*\] | {_NESTED_COMMENT}",
    "mysql": _MYSQL,
    "oracle": rf"{_ORACLE_STRING} | {_STANDARD} | {_COMMENT}",
    "postgresql": rf"""
        (?<![\w$])[eE]{_BACKSLASH_STRING} | --[^\r\n]* | {_STANDARD}
        | {_DOLLAR_QUOTED} | {_NESTED_COMMENT}""",
    "sqlite": rf"{_STANDARD} | `[^`]*` | \[[^\]]*\] | {_COMMENT}",
}
_OTHER_QUOTED: Final = rf"{_STANDARD} | `[^`]*` | {_DOLLAR_QUOTED} | {_COMMENT}"
#: In another database, `#` can be an operator or start a comment. An ORDER BY that does not exist
#: would lose rows, so a line that starts with `#` counts as a comment in the search for one.
_OTHER_QUOTED_FOR_ORDER: Final = rf"{_OTHER_QUOTED} | (?m:^)[ \t]*\#[^\n]*"

_COMMENT_DELIMITER: Final = re.compile(r"/\*|\*/")
_QUESTION_MARKS: Final = re.compile(r"\?\??")
_WORD: Final = re.compile(r"[\w$]+|[()]")

#: Functions that format the n-th placeholder, by the driver's `paramstyle` (PEP 249).
_STYLES: Final[dict[str, Callable[[int], str]]] = {
    "qmark": lambda number: "?",
    "format": lambda number: "%s",
    "pyformat": lambda number: "%s",
    "numeric": lambda number: f":{number}",
    "numeric_dollar": lambda number: f"${number}",
    "named": lambda number: f":{number}",
}


def count_placeholders(sql: str, kind: str) -> int:
    """Return the number of `?` placeholders in a statement for a kind of database."""
    return _QUESTION_MARKS.findall(_code(sql, _QUOTED.get(kind, _OTHER_QUOTED))).count("?")


def with_placeholders(sql: str, kind: str, style: str) -> str:
    """Convert a statement's placeholders to a PEP 249 parameter style.

    `??` is an escaped question mark, as in PostgreSQL's JDBC driver.
    """
    placeholder = _STYLES[style]
    if style in ("format", "pyformat"):
        sql = sql.replace("%", "%%")
    number = 0

    def replace(marks: re.Match[str]) -> str:
        nonlocal number
        if marks[0] == "??":
            return "?"
        number += 1
        return placeholder(number)

    pieces = _split(sql, _QUOTED.get(kind, _OTHER_QUOTED))
    return "".join(_QUESTION_MARKS.sub(replace, code) + quoted for code, quoted in pieces)


def is_ordered(sql: str, kind: str) -> bool:
    """Return whether a query has an ORDER BY clause outside of all parentheses.

    The ORDER BY of a subquery, a window or an aggregate call does not order the result.
    """
    code = _code(sql, _QUOTED.get(kind, _OTHER_QUOTED_FOR_ORDER))
    depth = 0
    for word, next_word in pairwise(_WORD.findall(code.upper())):
        depth += (word == "(") - (word == ")")
        if depth == 0 and (word, next_word) == ("ORDER", "BY"):
            return True
    return False


def _code(sql: str, quoted_pattern: str) -> str:
    """Replace each quoted text and each comment with a space."""
    return " ".join(code for code, _ in _split(sql, quoted_pattern))


def _split(sql: str, quoted_pattern: str) -> Iterator[tuple[str, str]]:
    """Yield each piece of code with the quoted text or comment that follows it.

    For example, `a = 'x' OR b` yields `("a = ", "'x'")` and `(" OR b", "")`.
    """
    pattern = re.compile(quoted_pattern, re.VERBOSE | re.DOTALL)
    position = 0
    while quoted := pattern.search(sql, position):
        start, end = quoted.span()
        if quoted.lastgroup == "nested":
            end = _end_of_nested_comment(sql, start)
        yield sql[position:start], sql[start:end]
        position = end
    yield sql[position:], ""


def _end_of_nested_comment(sql: str, start: int) -> int:
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if depth == 0:
            return delimiter.end()
    return len(sql)
