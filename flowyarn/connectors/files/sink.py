"""The file sink, with buckets, part files and rolling. Users import it from `file_system`."""

from __future__ import annotations

import io
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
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
    awaits_more_files,
    finish_joined,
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
    has_user_code,
)
from flowyarn.io.part_file import (
    Part,
    Pending,
    complete,
    hidden_path,
    is_own,
    publish_prefix,
    remove_hidden,
)
from flowyarn.records.batch import RecordBatch
from flowyarn.system.deprecation import adopt_old_names

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

#: Default and minimum interval between checks of part file age, in milliseconds. Without an
#: explicit interval, the sink uses the rolling policy's shortest time limit, clamped to this range.
BUCKET_CHECK_INTERVAL_MS: Final = 60_000
BUCKET_CHECK_INTERVAL_MS_MIN: Final = 100


class FileSink(Sink, SupportsPreprocessing):
    """Sink that writes records to part files in buckets (directories) under a base path.

    Create a sink with `for_row_format(path, Encoder.simple_string_encoder()).build()` or
    `for_bulk_format(path, ParquetBulkWriters.for_row_type(...)).build()`.

    Readers see only complete files. A part file stays hidden in the base path as
    `.part-<uid>-<n>.inprogress.<writer>` until it is finished *and* either its checkpoint has
    completed or the input has ended. It is then moved to its bucket as `part-<uid>-<n>`. On
    recovery, a file that was still open is published at its checkpointed length. For an unbounded
    stream without checkpointing, a file is renamed as soon as it is finished, or at the latest when
    the job ends.

    The job's coordinator process, which runs alongside the JobManager, renames the files. On a
    cluster with several machines, a local base path must therefore be a shared directory.

    Args:
        base_path: The path or URL of the directory that contains the buckets.
        form: An `Encoder` for a row format, or a `BulkWriterFactory` for a bulk format.
        buckets: The assigner that chooses the bucket of each record.
        rolling: The policy that determines when a part file is finished.
        config: The prefix and suffix of part file names.
        check_interval_ms: The interval between checks of part file age, in milliseconds. If None,
            the interval is the rolling policy's shortest time limit, but at least 100 ms and at
            most one minute.
        compaction: The compaction settings, or None to disable compaction.
    """

    two_phase = True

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
        self.supports_object_reuse = not has_user_code(form, buckets, rolling)
        self.config = config
        if check_interval_ms is None:
            check_interval_ms = BUCKET_CHECK_INTERVAL_MS
            if rolling.age_ms_min is not None:
                age_ms = max(rolling.age_ms_min, BUCKET_CHECK_INTERVAL_MS_MIN)
                check_interval_ms = min(age_ms, BUCKET_CHECK_INTERVAL_MS)
        self.check_interval_ms = check_interval_ms
        self.compaction = compaction
        self.defers_commits = compaction is not None
        self.prefers_columns = isinstance(form, BulkWriterFactory) and (
            form.also_accepts_columns or not form.accepts_rows
        )

    def get_transformer(self) -> StreamTransformer | None:
        """Return None, because the writer converts the records itself."""
        return None

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Create a writer that starts new part files.

        Args:
            context: The context of the sink subtask.
            recovered: The restored writer state. It is ignored, because `clean_up` finishes the
                files of the restored checkpoint.

        Returns:
            The writer for one subtask.

        Raises:
            ConfigurationError: If compaction is enabled for an unbounded stream without
                checkpointing.
        """
        if self.compaction is not None and context.auto_commit:
            raise ConfigurationError(
                "FileSink.enable_compact requires checkpointing for unbounded streams",
                hint="call env.enable_checkpointing(60_000)",
            )
        for part in (self.form, self.buckets, self.rolling):
            adopt_old_names(part)
        return _FileWriter(self, context)

    def create_committer(self) -> Committer:
        """Return a committer that renames part files, compacting them first if configured."""
        return FileCommitter(self.compaction)

    def defer_commit(self, committables: Sequence[Any], checkpoint_id: int) -> Sequence[bool]:
        """Defer the commit of small files until enough have accumulated for compaction.

        Args:
            committables: The committables of the checkpoint, and those deferred earlier.
            checkpoint_id: The ID of the completed checkpoint.

        Returns:
            One flag per committable, which is true if its commit is deferred.
        """
        assert self.compaction is not None, "commits are deferred only if compaction is enabled"
        return awaits_more_files(committables, self.compaction.strategy, checkpoint_id)

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        """Publish in-progress files at their checkpointed length and delete other hidden files.

        Args:
            sink_id: The ID of this sink. Hidden files of other sinks are not deleted.
            checkpointed: The committables and the writer state of the last checkpoint.
            is_later: Returns whether an attempt ID belongs to writers that started after this
                cleanup was requested. Their files are not deleted.
        """
        finish_joined(self.base_path, sink_id)
        for pending in checkpointed:
            if not pending.parts[0].closed:
                (complete if is_own(pending.parts[0], sink_id) else publish_prefix)(pending)
        remove_hidden(self.base_path, sink_id, is_later)

    @staticmethod
    def for_row_format(base_path: str, encoder: Encoder) -> FileSink.RowFormatBuilder:
        """Create a builder for a sink that encodes records one at a time.

        Args:
            base_path: The path or URL of the output directory.
            encoder: The encoder that serializes each record.

        Returns:
            A builder that starts with the default rolling policy.

        Example:
            >>> import pathlib, tempfile
            >>> from flowyarn.common.serialization import Encoder
            >>> from flowyarn.datastream.connectors.file_system import FileSink
            >>> with tempfile.TemporaryDirectory() as path:
            ...     encoder = Encoder.simple_string_encoder()
            ...     sink = FileSink.for_row_format(path, encoder).build()
            ...     _ = env.from_collection(["a", "b"]).sink_to(sink)
            ...     _ = env.execute()
            ...     files = pathlib.Path(path).glob("*/part-*")
            ...     sorted(line for file in files for line in file.read_text().split())
            ['a', 'b']
        """
        return FileSink.RowFormatBuilder(base_path, encoder, DefaultRollingPolicy())

    @staticmethod
    def for_bulk_format(
        base_path: str, writer_factory: BulkWriterFactory
    ) -> FileSink.BulkFormatBuilder:
        """Create a builder for a sink that writes batches in a format such as Parquet or CSV.

        Args:
            base_path: The path or URL of the output directory.
            writer_factory: The factory that creates the writer for each part file.

        Returns:
            A builder for a sink that rolls its part files on every checkpoint.
        """
        return FileSink.BulkFormatBuilder(base_path, writer_factory, OnCheckpointRollingPolicy())

    class BaseBuilder:
        """Options shared by the row format and bulk format builders."""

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
            """Set the interval at which time-based rolling conditions are checked.

            Args:
                interval: The interval in milliseconds. The default is one minute, or less if the
                    rolling policy has a shorter time limit.
            """
            self._check_interval_ms = interval
            return self

        def with_bucket_assigner(self, bucket_assigner: BucketAssigner) -> Any:
            """Set the bucket assigner.

            Args:
                bucket_assigner: Chooses the directory of each record. By default, there is one
                    bucket per hour.
            """
            self._buckets = bucket_assigner
            return self

        def with_output_file_config(self, output_file_config: OutputFileConfig) -> Any:
            """Set the naming of part files.

            Args:
                output_file_config: The prefix and suffix of part file names.
            """
            self._config = output_file_config
            return self

        def with_rolling_policy(self, rolling_policy: RollingPolicy) -> Any:
            """Set the rolling policy.

            Args:
                rolling_policy: Determines when a part file is finished.
            """
            self._rolling = rolling_policy
            return self

        def enable_compact(self, strategy: FileCompactStrategy, compactor: FileCompactor) -> Any:
            """Merge small part files before they become visible.

            Args:
                strategy: Determines when files are compacted.
                compactor: Merges the files. An `IdenticalFileCompactor` disables compaction.

            Raises:
                ConfigurationError: If a `ConcatFileCompactor` is used with a bulk format, and
                    either the format cannot merge files or a delimiter is set.
            """
            if type(compactor) is ConcatFileCompactor and isinstance(self._form, BulkWriterFactory):
                compactor = FormatCompactor(self._form, compactor.file_delimiter)
            if isinstance(compactor, IdenticalFileCompactor):
                return self.disable_compact()
            self._compaction = Compaction(strategy, compactor)
            return self

        def disable_compact(self) -> Any:
            """Publish part files without compaction. This is the default."""
            self._compaction = None
            return self

        def build(self) -> FileSink:
            """Return the configured sink."""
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
        """Builder for a sink that writes one record at a time."""

    class BulkFormatBuilder(BaseBuilder):
        """Builder for a sink that writes batches and rolls part files on checkpoints."""

        def with_rolling_policy(self, rolling_policy: RollingPolicy) -> Any:
            """Set the rolling policy. Bulk formats can roll only on checkpoints.

            Args:
                rolling_policy: An `OnCheckpointRollingPolicy`.

            Raises:
                ConfigurationError: If the policy has any other type.
            """
            if not isinstance(rolling_policy, OnCheckpointRollingPolicy):
                raise ConfigurationError(
                    "bulk formats roll on checkpoints only",
                    hint="use RollingPolicy.on_checkpoint_rolling_policy()",
                )
            return super().with_rolling_policy(rolling_policy)


class StreamingFileSink(FileSink):
    """Legacy predecessor of `FileSink` with the same behavior, for use with `add_sink`."""

    DefaultRowFormatBuilder = FileSink.RowFormatBuilder
    DefaultBulkFormatBuilder = FileSink.BulkFormatBuilder


class _Part(ABC):
    """An in-progress part file.

    Args:
        path: The path of the hidden file.
        target: The final path.
        now_ms: The creation time on the monotonic clock.
    """

    def __init__(self, path: str, target: str, now_ms: float) -> None:
        self.path = path
        self.target = target
        self.created_ms = now_ms
        self.written_ms = now_ms
        self.file = CountedFile(fs.create(path))
        #: False if a bulk write failed or was interrupted. Such a file is discarded when it rolls.
        self.whole = True

    @property
    def length(self) -> int:
        return self.file.length

    @abstractmethod
    def write(self, batch: RecordBatch) -> None: ...

    def pending(self, *, closed: bool) -> Pending:
        """Return a committable for the data written so far."""
        # The target may already exist, because a job restored from a savepoint may have published a
        # prefix of the file. No other writer uses this name, so replacing the target is safe.
        return Pending.of(self.target, Part(self.path, self.length, closed), replaces=True)

    def finish(self, durable: bool) -> Pending:
        """Close the file and return its committable.

        Args:
            durable: Whether to sync the file so that it survives a power failure.
        """
        try:
            with fs.writing(self.target):
                self.end()
                if durable:
                    fs.sync(self.file.inner)
                self.file.close()
        except BaseException:
            # Otherwise, the file's finalizer could upload the file after the writer's cleanup.
            self.file.give_up()
            raise
        return self.pending(closed=True)

    def end(self) -> None:  # noqa: B027
        """Write the format's footer, if any."""

    def discard(self) -> None:
        """Close and delete the file without committing it."""
        self.file.give_up()
        fs.remove(self.path)


