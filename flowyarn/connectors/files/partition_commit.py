"""`sink.partition-commit.*`: others are told that a partition is complete.

They hear of it, by a success file in its directory, say, after all its files are there. So the sink
that commits the files tells it too, after them, in the same checkpoint or a later one:

    rows ────────────────────────────────────────────> files, and after them what policies do
      └─> partitions (each once) ─> when they are complete ──┘

`_Completion` has a timer for each partition that is not complete; checkpoints keep these timers.
When its watermark passes the time of a partition, the sources have sent all rows of that time
before the next barrier. So the checkpoint that has the marker also has the files of these rows.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.connectors.files.partitions import PartitionBuckets
from flowyarn.connectors.files.sink import FileSink
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.datastream.operator_specs import CalcSpec
from flowyarn.datastream.output_types import OutputType
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.errors import ClusterUnreachableError, ConfigurationError, InputError, SqlError
from flowyarn.hadoop.hdfs import SafeModeError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, Sink, SinkWriter, SinkWriterContext
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.connectors.base import choice, milliseconds
from flowyarn.table.functions import time_patterns
from flowyarn.table.runtime.operators.windows import Timeline, to_ms
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    import pyarrow as pa

_COMMIT: Final = "sink.partition-commit"
_TIME: Final = "partition.time-extractor"
OPTIONS: Final = (
    f"{_COMMIT}.trigger",
    f"{_COMMIT}.delay",
    f"{_COMMIT}.watermark-time-zone",
    f"{_COMMIT}.policy.kind",
    f"{_COMMIT}.success-file.name",
    f"{_TIME}.kind",
    f"{_TIME}.timestamp-pattern",
    f"{_TIME}.timestamp-formatter",
)
KIND: Final = f"{_COMMIT}.policy.kind"
SUCCESS_FILE: Final = "success-file"

#: The formats of partition times if none is configured, as in Flink.
_FORMS: Final = ("yyyy-M-d H:m:s", "yyyy-M-d")


class CommitPolicy(ABC):
    """Tells others of partitions that are complete. Plain data: it travels with the job."""

    @abstractmethod
    def commit(self, directories: Sequence[str]) -> None:
        """Tell of some.

        It is called again for the same ones after a failure.

        Args:
            directories: as `PartitionBuckets` calls them.

        Raises:
            ClusterUnreachableError, SafeModeError: it cannot be told now.
        """


@dataclass(frozen=True)
class SuccessFiles(CommitPolicy):
    """Writes an empty file into each directory.

    Attributes:
        base_path: where the directories are.
        name: the file's.
    """

    base_path: str
    name: str

    @staticmethod
    def of(table: TableDescriptor, base_path: str) -> SuccessFiles:
        """As the options of a table say."""
        return SuccessFiles(
            base_path, table.options.get(f"{_COMMIT}.success-file.name", "_SUCCESS")
        )

    def commit(self, directories: Sequence[str]) -> None:
        for directory in directories:
            fs.write_anew(fs.join(self.base_path, directory, self.name), lambda file: None)


def policy_kinds(table: TableDescriptor, known: Sequence[str] = (SUCCESS_FILE,)) -> list[str]:
    """Who is told of a table's partitions; nobody, if no option speaks of that.

    Args:
        table: the table.
        known: what there is.

    Raises:
        SqlError: an option is wrong, or has no effect.
    """
    given = [key for key in table.options if key in OPTIONS]
    if not given:
        return []
    if KIND not in given:
        raise SqlError(f"{given[0]} has no effect without '{KIND}' = '{','.join(known)}'")
    kinds = [one.strip() for one in table.options[KIND].split(",")]
    for kind in kinds:
        if kind not in known:
            raise SqlError(f"{KIND} is {' or '.join(known)} for {table.connector}, not {kind!r}")
    if not table.partition_keys:
        raise SqlError(f"{KIND} is for tables that are PARTITIONED BY columns")
    choice(table, f"{_TIME}.kind", ("default",))
    if choice(table, f"{_COMMIT}.trigger", ("process-time", "partition-time")) == "partition-time":
        PartitionTime(table)
    milliseconds(table, f"{_COMMIT}.delay")
    return kinds


class PartitionTime:
    """Finds the time that the names of a partition's directories tell.

    Raises:
        SqlError: an option is wrong.
    """

    def __init__(self, table: TableDescriptor) -> None:
        options, keys = table.options, table.partition_keys
        self._pattern = options.get(f"{_TIME}.timestamp-pattern", f"${keys[0]}")
        # Longer names come first, since a longer one may begin with a shorter one.
        self._keys = sorted(keys, key=len, reverse=True)
        form = options.get(f"{_TIME}.timestamp-formatter")
        self._forms = _FORMS if form is None else (form,)
        zone = options.get(f"{_COMMIT}.watermark-time-zone", "UTC")
        try:
            self._timeline = Timeline(zone)
        except (ValueError, OSError) as error:
            raise SqlError(f"{_COMMIT}.watermark-time-zone: there is no zone {zone!r}") from error
        for one in self._forms:
            time_patterns.reader(one)  # raises an error if the format is wrong

    def of(self, directory: str) -> int:
        """Milliseconds since 1970.

        Args:
            directory: as `PartitionBuckets` calls it.

        Raises:
            InputError: its name is not of the form.
        """
        values = dict(one.split("=", 1) for one in directory.split("/"))
        text = self._pattern
        for key in self._keys:
            text = text.replace(f"${key}", unquote(values[key]))
        for form in self._forms:
            time = time_patterns.reader(form)(text)
            if time is not None:
                return self._timeline.timer_ms(to_ms(time))
        raise InputError(
            f"the partition {directory} has no time",
            detail=f"{text!r} is not of the form {' or '.join(self._forms)}",
            hint=f"{_TIME}.timestamp-pattern says how it is made of columns: '$day $hour:00:00'",
        )


class _Partitions:
    """The directories of rows, each once: a calculation as `evaluation.Calculation` is one."""

    fields = None
    knows_columns = True
    output_type = Types.STRING()

    def __init__(self, buckets: PartitionBuckets) -> None:
        self._buckets = buckets
        self.functions = (self,)
        self._seen: set[str] = set()

    def open(self, runtime_context: Any) -> None:
        """Forget what an earlier attempt has sent: it may have been lost with that attempt."""
        self._seen = set()

    def close(self) -> None:
        """Nothing is open."""

    def _is_new(self, directory: str) -> bool:
        is_new = directory not in self._seen
        self._seen.add(directory)
        return is_new

    def passes(self, rows: Sequence[Any]) -> list[bool]:
        """Of each row whether it is the first of its directory."""
        return [self._is_new(self._buckets.directory(row)) for row in rows]

    def project(self, rows: Sequence[Any]) -> list[str]:
        """The rows' directories."""
        return [self._buckets.directory(row) for row in rows]

    def of_columns(self, columns: pa.RecordBatch) -> tuple[pa.RecordBatch, pa.Array]:
        """The same for columns."""
        import numpy as np
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        directories, numbers = self._buckets.directories(columns)
        _, firsts = np.unique(numbers, return_index=True)
        new = [
            int(row) for name, row in zip(directories, firsts, strict=True) if self._is_new(name)
        ]
        kept = np.zeros(len(numbers), bool)
        kept[new] = True
        names = [directories[numbers[row]] for row in np.flatnonzero(kept)]
        made = pa.RecordBatch.from_arrays(
            [pa.array(names, pa.string())], schema=arrow_schema(self.output_type)
        )
        return made, pa.array(kept)


