"""Commits files to an Iceberg table, and lets its old snapshots expire now and then."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from flowyarn.connectors.iceberg.catalog import TableLoader, translated
from flowyarn.connectors.lake.files import DataFile, commits_of, not_committed
from flowyarn.errors import ClusterUnreachableError, FlowyarnError, OutputError
from flowyarn.io.base import Committer
from flowyarn.system.clock import SystemClock

logger = logging.getLogger(__name__)

#: Snapshots expire after a committer's first commit, and then after so many. Expiring is a commit
#: of its own, and reads manifests.
COMMITS_PER_EXPIRY: Final = 20
#: The branch that readers get if they name none.
MAIN: Final = "main"


class IcebergCommitter(Committer):
    """Adds files to a branch of a table."""

    def __init__(self, loader: TableLoader, branch: str = MAIN) -> None:
        self._branch = branch
        self._loader = loader
        self._table = loader.load()
        self._commits_to_expiry = 1

    def commit(self, committables: Sequence[DataFile]) -> Sequence[DataFile]:
        """One snapshot for all that is there; what cannot be committed now is given back."""
        try:
            left = self._commit(committables)
        except ClusterUnreachableError as error:  # the next attempt will find what the table has
            logger.warning("the catalog is away table=%s %s", self._loader, error)
            return committables
        self._commits_to_expiry -= 1
        if not left and self._commits_to_expiry <= 0 and self._expire():
            self._commits_to_expiry = COMMITS_PER_EXPIRY
        return left

    def _expire(self) -> bool:
        """Let old snapshots go; returns False if some are left that the next commit may expire.

        A failure is logged only: the rows are committed, and the job can go on.
        """
        from pyiceberg.exceptions import CommitFailedException

        from flowyarn.connectors.iceberg.expiry import EXPIRED_MAX, Retention, expire

        try:
            with translated(f"expiring snapshots of {self._loader}", OutputError):
                retention = Retention.of(self._table.properties, str(self._loader))
                count = expire(self._table, retention, SystemClock().now_ms())
        except FlowyarnError as error:
            logger.warning("snapshots were not expired table=%s %s", self._loader, error)
            return not isinstance(error.__cause__, CommitFailedException)
        if count:
            logger.info("snapshots have expired count=%d table=%s", count, self._loader)
        return count < EXPIRED_MAX

    def _commit(self, committables: Sequence[DataFile]) -> Sequence[DataFile]:
        from flowyarn.connectors.iceberg import append

        left: list[DataFile] = []
        for sink_id in dict.fromkeys([one.sink_id for one in committables]):
            with translated(f"reading {self._loader}", OutputError):
                self._table.refresh()
            last_id = append.committed_id(self._table.metadata, sink_id)
            files = [
                one
                for one in committables
                if one.sink_id == sink_id and one.checkpoint_id > last_id
            ]
            if files and not last_id and append.may_have_forgotten(self._table.metadata):
                files = not_committed(files, append.known_paths(self._table, self._branch))
            for part in commits_of(files):
                if not left and not self._append(sink_id, part) or left:
                    left += part
        return left

    def _append(self, sink_id: str, files: Sequence[DataFile]) -> bool:
        """Whether files are in the table now; if not, they may be later."""
        from pyiceberg.exceptions import CommitFailedException, CommitStateUnknownException

        from flowyarn.connectors.iceberg import append

        try:
            with translated(f"writing to {self._loader}", OutputError):
                append.append(self._table, sink_id, files, self._branch)
        except OutputError as error:
            cause = error.__cause__
            if isinstance(cause, append.CommittedElsewhereError):
                return True
            # A commit to another branch fails no requirement, but takes the next sequence number.
            is_overtaken = "older than last sequence number" in str(cause)
            is_conflict = isinstance(cause, CommitFailedException | CommitStateUnknownException)
            if not (is_overtaken or is_conflict):
                raise
            logger.warning("another writer was faster table=%s %s", self._loader, error.detail)
            return False
        return True
