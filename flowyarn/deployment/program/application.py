"""A program that runs on the cluster (application mode): what of it travels, and how it is called.

All of it is one archive, unpacked as the directory `program` in the JobManager's container; paths
in what the JobManager is told are relative to the container's directory.
"""

from __future__ import annotations

import ast
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from flowyarn.client.packaging.file_store import FileStore
from flowyarn.client.packaging.package import is_url, keep_archive
from flowyarn.client.packaging.requirements import (
    PACKED_SUFFIX,
    install_requirements,
    keep_requirements,
)
from flowyarn.client.program import Program
from flowyarn.errors import ProgramError

#: The name of the program's directory in the container.
DIRECTORY = "program"


@dataclass
class _Archive:
    """The archive under construction.

    Attributes:
        files: path in the archive -> local path.
    """

    files: dict[str, Path] = field(default_factory=dict)

    def add(self, source: str, below: str) -> str:
        """Have a file or directory travel; its path in the container."""
        path = Path(source.removeprefix("file://")).expanduser().absolute()
        if not path.exists():
            raise ProgramError(
                f"there is no file {source}", hint=f"paths are relative to {Path.cwd()}"
            )
        if path.is_dir():
            for one in sorted(path.rglob("*")):
                if one.is_file() and "__pycache__" not in one.parts:
                    self.files[f"{below}/{path.name}/{one.relative_to(path)}"] = one
        else:
            self.files[f"{below}/{path.name}"] = path
        return f"{DIRECTORY}/{below}/{path.name}"

    def write(self, path: Path) -> None:
        """Write it as a zip."""
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            for name, source in self.files.items():
                archive.write(source, name)


def package_program(
    program: Program,
    arguments: Sequence[str],
    context: Mapping[str, Any],
    imports: Sequence[str],
    path: Path,
) -> dict[str, Any]:
    """Pack a program.

    Args:
        program: what to run.
        arguments: its own.
        context: as its FLOWYARN_CONTEXT would be on this machine, but for archives and
            requirements: those are on the cluster already.
        imports: what main() must be able to import: files and directories.
        path: the archive to be written.

    Returns:
        "program" of application.json: the program and its context as the JobManager's child finds
        them.

    Raises:
        ProgramError: something that is named does not exist.
    """
    archive = _Archive()
    target, search = program.target, [_moved(archive, one) for one in program.search_paths]
    if "://" in program.target:  # with "local:///path" the program is in the image already
        target = program.target.partition("://")[2]
    elif program.kind in ("file", "directory"):
        target = archive.add(program.target, "main")
        for one in neighbours(Path(program.target)) if program.kind == "file" else ():
            archive.add(str(one), "main")
    moved = [_importable(archive, one, number) for number, one in enumerate(imports)]
    there = {
        **context,
        "python_files": [_shipped(archive, one) for one in context.get("python_files") or ()],
    }
    archive.write(path)
    described = replace(program, target=target, search_paths=(*search, *moved), ship=())
    return {
        "program": {
            "kind": described.kind,
            "target": described.target,
            "search_paths": list(described.search_paths),
            "arguments": list(arguments),
            "verbose": False,
            "plan_only": None,
        },
        "context": there,
    }


def _moved(archive: _Archive, search_path: str) -> str:
    """An entry of the program's `sys.path`, in the container."""
    path = Path(search_path)
    if path.is_file():
        return archive.add(search_path, "main")
    for one in sorted(path.iterdir()):
        if one.suffix == ".py" or (one / "__init__.py").exists():
            archive.add(str(one), "main")
    return f"{DIRECTORY}/main"


def _importable(archive: _Archive, source: str, number: int) -> str:
    """What `-pyfs` names, so that main() can import it: an entry of `sys.path`."""
    below = f"imports/{number}"
    there = archive.add(source, below)
    path = Path(source)
    module = path.suffix == ".py" or (path / "__init__.py").exists()
    return f"{DIRECTORY}/{below}" if module else there


def _shipped(archive: _Archive, source: str) -> str:
    """What the tasks get from the program's side: a URL stays, a path moves."""
    return source if "://" in source else archive.add(source, "files")


def neighbours(script: Path) -> list[Path]:
    """Modules and packages beside a script that it imports, also through each other.

    Found without running it: by its import statements.
    """
    directory, beside, todo = script.parent, dict[str, Path](), [script]
    while todo:
        for name in _imported(todo.pop()):
            module, package = directory / f"{name}.py", directory / name
            path = module if module.exists() and not (package / "__init__.py").exists() else package
            if name in beside or not path.exists() or path == script:
                continue
            beside[name] = path
            todo += sorted(path.rglob("*.py")) if path.is_dir() else [path]
    return [beside[name] for name in sorted(beside)]


def _imported(path: Path) -> list[str]:
    """The first parts of the names that a file imports."""
    try:
        tree = ast.parse(path.read_bytes())
    except (SyntaxError, ValueError) as error:
        raise ProgramError(f"{path} cannot be read as Python", detail=str(error)) from error
    names: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names.update(alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and not node.level and node.module:
            names.add(node.module.partition(".")[0])
    return sorted(names)


def kept_packages(context: Mapping[str, Any], store: FileStore) -> dict[str, Any]:
    """Archives and requirements of a program's tasks in a store, as fields of its context.

    Requirements are installed here: the nodes may have no pip, or no index.
    """
    kept: dict[str, Any] = {
        "python_archives": [
            (path, directory)
            if is_url(path)
            else (keep_archive(path, store), directory or Path(path).name)
            for path, directory in context.get("python_archives") or ()
        ]
    }
    if requirements := context.get("python_requirements"):
        digest = keep_requirements(install_requirements(*requirements), store)
        kept["python_requirements"] = (store.url(digest, PACKED_SUFFIX), None)
    return kept
