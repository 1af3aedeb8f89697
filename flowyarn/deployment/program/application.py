"""Packaging of a program that runs on the cluster in application mode.

The program is shipped as a single archive, which is unpacked into the `program` directory of the
JobManager's container. Paths passed to the JobManager are relative to the container's working
directory.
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
    upload_requirements,
)
from flowyarn.client.program import Program
from flowyarn.errors import ProgramError

#: The name of the program's directory in the container.
DIRECTORY = "program"


@dataclass
class _Archive:
    """A builder for the program archive.

    Attributes:
        files: The local path of each file, keyed by its path in the archive.
    """

    files: dict[str, Path] = field(default_factory=dict)

    def add(self, source: str, subdirectory: str) -> str:
        """Add a file or directory under `subdirectory` and return its path in the container."""
        path = Path(source.removeprefix("file://")).expanduser().absolute()
        if not path.exists():
            raise ProgramError(
                f"file {source} does not exist", hint=f"paths are relative to {Path.cwd()}"
            )
        if path.is_dir():
            for file in sorted(path.rglob("*")):
                if file.is_file() and "__pycache__" not in file.parts:
                    self.files[f"{subdirectory}/{path.name}/{file.relative_to(path)}"] = file
        else:
            self.files[f"{subdirectory}/{path.name}"] = path
        return f"{DIRECTORY}/{subdirectory}/{path.name}"

    def write(self, path: Path) -> None:
        """Write the archive as a ZIP file."""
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
    """Package a program and its local dependencies into an archive.

    Args:
        program: The program to run.
        arguments: The program's command-line arguments.
        context: The settings that the client passes to the program (the fields of
            FLOWYARN_CONTEXT), with local paths. Its archives and requirements must already be
            uploaded to the cluster.
        imports: The files and directories that main() must be able to import.
        path: The path of the archive to write.

    Returns:
        The "program" entry of application.json. It describes the program and its context, with
        paths that are valid in the JobManager's container.

    Raises:
        ProgramError: If a referenced file or directory does not exist.
    """
    archive = _Archive()
    target, search = (
        program.target,
        [_add_search_path(archive, entry) for entry in program.search_paths],
    )
    if "://" in program.target:  # a "local:///path" program is already in the image
        target = program.target.partition("://")[2]
    elif program.kind in ("file", "directory"):
        target = archive.add(program.target, "main")
        for entry in imported_siblings(Path(program.target)) if program.kind == "file" else ():
            archive.add(str(entry), "main")
    import_paths = [_add_import(archive, entry, number) for number, entry in enumerate(imports)]
    cluster_context = {
        **context,
        "python_files": [
            _add_task_file(archive, entry) for entry in context.get("python_files") or ()
        ],
    }
    archive.write(path)
    cluster_program = replace(
        program, target=target, search_paths=(*search, *import_paths), ship=()
    )
    return {
        "program": {
            "kind": cluster_program.kind,
            "target": cluster_program.target,
            "search_paths": list(cluster_program.search_paths),
            "arguments": list(arguments),
            "verbose": False,
            "plan_only": None,
        },
        "context": cluster_context,
    }


def _add_search_path(archive: _Archive, search_path: str) -> str:
    """Add the modules of a `sys.path` entry to the archive.

    Return the corresponding `sys.path` entry in the JobManager's container.
    """
    path = Path(search_path)
    if path.is_file():
        return archive.add(search_path, "main")
    for entry in sorted(path.iterdir()):
        if entry.suffix == ".py" or (entry / "__init__.py").exists():
            archive.add(str(entry), "main")
    return f"{DIRECTORY}/main"


def _add_import(archive: _Archive, source: str, number: int) -> str:
    """Add a `-pyfs` file or directory to the archive.

    Return the `sys.path` entry that lets the program import it in the JobManager's container.
    """
    subdirectory = f"imports/{number}"
    container_path = archive.add(source, subdirectory)
    path = Path(source)
    module = path.suffix == ".py" or (path / "__init__.py").exists()
    return f"{DIRECTORY}/{subdirectory}" if module else container_path


def _add_task_file(archive: _Archive, source: str) -> str:
    """Add a Python file that tasks need to the archive; return its path in the container.

    If `source` is a URL, nothing is added and the URL is returned.
    """
    return source if "://" in source else archive.add(source, "files")


def imported_siblings(script: Path) -> list[Path]:
    """Return the sibling modules and packages that a script imports, directly or transitively.

    The import statements are analyzed without running the script.
    """
    directory, siblings, todo = script.parent, dict[str, Path](), [script]
    while todo:
        for name in _imported_names(todo.pop()):
            module, package = directory / f"{name}.py", directory / name
            path = module if module.exists() and not (package / "__init__.py").exists() else package
            if name in siblings or not path.exists() or path == script:
                continue
            siblings[name] = path
            todo += sorted(path.rglob("*.py")) if path.is_dir() else [path]
    return [siblings[name] for name in sorted(siblings)]


def _imported_names(path: Path) -> list[str]:
    """Return the top-level module names of a file's absolute imports."""
    try:
        tree = ast.parse(path.read_bytes())
    except (SyntaxError, ValueError) as error:
        raise ProgramError(f"cannot parse {path} as Python", detail=str(error)) from error
    names: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names.update(alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and not node.level and node.module:
            names.add(node.module.partition(".")[0])
    return sorted(names)


def upload_packages(context: Mapping[str, Any], store: FileStore) -> dict[str, Any]:
    """Upload a program's archives (`-pyarch`) and requirements (`-pyreq`) to `store`.

    Requirements are installed on the client, because cluster nodes may lack pip or access to a
    package index.

    Returns:
        New values for the `python_archives` and `python_requirements` fields of `context`, which
        refer to the uploaded files. `python_requirements` is omitted if the program has no
        requirements.
    """
    fields: dict[str, Any] = {
        "python_archives": [
            (path, directory)
            if is_url(path)
            else (keep_archive(path, store), directory or Path(path).name)
            for path, directory in context.get("python_archives") or ()
        ]
    }
    if requirements := context.get("python_requirements"):
        digest = upload_requirements(install_requirements(*requirements), store)
        fields["python_requirements"] = (store.url(digest, PACKED_SUFFIX), None)
    return fields