class CountedFile(io.RawIOBase):
    """File wrapper that counts the bytes written."""

    def __init__(self, file: BinaryIO) -> None:
        self.inner = file
        self.length = 0

    def writable(self) -> bool:
        """Return True, because the file is write-only."""
        return True

    def write(self, data: Any) -> int:
        """Write all of `data` and return the number of bytes."""
        view = memoryview(data).cast("B")
        done = 0
        while done < len(view):  # an unbuffered `write` may be partial
            done += self.inner.write(view[done:])
        self.length += done
        return done

    def flush(self) -> None:
        """Flush the underlying file unless it is closed."""
        if not self.inner.closed:
            self.inner.flush()

    def tell(self) -> int:  # prose: ok
        """Return the number of bytes written."""
        return self.length

    def close(self) -> None:
        """Close this wrapper and the underlying file."""
        self.inner.close()
        super().close()

    def give_up(self) -> None:
        """Close the file and discard later writes, such as those from a library's finalizer."""
        # Closing usually fails after a failed write, and must not keep the caller from cleaning up.
        # The clients of object stores raise their own exception types.
        with suppress(Exception):
            self.inner.close()
        self.inner = io.BytesIO()


class _RowPart(_Part):
    def __init__(self, path: str, target: str, now_ms: float, encoder: Encoder) -> None:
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
        now_ms: float,
        factory: BulkWriterFactory,
        type_info: TypeInformation,
    ) -> None:
        super().__init__(path, target, now_ms)
        try:
            self._writer = factory.create(self.file, type_info)  # type: ignore[arg-type]
        except BaseException:
            self.discard()
            raise
        self._factory = factory
        self._type = type_info

    def write(self, batch: RecordBatch) -> None:
        is_columnar = batch.has_columns and not batch.has_rows and batch.type_info == self._type
        if self._factory.accepts_rows and not (self._factory.also_accepts_columns and is_columnar):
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
        #: The part files that `close` deletes, because no checkpoint or committable needs them.
        self._unreferenced_paths: set[str] = set()
        if sink.rolling.age_ms_min is not None:
            context.call_later(sink.check_interval_ms, self._check)

    @staticmethod
    def _part_opener(
        sink: FileSink, context: SinkWriterContext
    ) -> Callable[[str, str, float], _Part]:
        form = sink.form
        if isinstance(form, Encoder):
            encoder = form.with_type(context.input_type)
            return lambda path, target, now_ms: _RowPart(path, target, now_ms, encoder)
        type_info = _bulk_type(form, context.input_type)
        return lambda path, target, now_ms: _BulkPart(path, target, now_ms, form, type_info)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        if not len(batch):
            return
        buckets = self._sink.buckets.group_by_bucket(batch, self._clock.now_ms())
        now_ms = self._clock.monotonic_ms()
        for bucket, part_of_batch in buckets:
            part = self._parts.get(bucket)
            if part is None:
                part = self._parts[bucket] = self._open_part(*self._names(bucket), now_ms)
                self._unreferenced_paths.add(part.path)
            part.write(part_of_batch)
            part.written_ms = now_ms
            if self._sink.rolling.should_roll_on_size(part.length):
                self._roll(bucket)

    def _names(self, bucket: str) -> tuple[str, str]:
        """Return the hidden path and the final path of a new part file."""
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
        """Roll the part files that have reached a time limit of the rolling policy."""
        now_ms = self._clock.monotonic_ms()
        for bucket, part in list(self._parts.items()):
            if self._sink.rolling.should_roll_on_time(
                int(now_ms - part.created_ms), int(now_ms - part.written_ms)
            ):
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
        self._unreferenced_paths.difference_update(pending.parts[0].path for pending in closed)
        if self._sink.compaction is None:
            return closed
        checkpoint_id = self._context.checkpoint_id
        return [
            SmallFile(
                pending.target, pending.parts, pending.directory_id, checkpoint_id=checkpoint_id
            )
            for pending in closed
        ]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        self._unreferenced_paths.difference_update(part.path for part in self._parts.values())
        return [part.pending(closed=False) for part in self._parts.values()]

    def close(self) -> None:
        for part in self._parts.values():
            part.file.give_up()
        for path in self._unreferenced_paths:
            fs.remove(path)
        self._parts.clear()


def _bulk_type(form: BulkWriterFactory, declared: TypeInformation | None) -> TypeInformation:
    """Return the type for converting records to columns: the format's, or else the stream's."""
    get_row_type = getattr(form, "get_row_type", None)
    if get_row_type is not None:
        type_info: TypeInformation = get_row_type()
        return type_info
    if declared is None:
        raise ConfigurationError(
            "a bulk format requires type information for its records",
            hint="declare output_type=... on the operation before the sink",
        )
    return declared
