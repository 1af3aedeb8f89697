"""The Iceberg Hadoop catalog: `'catalog-type' = 'hadoop'`.

A database is a directory in the warehouse, and a table is a directory in its database. There is no
server. A commit renames its metadata file to `metadata/v<N>.metadata.json`, where N is the next
version, and fails if that file exists. The file `version-hint.text` only shortens the search for
the highest version. See "File System Tables" in the Iceberg specification.

This module requires pyiceberg, so it is imported only when a catalog is opened.
"""

from __future__ import annotations

import logging
from itertools import count
from typing import Any, Final, NoReturn
from uuid import uuid4

from pyiceberg.exceptions import (
    CommitFailedException,
    CommitStateUnknownException,
    NamespaceAlreadyExistsError,
    NamespaceNotEmptyError,
    NoSuchNamespaceError,
    NoSuchTableError,
    TableAlreadyExistsError,
)
from pyiceberg.table import CommitTableResponse, Table
from pyiceberg.table.metadata import TableMetadata

from flowyarn.connectors.iceberg.metadata import MetadataFiles, commit_response
from flowyarn.connectors.iceberg.ownership import metadata_version
from flowyarn.errors import FlowyarnError, OutputTargetError, ProgramError
from flowyarn.io import filesystems as fs

logger = logging.getLogger(__name__)

_HINT: Final = "version-hint.text"
_PLAIN, _GZIP, _LEGACY_GZIP = ".metadata.json", ".gz.metadata.json", ".metadata.json.gz"


class DirectoryTables(MetadataFiles):
    """The tables in the directory of the property `warehouse`."""

    def _path(self, *names: str) -> str:
        """Return the directory of a database or table, which is always inside the warehouse."""
        for name in names:
            if name in ("", ".", "..") or "/" in name:
                raise ProgramError(f"{name!r} is not a valid name in a catalog of type hadoop")
        return fs.join(self.properties["warehouse"], *names)

    def _check_writable(self) -> None:
        warehouse = self.properties["warehouse"]
        if not fs.has_atomic_rename(warehouse):
            raise OutputTargetError(
                f"the hadoop catalog at {warehouse} is read-only, because an object store cannot "
                "rename a file atomically",
                hint="use a catalog of type hive, rest or jdbc to make changes",
            )

    # ------------------------------------------------------------------------------------ tables

    def _current_file(self, names: tuple[str, ...]) -> str | None:
        with fs.s3_settings(self.s3):
            return _current_file(self._path(*names, "metadata"))

    def load_table(self, identifier: Any) -> Table:
        """Return the highest version of a table, even if the version hint is missing or stale."""
        names = self.identifier_to_database_and_table(identifier, NoSuchTableError)
        location = self._current_file(names)
        if location is None:
            raise NoSuchTableError(f"there is no Iceberg table in {self._path(*names)}")
        self._last = None  # a table that was dropped and created again reuses the file names
        return self.table_at(names, location)

    def create_table(self, identifier: Any, schema: Any, *more: Any, **named: Any) -> Table:
        """Create a table in its directory."""
        self._check_writable()
        staged = self._create_staged_table(identifier, schema, *more, **named)
        if self.table_exists(identifier):
            raise TableAlreadyExistsError(f"{self._path(*staged.name())} already has a table")
        self._publish(staged, None)
        return self.load_table(identifier)

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        """Apply updates to the table's highest version, and publish the next version."""
        self._check_writable()
        names = table.name()
        current = self.load_table(names) if self._current_file(names) else None
        staged = self._update_and_stage_table(current, names, requirements, updates)
        if current is not None and staged.metadata == current.metadata:
            return commit_response(current)
        staged.metadata_location = self._publish(staged, current and current.metadata_location)
        return commit_response(staged)

    def _publish(self, staged: Table, previous: str | None) -> str:
        """Write the version that follows the metadata file `previous`, and return its location.

        Raises:
            CommitFailedException: If another writer has published that version.
            CommitStateUnknownException: If the version may have been outdated when it was written.
        """
        directory = self._path(*staged.name(), "metadata")
        _check_layout(staged.metadata, directory, previous)
        version = 1 if previous is None else metadata_version(previous) + 1
        suffix = _suffix(staged.metadata)
        # The name identifies the sink, which can delete the file if this commit is interrupted.
        temporary = fs.join(directory, _name(staged.metadata_location).replace(_PLAIN, suffix))
        location = fs.join(directory, f"v{version}{suffix}")
        self._write_metadata(staged.metadata, staged.io, temporary)
        if not fs.rename_if_absent(temporary, location):
            fs.remove(temporary)
            raise CommitFailedException(f"another writer has created {location}")
        # Writers delete old versions, oldest first. If this writer was paused for long, the name
        # may have been free because its version was deleted.
        if previous is not None and not fs.exists(previous):
            raise CommitStateUnknownException(f"{previous} was deleted during the commit")
        _write_hint(directory, version)
        return location

    def drop_table(self, identifier: Any) -> None:
        """Delete a table with its files, because only the files define the table."""
        self._check_writable()
        names = self.identifier_to_database_and_table(identifier, NoSuchTableError)
        if self._current_file(names) is None:
            raise NoSuchTableError(f"there is no Iceberg table in {self._path(*names)}")
        for name in ("metadata", "data"):
            fs.remove_tree(self._path(*names, name))
        fs.remove_if_empty(self._path(*names))

    def rename_table(self, from_identifier: Any, to_identifier: Any) -> NoReturn:
        """Reject the renaming, because the table's metadata contains its directory."""
        raise ProgramError(
            "a catalog of type hadoop cannot rename a table, whose name is its directory",
            hint="copy the table with CREATE TABLE ... AS SELECT",
        )

    def list_tables(self, namespace: Any) -> list[tuple[str, ...]]:
        """Return the tables among a database's directories."""
        database = self.identifier_to_database(namespace, NoSuchNamespaceError)
        identifiers = [(database, name) for name in self._directories(database)]
        return [names for names in identifiers if self._current_file(names)]

    def _get_default_warehouse_location(self, database_name: str, table_name: str) -> str:
        return self._path(database_name, table_name)

    # --------------------------------------------------------------------------------- databases

    def _directories(self, *parents: str) -> list[str]:
        with fs.s3_settings(self.s3):
            names = filter(None, fs.names(self._path(*parents)))  # without S3's directory markers
            return [name for name in names if fs.is_directory(self._path(*parents, name))]

    def create_namespace(self, namespace: Any, properties: Any = None) -> None:
        """Create a database's directory."""
        self._check_writable()
        if properties:
            raise ProgramError(
                "a database in a catalog of type hadoop cannot have options or a comment"
            )
        if self.namespace_exists(namespace):
            raise NamespaceAlreadyExistsError(f"database {namespace} already exists")
        fs.make_directories(self._path(self.identifier_to_database(namespace)))

    def drop_namespace(self, namespace: Any) -> None:
        """Delete a database's directory if it is empty."""
        self._check_writable()
        self.load_namespace_properties(namespace)
        directory = self._path(self.identifier_to_database(namespace))
        fs.remove_if_empty(directory)
        if fs.exists(directory):
            raise NamespaceNotEmptyError(f"the directory {directory} is not empty")

    def list_namespaces(self, namespace: Any = ()) -> list[tuple[str, ...]]:
        """Return the directories in the warehouse."""
        return [] if namespace else [(name,) for name in self._directories()]

    def load_namespace_properties(self, namespace: Any) -> dict[str, str]:
        """Return the location of a database."""
        directory = self._path(self.identifier_to_database(namespace, NoSuchNamespaceError))
        with fs.s3_settings(self.s3):
            if not fs.is_directory(directory):
                raise NoSuchNamespaceError(f"there is no directory {directory}")
        return {"location": directory}

    # ---------------------------------------------- pyiceberg catalog methods that jobs do not use

    def list_views(self, namespace: Any) -> list[tuple[str, ...]]:
        """Return no views, which this type of catalog cannot store."""
        return []

    def view_exists(self, identifier: Any) -> bool:
        """Return false. See `list_views`."""
        return False

    def _raise_unsupported(self, *arguments: Any, **named: Any) -> NoReturn:
        raise ProgramError(
            "a catalog of type hadoop cannot store views, alter databases or register tables",
            hint="use a catalog of type hive, rest or jdbc",
        )

    create_view = load_view = register_view = drop_view = _raise_unsupported
    register_table = update_namespace_properties = _raise_unsupported