class _Marked:
    """Rows with another column, which is empty: a calculation as `_Partitions` is one."""

    fields = None
    passes = None
    functions = ()
    knows_columns = True

    def __init__(self, output_type: TypeInformation) -> None:
        self.output_type = output_type

    def project(self, rows: Sequence[Any]) -> list[Any]:
        """The rows as tuples."""
        return [(*row, None) for row in rows]

    def of_columns(self, columns: pa.RecordBatch) -> tuple[pa.RecordBatch, None]:
        """The same for columns."""
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        arrays = [*columns.columns, pa.nulls(len(columns), pa.string())]
        return pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(self.output_type)), None


class _Completion(KeyedProcessFunction):
    """Gives a directory when it is complete, behind so many empty columns.

    Args:
        delay_ms: how long after its time, or after its first row.
        time: finds that of directories; None: clocks count.
    """

    def __init__(self, width: int, delay_ms: int, time: PartitionTime | None) -> None:
        self._width = width
        self._delay_ms = delay_ms
        self._time = time

    def process_element(self, value: str, ctx: KeyedProcessFunction.Context) -> Iterator[Any]:
        """Register a timer for the directory, or give it at once."""
        timers = ctx.timer_service()
        if self._time is not None:
            timers.register_event_time_timer(self._time.of(value) + self._delay_ms + 1)
        elif self._delay_ms:
            timers.register_processing_time_timer(timers.current_processing_time() + self._delay_ms)
            timers.register_event_time_timer(MAX_WATERMARK)  # this timer fires when the input ends
        else:
            yield self._marker(value)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Iterator[Any]:
        """The directory is complete, or the input has ended."""
        ctx.timer_service().delete_event_time_timer(MAX_WATERMARK)
        yield self._marker(ctx.get_current_key())

    def _marker(self, directory: str) -> tuple[Any, ...]:
        return (*[None] * self._width, directory)


@dataclass(frozen=True)
class _Complete:
    """A directory that is complete when the files are there that are committed with it."""

    directory: str


