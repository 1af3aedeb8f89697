"""Listing of PyFlink's API, one name per line, for comparison in `test_pyflink_api.py`.

    python tests/support/pyflink_api.py FLINK/flink-python ... > tests/unit/flowyarn/pyflink_api.txt

The script parses the sources of one or more PyFlink versions without importing them. The sources
are not in this repository. If a signature differs between versions, the version listed first wins.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

PACKAGES = ("common", "datastream", "metrics", "table")


def names(root: Path) -> Iterator[tuple[str, str]]:
    """Yield each qualified name (`module:Class.method`) with its parameters (`(a, b=None)`)."""
    for package in PACKAGES:
        for file in sorted((root / "pyflink" / package).rglob("*.py")):
            if "tests" in file.parts:
                continue
            parts = file.relative_to(root).with_suffix("").parts
            module = ".".join(parts).removesuffix(".__init__")
            tree = ast.parse(file.read_text())
            for node in tree.body:
                if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
                    yield from ((f"{module}:{name}", "") for name in ast.literal_eval(node.value))
            yield from _members(tree, f"{module}:")


def _members(owner: ast.Module | ast.ClassDef, prefix: str) -> Iterator[tuple[str, str]]:
    for node in owner.body:
        if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
            yield prefix + node.name, ""
            yield from _members(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            parameters = _parameters(node, isinstance(owner, ast.ClassDef))
            # Constructors that take Java objects are internal to PyFlink.
            is_constructor = node.name == "__init__" and not parameters.startswith(("(j_", "()"))
            if is_constructor or not node.name.startswith("_"):
                yield prefix + node.name, parameters
        elif isinstance(node, ast.Assign) and isinstance(owner, ast.ClassDef):
            for target in node.targets:
                if isinstance(target, ast.Name) and not target.id.startswith("_"):
                    yield prefix + target.id, ""


def _parameters(function: ast.FunctionDef | ast.AsyncFunctionDef, bound: bool) -> str:
    arguments = function.args
    for node in ast.walk(arguments):
        if isinstance(node, ast.arg):
            node.annotation = None
    decorators = {ast.unparse(decorator) for decorator in function.decorator_list}
    if bound and "staticmethod" not in decorators:
        arguments.args = arguments.args[1:]
    return f"({ast.unparse(arguments)})"


def text(signatures: dict[str, str]) -> Iterator[str]:
    """Yield the lines of the listing, with members indented below their module or class."""
    last: list[str] = []
    for name, parameters in sorted(
        signatures.items(), key=lambda entry: entry[0].replace(":", ":.")
    ):
        module, _, path = name.partition(":")
        parts = [module, *path.split(".")]
        for depth, part in enumerate(parts):
            if parts[: depth + 1] != last[: depth + 1]:
                yield "  " * depth + part + (parameters if depth == len(parts) - 1 else "")
        last = parts


def read(lines: list[str]) -> dict[str, str]:
    """Parse a listing produced by `text` into a mapping from name to parameters."""
    signatures: dict[str, str] = {}
    parts: list[str] = []
    for line in lines:
        depth = (len(line) - len(line.lstrip())) // 2
        name, bracket, parameters = line.strip().partition("(")
        parts[depth:] = [name]
        if depth:
            signatures[f"{parts[0]}:{'.'.join(parts[1:])}"] = bracket + parameters
    return signatures


if __name__ == "__main__":
    merged: dict[str, str] = {}
    for directory in reversed(sys.argv[1:]):
        merged |= dict(names(Path(directory)))
    print("\n".join(text(merged)))
