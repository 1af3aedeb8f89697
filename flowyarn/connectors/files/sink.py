"""The file sink: buckets, part files, rolling. Users import from `file_system`."""

from __future__ import annotations

import io
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.serialization import (
    BulkWriterFactory,
    Encoder,
    SimpleStringEncoder,
)
from flowyarn.connectors.files.compaction import (
    Compaction,
    FileCommitter,
    SmallFile,
    finish_joined,
    growing,
)
from flowyarn.connectors.files.compactors import (
    ConcatFileCompactor,
    FileCompactor,
    FileCompactStrategy,
    FormatCompactor,
    IdenticalFileCompactor,
)
from flowyarn.connectors.files.sink_config import (
    BucketAssigner,
    DefaultRollingPolicy,
    OnCheckpointRollingPolicy,
    OutputFileConfig,
    RollingPolicy,
)
from flowyarn.errors import ConfigurationError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import (
    Committer,
    Sink,
    SinkWriter,
    SinkWriterContext,
    StreamTransformer,
    SupportsPreprocessing,
)
from flowyarn.io.part_file import (
    Part,
    Pending,
    complete,
    hidden_path,
    is_own,
    remove_hidden,
    show_beginning,
)
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

#: The interval at which the age of part files is checked, ms (Flink's default), and its minimum: it
#: is shorter if the rolling policy has shorter times.
BUCKET_CHECK_INTERVAL_MS: Final = 60_000
BUCKET_CHECK_INTERVAL_MS_MIN: Final = 100


