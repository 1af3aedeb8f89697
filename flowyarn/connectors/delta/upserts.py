"""Replaces and deletes rows of a Delta table by their keys: a MERGE for each checkpoint.

Writers leave the changes in files that never become a part of the table. The committer reads these
into its memory, and MERGE rewrites each file that has one of the keys: it is for small changes.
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

#: The column that says of a change that its key is deleted.
_GONE: Final = "__flowyarn_gone"


def merge(table: DeltaTable, files: Sequence[DataFile], commit: CommitProperties) -> None:
    """Carry out the changes of one checkpoint.

    Args:
        table: as it is now.
        files: as `UpsertWriter` leaves them: all keys that have changed, and the new rows.
        commit: what the new version is to say.
    """
    import pyarrow as pa

    keys = _read([one for one in files if one.keys])
    names = keys.schema.names
    # Of a deleted row only the key is known, so any column may be NULL here.
    columns = pa.schema([one.with_nullable(True) for one in pa.schema(table.schema())])
    rows = _read([one for one in files if not one.keys], columns)
    gone = keys.join(rows.select(names), names, join_type="left anti")
    changes = pa.concat_tables(
        [
            part.append_column(_GONE, pa.repeat(is_gone, len(part)))
            for part, is_gone in ((rows, False), (gone, True))
        ],
        promote_options="default",
    )
    same = " AND ".join([f"old.{_quoted(name)} = new.{_quoted(name)}" for name in names])
    values = {_quoted(name): f"new.{_quoted(name)}" for name in rows.schema.names}
    merger = table.merge(
        changes,
        same,
        "new",
        "old",
        streamed_exec=False,
        commit_properties=commit,
        post_commithook_properties=commit_hooks(table),
    )
    merger.when_matched_delete(f"new.{_GONE}").when_matched_update(values)
    merger.when_not_matched_insert(values, f"NOT new.{_GONE}").execute()
    if (table.transaction_version(files[0].sink_id) or 0) < files[0].checkpoint_id:
        # No row has changed, so MERGE has made no version. The checkpoint has to be on record all
        # the same, since its files are removed next.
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
    """The rows of files; with a schema they have all its columns."""
    import pyarrow as pa
    from pyarrow import parquet

    parts = [] if schema is None else [schema.empty_table()]
    for one in files:
        with fs.open_input(one.path) as file, fs.reading(one.path):
            parts.append(parquet.ParquetFile(file).read())
    return pa.concat_tables(parts, promote_options="default")


def _quoted(name: str) -> str:
    return "`{}`".format(name.replace("`", "``"))