class _CommittingSink(Sink):
    """Writes files, and then tells of the directories that the last column names.

    Args:
        files: writes rows without that column.
        row_type: of such rows.
        policies: who is told.
    """

    two_phase = True
    takes_columns = True
    only_reads = True

    def __init__(
        self, files: FileSink, row_type: RowTypeInfo, policies: Sequence[CommitPolicy]
    ) -> None:
        self._files = files
        self._type = row_type
        self._policies = policies
        self.holds_back = files.holds_back

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """A writer of files.

        Raises:
            ConfigurationError: there is no moment at which a partition is complete.
        """
        if context.at_once:
            raise ConfigurationError(
                f"{_COMMIT} needs checkpoints where a stream has no end",
                hint="set execution.checkpointing.interval, 1 min say",
            )
        inner = copy.copy(context)
        inner.input_type = self._type
        return _Writer(self._files.create_writer(inner, recovered), self._type)

    def create_committer(self) -> Committer:
        """Whoever commits files, and then complete partitions."""
        return _Committer(self._files.create_committer(), self._policies)

    def defer_commit(self, committables: Sequence[Any], checkpoint_id: int) -> Sequence[bool]:
        files = [one for one in committables if not isinstance(one, _Complete)]
        waits = dict(
            zip(map(id, files), self._files.defer_commit(files, checkpoint_id), strict=True)
        )
        waiting = {one.target.rpartition("/")[0] for one in files if waits[id(one)]}
        return [
            fs.join(self._files.base_path, one.directory) in waiting
            if isinstance(one, _Complete)
            else waits[id(one)]
            for one in committables
        ]

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        files = [one for one in known if not isinstance(one, _Complete)]
        self._files.clean_up(sink_id, files, is_later)


class _Writer(SinkWriter):
    """Writes rows to files, and commits each complete directory after the files of its
    checkpoint.
    """

    def __init__(self, files: SinkWriter, row_type: RowTypeInfo) -> None:
        self._files = files
        self._type = row_type
        self._complete: dict[str, None] = {}
        self.write_watermark = files.write_watermark  # type: ignore[method-assign]
        self.flush = files.flush  # type: ignore[method-assign]
        self.snapshot_state = files.snapshot_state  # type: ignore[method-assign]
        self.close = files.close  # type: ignore[method-assign]

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        columns = batch.columns()
        directories = columns.column(columns.num_columns - 1)
        if directories.null_count < len(directories):
            self._complete |= dict.fromkeys(directories.drop_null().to_pylist())
            columns = columns.filter(directories.is_null())
        if len(columns):
            rows = pa.RecordBatch.from_arrays(columns.columns[:-1], schema=arrow_schema(self._type))
            self._files.write_batch(RecordBatch.from_columns(rows, self._type), watermark)

    def prepare_commit(self) -> list[Any]:
        complete, self._complete = self._complete, {}
        return [*self._files.prepare_commit(), *map(_Complete, complete)]


class _Committer(Committer):
    def __init__(self, files: Committer, policies: Sequence[CommitPolicy]) -> None:
        self._files = files
        self._policies = policies
        self.hurry = files.hurry  # type: ignore[method-assign]
        self.close = files.close  # type: ignore[method-assign]

    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        directories = [one for one in committables if isinstance(one, _Complete)]
        left = self._files.commit([one for one in committables if not isinstance(one, _Complete)])
        if left or not directories:
            return [*left, *directories]
        try:
            for policy in self._policies:
                policy.commit([one.directory for one in directories])
        except (ClusterUnreachableError, SafeModeError):
            return directories
        return []


def sink_to(
    rows: DataStream,
    files: FileSink,
    buckets: PartitionBuckets,
    table: TableDescriptor,
    policies: Sequence[CommitPolicy],
) -> DataStreamSink:
    """Write rows to files, and tell of partitions that are complete.

    Args:
        rows: of a Row type.
        files: writes them.
        buckets: the directories of `files`.
        table: says when a partition is complete.
        policies: who is told, in this order.
    """
    row_type = rows.get_type()
    assert isinstance(row_type, RowTypeInfo), "tables have Rows"
    types = row_type.get_field_types()
    marked = Types.TUPLE([*types, Types.STRING()])
    time = None
    if table.options.get(f"{_COMMIT}.trigger") == "partition-time":
        time = PartitionTime(table)
    completion = _Completion(len(types), milliseconds(table, f"{_COMMIT}.delay"), time)
    directories = rows._operator(
        "Partitions",
        CalcSpec(calculation=_Partitions(buckets)),
        OutputType(_Partitions.output_type, False),
    )
    complete = directories.key_by(_itself).process(completion, marked).name("PartitionCommit")
    given = rows._operator("Rows", CalcSpec(calculation=_Marked(marked)), OutputType(marked, False))
    return given.union(complete).sink_to(_CommittingSink(files, row_type, policies))


def _itself(directory: str) -> str:
    return directory
