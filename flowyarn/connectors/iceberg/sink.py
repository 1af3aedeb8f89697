"""The exactly-once Iceberg sink, which commits at most one snapshot per checkpoint."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.units import parse_memory_size
from flowyarn.connectors.iceberg.catalog import TableLoader, import_pyiceberg, translate_errors
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.connectors.iceberg.fields import path_of, write_defaults
from flowyarn.connectors.iceberg.options import MAIN
from flowyarn.connectors.iceberg.sink_builder import SinkBuilder
from flowyarn.connectors.lake.compaction import min_input_files
from flowyarn.connectors.lake.fields import FIELD_ID
from flowyarn.connectors.lake.files import remove_abandoned
from flowyarn.connectors.lake.options import KEEP_EXISTING_ROWS
from flowyarn.connectors.lake.overwriting import OverwritingWriter, check_overwriting
from flowyarn.connectors.lake.types import missing_columns
from flowyarn.connectors.lake.upserts import UpsertWriter
from flowyarn.connectors.lake.writer import NEW_COLUMNS_TRIES, LakeWriter, Layout
from flowyarn.errors import (
    ConfigurationError,
    OutputError,
    OutputTargetError,
)
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, SinkWriter, SinkWriterContext
from flowyarn.io.resnapshot import ReplaceableSink, Resnapshot, TargetTable
from flowyarn.records.data_types import RowType
from flowyarn.system.extras import install_hint

if TYPE_CHECKING:
    import pyarrow as pa
    from pyiceberg.table import Table

logger = logging.getLogger(__name__)

#: The latest Iceberg format version that pyiceberg can write.
_FORMAT_MAX: Final = 2
#: Table properties that the sink's writers honor. `_FILE_BYTES` sets the target size of data files,
#: and `_CODEC` sets their Parquet compression codec.
_FILE_BYTES: Final = "write.target-file-size-bytes"
_CODEC: Final = "write.parquet.compression-codec"
_CODECS: Final = ("zstd", "snappy", "gzip", "lz4", "brotli", "uncompressed")


class IcebergSink(ReplaceableSink):
    """A sink that writes `Row` records to an Iceberg table.

    Add the sink with `IcebergSink.for_row_data(stream).table_loader(loader).append()`. New rows
    become visible when a checkpoint completes or the input ends.

    Args:
        loader: The loader of the target table.
        properties: Properties that override the table's own.
        keys: The upsert key columns, or empty to append. A row replaces the previous row with the
            same key, and a retraction (see `RowKind`) deletes it. The stream must be keyed by these
            columns.
        merged_type: A row type for schema evolution. At job start, any of its columns that the
            table lacks are added to the table.
        overwrites: `None` to append rows. Pass a mapping, which may be empty, to overwrite every
            partition that receives rows. This requires batch mode. The mapping can specify a static
            partition, as values by column name. A fully specified partition is overwritten even if
            it receives no rows.
        branch: The branch to write to. A new branch starts from the current state of `main`.
    """

    two_phase = True
    supports_auto_commit = False
    prefers_columns = True
    supports_object_reuse = True
    coordinator_libraries = (("pyiceberg", 160),)

    def __init__(
        self,
        loader: TableLoader,
        properties: Mapping[str, str] | None = None,
        keys: Sequence[str] = (),
        merged_type: RowType | None = None,
        overwrites: Mapping[str, Any] | None = None,
        branch: str = MAIN,
    ) -> None:
        self.loader = loader.resolved()
        self.properties = dict(properties or {})
        self.keys = tuple(keys)
        self.merged_type = merged_type
        self.overwrites = overwrites
        self.branch = branch

    @staticmethod
    def for_row_data(stream: Any) -> SinkBuilder:
        """Create a builder for a sink that writes a stream to an Iceberg table.

        Args:
            stream: A stream of `Row` records whose field names match the table's columns.

        Returns:
            A builder. Call its `table_loader` and `append` methods to add the sink.
        """
        return SinkBuilder(stream, IcebergSink)

    def check_job(self, configuration: Mapping[str, str]) -> None:
        IcebergLayout(self.loader, self.properties).check_keys(self.keys)
        if self.overwrites is not None:
            check_overwriting(str(self.loader), self.keys, configuration)

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        if self.merged_type is not None:
            _add_columns(self.loader, self.merged_type)
        layout = IcebergLayout(self.loader, self.properties)
        if self.overwrites is not None:
            return OverwritingWriter(layout, context, self.overwrites)
        return (
            UpsertWriter(layout, context, self.keys) if self.keys else LakeWriter(layout, context)
        )

    def create_committer(self) -> Committer:
        return IcebergCommitter(self.loader, self.branch, self.properties)

    def target_table(self) -> TargetTable:
        location = f"{self.loader.load().metadata.table_uuid} {self.branch}"
        keeps_rows = self.properties.get(KEEP_EXISTING_ROWS.key, "").lower() == "true"
        return TargetTable(str(self.loader), location, bool(self.keys), keeps_rows)

    def check_empty(self, sink_id: str) -> None:
        import_pyiceberg()
        from flowyarn.connectors.iceberg.resnapshot import check_empty

        check_empty(self.loader, self.branch, sink_id)

    def replace_contents(self, resnapshot: Resnapshot, committables: Sequence[Any]) -> bool:
        import_pyiceberg()
        from flowyarn.connectors.iceberg.resnapshot import replace_contents

        return replace_contents(self.loader, self.branch, resnapshot, committables)

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        import_pyiceberg()
        from flowyarn.connectors.iceberg.append import committed_id, may_have_evicted_sinks
        from flowyarn.connectors.iceberg.expiry import best_effort
        from flowyarn.connectors.iceberg.files import data_directory
        from flowyarn.connectors.iceberg.orphans import remove_orphan_metadata

        table = self.loader.load()
        last_id = committed_id(table.metadata, sink_id)
        if not last_id and may_have_evicted_sinks(table.metadata):
            # The sink's last committed checkpoint ID may have been evicted from the table's
            # properties. Without that ID, committed files cannot be distinguished from abandoned
            # files, so delete nothing.
            return
        paths = {file.path for file in checkpointed}
        with fs.s3_settings(self.loader.catalog._s3):
            count = remove_abandoned(data_directory(table), sink_id, last_id, paths, is_later)
            with best_effort("remove orphan metadata", table):
                count += remove_orphan_metadata(table, sink_id, self.branch) if last_id else 0
        logger.info("Removed abandoned files count=%d table=%s", count, table.name())


def _add_columns(loader: TableLoader, row_type: RowType) -> None:
    """Add the columns of `row_type` that the table does not have yet.

    Raises:
        OutputError: If the catalog rejects the change, or every attempt conflicts with another
            writer.
    """
    table = loader.load()
    from pyiceberg.exceptions import CommitFailedException

    with translate_errors(f"adding columns to {loader}", OutputError):
        for tries_left in reversed(range(NEW_COLUMNS_TRIES)):
            new = missing_columns(row_type, [field.name for field in table.schema().fields])
            try:
                if new:
                    table.update_schema().union_by_name(new).commit()
                return
            except CommitFailedException:
                if not tries_left:
                    raise
                table.refresh()


class IcebergLayout(Layout):
    """Describes how the sink writes the data files of an Iceberg table.

    This covers their directory, schema, partitioning and compression. Each file stores all columns,
    with their Iceberg field IDs.
    """

    adds_columns = "'merge-schema' = 'true', or merge_schema(...) on the sink builder,"

    def __init__(
        self, loader: TableLoader, properties: Mapping[str, str], table: Table | None = None
    ) -> None:
        table = loader.load() if table is None else table
        from pyiceberg.io.pyarrow import (
            compute_statistics_plan,
            parquet_path_to_id_mapping,
            schema_to_pyarrow,
        )

        from flowyarn.connectors.iceberg.files import data_directory

        effective_properties = {**table.properties, **properties}
        _check_writable(table, loader, effective_properties)
        self.properties = effective_properties
        self.name = str(loader)
        self.directory = data_directory(table)
        self.s3 = loader.catalog._s3
        self.schema = self.stored = schema_to_pyarrow(table.schema())
        self.defaults = write_defaults(table.schema())
        self.layout_id = table.spec().spec_id
        codec = effective_properties.get(_CODEC, _CODECS[0]).lower()
        self.codec = "none" if codec == "uncompressed" else codec
        try:
            self.target_bytes = parse_memory_size(
                effective_properties.get(_FILE_BYTES, str(self.target_bytes))
            )
        except ValueError as error:
            raise ConfigurationError(f"invalid {_FILE_BYTES} for {loader}: {error}") from error
        self._version = table.format_version
        self._plan = compute_statistics_plan(table.schema(), effective_properties)
        self._ids = parquet_path_to_id_mapping(table.schema())
        self._transforms = _transforms(table, self.name)
        self.partition_keys = [path[0] for path, _ in self._transforms if path]

    def check_keys(self, keys: Sequence[str]) -> None:
        """Check that the table supports upserts on the key columns.

        Raises:
            ConfigurationError: If a key column is missing or the table's format version is too old.
        """
        names = self.schema.names
        missing = [key for key in keys if key not in names]
        if missing:
            raise ConfigurationError(
                f"{self.name} has no column {missing[0]!r}",
                detail=f"available columns: {', '.join(names)}",
            )
        if keys and self._version < _FORMAT_MAX:
            raise ConfigurationError(
                f"{self.name} uses format version {self._version}, which does not support upserts",
                hint="'format-version' = '2'",
            )

    def column_id(self, name: str) -> int:
        return int(self.schema.field(name).metadata[FIELD_ID])

    def partition_columns(self, rows: pa.RecordBatch) -> Sequence[pa.Array]:
        return [_as_numbers(apply(_source_values(rows, path))) for path, apply in self._transforms]

    def statistics(self, metadata: Any) -> dict[str, Any]:
        from pyiceberg.io.pyarrow import data_file_statistics_from_parquet_metadata

        statistics = data_file_statistics_from_parquet_metadata(metadata, self._plan, self._ids)
        return dict(statistics.to_serialized_dict())


def _check_writable(table: Table, loader: TableLoader, properties: Mapping[str, str]) -> None:
    """Check that this sink can write to the table.

    Raises:
        OutputTargetError: If the catalog type, format, codec or partitioning is not supported, or a
            property names a Python class.
        ConfigurationError: If a snapshot expiry or compaction property is invalid.
    """
    from flowyarn.connectors.iceberg.expiry import Retention
    from flowyarn.connectors.iceberg.untrusted_metadata import GuardedTable, check_writable

    check_writable(properties)
    if isinstance(table, GuardedTable):
        table.check_writable()
    Retention.of(table.properties, str(loader))
    min_input_files(table.properties, str(loader))
    reason = None
    if table.format_version > _FORMAT_MAX:
        reason = f"uses format version {table.format_version}, which pyiceberg cannot write"
        hint = "create it with 'format-version' = '2'"
    elif properties.get("write.format.default", "parquet").lower() != "parquet":
        reason = f"requires the unsupported file format {properties['write.format.default']}"
        hint = "'write.format.default' = 'parquet'"
    elif properties.get(_CODEC, _CODECS[0]).lower() not in _CODECS:
        reason = f"requires the unsupported compression codec {properties[_CODEC]!r}"
        hint = f"supported codecs: {', '.join(_CODECS)}"
    elif any(map(_is_floating, table.spec().partition_type(table.schema()).fields)):
        # pyiceberg would corrupt floating-point partition values. For example, it reads 0.1 from an
        # Iceberg manifest as 0.10000000149 and would write that value back.
        reason = (
            "is partitioned by a floating-point column, whose values pyiceberg does not "
            "preserve exactly"
        )
        hint = "partition it by a DECIMAL column"
    if reason is not None:
        raise OutputTargetError(f"{loader} {reason}", hint=hint)


def _is_floating(field: Any) -> bool:
    return str(field.field_type) in ("float", "double")


def _transforms(table: Table, name: str) -> list[tuple[list[str], Callable[[pa.Array], pa.Array]]]:
    """Return the path of the source field and the transform function of each partition field.

    The path is empty for a `void` transform, whose source field may have been dropped.

    Raises:
        ConfigurationError: If a transform requires pyiceberg-core and it is not installed.
    """
    from pyiceberg.exceptions import NotInstalledError

    schema = table.schema()
    transforms: list[tuple[list[str], Callable[[pa.Array], pa.Array]]] = []
    for field in table.spec().fields:
        if str(field.transform) == "void":
            transforms.append(([], lambda nulls: nulls))
            continue
        column = schema.find_field(field.source_id)
        try:
            apply = field.transform.pyarrow_transform(column.field_type)
        except (ImportError, NotInstalledError) as error:
            raise ConfigurationError(
                f"{name} is partitioned by {field.transform} of {column.name}",
                detail="this transform requires the pyiceberg-core package",
                hint=install_hint("iceberg"),
            ) from error
        transforms.append((path_of(schema.fields, field.source_id), apply))
    return transforms


def _source_values(rows: pa.RecordBatch, path: Sequence[str]) -> pa.Array:
    """Return the values of a column or of a field in a struct, or nulls if `path` is empty."""
    import pyarrow as pa

    if not path:
        return pa.nulls(len(rows), pa.int32())
    values = rows.column(path[0])
    for name in path[1:]:
        values = values.flatten()[values.type.get_field_index(name)]
    return values.storage if isinstance(values, pa.ExtensionArray) else values


def _as_numbers(column: pa.Array) -> pa.Array:
    """Convert temporal partition values to days or microseconds, as stored in manifests."""
    import pyarrow as pa

    if pa.types.is_date32(column.type):
        return column.cast(pa.int32())
    if pa.types.is_timestamp(column.type) or pa.types.is_time64(column.type):
        return column.cast(pa.int64())
    return column
