"""Writes to Delta tables: a version of the table for each checkpoint, exactly once.

A version names the sink and the checkpoint that it has (an *application transaction* of Delta's).
What is committed a second time, after a failure or by a JobManager that has lost its job, is found
there and left out.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.committer import RETENTION, DeltaCommitter
from flowyarn.connectors.lake.files import remove_abandoned
from flowyarn.connectors.lake.overwriting import OverwritingWriter, check_overwriting
from flowyarn.connectors.lake.types import arrow_schema, missing_columns
from flowyarn.connectors.lake.upserts import UpsertWriter
from flowyarn.connectors.lake.writer import NEW_COLUMNS_TRIES, LakeWriter, Layout
from flowyarn.errors import ConfigurationError, OutputError, OutputTargetError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, Sink, SinkWriter, SinkWriterContext
from flowyarn.records.data_types import RowType

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: What a table can demand of its writers that this one does not do -> how that shows in the
#: metadata of a column.
_COMPUTED: Final = ("delta.generationExpression", "delta.invariants", "delta.identity.start")
#: The types of which the log cannot have a value as a text.
_NO_KEYS: Final = ("ARRAY", "BINARY", "MAP", "MULTISET", "ROW", "TIME", "VARBINARY")
#: Texts longer than this have no bounds in the log: nobody looks for them by comparing.
_BOUND_LENGTH_MAX: Final = 64


class DeltaSink(Sink):
    """Writes Rows to a Delta table, which is made if there is none.

    `DeltaSink.for_row_data(path, None, DataTypes.ROW([...])).build()`. New rows are seen when a
    checkpoint is complete, or when the input has ended.

    Args:
        path: a local directory or a URL.
        row_type: the columns.
        partition_keys: the columns by which the table is divided.
        properties: of a table that is made.
        keys: columns of which the table has each combination of values once: a row takes the place
            of an older one, and one that is taken back (see `RowKind`) removes it. The stream has
            to be keyed by them.
        merges_schema: the table gets the columns that it lacks, when the job starts.
        overwrites: the rows take the place of those of their partitions, in batch mode. It has the
            values of a partition that is replaced even without rows, or none. None: rows are added.
    """

    two_phase = True
    commits_at_once = False
    takes_columns = True
    only_reads = True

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
        """Write to the table at that path.

        Args:
            base_path: a local directory or a URL.
            hadoop_configuration: not needed: HADOOP_CONF_DIR says it all.
            row_type: the columns.
        """
        return DeltaSink.RowDataDeltaSinkBuilder(base_path, row_type)

    class RowDataDeltaSinkBuilder:
        """Configures a sink."""

        def __init__(self, path: str, row_type: RowType) -> None:
            self._path = path
            self._row_type = row_type
            self._partition_keys: tuple[str, ...] = ()
            self._merges_schema = False

        def with_partition_columns(self, *partition_columns: str) -> Any:
            """Divide the table by the values of these columns."""
            self._partition_keys = partition_columns
            return self

        def with_merge_schema(self, merge_schema: bool) -> Any:
            """Give the table the columns that it lacks, when the job starts."""
            self._merges_schema = merge_schema
            return self

        def build(self) -> DeltaSink:
            """The sink."""
            return DeltaSink(
                self._path, self._row_type, self._partition_keys, merges_schema=self._merges_schema
            )

    def check_job(self, configuration: Mapping[str, str]) -> None:
        log.check_installed()
        if self.overwrites is not None:
            check_overwriting(f"the Delta table {self.path}", self.keys, configuration)
        types = {one.name: one.data_type for one in self.row_type.fields}
        for key in self.partition_keys:
            if key not in types or types[key].name in _NO_KEYS:
                raise ConfigurationError(
                    f"a Delta table cannot be divided by {key!r}",
                    detail=f"that is {types.get(key, 'none of its columns')}",
                )
        unknown = [key for key in self.keys if key not in types]
        if unknown:
            raise ConfigurationError(
                f"the key {unknown[0]!r} is no column", detail=f"there are {', '.join(types)}"
            )
        times = [name for name, one in types.items() if one.name == "TIME"]
        if times:
            raise ConfigurationError(
                f"{times[0]!r} is a TIME, which Delta tables do not have", hint="CAST it to STRING"
            )
        if len(types) == len(set(self.partition_keys)):
            raise ConfigurationError("a Delta table needs a column by which it is not divided")
        arrow_schema(self.row_type.fields)

    def table(self) -> DeltaTable:
        """The table, made if there is none."""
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
        """Give the table the columns that it lacks.

        Raises:
            OutputError: others are faster again and again.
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

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        table = self.table()
        committed_id = table.transaction_version(sink_id)
        if committed_id is None and RETENTION in table.metadata().configuration:
            return  # it may have been forgotten: any file may be in the table
        paths = {one.path for one in known}
        count = remove_abandoned(self.path, sink_id, committed_id or 0, paths, is_later)
        logger.info("removed files that nobody commits count=%d table=%s", count, self.path)