class FileSink(Sink, SupportsPreprocessing):
    """Writes records to part files in buckets (directories) below a base path; each file is whole.

    Make one by `for_row_format(path, Encoder.simple_string_encoder()).build()` or
    `for_bulk_format(path, ParquetBulkWriters.for_row_type(...)).build()`.

    A part file is hidden (`.part-<uid>-<n>.inprogress.<writer>`, in the base path) until it is
    complete *and* the checkpoint that holds it is, or the input has ended; then it is called
    `part-<uid>-<n>`, in its bucket. Of a stream without an end and without checkpoints it gets that
    name when it is complete, and at the latest when the job is cancelled.

    The job's coordinator process gives these names, beside the JobManager: where a cluster has
    several machines, a local base path has to be a directory that they share.
    """

    two_phase = True
    only_reads = True

    def __init__(
        self,
        base_path: str,
        form: Encoder | BulkWriterFactory,
        buckets: BucketAssigner,
        rolling: RollingPolicy,
        config: OutputFileConfig,
        check_interval_ms: int | None = None,
        compaction: Compaction | None = None,
    ) -> None:
        self.base_path = base_path
        self.form = form
        self.buckets = buckets
        self.rolling = rolling
        self.config = config
        if check_interval_ms is None:
            check_interval_ms = BUCKET_CHECK_INTERVAL_MS
            if rolling.age_ms_min is not None:
                age_ms = max(rolling.age_ms_min, BUCKET_CHECK_INTERVAL_MS_MIN)
                check_interval_ms = min(age_ms, BUCKET_CHECK_INTERVAL_MS)
        self.check_interval_ms = check_interval_ms
        self.compaction = compaction
        self.holds_back = compaction is not None
        self.takes_columns = isinstance(form, BulkWriterFactory) and not form.by_rows

    def get_transformer(self) -> StreamTransformer | None:
        """None: records are converted by the writer."""
        return None

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """A writer of new files: those of the restored checkpoint are complete (`clean_up`).

        Raises:
            ConfigurationError: there is no moment at which files could be compacted.
        """
        if self.compaction is not None and context.at_once:
            raise ConfigurationError(
                "FileSink.enable_compact needs checkpoints where a stream has no end",
                hint="call env.enable_checkpointing(60_000)",
            )
        return _FileWriter(self, context)

    def create_committer(self) -> Committer:
        """Renames, or compacts and renames."""
        return FileCommitter(self.compaction)

    def defer_commit(self, committables: Sequence[Any], checkpoint_id: int) -> Sequence[bool]:
        """Small files wait until there are enough of them."""
        assert self.compaction is not None, "nothing waits without compaction"
        return growing(committables, self.compaction.strategy, checkpoint_id)

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        """Complete the files that were open, as the checkpoint knows them; remove the others."""
        finish_joined(self.base_path, sink_id)
        for one in known:
            if not one.parts[0].closed:
                (complete if is_own(one.parts[0], sink_id) else show_beginning)(one)
        remove_hidden(self.base_path, sink_id, is_later)

    @staticmethod
    def for_row_format(base_path: str, encoder: Encoder) -> FileSink.RowFormatBuilder:
        """Records are written one by one by an Encoder."""
        return FileSink.RowFormatBuilder(base_path, encoder, DefaultRollingPolicy())

    @staticmethod
    def for_bulk_format(
        base_path: str, writer_factory: BulkWriterFactory
    ) -> FileSink.BulkFormatBuilder:
        """Records are written by batches: Parquet, CSV."""
        return FileSink.BulkFormatBuilder(base_path, writer_factory, OnCheckpointRollingPolicy())

    class BaseBuilder:
        """What both kinds of file sinks can be told."""

        def __init__(
            self, base_path: str, form: Encoder | BulkWriterFactory, rolling: RollingPolicy
        ) -> None:
            self._base_path = fs.absolute(str(base_path))
            self._form = form
            self._rolling = rolling
            self._buckets: BucketAssigner = BucketAssigner.date_time_bucket_assigner()
            self._config = OutputFileConfig.builder().build()
            self._check_interval_ms: int | None = None
            self._compaction: Compaction | None = None

        def with_bucket_check_interval(self, interval: int) -> Any:
            """How often to look whether a part file is old enough to be completed, ms.

            By default every minute, or as often as the rolling policy has it.
            """
            self._check_interval_ms = interval
            return self

        def with_bucket_assigner(self, bucket_assigner: BucketAssigner) -> Any:
            """Which directory a record goes to."""
            self._buckets = bucket_assigner
            return self

        def with_output_file_config(self, output_file_config: OutputFileConfig) -> Any:
            """How part files are called."""
            self._config = output_file_config
            return self

        def with_rolling_policy(self, rolling_policy: RollingPolicy) -> Any:
            """When a part file is complete."""
            self._rolling = rolling_policy
            return self

        def enable_compact(self, strategy: FileCompactStrategy, compactor: FileCompactor) -> Any:
            """Put small part files together before they are seen.

            Raises:
                ConfigurationError: files of this format cannot be put together so.
            """
            if type(compactor) is ConcatFileCompactor and isinstance(self._form, BulkWriterFactory):
                compactor = FormatCompactor(self._form, compactor.file_delimiter)
            if isinstance(compactor, IdenticalFileCompactor):
                return self.disable_compact()
            self._compaction = Compaction(strategy, compactor)
            return self

        def disable_compact(self) -> Any:
            """Show part files as they were written. The default."""
            self._compaction = None
            return self

        def build(self) -> FileSink:
            """The sink."""
            return FileSink(
                self._base_path,
                self._form,
                self._buckets,
                self._rolling,
                self._config,
                self._check_interval_ms,
                self._compaction,
            )

    class RowFormatBuilder(BaseBuilder):
        """Configures a sink that writes record by record."""

    class BulkFormatBuilder(BaseBuilder):
        """Configures a sink that writes by batches: files are completed at checkpoints."""

        def with_rolling_policy(self, rolling_policy: RollingPolicy) -> Any:
            """When a part file is complete: only at checkpoints.

            Raises:
                ConfigurationError: another policy was given.
            """
            if not isinstance(rolling_policy, OnCheckpointRollingPolicy):
                raise ConfigurationError(
                    "bulk formats roll on checkpoints only",
                    hint="use RollingPolicy.on_checkpoint_rolling_policy()",
                )
            return super().with_rolling_policy(rolling_policy)


class StreamingFileSink(FileSink):
    """What FileSink was called before Flink 1.14, for `add_sink`."""

    DefaultRowFormatBuilder = FileSink.RowFormatBuilder
    DefaultBulkFormatBuilder = FileSink.BulkFormatBuilder


