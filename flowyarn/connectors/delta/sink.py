"""An exactly-once sink for Delta tables that commits one table version per checkpoint.

Each version records the sink ID and checkpoint ID as a Delta *application transaction*. The
committer uses this record to make commits idempotent. A commit can be repeated after a failure, or
by a JobManager that is no longer the job's leader.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.committer import RETENTION, DeltaCommitter
from flowyarn.connectors.delta.resnapshot import check_empty, replace_contents
from flowyarn.connectors.lake.compaction import min_input_files
from flowyarn.connectors.lake.files import remove_abandoned
from flowyarn.connectors.lake.overwriting import OverwritingWriter, check_overwriting
from flowyarn.connectors.lake.types import arrow_schema, missing_columns
from flowyarn.connectors.lake.upserts import UpsertWriter
from flowyarn.connectors.lake.writer import NEW_COLUMNS_TRIES, LakeWriter, Layout
from flowyarn.errors import ConfigurationError, OutputError, OutputTargetError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, SinkWriter, SinkWriterContext
from flowyarn.io.resnapshot import ReplaceableSink, Resnapshot, TargetTable
from flowyarn.records.data_types import RowField, RowType
from flowyarn.records.sql_types import nested_types

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: Column metadata keys that mark generated columns, invariants and identity columns. This sink
#: cannot write to Delta tables that use these features.
_COMPUTED: Final = ("delta.generationExpression", "delta.invariants", "delta.identity.start")
#: SQL types that this sink rejects for partition columns. The Delta log stores partition values as
#: strings.
_UNSUPPORTED_PARTITION_TYPES: Final = (
    "ARRAY",
    "BINARY",
    "MAP",
    "MULTISET",
    "ROW",
    "TIME",
    "VARBINARY",
)
#: The maximum length of a string in a file's min/max statistics in the Delta log. A column whose
#: minimum or maximum is longer gets no such statistics, since queries rarely compare long strings.
_BOUND_LENGTH_MAX: Final = 64


class DeltaSink(ReplaceableSink):
    """A sink that writes `Row` records to a Delta table, creating the table if necessary.

    Create the sink with `DeltaSink.for_row_data(path, None, row_type).build()`. New rows become
    visible when a checkpoint completes or the input ends.

    Args:
        path: The table's local directory or URL.
        row_type: The row type of the records.
        partition_keys: The partition columns.
        properties: The table properties to set if the sink creates the table.
        keys: The key columns for upserts. A row replaces the existing row with the same key, and a
            retraction (see `RowKind`) deletes that row. The stream must be keyed by these columns.
        merges_schema: Whether to add missing columns to the table when the job starts.
        overwrites: None to append rows, or a mapping to overwrite every partition that receives
            rows. Overwriting requires batch mode. The mapping may be empty. A non-empty mapping
            contains the column values of one partition, which is overwritten even if it receives no
            rows.
    """

    two_phase = True
    supports_auto_commit = False
    prefers_columns = True
    supports_object_reuse = True
    coordinator_libraries = (("deltalake", 300),)
    #: Whether a new CDC snapshot may be upserted into a table that already has rows.
    keeps_existing_rows = False

    def __init__(
        self,
        path: str,
        row_type: RowType,
        partition_keys: Sequence[str] = (),
        properties: Mapping[str, str] | None = None,
        keys: Sequence[str] = (),
        merges_schema: bool = False,
        overwrites: Mapping[str, Any] | None = None,
    ) -> None:
        self.path = fs.absolute(path).rstrip("/")
        self.row_type = row_type
        self.partition_keys = tuple(partition_keys)
        self.properties = dict(properties or {})
        self.keys = tuple(keys)
        self.merges_schema = merges_schema
        self.overwrites = overwrites

    @staticmethod
    def for_row_data(
        base_path: str, hadoop_configuration: Any, row_type: RowType
    ) -> DeltaSink.RowDataDeltaSinkBuilder:
        """Return a builder for a sink that writes `Row` records to a Delta table.

        Args:
            base_path: The table's local directory or URL.
            hadoop_configuration: Ignored. The Hadoop configuration is read from `HADOOP_CONF_DIR`.
            row_type: The row type of the records.

        Example:
            >>> import tempfile
            >>> from flowyarn.datastream.connectors.delta import DeltaSink
            >>> from flowyarn.table import DataTypes
            >>> row_type = DataTypes.ROW([
            ...     DataTypes.FIELD("id", DataTypes.BIGINT()),
            ...     DataTypes.FIELD("country", DataTypes.STRING()),
            ... ])
            >>> with tempfile.TemporaryDirectory() as path:
            ...     builder = DeltaSink.for_row_data(path, None, row_type)
            ...     sink = builder.with_partition_columns("country").build()
            >>> sink.partition_keys
            ('country',)
        """
        return DeltaSink.RowDataDeltaSinkBuilder(base_path, row_type)

    class RowDataDeltaSinkBuilder:
        """Builder for a `DeltaSink`."""

        def __init__(self, path: str, row_type: RowType) -> None:
            self._path = path
            self._row_type = row_type
            self._partition_keys: tuple[str, ...] = ()
            self._merges_schema = False

        def with_partition_columns(self, *partition_columns: str) -> Any:
            """Partition the table by the given columns."""
            self._partition_keys = partition_columns
            return self

        def with_merge_schema(self, merge_schema: bool) -> Any:
            """Set whether to add missing columns to the table when the job starts."""
            self._merges_schema = merge_schema
            return self

        def build(self) -> DeltaSink:
            """Return the configured sink."""
            return DeltaSink(
                self._path, self._row_type, self._partition_keys, merges_schema=self._merges_schema
            )

    def check_job(self, configuration: Mapping[str, str]) -> None:
        log.check_installed()
        if self.overwrites is not None:
            check_overwriting(f"the Delta table {self.path}", self.keys, configuration)
        types = {column.name: column.data_type for column in self.row_type.fields}
        for key in self.partition_keys:
            if key not in types or types[key].name in _UNSUPPORTED_PARTITION_TYPES:
                raise ConfigurationError(
                    f"cannot partition a Delta table by {key!r}",
                    detail=f"that is {types.get(key, 'none of its columns')}",
                )
        unknown = [key for key in self.keys if key not in types]
        if unknown:
            raise ConfigurationError(
                f"the key {unknown[0]!r} is not a column",
                detail=f"available columns: {', '.join(types)}",
            )
        check_types(self.row_type.fields)
        if len(types) == len(set(self.partition_keys)):
            raise ConfigurationError("a Delta table requires at least one non-partition column")

    def table(self) -> DeltaTable:
        """Return the `deltalake` table, creating it if it does not exist.

        Raises:
            ConfigurationError: If `deltalake` is not installed.
            InputError: If the table cannot be opened or created.
        """
        schema = arrow_schema(self.row_type.fields)
        return log.open_or_create(self.path, schema, self.partition_keys, self.properties)

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        if self.merges_schema:
            self._add_columns()
        layout = _DeltaLayout(self)
        if self.overwrites is not None:
            return OverwritingWriter(layout, context, self.overwrites)
        return (
            UpsertWriter(layout, context, self.keys) if self.keys else LakeWriter(layout, context)
        )

    def _add_columns(self) -> None:
        """Add the missing columns to the table.

        Raises:
            OutputError: If every attempt conflicts with another writer.
        """
        from deltalake import Schema
        from deltalake.exceptions import CommitFailedError

        with log.translated("adding columns to", self.path, OutputError):
            for tries_left in reversed(range(NEW_COLUMNS_TRIES)):
                table = self.table()
                new = missing_columns(self.row_type, log.arrow_schema(table).names)
                try:
                    if new:
                        table.alter.add_columns(
                            Schema.from_arrow(new).fields,
                            post_commithook_properties=log.commit_hooks(table),
                        )
                    return
                except CommitFailedError:
                    if not tries_left:
                        raise

    def create_committer(self) -> Committer:
        return DeltaCommitter(self.path, self.table())

    def target_table(self) -> TargetTable:
        name = f"the Delta table {self.path}"
        return TargetTable(name, self.path, bool(self.keys), self.keeps_existing_rows)

    def check_empty(self, sink_id: str) -> None:
        check_empty(self.table(), self.path, sink_id)

    def replace_contents(self, resnapshot: Resnapshot, committables: Sequence[Any]) -> bool:
        return replace_contents(self.table(), self.path, resnapshot, committables)

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        table = self.table()
        paths = {file.path for file in checkpointed}
        with log.translated("reading", self.path, OutputError):
            committed_id = table.transaction_version(sink_id)
            if committed_id is None:
                if RETENTION in table.metadata().configuration:
                    return  # the record of the sink's commits may have expired, so keep all files
                # A log that was rebuilt from the data files lists them without the sink's commits.
                paths |= log.files_of_sink(table, self.path, sink_id)
        count = remove_abandoned(self.path, sink_id, committed_id or 0, paths, is_later)
        logger.info("Removed abandoned files count=%d table=%s", count, self.path)


class _DeltaLayout(Layout):
    """The layout of the files that the sink writes for a Delta table.

    Data files omit the partition columns, whose values are stored in the Delta log as strings.
    Upserts are instead staged in temporary files that only the committer reads. Those files contain
    all columns and are not partitioned.
    """

    adds_columns = "'mergeSchema' = 'true', or with_merge_schema(True) of the sink's builder,"
    codec = "snappy"  # supported by all Delta readers

    def __init__(self, sink: DeltaSink) -> None:
        import pyarrow as pa

        table = sink.table()
        _check_writable(table, sink.path)
        min_input_files(table.metadata().configuration, f"the Delta table {sink.path}")
        if sink.keys or sink.overwrites is not None:
            log.check_not_append_only(table, sink.path)
        self.name = f"the Delta table {sink.path}"
        self.directory = sink.path
        # Make the key columns non-nullable. MERGE never matches a NULL key, so each upsert with
        # such a key would insert a new row.
        self.schema = pa.schema(
            [
                field.with_nullable(field.nullable and field.name not in sink.keys)
                for field in log.arrow_schema(table)
            ]
        )
        self.partition_keys = table.metadata().partition_columns
        if sink.partition_keys and list(sink.partition_keys) != self.partition_keys:
            raise ConfigurationError(
                f"{self.name} is partitioned by {', '.join(self.partition_keys) or 'no column'}, "
                f"not by {', '.join(sink.partition_keys)}"
            )
        if sink.keys:
            self.partition_keys = []
        self.stored = pa.schema(
            [field for field in self.schema if field.name not in self.partition_keys]
        )

    def partition_columns(self, rows: pa.RecordBatch) -> Sequence[pa.Array]:
        return [log.to_partition_strings(rows.column(key)) for key in self.partition_keys]

    def statistics(self, metadata: Any) -> dict[str, Any]:
        return file_statistics(metadata, self.stored)


def check_types(fields: Sequence[RowField]) -> None:
    """Check that Delta can store each column.

    Raises:
        ConfigurationError: If a column contains a TIME, or two field names differ only in case.
        ProgramError: If no lake table supports a column's type.
    """
    for row_type in nested_types(RowType(list(fields))):
        if isinstance(row_type, RowType):
            _check_names(row_type.names)
    for column in fields:
        if any(part.name == "TIME" for part in nested_types(column.data_type)):
            raise ConfigurationError(
                f"column {column.name!r} has type {column.data_type}, which Delta tables do not "
                "support",
                hint="CAST the time to STRING",
            )
    arrow_schema(fields)


def _check_names(names: Sequence[str]) -> None:
    first_spellings: dict[str, str] = {}
    for name in names:
        if (other := first_spellings.setdefault(name.lower(), name)) != name:
            raise ConfigurationError(
                f"a Delta table cannot have both of the fields {other!r} and {name!r}",
                hint="names in Delta are case-insensitive, so rename one of them",
            )


def _check_writable(table: DeltaTable, path: str) -> None:
    """Check that the table uses no writer features that this sink does not support.

    Raises:
        OutputTargetError: If the table has constraints, generated or identity columns, or column
            mapping.
    """
    configuration = table.metadata().configuration
    fields = json.loads(table.schema().to_json())["fields"]
    rules = [key for key in configuration if key.startswith("delta.constraints.")]
    rules += [key for field in fields for key in _COMPUTED if key in field["metadata"]]
    if configuration.get(log.COLUMN_MAPPING, "none") != "none":
        rules.append(log.COLUMN_MAPPING)
    if rules:
        raise OutputTargetError(
            f"the Delta table {path} has {rules[0]}, which flowyarn does not support for writing",
            hint="write to a table without this feature, and copy the rows with Spark",
        )


def file_statistics(metadata: Any, schema: pa.Schema) -> dict[str, Any]:
    """Return a file's statistics for data skipping: row count, null counts and min/max.

    Only integer, date, timestamp and short string columns get min/max values. Floating-point
    columns get none because Delta treats NaN as the greatest value, while Parquet's statistics
    exclude NaN.
    """
    import pyarrow as pa

    bounds: tuple[dict[str, Any], dict[str, Any]] = {}, {}
    nulls: dict[str, int] = {}
    plain = {entry.name for entry in schema if not pa.types.is_nested(entry.type)}
    unbounded: set[str] = set()
    for group in range(metadata.num_row_groups):
        row_group = metadata.row_group(group)
        for index in range(row_group.num_columns):
            column = row_group.column(index)
            name, statistics = column.path_in_schema, column.statistics
            if name not in plain or statistics is None:
                continue
            nulls[name] = nulls.get(name, 0) + (statistics.null_count or 0)
            if statistics.null_count == row_group.num_rows:
                continue
            if not _has_usable_bounds(statistics):
                unbounded.add(name)
                continue
            for entry, value, choose in zip(
                bounds, (statistics.min, statistics.max), (min, max), strict=True
            ):
                entry[name] = choose(entry.get(name, value), value)
    names = [name for name in bounds[0] if name not in unbounded]
    return {
        "numRecords": metadata.num_rows,
        "minValues": {name: _bound(bounds[0][name]) for name in names},
        "maxValues": {name: _bound(bounds[1][name], is_upper=True) for name in names},
        "nullCount": nulls,
    }


def _has_usable_bounds(statistics: Any) -> bool:
    """Return whether a column's min and max values can be written to the log."""
    if not statistics.has_min_max:
        return False
    if isinstance(statistics.min, str):
        return max(len(statistics.min), len(statistics.max)) <= _BOUND_LENGTH_MAX
    return isinstance(statistics.min, int | date) and not isinstance(statistics.min, bool)


def _bound(value: Any, is_upper: bool = False) -> Any:
    """Convert a column's minimum or maximum to a JSON value for the Delta log.

    Timestamps have millisecond precision. A maximum timestamp (`is_upper`) is rounded up. A maximum
    in the last millisecond of the year 9999 cannot be rounded up and retains its microseconds.
    """
    if not isinstance(value, datetime):
        return value.isoformat() if isinstance(value, date) else value
    is_last = value.replace(tzinfo=None) > datetime.max - timedelta(milliseconds=1)
    if is_upper and not is_last:
        value += timedelta(milliseconds=1)
    text = value.isoformat(timespec="microseconds" if is_upper and is_last else "milliseconds")
    return text.replace("+00:00", "Z")
