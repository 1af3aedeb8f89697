"""Protection against malicious Iceberg metadata.

Every writer of a table can change its metadata, so the metadata is untrusted. pyiceberg imports any
class that a table property names, and deletes any file that the metadata lists. The classes in this
module prevent these imports and delete only the table's own files. Requires pyiceberg.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from typing import Any, Final, cast

from pyiceberg.catalog import Catalog
from pyiceberg.io import FileIO, InputFile, OutputFile
from pyiceberg.table import Table
from pyiceberg.table.locations import LocationProvider, load_location_provider
from pyiceberg.table.metadata import TableMetadata

from flowyarn.connectors.iceberg.files import FileSystems
from flowyarn.errors import OutputTargetError
from flowyarn.io import filesystems as fs

logger = logging.getLogger(__name__)

_TABLE_FILE: Final = re.compile(r".*\.(parquet|orc|avro|puffin|metadata\.json(\.gz)?)")
#: Matches the path of a data file written by a flowyarn sink. See `lake/files.py` for the naming
#: scheme.
_SINK_FILE: Final = re.compile(r".*/\d+-[0-9a-f]{16}/\d+-\d+\.parquet")


def check_writable(properties: Mapping[str, str]) -> None:
    """Reject `write.py-*` table properties, which make pyiceberg import a Python class.

    Raises:
        OutputTargetError: If the table has such a property.
    """
    for key in properties:
        if key.startswith("write.py-"):
            raise OutputTargetError(
                f"cannot write to an Iceberg table that has the property {key!r}",
                detail="the property names Python code, and flowyarn never runs code from a table",
                hint="remove the property with the engine that has set it",
            )


def location_provider(metadata: TableMetadata) -> LocationProvider:
    """Return pyiceberg's built-in provider of paths for a table's new files.

    Raises:
        OutputTargetError: If a table property names a Python class. See `check_writable`.
    """
    check_writable(metadata.properties)
    return load_location_provider(metadata.location, metadata.properties)


class GuardedCatalog(Catalog):
    """A catalog that always uses flowyarn's file systems for file access.

    It ignores the `py-io-impl` property, which would make pyiceberg import an arbitrary class.

    Attributes:
        s3: The settings for `fs.s3_settings`. They are separate from the catalog's properties,
            which a REST server can change.
    """

    s3: Mapping[str, Any] = {}

    def check_writable(self, table: Table) -> None:
        """Raise `OutputTargetError` if this catalog can only read the table."""

    def _load_file_io(self, properties: Any = None, location: str | None = None) -> FileIO:
        return FileSystems(s3=self.s3)


class GuardedTable(Table):
    """A pyiceberg table that is protected against untrusted metadata.

    It imports no classes named in the table properties, and deletes only the table's own files.
    """

    def __init__(
        self,
        names: tuple[str, ...],
        metadata: TableMetadata,
        metadata_location: str,
        catalog: GuardedCatalog,
        config: dict[str, str] | None = None,
    ) -> None:
        files = _TableFiles(metadata, catalog.s3)
        super().__init__(names, metadata, metadata_location, files, catalog, config or {})

    def check_writable(self) -> None:
        """Raise `OutputTargetError` if the table's catalog can only read the table."""
        cast(GuardedCatalog, self.catalog).check_writable(self)

    def location_provider(self) -> LocationProvider:
        """Return pyiceberg's built-in provider of paths for new files.

        Raises:
            OutputTargetError: If a table property names a Python class, such as a custom provider,
                or the catalog can only read the table.
        """
        self.check_writable()
        return location_provider(self.metadata)


class _TableFiles(FileSystems):
    """A `FileIO` that deletes only the table's own data and metadata files.

    The properties `write.data.path` and `write.metadata.path` may name shared directories outside
    the table's location. In such a directory, a file is deleted only if its path follows the naming
    scheme of flowyarn's sinks.
    """

    def __init__(self, metadata: TableMetadata, s3: Mapping[str, Any]) -> None:
        super().__init__(s3=s3)
        self._location = metadata.location
        self._data_path = metadata.properties.get("write.data.path")
        self._metadata_path = metadata.properties.get("write.metadata.path")

    def delete(self, location: str | InputFile | OutputFile) -> None:
        path = location if isinstance(location, str) else location.location
        if self._owns(path):
            with fs.s3_settings(self.s3):
                fs.remove(path)
        else:
            logger.info("Not deleting a file outside the table's own directories path=%s", path)

    def _owns(self, path: str) -> bool:
        if not _TABLE_FILE.fullmatch(path):
            return False
        if any(fs.is_inside(path, fs.join(self._location, name)) for name in ("data", "metadata")):
            return True
        for directory in (self._data_path, self._metadata_path):
            if directory and fs.is_inside(path, directory):
                return fs.is_inside(path, self._location) or bool(_SINK_FILE.fullmatch(path))
        return False
