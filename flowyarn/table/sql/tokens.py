"""The words of a SQL text, and errors that name a place in it."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum
from typing import Final

from flowyarn.errors import SqlError


class TokenKind(Enum):
    """What a token is."""

    WORD = "word"
    QUOTED = "quoted name"
    STRING = "string"
    NUMBER = "number"
    SYMBOL = "symbol"
    HINT = "hint"
    END = "end"


@dataclass(frozen=True, slots=True)
class Token:
    """A word of a text.

    Attributes:
        text: as it is written; a string's or quoted name's content.
        position: where it begins, from 0 on.
        end: where what is behind it begins.
        keyword: a word in upper case, or a symbol: what grammar compares. "" for anything else.
    """

    kind: TokenKind
    text: str
    position: int
    end: int
    keyword: str = ""


_TOKEN: Final = re.compile(
    r"""(?P<space>\s+|--[^\n]*|/\*(?!\+).*?\*/)
    |/\*\+(?P<hint>.*?)\*/
    |(?P<unicode>[uU]&)?'(?P<string>(?:[^']|'')*)'
    |`(?P<quoted>(?:[^`]|``)*)`
    |(?P<number>(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?)
    |(?P<word>[^\W\d][\w$]*)
    |(?P<symbol><>|!=|<=|>=|=>|\|\||[-+*/%()\[\]{}.,;=<>?:|])""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPED: Final = re.compile(r"\\([0-9a-fA-F]{4})")


class SqlText:
    """A text of SQL that knows where things stand in it."""

    #: Matches a token, or what stands between two.
    pattern = _TOKEN

    def __init__(self, text: str) -> None:
        self.text = text

    def error(self, message: str, position: int = -1, hint: str | None = None) -> SqlError:
        """An error at a place of the text; -1, or behind its end: at none."""
        if not 0 <= position <= len(self.text) or not self.text:
            return SqlError(message, hint=hint)
        line = self.text.count("\n", 0, position) + 1
        start = self.text.rfind("\n", 0, position) + 1
        shown = self.text[start:].partition("\n")[0].rstrip()
        marker = "".join("\t" if one == "\t" else " " for one in shown[: position - start]) + "^"
        column = position - start + 1
        return SqlError(
            f"{message} (line {line}, column {column})", detail=f"{shown}\n{marker}", hint=hint
        )

    def tokens(self) -> list[Token]:
        """All tokens; the last one is the end.

        Raises:
            SqlError: a character means nothing, or a quote is not closed.
        """
        tokens, position = [], 0
        while position < len(self.text):
            match = self.pattern.match(self.text, position)
            if match is None:
                raise self._unreadable(position)
            if match.lastgroup != "space":
                tokens.append(self.token(match))
            position = match.end()
        end = len(self.text.rstrip())
        tokens.append(Token(TokenKind.END, "the end of the statement", end, end))
        return tokens

    def token(self, match: re.Match[str]) -> Token:
        """The token that `pattern` has matched."""
        return _token(match)

    def _unreadable(self, position: int) -> SqlError:
        character = self.text[position]
        if character in "'`":
            what = "string" if character == "'" else "name"
            return self.error(f"a {what} has no closing {character}", position)
        if character == "/":
            return self.error("a comment has no end", position)
        hint = "names are quoted as `name`, strings as 'text'" if character == '"' else None
        return self.error(f"unexpected {character!r}", position, hint)


def _token(match: re.Match[str]) -> Token:
    group, text, (position, end) = match.lastgroup, match[0], match.span()
    if group == "hint":
        return Token(TokenKind.HINT, match["hint"], position, end)
    if group == "string":
        content = match["string"].replace("''", "'")
        if match["unicode"]:
            content = _ESCAPED.sub(lambda escaped: chr(int(escaped[1], 16)), content)
        return Token(TokenKind.STRING, content, position, end)
    if group == "quoted":
        return Token(TokenKind.QUOTED, match["quoted"].replace("``", "`"), position, end)
    if group == "number":
        return Token(TokenKind.NUMBER, text, position, end)
    if group == "word":
        return Token(TokenKind.WORD, text, position, end, text.upper())
    return Token(TokenKind.SYMBOL, text, position, end, text)
