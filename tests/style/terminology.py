"""Finds nonstandard terms in prose, and names that do not describe their value."""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_RULES: Final = tomllib.loads(Path(__file__).with_name("terms.toml").read_text())
_ADVICE: Final = list(_RULES["terms"])
_PHRASE: Final = re.compile(
    r"\b(?:{})\b".format(
        "|".join(
            f"(?P<term{index}>{'|'.join(phrases)})"
            for index, phrases in enumerate(_RULES["terms"].values())
        )
    ),
    re.IGNORECASE,
)
_VAGUE: Final = frozenset(_RULES["names"]["vague"].split())
_INLINE_CODE: Final = re.compile(r"`[^`\s]+`")
#: A line with this marker quotes foreign text and is not checked.
_EXEMPTION: Final = "prose: ok"

Finding = tuple[int, str]


def nonstandard_terms(source: str, is_python: bool) -> Iterator[Finding]:
    """Yield the line number and a message for each phrase that `terms.toml` lists.

    In Python, the check covers comments, strings and the names of functions and classes. In other
    files, it covers every line.
    """
    for number, line in enumerate(source.splitlines(), 1):
        if _EXEMPTION in line:
            continue
        if is_python:
            line = _prose_of(line)
        for match in _PHRASE.finditer(_INLINE_CODE.sub("code", line)):
            advice = _ADVICE[int(str(match.lastgroup).removeprefix("term"))]
            yield number, f'replace "{match[0]}" with: {advice}'


def _prose_of(line: str) -> str:
    if definition := re.match(r"\s*(?:async )?(?:def|class) (\w+)", line):
        return re.sub(r"_|(?<=[a-z])(?=[A-Z])", " ", definition[1])
    # Code has no three consecutive words without punctuation, apart from keywords.
    return " | ".join(
        run
        for run in re.findall(r"[\w'`-]+(?: [\w'`-]+){2,}", line)
        if re.search(r"""#|["']""", line) or not re.search(r"[=\[(]|:$|\b(return|import) ", line)
    )


def vague_names(source: str) -> Iterator[Finding]:
    """Yield the line number and a message for each binding of a vague name in Python code."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case (
                ast.arg(arg=name)
                | ast.Name(id=name, ctx=ast.Store())
                | ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store())
            ) if name.strip("_") in _VAGUE:
                yield node.lineno, f'name "{name}" after the value that it holds'
