"""The committer of the Delta sink. Each commit records the sink ID and checkpoint ID.

`deltalake` writes log checkpoints and removes expired log entries according to the table
properties.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Collection, Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.compaction import compact
from flowyarn.connectors.delta.upserts import merge
from flowyarn.connectors.lake.compaction import BackgroundCompaction
from flowyarn.connectors.lake.files import (
    DataFile,
    Replacement,
    commits_of,
    not_committed,
    remove_empty_directories,
)
from flowyarn.errors import InputError, OutputError, OutputTargetError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer
from flowyarn.system.clock import SystemClock

if TYPE_CHECKING:
    from deltalake import CommitProperties, DeltaTable
    from deltalake.transaction import RemoveAction

logger = logging.getLogger(__name__)

#: The Delta table property that sets how long transaction IDs are retained. The sink uses these IDs
#: to record which checkpoints it has committed.
RETENTION: Final = "delta.setTransactionRetentionDuration"
#: Matches the messages of `deltalake` for a table whose protocol it cannot write.
_UNSUPPORTED_FEATURE: Final = re.compile(r"unsupported \w+ features", re.IGNORECASE)


class DeltaCommitter(Committer):
    """Committer that adds written files to a Delta table.

    Files with appended rows are added to the transaction log. Files with upserts and deletes are
    applied with MERGE.
    """

    def __init__(self, path: str, table: DeltaTable) -> None:
        self._path = path
        self._table = table
        self._compaction = BackgroundCompaction(f"the Delta table {path}", self._compact)
        self._has_upserts = False
        #: The sink IDs and directories of the staged upsert files that were deleted.
        self._staging: set[tuple[str, str]] = set()

    def commit(self, committables: Sequence[DataFile]) -> Sequence[DataFile]:
        """Commit the files, and return the files to retry after a conflict with another writer.

        Appended rows are committed as one Delta table version. Upserts are committed as one version
        per checkpoint.
        """
        uncommitted: list[DataFile] = []
        self._has_upserts = self._has_upserts or any([file.keys for file in committables])
        with self._compaction.commit_lock:
            for sink_id in dict.fromkeys([file.sink_id for file in committables]):
                for files in commits_of([file for file in committables if file.sink_id == sink_id]):
                    if uncommitted or not self._commit(sink_id, files):
                        uncommitted += files
        properties = self._table.metadata().configuration
        # With `RETENTION`, a repeated commit is recognized by its files, so they must stay.
        if not uncommitted and RETENTION not in properties:
            self._compaction.notify_commit(properties)
        return uncommitted

    def finish(self) -> None:
        self._compaction.finish()

    def close(self) -> None:
        self._compaction.cancel()
        for sink_id, directory in self._staging:
            remove_empty_directories(self._path, sink_id, [directory])

    def _compact(self, min_files: int) -> None:
        # MERGE and OPTIMIZE replace the same files, so running both would discard the work of one.
        with self._compaction.commit_lock if self._has_upserts else nullcontext():
            self._compaction.check_canceled()
            compact(self._path, min_files)

    def _commit(self, sink_id: str, committables: Sequence[DataFile]) -> bool:
        """Commit the files, and return False if a conflict requires a retry."""
        from deltalake.exceptions import CommitFailedError, DeltaProtocolError

        committed_id = self._last_committed_id(sink_id)
        files = [file for file in committables if file.checkpoint_id > committed_id]
        if committed_id == 0 and files:
            files = self._uncommitted_files(sink_id, files)
        are_changes = any([file.keys for file in committables])
        try:
            with log.translated("writing to", self._path, OutputError):
                if files and are_changes:
                    merge(self._table, files, _commit_properties(sink_id, files))
                elif files:
                    self._add(files, _commit_properties(sink_id, files))
        except InputError:
            # After a leader change, two JobManagers may commit the same checkpoint. The first to
            # succeed deletes the staged upsert files, so the other fails to read them. Ignore that
            # error if the checkpoint is now committed.
            if self._last_committed_id(sink_id) < files[-1].checkpoint_id:
                raise
        except OutputError as error:
            if isinstance(error.__cause__, DeltaProtocolError):
                raise OutputTargetError(error.message, detail=error.detail) from error
            if not isinstance(error.__cause__, CommitFailedError):
                raise
            # `deltalake` reports commits that can never succeed with the same exception class.
            if are_changes or any(isinstance(file, Replacement) for file in files):
                log.check_not_append_only(self._table, self._path)
            if _UNSUPPORTED_FEATURE.search(str(error.__cause__)):
                raise OutputTargetError(error.message, detail=error.detail) from error
            logger.warning(
                "Commit conflicted with another writer table=%s %s", self._path, error.detail
            )
            return False
        for file in committables if are_changes else ():
            fs.remove(file.path)
            self._staging.add((sink_id, file.path.rpartition("/")[0]))
        return True

    def _last_committed_id(self, sink_id: str) -> int:
        """Reload the table and return the sink's last committed checkpoint id, or 0."""
        with log.translated("reading", self._path, OutputError):
            self._table.update_incremental()
            return self._table.transaction_version(sink_id) or 0

    def _uncommitted_files(self, sink_id: str, files: Sequence[DataFile]) -> list[DataFile]:
        """Return the files that are not committed yet, when the table has no record of the sink.

        The record (a Delta transaction ID) may have expired if the table sets `RETENTION`. In that
        case, the files are compared with the table's current data files. Otherwise, all files are
        uncommitted.
        """
        if RETENTION not in self._table.metadata().configuration:
            return list(files)
        with log.translated("reading", self._path, OutputError):
            current_paths = log.files_of_sink(self._table, self._path, sink_id)
        return not_committed(files, current_paths)

    def _add(self, files: Sequence[DataFile], commit: CommitProperties) -> None:
        from deltalake.transaction import AddAction

        keys = self._table.metadata().partition_columns
        now_ms = SystemClock().now_ms()
        actions: list[AddAction | RemoveAction] = [
            AddAction(
                file.path.removeprefix(self._path).lstrip("/"),
                file.size,
                dict(zip(keys, file.partition, strict=True)),
                now_ms,
                True,
                json.dumps(file.statistics),
            )
            for file in files
            if not isinstance(file, Replacement)
        ]
        replaced = {file.partition for file in files if isinstance(file, Replacement)}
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
        """Return the actions that remove all files of the given partitions.

        Raises:
            OutputTargetError: If the table has deletion vectors.
        """
        import pyarrow as pa
        from deltalake.transaction import RemoveAction

        if pa.table(self._table.deletion_vectors()).num_rows:
            # Delta identifies a file that has a deletion vector by both its path and the vector,
            # but `RemoveAction` has no field for the vector.
            raise OutputTargetError(
                f"the Delta table {self._path} cannot be overwritten: it has deletion vectors",
                hint="remove them with Spark's REORG TABLE ... APPLY (PURGE)",
            )
        keys = self._table.metadata().partition_columns
        files = pa.table(self._table.get_add_actions(flatten=True))
        partition_values = [
            log.to_partition_strings(files[f"partition.{key}"]).to_pylist() for key in keys
        ]
        rows = zip(
            files["path"].to_pylist(),
            files["size_bytes"].to_pylist(),
            *partition_values,
            strict=True,
        )
        return [
            RemoveAction(unquote(path), True, now_ms, size, dict(zip(keys, values, strict=True)))
            for path, size, *values in rows
            if tuple(values) in partitions
        ]


def _commit_properties(sink_id: str, files: Sequence[DataFile]) -> CommitProperties:
    """Return commit properties that record the sink ID and the files' latest checkpoint ID."""
    from deltalake import CommitProperties, Transaction

    checkpoint_id = max([file.checkpoint_id for file in files])
    transaction = Transaction(sink_id, checkpoint_id, SystemClock().now_ms())
    return CommitProperties(app_transactions=[transaction])
