"""A SQL syntax tree that renders in the dialects of both flowyarn and DuckDB."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from string import Formatter
from typing import Any, Final


@dataclass(frozen=True, eq=False)
class Piece:
    """A SQL fragment.

    Attributes:
        kind: The category of the fragment. Pieces of the same kind are interchangeable.
        text: The SQL template, with the names of the parts in braces.
        parts: The child pieces by name.
        duck: The template for DuckDB, if it differs from `text`.
    """

    kind: str
    text: str
    parts: Mapping[str, Piece]
    duck: str = ""

    def sql(self, duck: bool = False) -> str:
        """Render the SQL for flowyarn, or for DuckDB if `duck` is true."""
        words = duck and self.duck or self.text
        return words.format(**{name: part.sql(duck) for name, part in self.parts.items()})

    def all(self) -> Iterator[Piece]:
        """Yield this piece and all of its descendants."""
        yield self
        for part in self.parts.values():
            yield from part.all()

    @property
    def size(self) -> int:
        """The number of pieces in the tree."""
        return sum(1 for _ in self.all())

    def reductions(self) -> Iterator[Piece]:
        """Yield simplified variants of this piece, starting with the largest reductions."""
        for piece in self.all():
            if piece is not self and piece.kind == self.kind:
                yield piece
        for leaf in LEAVES.get(self.kind, ()):
            if leaf is not self:
                yield leaf
        if self.kind == "list" and len(self.parts) > 1:
            for left_out in self.parts:
                yield listed([part for name, part in self.parts.items() if name != left_out])
        for name, part in self.parts.items():
            for smaller in part.reductions():
                yield replace(self, parts={**self.parts, name: smaller})

    def with_views(self, views: Mapping[str, Piece]) -> Piece:
        """Return a copy in which view names are replaced by their queries."""
        if self.kind == "rows" and self.text in views:
            return views[self.text].with_views(views)
        return replace(
            self, parts={name: part.with_views(views) for name, part in self.parts.items()}
        )


def piece(kind: str, text: str, duck: str = "", /, **parts: Piece) -> Piece:
    """Create a `Piece` with its parts passed as keyword arguments."""
    return Piece(kind, text, parts, duck)


def listed(pieces: Sequence[Piece]) -> Piece:
    """Join pieces into a comma-separated list."""
    parts = {f"p{number}": part for number, part in enumerate(pieces)}
    return Piece("list", ", ".join([f"{{{name}}}" for name in parts]), parts)


def fields(text: str) -> list[str]:
    """Return the distinct placeholder names of a template."""
    return list(dict.fromkeys([name for _, name, _, _ in Formatter().parse(text) if name]))


NOTHING: Final = piece("clause", "")
TRUE: Final = piece("bool", "TRUE")
#: Minimal replacements, by kind, for pieces that are not needed to reproduce a mismatch.
LEAVES: Final[dict[str, Any]] = {
    "int": [piece("int", "1")],
    "text": [piece("text", "'x'")],
    "bool": [TRUE],
    "clause": [NOTHING],
}


@dataclass(frozen=True)
class Rows:
    """A table expression that can follow FROM.

    Attributes:
        sql: A parenthesized query or a table name.
        columns: The column names. The first letter indicates the type (see `expressions.TYPES`),
            except in `id`, `ts`, `window_start` and `window_end`.
        updating: Whether rows may be updated or retracted.
        unique: Whether `id` is a unique key.
        timed: Whether `ts` is the event-time attribute. If `unique` is true, `ts` is also unique.
    """

    sql: Piece
    columns: tuple[str, ...]
    updating: bool = False
    unique: bool = False
    timed: bool = False

    @property
    def has_windows(self) -> bool:
        """Whether the rows have the `window_start` and `window_end` columns."""
        return "window_start" in self.columns and "window_end" in self.columns


#: The inputs of a query by alias.
Scope = Mapping[str, Rows]