def _name(path: str) -> str:
    return path.rpartition("/")[2]


def _current_file(directory: str) -> str | None:
    """Return the metadata file with the highest version, or None if there is no table."""
    hint = _read_hint(directory)
    if hint and not hint.isdecimal():  # some tools store the name of a metadata file
        return fs.join(directory, hint if hint.endswith(_PLAIN) else hint + _PLAIN)
    current = _file_of(directory, int(hint)) if hint else None
    if current is None:
        names = [name for name in fs.names(directory) if name.startswith("v")]
        highest = max(map(metadata_version, names), default=-1)
        current = _file_of(directory, highest)
    if current is not None:
        for version in count(metadata_version(current) + 1):
            following = _file_of(directory, version)
            if following is None:
                break
            current = following
    return current


def _file_of(directory: str, version: int) -> str | None:
    paths = (fs.join(directory, f"v{version}{end}") for end in (_PLAIN, _GZIP, _LEGACY_GZIP))
    return next(filter(fs.exists, paths), None)


def _read_hint(directory: str) -> str:
    """Return the version hint, or "" if it is unreadable, for example while it is replaced."""
    try:
        with fs.open_input(fs.join(directory, _HINT)) as file:
            return file.read().decode(errors="replace").strip()
    except (FlowyarnError, OSError):
        return ""


def _write_hint(directory: str, version: int) -> None:
    """Replace the version hint. An error is only logged, because the commit has succeeded."""
    temporary = fs.join(directory, f"{uuid4()}-version-hint.temp")
    try:
        with fs.create(temporary) as file, fs.writing(temporary):
            fs.write_all(file, str(version).encode())
        if fs.is_local(directory):  # Hadoop's Java client would verify the old hint's checksum
            fs.remove(fs.join(directory, f".{_HINT}.crc"))
        fs.rename(temporary, fs.join(directory, _HINT))
    except (FlowyarnError, OSError) as error:
        logger.warning("Cannot update the version hint directory=%s reason=%s", directory, error)


def _suffix(metadata: TableMetadata) -> str:
    """Return the suffix that all writers use, so that their names for a version collide."""
    codec = metadata.properties.get("write.metadata.compression-codec", "none")
    return _GZIP if codec.lower() == "gzip" else _PLAIN


def _check_layout(metadata: TableMetadata, directory: str, previous: str | None) -> None:
    """Reject a commit that Iceberg's Java library would not find or would reject."""
    if "write.metadata.path" in metadata.properties:
        raise OutputTargetError(
            "a table in a catalog of type hadoop cannot have the property 'write.metadata.path'",
            hint="remove the property, or use a catalog of type hive, rest or jdbc",
        )
    if previous is not None and not _name(previous).startswith("v"):
        raise OutputTargetError(
            f"cannot write to the table in {directory}, whose version hint names a file",
            hint="write to the table through the catalog that has created it",
        )
