"""Delta tables by their path: opened, made, and looked at, with errors as ours.

The library `deltalake` reads and writes the log of a table; data files are read and written by
flowyarn. It is imported when a table is opened.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ConfigurationError, FlowyarnError, InputError
from flowyarn.io import filesystems as fs

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable, PostCommitHookProperties

#: The name of the directory that makes its parent a Delta table.
LOG_DIRECTORY: Final = "_delta_log"
#: The property that says after how many versions the log is summed up.
CHECKPOINT_INTERVAL: Final = "delta.checkpointInterval"
#: The default of that property in `deltalake`.
_DEFAULT_INTERVAL: Final = 100
_CLEAN_UP: Final = "delta.enableExpiredLogCleanup"
#: Properties of a new table, unless it says otherwise. A commit reads all versions since the last
#: summary; Spark makes one after 10, and `deltalake` only after 100.
_NEW: Final = {CHECKPOINT_INTERVAL: "10", _CLEAN_UP: "true"}


def check_installed() -> None:
    """See whether the library is there.

    Raises:
        ConfigurationError: it is not.
    """
    try:
        import deltalake  # noqa: F401
    except ImportError as error:
        raise ConfigurationError(
            "Delta tables need the package deltalake", hint="pip install 'flowyarn[delta]'"
        ) from error


@contextmanager
def translated(doing: str, path: str, error_class: type[FlowyarnError]) -> Iterator[None]:
    """The library's errors become ours.

    Args:
        doing: what is done with the table: "reading".
        path: the table's.
        error_class: what is raised.
    """
    from deltalake.exceptions import DeltaError, TableNotFoundError

    try:
        yield
    except TableNotFoundError as error:
        raise error_class(
            f"there is no Delta table at {path}",
            detail=f"it would have a directory {LOG_DIRECTORY}",
            hint="a table is made when the first job writes to it",
        ) from error
    except (DeltaError, OSError) as error:
        raise error_class(f"{doing} the Delta table {path} failed", detail=str(error)) from error


def open_table(path: str, version: int | str | None = None) -> DeltaTable:
    """A table that is there.

    Args:
        path: a local one or a URL.
        version: a number, a time in ISO 8601 (the version that there was then), or None: the last.

    Raises:
        ConfigurationError: deltalake is not installed, or the text is no time.
        InputError: there is no such table or version.
    """
    check_installed()
    from deltalake import DeltaTable

    with translated("opening", path, InputError):
        if not isinstance(version, str):
            return DeltaTable(path, version=version)
        table = DeltaTable(path)
        number = version_at(table, point_in_time(version))
        if number is None:
            raise InputError(
                f"the Delta table {path} had no version at {version}",
                detail="or it is not known any more: delta.logRetentionDuration says for how long",
            )
        table.load_as_version(number)
        return table


def version_at(table: DeltaTable, moment: datetime) -> int | None:
    """The last version that was committed at that time or before; None: there was none."""
    moment_ms = moment.timestamp() * 1000
    versions = [one["version"] for one in table.history() if one["timestamp"] <= moment_ms]
    return max(versions, default=None)


def point_in_time(text: str) -> datetime:
    """A time as it is written in options; one without a zone is in UTC.

    Raises:
        ConfigurationError: it is none.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise ConfigurationError(
            f"{text!r} is no time", hint="for example 2026-12-24 18:00:00, in UTC"
        ) from error
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def open_or_create(
    path: str, schema: pa.Schema, partition_keys: Sequence[str], properties: Mapping[str, str]
) -> DeltaTable:
    """A table; it is made if there is none, by whoever comes first.

    Raises:
        InputError: it can be neither opened nor made.
    """
    check_installed()
    from deltalake import DeltaTable

    if not fs.exists(fs.join(path, LOG_DIRECTORY)):
        with translated("creating", path, InputError):
            DeltaTable.create(
                path,
                schema=schema,
                mode="ignore",
                partition_by=list(partition_keys),
                configuration={**_NEW, **properties},
            )
    return open_table(path)


def commit_hooks(table: DeltaTable) -> PostCommitHookProperties:
    """Return the maintenance for the next commit.

    Expired versions are removed only from tables that ask for it, as those do that flowyarn
    creates. The removal lists the whole log, so it runs only with a log checkpoint, as in Spark.
    """
    from deltalake import PostCommitHookProperties

    properties = table.metadata().configuration
    has_policy = _CLEAN_UP in properties or "delta.logRetentionDuration" in properties
    text = properties.get(CHECKPOINT_INTERVAL, "")
    interval = max(int(text), 1) if text.isdecimal() else _DEFAULT_INTERVAL
    # `deltalake` writes a checkpoint after the last version of an interval, and counts from 0.
    is_due = (table.version() + 2) % interval == 0
    return PostCommitHookProperties(True, None if has_policy and is_due else False)


def arrow_schema(table: DeltaTable) -> pa.Schema:
    """All columns of a table, as pyarrow has them."""
    import pyarrow as pa

    return pa.schema(table.schema())


def physical_names(table: DeltaTable) -> dict[str, str]:
    """What columns are called in files: a table whose columns were renamed has names for that."""
    import json

    fields: list[dict[str, Any]] = json.loads(table.schema().to_json())["fields"]
    return {
        one["name"]: one["metadata"].get("delta.columnMapping.physicalName", one["name"])
        for one in fields
    }


def as_texts(column: pa.Array) -> pa.Array:
    """Values as Delta's log has them; an empty text is none."""
    import pyarrow as pa
    import pyarrow.compute as pc

    if pa.types.is_timestamp(column.type) and column.type.tz is not None:
        return pc.strftime(column, "%Y-%m-%dT%H:%M:%SZ")
    texts = column.cast(pa.string())
    return pc.if_else(pc.equal(texts, ""), None, texts)
