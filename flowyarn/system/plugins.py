"""Lookup of plugins by name: connectors, formats, catalog types and executors.

A package registers a plugin as an entry point:

    [project.entry-points."flowyarn.connectors"]
    clickhouse = "flowyarn_clickhouse.table:ClickHouseTable"

Built-in plugins are listed in mappings of the same form and are looked up first. As a result,
installed packages cannot override them. Most programs also avoid scanning the metadata of all
packages, which takes a tenth of the run time of a small embedded job.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Any

from flowyarn.errors import ConfigurationError


class Plugins:
    """The plugins of one entry point group.

    Args:
        group: The name of the entry point group.
        builtin: The built-in plugins, as a mapping from name to `module:object`.
    """

    def __init__(self, group: str, builtin: Mapping[str, str]) -> None:
        self.group = group
        self.builtin = dict(builtin)

    def names(self) -> list[str]:
        """Return the sorted names of all built-in and installed plugins."""
        from importlib.metadata import entry_points

        return sorted({*self.builtin, *entry_points(group=self.group).names})

    def load(self, name: str) -> Any:
        """Return the plugin with the given name, or None if it does not exist.

        Raises:
            ConfigurationError: If the package that provides the plugin cannot be imported.
        """
        if name in self.builtin:
            module, _, attribute = self.builtin[name].partition(":")
            return getattr(import_module(module), attribute)
        from importlib.metadata import entry_points

        for entry in entry_points(group=self.group, name=name):
            try:
                return entry.load()
            except (ImportError, AttributeError) as error:
                package = entry.dist.name if entry.dist is not None else "a package"
                raise ConfigurationError(
                    f"{package} provides the plugin {name!r} for {self.group}, but it cannot be "
                    "loaded",
                    detail=f"{entry.value}: {error}",
                    hint=f"reinstall or upgrade {package}" if entry.dist is not None else None,
                ) from error
        return None