class _DeltaLayout(Layout):
    """Files lack the columns by which the table is divided: the log has their values, as texts.

    Files of changes, which only the committer reads, have all columns and are not divided.
    """

    adds_columns = "'mergeSchema' = 'true', or with_merge_schema(True) of the sink's builder,"
    codec = "snappy"  # what all readers of Delta tables have

    def __init__(self, sink: DeltaSink) -> None:
        import pyarrow as pa

        table = sink.table()
        _check_writable(table, sink.path)
        self.name = f"the Delta table {sink.path}"
        self.directory = sink.path
        # MERGE finds no row by a key that is NULL, and would add one each time.
        self.schema = pa.schema(
            [
                one.with_nullable(one.nullable and one.name not in sink.keys)
                for one in log.arrow_schema(table)
            ]
        )
        self.partition_keys = table.metadata().partition_columns
        if sink.partition_keys and list(sink.partition_keys) != self.partition_keys:
            raise ConfigurationError(
                f"{self.name} is divided by {', '.join(self.partition_keys) or 'no column'}, "
                f"not by {', '.join(sink.partition_keys)}"
            )
        if sink.keys:
            self.partition_keys = []
        self.stored = pa.schema([one for one in self.schema if one.name not in self.partition_keys])

    def partition_columns(self, rows: pa.RecordBatch) -> Sequence[pa.Array]:
        return [log.as_texts(rows.column(key)) for key in self.partition_keys]

    def statistics(self, metadata: Any) -> dict[str, Any]:
        return file_statistics(metadata, self.stored)


def _check_writable(table: DeltaTable, path: str) -> None:
    """See whether a table only wants what files can give it.

    Raises:
        OutputTargetError: it has rules for rows, or names of its own for columns.
    """
    configuration = table.metadata().configuration
    fields = json.loads(table.schema().to_json())["fields"]
    rules = [key for key in configuration if key.startswith("delta.constraints.")]
    rules += [key for one in fields for key in _COMPUTED if key in one["metadata"]]
    if configuration.get("delta.columnMapping.mode", "none") != "none":
        rules.append("delta.columnMapping.mode")
    if rules:
        raise OutputTargetError(
            f"the Delta table {path} has {rules[0]}, which flowyarn does not follow when it writes",
            hint="write to a table without it, and let Spark copy the rows",
        )


def file_statistics(metadata: Any, schema: pa.Schema) -> dict[str, Any]:
    """What readers skip files by: how many rows there are, and the bounds of columns.

    There are none for floating-point numbers (NaN is the greatest for Delta, and not in Parquet's
    bounds), decimals, long texts, and what is nested.
    """
    import pyarrow as pa

    bounds: tuple[dict[str, Any], dict[str, Any]] = {}, {}
    nulls: dict[str, int] = {}
    plain = {one.name for one in schema if not pa.types.is_nested(one.type)}
    unbounded: set[str] = set()
    for group in range(metadata.num_row_groups):
        row_group = metadata.row_group(group)
        for index in range(row_group.num_columns):
            column = row_group.column(index)
            name, given = column.path_in_schema, column.statistics
            if name not in plain or given is None:
                continue
            nulls[name] = nulls.get(name, 0) + (given.null_count or 0)
            if given.null_count == row_group.num_rows:
                continue
            if not _is_told(given):
                unbounded.add(name)
                continue
            for one, value, choose in zip(bounds, (given.min, given.max), (min, max), strict=True):
                one[name] = choose(one.get(name, value), value)
    names = [name for name in bounds[0] if name not in unbounded]
    return {
        "numRecords": metadata.num_rows,
        "minValues": {name: _bound(bounds[0][name]) for name in names},
        "maxValues": {name: _bound(bounds[1][name], is_upper=True) for name in names},
        "nullCount": nulls,
    }


def _is_told(given: Any) -> bool:
    """Whether the bounds of a column are in the log."""
    if not given.has_min_max:
        return False
    if isinstance(given.min, str):
        return max(len(given.min), len(given.max)) <= _BOUND_LENGTH_MAX
    return isinstance(given.min, int | date) and not isinstance(given.min, bool)


def _bound(value: Any, is_upper: bool = False) -> Any:
    """A bound as JSON. Times have milliseconds there: an upper one is rounded up."""
    if not isinstance(value, datetime):
        return value.isoformat() if isinstance(value, date) else value
    if is_upper:
        value += timedelta(milliseconds=1)
    text = value.isoformat(timespec="milliseconds")
    return text.replace("+00:00", "Z")