class _Part(ABC):
    """A part file being written.

    Args:
        path: the hidden file.
        target: what it is to be called.
        now_ms: the time.
    """

    def __init__(self, path: str, target: str, now_ms: int) -> None:
        self.path = path
        self.target = target
        self.created_ms = now_ms
        self.written_ms = now_ms
        self.file = CountedFile(fs.create(path))
        #: No call that writes to it was interrupted.
        self.whole = True

    @property
    def length(self) -> int:
        return self.file.length

    @abstractmethod
    def write(self, batch: RecordBatch) -> None: ...

    def pending(self, *, closed: bool) -> Pending:
        """The file as far as it was written."""
        # The target may exist: a job that was restored from a savepoint may have published a
        # beginning of the file. No other writer uses this name, so it can be replaced.
        return Pending.of(self.target, Part(self.path, self.length, closed), replaces=True)

    def finish(self, durable: bool) -> Pending:
        """Close the file; what is to be committed.

        Args:
            durable: it has to outlive a power failure.
        """
        with fs.writing(self.target):
            self.end()
            if durable:
                fs.sync(self.file.inner)
            self.file.close()
        return self.pending(closed=True)

    def end(self) -> None:  # noqa: B027
        """Write what belongs at the end."""

    def discard(self) -> None:
        """Nobody will ask for it."""
        self.file.give_up()
        fs.remove(self.path)


class CountedFile(io.RawIOBase):
    """A file that knows how much was written to it."""

    def __init__(self, file: BinaryIO) -> None:
        self.inner = file
        self.length = 0

    def writable(self) -> bool:
        """It is for writing only."""
        return True

    def write(self, data: Any) -> int:
        """Write all of it."""
        view = memoryview(data).cast("B")
        done = 0
        while done < len(view):  # `write` of an unbuffered file may write only a part
            done += self.inner.write(view[done:])
        self.length += done
        return done

    def flush(self) -> None:
        """Hand over what was written; a closed file has none."""
        if not self.inner.closed:
            self.inner.flush()

    def tell(self) -> int:
        """How many bytes were written."""
        return self.length

    def close(self) -> None:
        """Close the file, too."""
        self.inner.close()
        super().close()

    def give_up(self) -> None:
        """Close the file as it is: what a library adds when its writer is freed goes nowhere."""
        self.inner.close()
        self.inner = io.BytesIO()


class _RowPart(_Part):
    def __init__(self, path: str, target: str, now_ms: int, encoder: Encoder) -> None:
        super().__init__(path, target, now_ms)
        self._encoder = encoder

    def write(self, batch: RecordBatch) -> None:
        encoder = self._encoder
        if type(encoder) is SimpleStringEncoder:
            text = "\n".join(map(encoder.text, batch.rows())) + "\n"
            data = text.encode(encoder._charset)
        else:
            buffer = io.BytesIO()
            for row in batch.rows():
                encoder.encode(row, buffer)
            data = buffer.getvalue()
        with fs.writing(self.target):
            self.file.write(data)


class _BulkPart(_Part):
    def __init__(
        self,
        path: str,
        target: str,
        now_ms: int,
        factory: BulkWriterFactory,
        type_info: TypeInformation,
    ) -> None:
        super().__init__(path, target, now_ms)
        self._writer = factory.create(self.file, type_info)  # type: ignore[arg-type]
        self._by_rows = factory.by_rows
        self._type = type_info

    def write(self, batch: RecordBatch) -> None:
        if self._by_rows:
            write = partial(self._writer.write_rows, batch.rows())
        else:
            if not batch.has_columns or batch.type_info != self._type:
                batch = RecordBatch.from_rows(batch.rows(), type_info=self._type)
            write = partial(self._writer.write_batch, batch.columns())
        self.whole = False
        with fs.writing(self.target):
            write()
        self.whole = True

    def end(self) -> None:
        self._writer.finish()


