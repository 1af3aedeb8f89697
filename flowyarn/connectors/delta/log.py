"""Helpers that open, create and inspect Delta tables, and translate `deltalake` errors.

The `deltalake` package reads and writes the transaction log, while flowyarn reads and writes the
data files. The package is imported when a table is opened. An open `DeltaTable` reads the log again
to list its files, history or transaction IDs. Wrap these calls in `translated`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.lake.fields import ELEMENT, KEY, VALUE, StoredField
from flowyarn.connectors.lake.options import COMPACTION
from flowyarn.errors import (
    ConfigurationError,
    FlowyarnError,
    InputError,
    MissingInputError,
    OutputTargetError,
)
from flowyarn.hadoop import hdfs
from flowyarn.io import filesystems as fs
from flowyarn.system.extras import install_hint

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable, PostCommitHookProperties

#: The subdirectory that contains a Delta table's transaction log.
LOG_DIRECTORY: Final = "_delta_log"
#: The table property that sets the number of versions between log checkpoints.
CHECKPOINT_INTERVAL: Final = "delta.checkpointInterval"
#: The table property that selects how columns are found in data files: `none`, `name` or `id`.
COLUMN_MAPPING: Final = "delta.columnMapping.mode"
_APPEND_ONLY: Final = "delta.appendOnly"
#: The default of `delta.checkpointInterval` in `deltalake`.
_DEFAULT_INTERVAL: Final = 100
_CLEAN_UP: Final = "delta.enableExpiredLogCleanup"
#: Default properties of a new Delta table. Frequent Delta log checkpoints keep commits fast,
#: because a commit reads all versions since the last log checkpoint. The interval of 10 versions
#: matches Spark, whereas `deltalake` defaults to 100.
_NEW: Final = {CHECKPOINT_INTERVAL: "10", _CLEAN_UP: "true", COMPACTION.key: "true"}
#: The ANSI color codes in `deltalake` error messages.
_COLOR: Final = re.compile(r"\x1b\[\d+m")
#: Matches the error for a file in an encryption zone. Its wording differs between versions.
_ENCRYPTED: Final = re.compile("UnknownCryptoProtocolVersion|is in an HDFS encryption zone")


def check_installed() -> None:
    """Check that `deltalake` is installed.

    Raises:
        ConfigurationError: If the package cannot be imported.
    """
    try:
        import deltalake  # noqa: F401
    except ImportError as error:
        raise ConfigurationError(
            "Delta tables require the deltalake package", hint=install_hint("delta")
        ) from error


@contextmanager
def translated(operation: str, path: str, error_class: type[FlowyarnError]) -> Iterator[None]:
    """Translate `deltalake` errors and OS errors into flowyarn errors.

    Args:
        operation: The operation for the error message, such as "reading".
        path: The table path.
        error_class: The exception class to raise.
    """
    from deltalake import exceptions

    try:
        yield
    except exceptions.TableNotFoundError as error:
        raise (MissingInputError if error_class is InputError else error_class)(
            f"there is no Delta table at {path}",
            detail=f"the directory {LOG_DIRECTORY} is missing or has no commits",
            hint="a table is created when the first job writes to it",
        ) from error
    except (exceptions.DeltaError, OSError) as error:
        detail = _COLOR.sub("", str(error))
        raise error_class(
            f"{operation} the Delta table {path} failed",
            detail=detail,
            hint="deltalake cannot access encryption zones; use another directory, or Iceberg"
            if _ENCRYPTED.search(detail)
            else None,
        ) from error


def open_table(path: str, version: int | str | None = None) -> DeltaTable:
    """Open an existing table.

    Args:
        path: A local path or URL.
        version: A version number, an ISO 8601 timestamp that selects the version current at that
            time, or None for the latest version.

    Raises:
        ConfigurationError: If `deltalake` is not installed or the timestamp is invalid.
        InputError: If the table or version does not exist.
    """
    check_installed()
    from deltalake import DeltaTable

    settings = hdfs.client_settings(path)
    with translated("opening", path, InputError):
        if not isinstance(version, str):
            return DeltaTable(path, version=version, storage_options=settings)
        table = DeltaTable(path, storage_options=settings)
        number = version_at(table, path, point_in_time(version))
        if number is None:
            raise InputError(
                f"the Delta table {path} had no version at {version}",
                detail="the version may have expired; see delta.logRetentionDuration",
            )
        table.load_as_version(number)
        return table


def commit_path(path: str, version: int) -> str:
    """Return the path of a version's commit file in the table at `path`."""
    return fs.join(path, LOG_DIRECTORY, f"{version:020}.json")


