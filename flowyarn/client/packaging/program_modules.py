"""The program's own modules, which the tasks must have too.

They are what is neither Python's, nor installed, nor flowyarn's: Python found them beside the
script, where an editable installation leads, or where the program has made `sys.path` lead.
"""

from __future__ import annotations

import importlib.machinery
import importlib.util
import os
import re
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Final

#: Directories of Python itself, and names of the directories that packages are installed in.
_PYTHON: Final = tuple(
    {Path(sysconfig.get_path(one)).resolve() for one in ("stdlib", "platstdlib")}
    # The standard library is a zip file in environments that were packed for a cluster.
    | {Path(os.path.dirname(sysconfig.__file__)).resolve()}
)
_INSTALLED: Final = {"site-packages", "dist-packages"}
#: Modules that are never shipped. (The program itself is pickled by value.)
_NEVER: Final = {"__main__", "__mp_main__", "flowyarn", "flowyarn_engine"} | sys.stdlib_module_names

#: An indented import, as in a function: the program may not have reached it yet, so its module may
#: not be loaded.
_LATE_IMPORT: Final = re.compile(
    rb"^[ \t]+(?:from[ \t]+(\w+)[\w.]*[ \t]+import\b|import[ \t]+([\w., \t]+))", re.M
)
_MODULE_SUFFIXES: Final = (
    *importlib.machinery.SOURCE_SUFFIXES,
    *importlib.machinery.EXTENSION_SUFFIXES,
)


def import_roots() -> list[Path]:
    """The directories, and zips, from which the program has imported its own modules."""
    places = [place for name in _imported() for place in _places(name)]
    return list(dict.fromkeys(place if _is_archive(place) else place.parent for place in places))


def program_modules(known: Iterable[str] = ()) -> tuple[dict[str, Path], list[Path]]:
    """The modules that the program has imported, and those that its functions will import.

    A package comes whole. A directory without `__init__.py` does not say how far it goes: of it
    come the modules, and the packages in it.

    Args:
        known: paths at or below which everything travels already.

    Returns:
        The files, by their paths below a directory of `sys.path`; and the zips to be imported from.
    """
    travelling = [Path(one).resolve() for one in known]
    files: dict[str, Path] = {}
    archives: dict[Path, None] = {}
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    unread = [Path(script)] if script else []
    seen: set[str] = set()
    names = _imported()
    while names:
        for name in sorted(names - seen):
            for place in _places(name):
                if any(place.resolve().is_relative_to(one) for one in travelling):
                    continue
                if _is_archive(place):
                    archives[place] = None
                    continue
                modules = dict(_files(name, place))
                files.update(modules)
                unread += modules.values()
        seen |= names
        names = {name for path in unread for name in _late_imports(path)} - _NEVER - seen
        unread = []
    return files, list(archives)


def _imported() -> set[str]:
    """The names at the top of what may be the program's."""
    modules = list(sys.modules)  # a copy, since other threads may be importing
    return {name for name in modules if "." not in name} - _NEVER


def _places(name: str) -> Iterator[Path]:
    """Where a module of the program's is: a file, the directories of a package, or a zip."""
    spec = _spec(name)
    # An alias of another module, which is shipped under its own name.
    if spec is None or spec.name != name:
        return
    if archive := getattr(spec.loader, "archive", None):
        places = [archive]
    elif spec.submodule_search_locations is not None:
        places = [
            directory for directory in spec.submodule_search_locations if os.path.isdir(directory)
        ]
    else:
        places = [spec.origin] if spec.has_location and os.path.isfile(spec.origin or "") else []
    for place in places:
        if not _is_installed(path := Path(place).absolute()):
            yield path


def _is_archive(place: Path) -> bool:
    return place.is_file() and not place.name.endswith(_MODULE_SUFFIXES)


def _files(name: str, place: Path) -> Iterator[tuple[str, Path]]:
    if place.is_dir():
        for path in files_below(place, modules_only=True):
            yield f"{name}/{path.relative_to(place).as_posix()}", path
    else:
        yield name + place.suffix, place


def _spec(name: str) -> importlib.machinery.ModuleSpec | None:
    """How Python has found a module, or would."""
    try:
        return importlib.util.find_spec(name)
    except (ImportError, ValueError, AttributeError):
        # The module was created by hand, or its parent package fails.
        return None


def _is_installed(path: Path) -> bool:
    if not _INSTALLED.isdisjoint(path.parts):
        return True
    resolved = path.resolve()
    return any(resolved.is_relative_to(one) for one in _PYTHON)


def files_below(directory: Path, *, modules_only: bool = False) -> Iterator[Path]:
    """The files of a directory, but for byte caches and what is hidden.

    Args:
        directory: where to look.
        modules_only: outside of packages, only what can be imported.
    """
    packages = set()
    for root, directories, files in os.walk(directory):
        if "pyvenv.cfg" in files and modules_only:
            directories.clear()  # a virtual environment within the project is skipped
            continue
        if "__init__.py" in files or os.path.dirname(root) in packages:
            packages.add(root)
        directories[:] = sorted(
            one for one in directories if one != "__pycache__" and not one.startswith(".")
        )
        for name in sorted(files):
            path = Path(root, name)
            wanted = not modules_only or root in packages or name.endswith(_MODULE_SUFFIXES)
            if wanted and not name.startswith(".") and not name.endswith(".pyc") and path.is_file():
                yield path


def _late_imports(path: Path) -> frozenset[str]:
    """The first parts of the names that functions in a file import."""
    if path.suffix != ".py":
        return frozenset()
    try:
        status = path.stat()
        return _imports_of_text(path, status.st_mtime_ns, status.st_size)
    except OSError:  # the program's source is no file
        return frozenset()


@lru_cache(maxsize=10_000)
def _imports_of_text(path: Path, _modified_ns: int, _size: int) -> frozenset[str]:
    names = set()
    for module, several in _LATE_IMPORT.findall(path.read_bytes()):
        for name in (module or several).split(b","):
            names.add(name.split()[0].partition(b".")[0].decode() if name.split() else "")
    return frozenset(names - {""})
