"""Size and coupling metrics of the product code."""

from __future__ import annotations

import argparse
import ast
import io
import tokenize
from collections.abc import Iterator, Mapping
from pathlib import Path
from random import Random
from typing import Final

HOME: Final = Path(__file__).parents[2]
#: The product's source directories, each mapped to its import root.
ROOTS: Final = {"flowyarn": HOME, "engine/flowyarn_engine": HOME / "engine"}
#: A file with more lines than this counts as long.
LONG: Final = 400
#: The AST fields that contain nested statements, exception handlers or match cases.
BLOCKS: Final = ("body", "orelse", "finalbody", "handlers", "cases")


def product_files() -> dict[str, Path]:
    """Return the product's Python files by module name, excluding generated files."""
    files = {}
    for directory, base in ROOTS.items():
        for path in sorted((HOME / directory).rglob("*.py")):
            if not path.stem.endswith(("_pb2", "_pb2_grpc")):
                parts = path.relative_to(base).with_suffix("").parts
                files[".".join(parts).removesuffix(".__init__")] = path
    return files


def imports_of(path: Path, modules: Mapping[str, Path]) -> set[str]:
    """Return the modules that a file imports at run time.

    Imports inside functions are included. Imports under `TYPE_CHECKING` are not.
    """
    imported: set[str] = set()

    def visit(node: ast.AST) -> None:
        if isinstance(node, ast.Import):
            imported.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                imported.add(name if name in modules else node.module)
        is_for_types = isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)
        for field in ("orelse",) if is_for_types else BLOCKS:
            for child in getattr(node, field, ()):
                visit(child)

    visit(ast.parse(path.read_text()))
    return imported & modules.keys()


def import_circles() -> list[set[str]]:
    """Return the sets of modules that form import cycles, largest first."""
    files = product_files()
    imports = {name: imports_of(path, files) - {name} for name, path in files.items()}
    while outside := {name for name, imported in imports.items() if not imported}:
        imports = {name: imports[name] - outside for name in imports.keys() - outside}
    within_reach = {name: _reached(name, imports) for name in imports}
    circles = {
        frozenset(other for other in reached if name in within_reach[other])
        for name, reached in within_reach.items()
        if name in reached
    }
    return sorted(map(set, circles), key=lambda circle: (-len(circle), min(circle)))


def _reached(name: str, imports: Mapping[str, set[str]]) -> set[str]:
    """Return a module's transitive imports, which include itself only in a cycle."""
    reached: set[str] = set()
    waiting = [name]
    while waiting:
        new = imports[waiting.pop()] - reached
        reached |= new
        waiting += new
    return reached


def comments() -> Iterator[tuple[str, int, str]]:
    """Yield the file, line and text of each product comment, joining multiline comments."""
    for path in product_files().values():
        text = path.read_text()
        name = str(path.relative_to(HOME))
        begins, last, parts = 0, -1, list[str]()
        for token in tokenize.generate_tokens(io.StringIO(text).readline):
            if token.type != tokenize.COMMENT:
                continue
            line, column = token.start
            words = token.string.lstrip("#: ").rstrip()
            if words.startswith(("type: ignore", "noqa", "fmt:", "----")):
                continue
            stands_alone = not token.line[:column].strip()
            if stands_alone and line == last + 1:
                parts.append(words)
            else:
                if parts:
                    yield name, begins, " ".join(parts)
                begins, parts = line, [words]
            last = line if stands_alone else -1
        if parts:
            yield name, begins, " ".join(parts)


def main() -> None:
    """Print the metrics or a random sample of comments."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--comments", type=int, metavar="N", help="print N comments instead")
    parser.add_argument("--seed", type=int, default=0, help="which comments")
    arguments = parser.parse_args()
    if arguments.comments:
        for name, line, text in Random(arguments.seed).sample([*comments()], arguments.comments):
            print(f"{name}:{line}\n    {text}")
        return
    lines = [path.read_text().count("\n") for path in product_files().values()]
    circle = next(iter(import_circles()), set())
    print(f"{sum(lines):,} lines in {len(lines)} files")
    print(f"{sum(count > LONG for count in lines)} files with more than {LONG} lines")
    print(f"{len(circle)} files in the largest import circle: {', '.join(sorted(circle))}")


if __name__ == "__main__":
    main()