def files_of_sink(table: DeltaTable, path: str, sink_id: str) -> set[str]:
    """Return the table's current data files that are in a sink's directory below `path`."""
    directory = fs.join(path, sink_id)
    if not fs.names(directory):
        return set()  # listing the files of a large table takes seconds
    # A URI may spell the table's path differently, because `deltalake` resolves links.
    parts = [uri.rpartition(f"/{sink_id}/") for uri in table.file_uris()]
    return {fs.join(directory, name) for _, separator, name in parts if separator}


def version_at(table: DeltaTable, path: str, moment: datetime) -> int | None:
    """Return the last version committed at or before `moment`, or None if there is none.

    A writer need not record the commit time. The commit file's modification time then replaces it.

    Raises:
        InputError: If the log is unreadable or has no commit files.
    """
    with translated("reading", path, InputError):
        recorded_ms = {commit["version"]: commit.get("timestamp") for commit in table.history()}
    if not recorded_ms:  # `deltalake` raises no error if the log directory is missing
        raise InputError(
            f"the commit times of the Delta table {path} are unknown",
            detail=f"the directory {LOG_DIRECTORY} is missing or has no commits",
            hint="if the table still exists, select a version by its number",
        )
    for version in sorted(recorded_ms, reverse=True):
        commit_ms = recorded_ms[version] or fs.modification_time_ms(commit_path(path, version))
        if commit_ms <= moment.timestamp() * 1000:
            return int(version)
    return None


def point_in_time(text: str) -> datetime:
    """Parse a timestamp from an option value. The default time zone is UTC.

    Raises:
        ConfigurationError: If the string is not a valid timestamp.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise ConfigurationError(
            f"{text!r} is not a valid timestamp", hint="for example 2026-12-24 18:00:00, in UTC"
        ) from error
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def open_or_create(
    path: str, schema: pa.Schema, partition_keys: Sequence[str], properties: Mapping[str, str]
) -> DeltaTable:
    """Open a table, creating it if necessary. Concurrent callers all open the same table.

    A log directory without commits is not a table. A concurrent or interrupted creation can leave
    such a directory.

    Raises:
        InputError: If the table cannot be opened or created.
    """
    # Open the table first, because `deltalake` would add version 0 to a damaged log that has only
    # `_last_checkpoint`.
    with suppress(MissingInputError):
        return open_table(path)
    with translated("creating", path, InputError):
        _check_properties(schema, properties)
        _create_unless_exists(path, schema, partition_keys, {**_NEW, **properties})
    return open_table(path)


def _create_unless_exists(
    path: str, schema: pa.Schema, partition_keys: Sequence[str], properties: Mapping[str, str]
) -> None:
    """Commit version 0 of a table, unless another writer commits it first."""
    from deltalake import CommitProperties, DeltaTable
    from deltalake.exceptions import CommitFailedError, DeltaError, TableNotFoundError

    try:
        DeltaTable.create(
            path,
            schema=schema,
            mode="ignore",
            partition_by=list(partition_keys),
            configuration=properties,
            storage_options=hdfs.client_settings(path),
            # A retry would commit version 1, which replaces the other writer's schema and table ID.
            commit_properties=CommitProperties(max_commit_retries=0),
            raise_if_key_not_exists=False,
        )
    except CommitFailedError:
        if not fs.exists(commit_path(path, 0)):
            raise
    except TableNotFoundError as error:  # `deltalake` cannot create the table's directory
        raise DeltaError(str(error)) from error


def _check_properties(schema: pa.Schema, properties: Mapping[str, str]) -> None:
    """Let `deltalake` reject unknown `delta.*` properties, by creating a temporary table.

    The check has to be disabled for the real table, because it also rejects flowyarn's properties.
    """
    from deltalake import DeltaTable

    if delta_properties := {
        key: text for key, text in properties.items() if key.startswith("delta.")
    }:
        with TemporaryDirectory() as directory:
            DeltaTable.create(directory, schema=schema, configuration=delta_properties)


def commit_hooks(table: DeltaTable) -> PostCommitHookProperties:
    """Return the settings for the log maintenance that follows the next commit.

    Expired versions are removed from the Delta log only if the table properties enable the cleanup.
    Tables that flowyarn creates enable it. The cleanup has to list the whole log, so, as in Spark,
    it runs only after commits that also write a log checkpoint.
    """
    from deltalake import PostCommitHookProperties

    properties = table.metadata().configuration
    has_policy = _CLEAN_UP in properties or "delta.logRetentionDuration" in properties
    text = properties.get(CHECKPOINT_INTERVAL, "")
    interval = max(int(text), 1) if text.isdecimal() else _DEFAULT_INTERVAL
    # `deltalake` writes a log checkpoint after version v if v + 1 is a multiple of the interval.
    # The next commit creates the current version + 1, hence the + 2.
    is_due = (table.version() + 2) % interval == 0
    return PostCommitHookProperties(True, None if has_policy and is_due else False)


def arrow_schema(table: DeltaTable) -> pa.Schema:
    """Return the table's schema as a PyArrow schema."""
    import pyarrow as pa

    return pa.schema(table.schema())


