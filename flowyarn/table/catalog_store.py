"""The persistent catalog store, enabled by `table.catalog-store.kind` = `file`.

Each `NAME.yaml` file contains the options that a catalog was created with, in Flink's format. The
contents of a catalog are not stored. They reside in the external system or, for an in-memory
catalog, are not persisted.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from uuid import uuid4

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError, SqlError
from flowyarn.io import filesystems as fs
from flowyarn.system.read_only import is_read_only

_ENDING = ".yaml"
#: The catalogs that were created or dropped (None) in read-only mode, by directory and name.
_overlay: dict[tuple[str, str], dict[str, str] | None] = {}


class CatalogStore:
    """Catalog definitions that persist across sessions.

    Args:
        configuration: The session's configuration, which may change later.
    """

    def __init__(self, configuration: Configuration | None = None) -> None:
        self._configuration = configuration or Configuration()

    @property
    def _directory(self) -> str | None:
        """The directory of the catalog files, or None if the store is disabled.

        Raises:
            ConfigurationError: If the directory is not configured or does not exist.
        """
        if self._configuration.get(options.TABLE_CATALOG_STORE) != "file":
            return None
        path = self._configuration.get(options.TABLE_CATALOG_PATH)
        if path is None:
            raise ConfigurationError(
                f"{options.TABLE_CATALOG_STORE.key} = file requires "
                f"{options.TABLE_CATALOG_PATH.key}"
            )
        if not fs.is_directory(path):
            raise ConfigurationError(
                f"{options.TABLE_CATALOG_PATH.key}: directory {path} does not exist",
                hint="create the directory first",
            )
        return path

    def names(self) -> list[str]:
        """Return the names of the stored catalogs, sorted."""
        directory = self._directory
        if directory is None:
            return []
        names = {
            file.removesuffix(_ENDING) for file in fs.names(directory) if file.endswith(_ENDING)
        }
        names.update(name for parent, name in _overlay if parent == directory)
        return sorted([name for name in names if _overlay.get((directory, name), {}) is not None])

    def find(self, name: str) -> dict[str, str] | None:
        """Return the options of a catalog, or None if the catalog is not in the store.

        Raises:
            ConfigurationError: If the catalog's file cannot be parsed.
        """
        directory = self._directory
        if directory is None or name not in self.names():
            return None
        if (directory, name) in _overlay:
            return _overlay[directory, name]
        import yaml

        path = fs.join(directory, name + _ENDING)
        with fs.open_input(path) as file, fs.reading(path):
            text = file.read()
        try:
            catalog_options = yaml.load(text, yaml.BaseLoader)
        except (yaml.YAMLError, RecursionError) as error:
            raise ConfigurationError(f"{path} is not valid YAML", detail=str(error)) from error
        if not isinstance(catalog_options, dict) or not all(
            isinstance(value, str) for value in catalog_options.values()
        ):
            raise ConfigurationError(
                f"{path} does not contain catalog options: expected `key: value` pairs"
            )
        return catalog_options

    def save(self, name: str, catalog: Mapping[str, str]) -> None:
        """Store the options of a new catalog, including its passwords.

        Raises:
            ConfigurationError: If the name is not a valid file name.
            SqlError: If the store has a catalog with this name.
        """
        directory = self._directory
        if directory is None:
            return
        path = _path(directory, name)
        if is_read_only():
            _overlay[directory, name] = dict(catalog)
            return
        import yaml

        data = yaml.safe_dump(dict(catalog), allow_unicode=True).encode()
        mode = int(self._configuration.get(options.TABLE_CATALOG_PERMISSIONS), 8)
        # Write a temporary file first, so that other sessions never read an incomplete file.
        temporary = fs.join(directory, f".{name[:40]}.{uuid4().hex}.tmp")
        try:
            fs.create_with_mode(temporary, data, mode)
            if not fs.rename_if_absent(temporary, path):
                raise SqlError(f"catalog {name!r} already exists")
        finally:
            fs.remove(temporary)

    def check_name(self, name: str) -> None:
        """Raise `ConfigurationError` if a catalog of this name could not be stored."""
        if (directory := self._directory) is not None:
            _path(directory, name)

    def remove(self, name: str) -> None:
        """Remove a catalog from the store."""
        directory = self._directory
        if directory is None or name not in self.names():
            return
        if is_read_only():
            _overlay[directory, name] = None
        else:
            fs.remove(_path(directory, name))


def _path(directory: str, name: str) -> str:
    if re.search(r"[/\\%*?\[\x00-\x1f]|::", name):
        raise ConfigurationError(
            f"cannot store a catalog named {name!r}: the name is used as a file name",
            hint="choose a name without control characters, `::` or any of / \\ % * ? [",
        )
    return fs.join(directory, name + _ENDING)
