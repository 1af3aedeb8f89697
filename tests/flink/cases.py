"""Reading of the corpus, the recorded answers and the accepted differences. See README.md."""

from __future__ import annotations

import json
import re
import tomllib
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

DIRECTORY: Final = Path(__file__).parent

_COLUMN: Final = re.compile(r"(\w+) (.+?) = (\[.*\])", re.S)
_MARKER: Final = re.compile(r"([\w-]+)(?:\(([^)]*)\))?")
_STRING_LITERAL: Final = re.compile(r"'[^']*'")


@dataclass(frozen=True)
class Column:
    """A column that expressions can read, with its values in JSON notation."""

    name: str
    sql_type: str
    values: list[Any]


@dataclass(frozen=True)
class Case:
    """An expression or a query, with the settings of its section.

    Attributes:
        differences: The ID of each accepted difference, mapped to the places where it applies.
            Without places, it applies to the whole case.
    """

    sql: str = ""
    flink: str = "1"
    zone: str = "UTC"
    mode: str = "streaming"
    setup: tuple[str, ...] = ()
    columns: tuple[Column, ...] = ()
    differences: Mapping[str, list[str]] = field(default_factory=dict)

    @property
    def is_query(self) -> bool:
        """Whether the case needs a job."""
        return self.sql.startswith(("SELECT ", "WITH "))

    @property
    def schema(self) -> str:
        """The column definitions of the table that an expression reads."""
        return ", ".join(f"`{c.name}` {c.sql_type}" for c in self.columns) or "unused INT"

    @property
    def rows(self) -> list[list[Any]]:
        """The input rows of an expression. Shorter columns repeat their values."""
        columns = [column.values for column in self.columns] or [[None]]
        count = max(map(len, columns))
        return [[values[index % len(values)] for values in columns] for index in range(count)]

    @property
    def request(self) -> dict[str, Any]:
        """The input of Recorder.java."""
        request = {"sql": self.sql, "zone": self.zone, "mode": self.mode, "setup": self.setup}
        if self.is_query:
            return request
        return {**request, "setup": (), "columns": self.schema, "rows": self.rows}

    @property
    def key(self) -> tuple[str, str]:
        """The SQL and a checksum of all other inputs, which identify the recorded answer."""
        return self.sql, f"{zlib.crc32(json.dumps([self.flink, self.request]).encode()):08x}"


def areas() -> list[str]:
    """Return the names of the corpus files."""
    return sorted(path.stem for path in (DIRECTORY / "corpus").glob("*.txt"))


def _entries(path: Path) -> Iterator[str]:
    """Yield the lines of a file without comments, joining indented lines to their predecessor."""
    lines = path.read_text(encoding="utf-8").split("\n")
    text = "\n".join(line for line in lines if line.strip() and not line.startswith("#"))
    yield from filter(None, re.sub(r"\n +", " ", text).split("\n"))


def read_cases(area: str) -> list[Case]:
    """Return the cases of an area in file order."""
    section, cases = Case(), []
    columns: dict[str, Column] = {}
    for path in (DIRECTORY / "columns.txt", DIRECTORY / "corpus" / f"{area}.txt"):
        for entry in _entries(path):
            directive, _, argument = entry.partition(" ")
            if directive == "@column" and (match := _COLUMN.fullmatch(argument)):
                columns[match[1]] = Column(match[1], match[2], json.loads(match[3]))
            elif directive == "@setup":
                section = replace(section, setup=(*section.setup, argument))
            elif directive in ("@flink", "@zone", "@mode"):
                settings: dict[str, Any] = {directive[1:]: argument}
                section = replace(section, **settings)
            elif directive.startswith("@"):
                raise ValueError(f"{path}: invalid directive {entry!r}")
            else:
                sql, _, markers = entry.partition("-- differs:")
                words = set(re.findall(r"\w+", _STRING_LITERAL.sub("", sql)))
                inputs = tuple(columns[name] for name in sorted(words & columns.keys()))
                accepted = {name: places.split() for name, places in _MARKER.findall(markers)}
                cases.append(
                    replace(section, sql=sql.strip(), columns=inputs, differences=accepted)
                )
    return cases


def answers_path(area: str) -> Path:
    """Return the file that stores Flink's answers for an area."""
    return DIRECTORY / "answers" / f"{area}.jsonl"


def read_answers(area: str) -> dict[tuple[str, str], dict[str, Any]]:
    """Return Flink's answers by `Case.key`. Each has an `error`, or a `type` and `values`."""
    path = answers_path(area)
    lines = path.read_text(encoding="ascii").splitlines() if path.exists() else []
    return {(sql, checksum): answer for sql, checksum, answer in map(json.loads, lines)}


def read_differences() -> dict[str, dict[str, str]]:
    """Return the accepted differences by ID."""
    return tomllib.loads((DIRECTORY / "differences.toml").read_text(encoding="utf-8"))