def stored_fields(table: DeltaTable) -> dict[str, StoredField]:
    """Return the identity in the data files of each column, according to the column mapping."""
    import json

    mode = table.metadata().configuration.get(COLUMN_MAPPING, "none").lower()

    def describe(field: Mapping[str, Any]) -> StoredField:
        metadata = {} if mode == "none" else field.get("metadata") or {}
        return StoredField(
            metadata.get("delta.columnMapping.id") if mode == "id" else None,
            (metadata.get("delta.columnMapping.physicalName", field["name"]),),
            children=children(field["type"]),
        )

    def children(kind: str | Mapping[str, Any]) -> dict[str, StoredField]:
        if isinstance(kind, str):
            return {}
        if kind["type"] == "struct":
            return {field["name"]: describe(field) for field in kind["fields"]}
        names = (KEY, VALUE) if kind["type"] == "map" else (ELEMENT,)
        return {name: StoredField(children=children(kind[f"{name}Type"])) for name in names}

    return children(json.loads(table.schema().to_json()))


def physical_names(table: DeltaTable) -> dict[str, str]:
    """Map logical column names to the names in the transaction log and in the data files."""
    return {name: stored.file_names[0] for name, stored in stored_fields(table).items()}


def check_not_append_only(table: DeltaTable, path: str) -> None:
    """Check that rows may be updated and deleted.

    Raises:
        OutputTargetError: If the table sets `delta.appendOnly`.
    """
    if table.metadata().configuration.get(_APPEND_ONLY, "").lower() == "true":
        raise OutputTargetError(
            f"the Delta table {path} sets {_APPEND_ONLY}, so its rows cannot be overwritten, "
            "updated or deleted",
            hint=f"append with INSERT INTO and without upserts, or set {_APPEND_ONLY} to false",
        )


def to_partition_strings(column: pa.Array) -> pa.Array:
    """Format partition values as strings for the Delta log. Empty strings become null."""
    import pyarrow as pa
    import pyarrow.compute as pc

    if pa.types.is_timestamp(column.type) and column.type.tz is not None:
        return pc.strftime(column, "%Y-%m-%dT%H:%M:%SZ")
    strings = column.cast(pa.string())
    return pc.if_else(pc.equal(strings, ""), None, strings)
