"""Commits to a Delta table: a version that names the sink and the checkpoint that it has.

`deltalake` sums the log up, and removes its old part, as the table's properties say.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.upserts import merge
from flowyarn.connectors.lake.files import DataFile, Replacement, commits_of, not_committed
from flowyarn.errors import OutputError, OutputTargetError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer
from flowyarn.system.clock import SystemClock

if TYPE_CHECKING:
    from deltalake import CommitProperties, DeltaTable
    from deltalake.transaction import RemoveAction

logger = logging.getLogger(__name__)

#: What makes Delta forget which checkpoints a table has.
RETENTION: Final = "delta.setTransactionRetentionDuration"


class DeltaCommitter(Committer):
    """Adds files to the log of a table, or merges the changes that are in them."""

    def __init__(self, path: str, table: DeltaTable) -> None:
        self._path = path
        self._table = table

    def commit(self, committables: Sequence[DataFile]) -> Sequence[DataFile]:
        """One version for all new rows; what a conflict prevents is given back."""
        left: list[DataFile] = []
        for sink_id in dict.fromkeys([one.sink_id for one in committables]):
            for files in commits_of([one for one in committables if one.sink_id == sink_id]):
                if left or not self._commit(sink_id, files):
                    left += files
        return left

    def _commit(self, sink_id: str, given: Sequence[DataFile]) -> bool:
        """Whether files are in the table now; if not, they may be later."""
        from deltalake.exceptions import CommitFailedError, DeltaProtocolError

        with log.translated("reading", self._path, OutputError):
            self._table.update_incremental()
            committed_id = self._table.transaction_version(sink_id) or 0
        files = [one for one in given if one.checkpoint_id > committed_id]
        if committed_id == 0 and files:
            files = self._without_known(files)
        are_changes = any([one.keys for one in given])
        try:
            with log.translated("writing to", self._path, OutputError):
                if files and are_changes:
                    merge(self._table, files, _naming(sink_id, files))
                elif files:
                    self._add(files, _naming(sink_id, files))
        except OutputError as error:
            if isinstance(error.__cause__, DeltaProtocolError):
                raise OutputTargetError(error.message, detail=error.detail) from error
            if not isinstance(error.__cause__, CommitFailedError):
                raise
            logger.warning("another writer was faster table=%s %s", self._path, error.detail)
            return False
        for one in given if are_changes else ():
            fs.remove(one.path)
        return True

    def _without_known(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Files that were not committed; the table may have forgotten its checkpoints."""
        if RETENTION not in self._table.metadata().configuration:
            return list(files)
        return not_committed(files, set(self._table.file_uris()))

    def _add(self, files: Sequence[DataFile], commit: CommitProperties) -> None:
        from deltalake.transaction import AddAction

        keys = self._table.metadata().partition_columns
        now_ms = SystemClock().now_ms()
        actions: list[AddAction | RemoveAction] = [
            AddAction(
                one.path.removeprefix(self._path).lstrip("/"),
                one.size,
                dict(zip(keys, one.partition, strict=True)),
                now_ms,
                True,
                json.dumps(one.statistics),
            )
            for one in files
            if not isinstance(one, Replacement)
        ]
        replaced = {one.partition for one in files if isinstance(one, Replacement)}
        if replaced:
            actions += self._removals(replaced, now_ms)
        self._table.create_write_transaction(
            actions,
            "append",
            self._table.schema(),
            keys,
            commit_properties=commit,
            post_commithook_properties=log.commit_hooks(self._table),
        )

    def _removals(self, partitions: Collection[tuple[Any, ...]], now_ms: int) -> list[RemoveAction]:
        """What takes away all files of partitions.

        Raises:
            OutputTargetError: rows were deleted within one of the table's files.
        """
        import pyarrow as pa
        from deltalake.transaction import RemoveAction

        if pa.table(self._table.deletion_vectors()).num_rows:
            # Delta knows such a file by its path and its vector, which a `RemoveAction` lacks.
            raise OutputTargetError(
                f"the Delta table {self._path} cannot be overwritten: it has deletion vectors",
                hint="REORG TABLE ... APPLY (PURGE) of Spark removes them",
            )
        keys = self._table.metadata().partition_columns
        files = pa.table(self._table.get_add_actions(flatten=True))
        texts = [log.as_texts(files[f"partition.{key}"]).to_pylist() for key in keys]
        rows = zip(files["path"].to_pylist(), files["size_bytes"].to_pylist(), *texts, strict=True)
        return [
            RemoveAction(unquote(path), True, now_ms, size, dict(zip(keys, values, strict=True)))
            for path, size, *values in rows
            if tuple(values) in partitions
        ]


def _naming(sink_id: str, files: Sequence[DataFile]) -> CommitProperties:
    """What a version says of who has made it, and of the last checkpoint that it has."""
    from deltalake import CommitProperties, Transaction

    checkpoint_id = max([one.checkpoint_id for one in files])
    transaction = Transaction(sink_id, checkpoint_id, SystemClock().now_ms())
    return CommitProperties(app_transactions=[transaction])
