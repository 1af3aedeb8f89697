"""Mapping of old module and class names, as stored in older savepoints, to current names."""

from __future__ import annotations

from typing import Final

#: Former name of a module or package -> its current name. Entries are never removed, since
#: savepoints contain the names.
MOVED_MODULES: Final[dict[str, str]] = {}
#: Former (module, name) of a renamed or moved class -> its current (module, name).
MOVED_CLASSES: Final[dict[tuple[str, str], tuple[str, str]]] = {}


def current_name(module: str, name: str) -> tuple[str, str]:
    """Return the current module and name of a class that may have been renamed or moved."""
    return MOVED_CLASSES.get((module, name), (_home_of(module), name))


def _home_of(module: str) -> str:
    """Return the current name of a module that may have moved."""
    package, rest = module, ""
    while package:
        if package in MOVED_MODULES:
            return MOVED_MODULES[package] + rest
        package, _, last = package.rpartition(".")
        rest = f".{last}{rest}"
    return module
