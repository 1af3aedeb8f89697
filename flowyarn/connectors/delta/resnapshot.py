"""The commit of a re-snapshot, which overwrites a Delta table with the staged upserts.

The rows are streamed from the staged files. Only their keys are loaded into memory at once.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from flowyarn.connectors.delta import log
from flowyarn.connectors.lake.files import DataFile
from flowyarn.connectors.lake.resnapshot import (
    by_checkpoint,
    committed_ids,
    is_replaced,
    not_empty_error,
)
from flowyarn.errors import OutputError
from flowyarn.io import filesystems as fs
from flowyarn.io.resnapshot import Resnapshot
from flowyarn.system.clock import SystemClock

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: The name of a helper column with the index of the checkpoint that changed a key.
_GROUP: Final = "__flowyarn_group"


def check_empty(table: DeltaTable, path: str, sink_id: str) -> None:
    """Implement `ReplaceableSink.check_empty`."""
    import pyarrow as pa

    with log.translated("reading", path, OutputError):
        if table.transaction_version(sink_id):
            return
        row_counts = pa.table(table.get_add_actions())["num_records"].to_pylist()
    if any(count != 0 for count in row_counts):  # the count is None without statistics
        raise not_empty_error(f"the Delta table {path}")


def replace_contents(
    table: DeltaTable, path: str, resnapshot: Resnapshot, files: Sequence[DataFile]
) -> bool:
    """Implement `ReplaceableSink.replace_contents`."""
    import pyarrow as pa
    from deltalake import CommitProperties, Transaction, write_deltalake
    from deltalake.exceptions import CommitFailedError

    name = f"the Delta table {path}"
    with log.translated("reading", path, OutputError):
        if is_replaced(name, resnapshot, lambda sink_id: table.transaction_version(sink_id) or 0):
            return True
    log.check_not_append_only(table, path)
    now_ms, schema = SystemClock().now_ms(), pa.schema(table.schema())
    transactions = [
        Transaction(sink_id, checkpoint_id, now_ms)
        for sink_id, checkpoint_id in committed_ids(resnapshot, files).items()
    ]
    rows = _latest_rows(by_checkpoint(resnapshot, files), schema)
    try:
        with log.translated("replacing the contents of", path, OutputError):
            write_deltalake(
                table,
                pa.RecordBatchReader.from_batches(schema, rows),
                mode="overwrite",
                commit_properties=CommitProperties(app_transactions=transactions),
                post_commithook_properties=log.commit_hooks(table),
            )
    except OutputError as error:
        if not isinstance(error.__cause__, CommitFailedError):
            raise
        logger.warning("Cannot replace the table's contents; retrying table=%s %s", path, error)
        return False
    logger.info("Replaced the table's contents with the new snapshot table=%s", path)
    return True


def _latest_rows(
    groups: Sequence[Sequence[DataFile]], schema: pa.Schema
) -> Iterator[pa.RecordBatch]:
    """Yield the staged rows that no later checkpoint has updated or deleted."""
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc

    if not groups:
        return
    last_changes = _last_changes(groups)
    names = last_changes.drop_columns(_GROUP).column_names
    for index, group in enumerate(groups):
        superseded = last_changes.filter(pc.field(_GROUP) > index).select(names)
        for file in group:
            if file.keys:
                continue
            # Add the columns that the table has gained since the file was written.
            parts = [schema.empty_table(), _read(file)]
            rows = pa.concat_tables(parts, promote_options="permissive").select(schema.names)
            if len(superseded):
                # Join only the keys, because a join does not support nested columns.
                keys = rows.select(names).cast(superseded.schema)
                keys = keys.append_column(_GROUP, pa.array(np.arange(len(rows))))
                rows = rows.take(
                    keys.join(superseded, names, join_type="left anti", use_threads=False)[_GROUP]
                )
            yield from rows.cast(schema).to_batches()


def _last_changes(groups: Sequence[Sequence[DataFile]]) -> pa.Table:
    """Return the keys that several checkpoints changed, with the last checkpoint's index."""
    import pyarrow as pa
    import pyarrow.compute as pc

    parts = [
        keys.append_column(_GROUP, pa.repeat(index, len(keys)))
        for index, group in enumerate(groups)
        for keys in map(_read, [file for file in group if file.keys])
    ]
    changes = pa.concat_tables(parts, promote_options="permissive")
    names = changes.drop_columns(_GROUP).column_names
    totals = changes.group_by(names, use_threads=False).aggregate(
        [(_GROUP, "max"), (_GROUP, "count")]
    )
    repeated = totals.filter(pc.field(f"{_GROUP}_count") > 1)
    return repeated.select([*names, f"{_GROUP}_max"]).rename_columns([*names, _GROUP])


def _read(file: DataFile) -> pa.Table:
    from pyarrow import parquet

    with fs.open_input(file.path) as stream, fs.reading(file.path):
        return parquet.ParquetFile(stream).read(use_threads=False)
