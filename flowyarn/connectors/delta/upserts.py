"""Upserts and deletes by key in a Delta table, with one MERGE per checkpoint.

Writers stage the changes in files that never become part of the table. The committer loads these
files into memory, and MERGE rewrites every data file that contains a changed key. This suits only
small volumes of changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from flowyarn.connectors.delta.log import commit_hooks
from flowyarn.connectors.lake.files import DataFile
from flowyarn.io import filesystems as fs

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import CommitProperties, DeltaTable

#: The name of a helper column in the MERGE input. The column is true if the row with that key must
#: be deleted.
_DELETED_COLUMN: Final = "__flowyarn_gone"


def merge(table: DeltaTable, files: Sequence[DataFile], commit: CommitProperties) -> None:
    """Merge the changes of one checkpoint into the table.

    Args:
        table: The table at its latest version.
        files: The files from `UpsertWriter`, which contain all changed keys and the new rows.
        commit: The commit properties of the new version.
    """
    import pyarrow as pa

    keys = _read([item for item in files if item.keys])
    names = keys.schema.names
    # A deleted row has only its key, so any column may be NULL here.
    columns = pa.schema([item.with_nullable(True) for item in pa.schema(table.schema())])
    rows = _read([item for item in files if not item.keys], columns)
    deleted = keys.join(rows.select(names), names, join_type="left anti", use_threads=False)
    changes = pa.concat_tables(
        [
            part.append_column(_DELETED_COLUMN, pa.repeat(is_deleted, len(part)))
            for part, is_deleted in ((rows, False), (deleted, True))
        ],
        promote_options="default",
    )
    predicate = " AND ".join([f"old.{_quoted(name)} = new.{_quoted(name)}" for name in names])
    values = {_quoted(name): f"new.{_quoted(name)}" for name in rows.schema.names}
    merger = table.merge(
        changes,
        predicate,
        "new",
        "old",
        streamed_exec=False,
        commit_properties=commit,
        post_commithook_properties=commit_hooks(table),
    )
    merger.when_matched_delete(f"new.{_DELETED_COLUMN}").when_matched_update(values)
    merger.when_not_matched_insert(values, f"NOT new.{_DELETED_COLUMN}").execute()
    if (table.transaction_version(files[0].sink_id) or 0) < files[0].checkpoint_id:
        # No row changed, so MERGE created no table version. Commit an empty version to record the
        # checkpoint ID, because the staged files are deleted next and the merge cannot be repeated.
        parts = table.metadata().partition_columns
        table.create_write_transaction(
            [],
            "append",
            table.schema(),
            parts,
            commit_properties=commit,
            post_commithook_properties=commit_hooks(table),
        )


def _read(files: Sequence[DataFile], schema: pa.Schema | None = None) -> pa.Table:
    """Read Parquet files into one table, which has all columns of `schema` if given."""
    import pyarrow as pa
    from pyarrow import parquet

    parts = [] if schema is None else [schema.empty_table()]
    for data_file in files:
        with fs.open_input(data_file.path) as file, fs.reading(data_file.path):
            parts.append(parquet.ParquetFile(file).read(use_threads=False))
    return pa.concat_tables(parts, promote_options="default")


def _quoted(name: str) -> str:
    return "`{}`".format(name.replace("`", "``"))
