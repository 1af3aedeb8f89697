"""The `filesystem` table connector for files on local disk, HDFS and S3.

It supports several formats. Partitioned tables have one directory per value of the partition
columns (see `partitions`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from flowyarn.common.time import Duration
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.common.units import parse_memory_size
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.files import partition_commit
from flowyarn.connectors.files.compactors import FileCompactor, FileCompactStrategy
from flowyarn.connectors.files.overwriting import OverwritingSink
from flowyarn.connectors.files.partition_commit import CommitPolicy, SuccessFiles
from flowyarn.connectors.files.partitions import (
    DEFAULT_NAME,
    KEY_TYPES,
    METADATA,
    PartitionBuckets,
    PartitionedFormat,
    without,
)
from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import (
    BucketAssigner,
    DefaultRollingPolicy,
    OnCheckpointRollingPolicy,
)
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.io import filesystems as fs
from flowyarn.io.file_source import FileSource, StreamFormat
from flowyarn.records.data_types import RowField
from flowyarn.table.connectors.base import Connector, milliseconds
from flowyarn.table.formats import base as formats
from flowyarn.table.formats.base import FileFormat
from flowyarn.table.table_descriptor import TableDescriptor

#: This option sends all rows of a partition to one subtask, which results in fewer files.
_SHUFFLE: Final = "sink.shuffle-by-partition.enable"


class FileSystem(Connector):
    """The `filesystem` table connector."""

    name = "filesystem"
    side_effect_free = True
    options = (
        "path",
        "format",
        "partition.default-name",
        "source.monitor-interval",
        "sink.rolling-policy.file-size",
        "sink.rolling-policy.rollover-interval",
        "sink.rolling-policy.inactivity-interval",
        "sink.rolling-policy.check-interval",
        _SHUFFLE,
        "auto-compaction",
        "compaction.file-size",
        *partition_commit.OPTIONS,
    )
    required = ("path", "format")

    def check(self, table: TableDescriptor) -> None:
        """Validate the options and the partition columns."""
        super().check(table)
        types = {column.name: column.data_type for column in table.schema.physical_fields}
        for key in table.partition_keys:
            if key not in types or types[key].name not in KEY_TYPES:
                raise SqlError(
                    f"cannot partition files by column {key!r}",
                    detail=f"the column is {types.get(key, 'computed')}",
                    hint=f"supported partition column types: {', '.join(KEY_TYPES)}",
                )
        if len(types) == len(set(table.partition_keys)):
            raise SqlError(
                "a partitioned table needs at least one physical column that is not a partition key"
            )
        self.commit_policies(table)

    def check_metadata(self, table: TableDescriptor) -> None:
        """Validate the keys and types of the metadata columns."""
        for column in table.schema.metadata:
            if column.metadata not in METADATA:
                raise SqlError(
                    f"the filesystem connector does not support metadata {column.metadata!r}",
                    detail=f"available keys: {', '.join(METADATA)}",
                )
            kind = METADATA[column.metadata][0]
            if str(column.data_type).removesuffix(" NOT NULL") != kind:
                raise SqlError(f"metadata {column.metadata!r} must have type {kind}")

    def format_options(self, table: TableDescriptor) -> Sequence[str]:
        return formats.options_of(table, "format", FileFormat)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        path, format_descriptor = table.options["path"], table.format_of()
        file_format = formats.file_format(format_descriptor).reader(
            format_descriptor.options, _stored(table)
        )
        metadata = {column.name: str(column.metadata) for column in table.schema.metadata}
        if table.partition_keys or metadata:
            row_type = formats.row_type(table.schema.read_fields)
            keys, default_name = table.partition_keys, _default_name(table)
            file_format = PartitionedFormat(file_format, row_type, keys, default_name, metadata)
        if isinstance(file_format, StreamFormat):
            builder = FileSource.for_record_stream_format(file_format, path)
        else:
            builder = FileSource.for_bulk_file_format(file_format, path)
        if "source.monitor-interval" in table.options:
            interval_ms = milliseconds(table, "source.monitor-interval")
            builder.monitor_continuously(Duration.of_millis(interval_ms))
        return env.from_source(builder.build(), watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        return self._write(rows, table, overwrites=False)

    def overwrite(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        partition: Sequence[Any] | None,
    ) -> DataStreamSink:
        """Write files that replace the existing files in the target directories."""
        return self._write(rows, table, partition, overwrites=True)

    def _write(
        self,
        rows: DataStream,
        table: TableDescriptor,
        partition: Sequence[Any] | None = None,
        *,
        overwrites: bool,
    ) -> DataStreamSink:
        row_type, keys = rows.get_type(), table.partition_keys
        assert isinstance(row_type, RowTypeInfo)
        if any(not column.virtual for column in table.schema.metadata):
            raise SqlError(
                "file metadata columns can only be read", hint="declare the column VIRTUAL"
            )
        buckets = BucketAssigner.base_path_bucket_assigner()
        if formats.is_true(table.options, _SHUFFLE):
            if not keys:
                raise SqlError(f"{_SHUFFLE} requires a table with a PARTITIONED BY clause")
            rows = rows.key_by(*map(row_type.get_field_names().index, keys))._plain()
        if keys:
            buckets = PartitionBuckets(row_type, keys, _default_name(table))
        format_descriptor, stored = table.format_of(), without(row_type, keys)
        file_format = formats.file_format(format_descriptor)
        writers = file_format.writers(format_descriptor.options, _stored(table), stored)
        sink = FileSink.for_bulk_format(table.options["path"], writers)
        sink.with_bucket_assigner(buckets)
        sink.with_rolling_policy(_Rolling(table))
        sink.with_bucket_check_interval(
            milliseconds(table, "sink.rolling-policy.check-interval", "1 min")
        )
        if formats.is_true(table.options, "auto-compaction"):
            size = _bytes(table, "compaction.file-size", str(_file_size(table)))
            strategy = FileCompactStrategy.builder().set_size_threshold(size)
            strategy.enable_compaction_on_checkpoint(1)
            sink.enable_compact(strategy.build(), FileCompactor.concat_file_compactor())
        files = sink.build()
        if overwrites:
            directory = None if keys else files.base_path
            if isinstance(buckets, PartitionBuckets) and partition is not None:
                directory = fs.join(files.base_path, buckets.directory_of(partition))
            files = OverwritingSink(files, directory)
        policies = self.commit_policies(table)
        if policies:
            assert isinstance(buckets, PartitionBuckets), (
                "commit policies require a partitioned table"
            )
            return partition_commit.sink_to(rows, files, buckets, table, policies)
        return rows.sink_to(files)

    def commit_policies(self, table: TableDescriptor) -> Sequence[CommitPolicy]:
        """Return the policies that commit completed partitions.

        Raises:
            SqlError: If a partition commit option is invalid.
        """
        if not partition_commit.policy_kinds(table):
            return ()
        return [SuccessFiles.of(table, fs.absolute(table.options["path"]))]

    def date_time_separator(self, table: TableDescriptor) -> str | None:
        """Return the format's separator between the date and the time."""
        format_descriptor = table.format_of()
        return formats.file_format(format_descriptor).date_time_separator(format_descriptor.options)


class _Rolling(DefaultRollingPolicy, OnCheckpointRollingPolicy):
    """Rolls on checkpoints, and also by size and age because checkpointing may be disabled."""

    def __init__(self, table: TableDescriptor) -> None:
        super().__init__(
            _file_size(table),
            milliseconds(table, "sink.rolling-policy.rollover-interval", "30 min"),
            milliseconds(table, "sink.rolling-policy.inactivity-interval", "30 min"),
        )


def _bytes(table: TableDescriptor, key: str, default: str) -> int:
    return parse_memory_size(table.options.get(key, default))


def _file_size(table: TableDescriptor) -> int:
    return _bytes(table, "sink.rolling-policy.file-size", "128 mb")


def _default_name(table: TableDescriptor) -> str:
    return table.options.get("partition.default-name", DEFAULT_NAME)


def _stored(table: TableDescriptor) -> list[RowField]:
    """Return the columns that are stored in the files."""
    return [
        column for column in table.schema.physical_fields if column.name not in table.partition_keys
    ]
