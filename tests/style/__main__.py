"""Check terminology, names and public docstrings: `python -m tests.style`."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.style.public_api import docstring_problems, public_definitions
from tests.style.terminology import nonstandard_terms, vague_names

ROOT: Final = Path(__file__).parents[2]
_CHECKED: Final = (
    "flowyarn",
    "engine",
    *sorted(path.name for path in ROOT.iterdir() if path.suffix in (".md", ".py")),
    "benchmarks",
    "conf",
    "examples",
    "plugins",
    "scripts",
    "tests",
    "docs",
)
_SUFFIXES: Final = {"", *".css .html .java .js .md .proto .py .pyx .sh .toml .yaml .yml".split()}  # noqa: SIM905
#: The rules quote the phrases that they forbid, and so do their tests.
_EXEMPT_FROM_TERMS: Final = (ROOT / "tests/style", ROOT / "tests/unit/style")
_SKIPPED_DIRECTORIES: Final = {
    "__pycache__",
    "build",
    "connector_savepoints",
    "savepoints",
    "sql_savepoints",
    "state_savepoints",
}


def _files(top: str) -> Iterator[Path]:
    if (ROOT / top).is_file():
        yield ROOT / top
    for directory, children, names in os.walk(ROOT / top):
        children[:] = sorted(
            child
            for child in children
            if child not in _SKIPPED_DIRECTORIES and "." not in child.removesuffix(".d")
        )
        for path in (Path(directory, name) for name in sorted(names)):
            if path.suffix in _SUFFIXES and "_pb2" not in path.name:
                yield path


def _findings() -> Iterator[str]:
    for top in _CHECKED:
        for path in _files(top):
            source, is_python = path.read_text(errors="replace"), path.suffix == ".py"
            findings = list(vague_names(source)) if is_python else []
            if path.parent not in _EXEMPT_FROM_TERMS:
                findings += nonstandard_terms(source, is_python)
            for line, message in sorted(findings):
                yield f"{path.relative_to(ROOT)}:{line}: {message}"
    for definition in public_definitions():
        for message in docstring_problems(definition):
            yield f"{definition.__module__}.{definition.__qualname__}: {message}"


if __name__ == "__main__":
    report = list(_findings())
    print(*report, f"style: {len(report)} findings", sep="\n")
    sys.exit(1 if report else 0)
