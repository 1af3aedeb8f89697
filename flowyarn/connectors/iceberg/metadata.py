"""Reads and changes a table's file of metadata, for catalogs that have no server to do that.

That file lists all snapshots. For one commit pyiceberg would parse it twice and copy each snapshot,
which takes ten times as long as the rest at a thousand snapshots.

Imported where a catalog is opened: it needs pyiceberg.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.io import FileIO
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import StagedTable, Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.update import (
    RemoveSnapshotsUpdate,
    TableUpdate,
    _apply_table_update,
    _TableMetadataUpdateContext,
    _update_table_metadata_log,
)

from flowyarn.connectors.iceberg.untrusted_metadata import (
    GuardedCatalog,
    GuardedTable,
    location_provider,
)
from flowyarn.system.clock import SystemClock


class MetadataFiles(GuardedCatalog, MetastoreCatalog):
    """A catalog that remembers the last file of metadata that it has read or written.

    Such a file never changes, and the catalog is still asked each time which one is the table's.
    """

    _last: tuple[str, TableMetadata] | None = None

    def table_at(self, names: tuple[str, ...], location: str) -> Table:
        """The table that a file of metadata describes."""
        last = self._last
        if last is None or last[0] != location:
            file = self._load_file_io(location=location).new_input(location)
            last = self._last = location, FromInputFile.table_metadata(file)
        return GuardedTable(names, last[1], location, self)

    def _write_metadata(self, metadata: TableMetadata, io: FileIO, metadata_path: str) -> None:  # type: ignore[override]
        super()._write_metadata(metadata, io, metadata_path)
        self._last = metadata_path, metadata

    def _update_and_stage_table(
        self, current_table: Table | None, table_identifier: Any, requirements: Any, updates: Any
    ) -> StagedTable:
        if current_table is None:
            return super()._update_and_stage_table(None, table_identifier, requirements, updates)
        for requirement in requirements:
            requirement.validate(current_table.metadata)
        metadata = _updated(current_table, updates)
        version = self._parse_metadata_version(current_table.metadata_location) + 1
        location = location_provider(metadata).new_table_metadata_file_location(version)
        files = self._load_file_io(metadata.properties, location)
        return StagedTable(table_identifier, metadata, location, files, self)


def _updated(table: Table, updates: Sequence[TableUpdate]) -> TableMetadata:
    """pyiceberg's `update_table_metadata`, but what has not changed is shared, and not copied."""
    base = metadata = table.metadata
    context = _TableMetadataUpdateContext()
    for update in updates:
        metadata = _apply_table_update(update, metadata, context)
    if not context.has_changes():
        return base
    metadata.spec().check_compatible(metadata.schema())
    metadata.sort_order().check_compatible(metadata.schema())
    metadata = _update_table_metadata_log(metadata, table.metadata_location, base.last_updated_ms)
    changes: dict[str, Any] = {}
    if metadata.last_updated_ms == base.last_updated_ms:
        changes["last_updated_ms"] = SystemClock().now_ms()
    gone = {
        number
        for update in updates
        if isinstance(update, RemoveSnapshotsUpdate)
        for number in update.snapshot_ids
    }
    if gone:
        # The log must have no gap, as the format says. A reader of the table as it was at a time
        # within the gap would get an older snapshot, which a tag has kept.
        gaps = [at for at, one in enumerate(base.snapshot_log) if one.snapshot_id in gone]
        before_last_gap = max(gaps, default=-1) + 1 - len(gaps)
        changes["snapshot_log"] = metadata.snapshot_log[before_last_gap:]
    return metadata.model_copy(update=changes)
