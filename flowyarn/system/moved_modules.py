"""Mapping of old module names, as stored in older savepoints and jobs, to current names."""

from __future__ import annotations

from typing import Final

#: Former name of a module or package -> its current name. Entries are never removed, since
#: savepoints contain the names.
MOVED_MODULES: Final[dict[str, str]] = {}


def home_of(module: str) -> str:
    """Return the current name of a module that may have moved."""
    package, rest = module, ""
    while package:
        if package in MOVED_MODULES:
            return MOVED_MODULES[package] + rest
        package, _, last = package.rpartition(".")
        rest = f".{last}{rest}"
    return module
