"""A pyiceberg `FileIO` backed by flowyarn's `filesystems` layer.

Through that layer, pyiceberg can access HDFS without a JVM, as well as fsspec file systems.
"""

from __future__ import annotations

import io
from collections.abc import Mapping
from typing import Any, cast

from pyiceberg.io import FileIO, InputFile, OutputFile
from pyiceberg.table import Table

from flowyarn.errors import FlowyarnError
from flowyarn.io import filesystems as fs


def data_directory(table: Table) -> str:
    """Return the directory for the table's data files."""
    return table.properties.get("write.data.path") or fs.join(table.location(), "data")


class _File(InputFile, OutputFile):
    def __init__(self, location: str, s3: Mapping[str, Any]) -> None:
        super().__init__(location)
        self._s3 = s3

    def __len__(self) -> int:
        with fs.s3_settings(self._s3):
            return fs.list_files(self.location)[0].size

    def exists(self) -> bool:
        with fs.s3_settings(self._s3):
            return fs.exists(self.location)

    def open(self, seekable: bool = True) -> Any:
        try:
            with fs.s3_settings(self._s3):
                file = fs.open_input(self.location)
        except FlowyarnError as error:
            if isinstance(error.__cause__, FileNotFoundError):  # pyiceberg expects this type
                raise FileNotFoundError(self.location) from error
            raise
        return io.BufferedReader(cast(Any, file)) if fs.is_local(self.location) else file

    def to_input_file(self) -> InputFile:
        return self

    def create(self, overwrite: bool = False) -> Any:
        if not overwrite and self.exists():
            raise FileExistsError(self.location)
        with fs.s3_settings(self._s3):
            file = fs.create(self.location)
        return io.BufferedWriter(cast(Any, file)) if fs.is_local(self.location) else file


class FileSystems(FileIO):
    """A `FileIO` that reads and writes through flowyarn's file systems.

    Args:
        properties: The properties that pyiceberg passes, which are not used.
        s3: The catalog's settings for `fs.s3_settings`.
    """

    def __init__(self, properties: Any = None, s3: Mapping[str, Any] | None = None) -> None:
        super().__init__(properties or {})
        self.s3 = s3 or {}

    def new_input(self, location: str) -> InputFile:
        """Return an input file for the location."""
        return _File(location, self.s3)

    def new_output(self, location: str) -> OutputFile:
        """Return an output file for the location."""
        return _File(location, self.s3)

    def delete(self, location: str | InputFile | OutputFile) -> None:
        """Ignore the request to delete a file, because its path may be untrusted.

        The path may come from table metadata, which every writer of the table can change. A
        subclass in `untrusted_metadata.py` does delete files, but only those that belong to the
        table.
        """