class _FileWriter(SinkWriter):
    def __init__(self, sink: FileSink, context: SinkWriterContext) -> None:
        self._sink = sink
        self._context = context
        self._clock = context.clock
        self._open_part = self._part_opener(sink, context)
        self._uid = uuid.uuid4()
        self._count = 0
        self._parts: dict[str, _Part] = {}
        self._closed: list[Pending] = []
        #: Files that belong to a checkpoint, and must stay as long as that may be restored.
        self._kept: set[str] = set()
        if sink.rolling.age_ms_min is not None:
            context.call_later(sink.check_interval_ms, self._check)

    @staticmethod
    def _part_opener(
        sink: FileSink, context: SinkWriterContext
    ) -> Callable[[str, str, int], _Part]:
        form = sink.form
        if isinstance(form, Encoder):
            encoder = form.with_type(context.input_type)
            return lambda path, target, now_ms: _RowPart(path, target, now_ms, encoder)
        type_info = _bulk_type(form, context.input_type)
        return lambda path, target, now_ms: _BulkPart(path, target, now_ms, form, type_info)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        if not len(batch):
            return
        now_ms = self._clock.now_ms()
        for bucket, part_of_batch in self._sink.buckets.spread(batch, now_ms):
            part = self._parts.get(bucket)
            if part is None:
                part = self._parts[bucket] = self._open_part(*self._names(bucket), now_ms)
            part.write(part_of_batch)
            part.written_ms = now_ms
            if self._sink.rolling.full(part.length):
                self._roll(bucket)

    def _names(self, bucket: str) -> tuple[str, str]:
        """The paths of a new part file, while it is hidden and in the end."""
        base = self._sink.base_path
        name = self._sink.config.name(str(self._uid), self._count)
        self._count += 1
        target = fs.join(base, bucket, name) if bucket else fs.join(base, name)
        return hidden_path(fs.join(base, name), self._context), target

    def _roll(self, bucket: str) -> None:
        part = self._parts.pop(bucket)
        if not part.whole:
            part.discard()
            return
        self._closed.append(part.finish(self._context.checkpointed))
        self._context.commit_soon()

    def _check(self) -> None:
        """Complete part files that are old enough."""
        now_ms = self._clock.now_ms()
        for bucket, part in list(self._parts.items()):
            if self._sink.rolling.old(now_ms - part.created_ms, now_ms - part.written_ms):
                self._roll(bucket)
        self._context.call_later(self._sink.check_interval_ms, self._check)

    def flush(self, end_of_input: bool) -> None:
        for bucket, part in list(self._parts.items()):
            if end_of_input or self._sink.rolling.on_checkpoint:
                self._roll(bucket)
            elif self._context.checkpointed:
                with fs.writing(part.target):
                    is_safe = fs.sync(part.file.inner)
                if not is_safe:
                    self._roll(bucket)

    def prepare_commit(self) -> list[Any]:
        closed, self._closed = self._closed, []
        self._kept.difference_update(one.parts[0].path for one in closed)
        if self._sink.compaction is None:
            return closed
        checkpoint_id = self._context.checkpoint_id
        return [
            SmallFile(one.target, one.parts, one.directory_id, checkpoint_id=checkpoint_id)
            for one in closed
        ]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        self._kept.update(part.path for part in self._parts.values())
        return [part.pending(closed=False) for part in self._parts.values()]

    def close(self) -> None:
        for part in self._parts.values():
            part.file.give_up()
        written = [part.path for part in self._parts.values()]
        written += [one.parts[0].path for one in self._closed]
        for path in written:
            if path not in self._kept:
                fs.remove(path)
        self._parts.clear()


def _bulk_type(form: BulkWriterFactory, declared: TypeInformation | None) -> TypeInformation:
    """The type by which records become columns: the format's own, or the stream's."""
    get_row_type = getattr(form, "get_row_type", None)
    if get_row_type is not None:
        type_info: TypeInformation = get_row_type()
        return type_info
    if declared is None:
        raise ConfigurationError(
            "a bulk format needs to know the type of its records",
            hint="declare output_type=... on the operation before the sink",
        )
    return declared
