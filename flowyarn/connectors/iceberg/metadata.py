"""Reading and updating of table metadata files, for all catalogs except REST.

A metadata file lists all snapshots. For each commit, pyiceberg would parse the file twice and copy
every snapshot. With 1,000 snapshots, that takes ten times as long as the rest of the commit.

This module requires pyiceberg, so it is imported only when a catalog is opened.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from io import BytesIO
from typing import Any

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.io import FileIO
from pyiceberg.serializers import Compressor, FromByteStream, GzipCompressor
from pyiceberg.table import CommitTableResponse, StagedTable, Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.update import (
    RemoveSnapshotsUpdate,
    TableUpdate,
    _apply_table_update,
    _TableMetadataUpdateContext,
    _update_table_metadata_log,
)

from flowyarn.connectors.iceberg.ownership import metadata_file_name, metadata_version
from flowyarn.connectors.iceberg.untrusted_metadata import (
    GuardedCatalog,
    GuardedTable,
    location_provider,
)
from flowyarn.system.clock import SystemClock


class MetadataFiles(GuardedCatalog, MetastoreCatalog):
    """A catalog that caches the table metadata file that it most recently read or wrote.

    The cache cannot return stale data. Metadata files are immutable, and each load still looks up
    the location of the table's current metadata file.
    """

    _last: tuple[str, TableMetadata] | None = None

    def table_at(self, names: tuple[str, ...], location: str) -> Table:
        """Return the table described by the metadata file at `location`."""
        last = self._last
        if last is None or last[0] != location:
            file = self._load_file_io(location=location).new_input(location)
            with file.open() as stream:
                last = self._last = location, _parse(location, stream.read())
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
        version = metadata_version(current_table.metadata_location) + 1
        name = metadata_file_name(metadata.table_uuid, version)
        location = location_provider(metadata).new_metadata_location(name)
        files = self._load_file_io(metadata.properties, location)
        return StagedTable(table_identifier, metadata, location, files, self)


def commit_response(table: Table) -> CommitTableResponse:
    """Return the response to a commit that has resulted in `table`."""
    location = {"metadata-location": table.metadata_location}
    return CommitTableResponse(metadata=table.metadata, **location)


@lru_cache(maxsize=2)
def _parse(location: str, content: bytes) -> TableMetadata:
    """Parse a metadata file. Cached, because one query opens its table's catalog several times."""
    is_legacy_gzip = location.endswith(".gz")
    compressor = GzipCompressor() if is_legacy_gzip else Compressor.get_compressor(location)
    return FromByteStream.table_metadata(BytesIO(content), compression=compressor)


def _updated(table: Table, updates: Sequence[TableUpdate]) -> TableMetadata:
    """Apply updates like pyiceberg's `update_table_metadata`, without copying unchanged parts."""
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
    removed_ids = {
        snapshot_id
        for update in updates
        if isinstance(update, RemoveSnapshotsUpdate)
        for snapshot_id in update.snapshot_ids
    }
    if removed_ids:
        # Drop the snapshot log up to the last removed snapshot, because the Iceberg specification
        # forbids gaps in the log. Otherwise, a time travel query for a time in a gap would wrongly
        # read an older snapshot that a tag has retained.
        gaps = [
            index
            for index, entry in enumerate(base.snapshot_log)
            if entry.snapshot_id in removed_ids
        ]
        before_last_gap = max(gaps, default=-1) + 1 - len(gaps)
        changes["snapshot_log"] = metadata.snapshot_log[before_last_gap:]
    return metadata.model_copy(update=changes)
