"""The sinks for `write_as_text` and `write_as_csv`, which write one file per subtask.

With parallelism 1, the sink writes the file `path`. Otherwise, it writes the files `1` to `n` in
the directory `path`.

* A bounded stream is written to hidden files that are renamed to the target at the end of the
  input, so a visible file is always complete. Each attempt writes its own file, and the files are
  concatenated on commit. A job that is restored from another job's checkpoint copies that job's
  output.
* An unbounded stream is written directly to the target, which can be read while it grows. After a
  failure, the file is truncated to its length at the last checkpoint and writing resumes there.
  Without checkpointing, the earlier output is retained.
* All subtasks write directly to devices and pipes, such as /dev/null.

A restored unbounded stream continues in `<path>.<checkpoint>-<job>` if the target is not local (the
sink appends only to local files), the parallelism has changed, or the checkpoint belongs to another
job.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.errors import OutputError, OutputTargetError
from flowyarn.io import filesystems as fs
from flowyarn.io.base import Committer, Sink, SinkWriter, SinkWriterContext
from flowyarn.io.part_file import (
    Part,
    PartFileCommitter,
    Pending,
    copy_of,
    hidden_path,
    is_own,
    remove_hidden,
)
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

#: A function that formats the records of a batch as a string.
Format = Callable[[RecordBatch], str]


class _OneFileSink(Sink, ABC):
    """The base class for sinks that write and commit one file per subtask.

    A local path must be in a directory that all machines of the cluster share, because the job's
    coordinator process commits the files on the JobManager's machine.
    """

    two_phase = True
    commits_at_end_of_input = True
    has_fixed_parallelism = True  # the path is a file or a directory, depending on the parallelism
    supports_object_reuse = True

    def __init__(self, path: str, overwrite: bool = False) -> None:
        self.path = fs.absolute(str(path))
        self.overwrite = overwrite
        self.target = None if fs.is_device(self.path) else self.path

    @abstractmethod
    def make_format(self, type_info: TypeInformation | None) -> Format:
        """Return a function that formats batches of the given record type."""

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Create a writer for this subtask's file.

        Raises:
            OutputTargetError: If the file exists and overwriting is not allowed.
        """
        make_text = self.make_format(context.input_type)
        if fs.is_device(self.path):
            return _GrowingWriter(self.path, None, 0, context, make_text)
        target = _target(self.path, context)
        is_restored = context.restored_checkpoint_id is not None
        if not is_restored:
            self._check(target, context)
        replaces = self.overwrite or _is_from_earlier_attempt(context)
        if not context.bounded:
            prefixes = [state for state in recovered if isinstance(state, CommittedPrefix)]
            opened = self._open_growing(prefixes, context)
            return _GrowingWriter(*opened, context, make_text, replaces or is_restored)
        if is_restored and (fs.exists(target) or _is_file(target.rpartition("/")[0])):
            # Output already exists at this path, for example from a run with a different
            # parallelism. Use a new name to preserve it.
            target = self._target_after_restore(context)
        parts = [part for state in recovered if isinstance(state, Pending) for part in state.parts]
        if not all(is_own(part, context.sink_id) for part in parts):
            parts = [copy_of(parts, self.path, context)]
        return _HiddenWriter(self.path, target, parts, context, make_text, replaces)

    def _open_growing(
        self, prefixes: Sequence[CommittedPrefix], context: SinkWriterContext
    ) -> tuple[str, BinaryIO | None, int]:
        """Return the path, open file (None if new) and length for unbounded output."""
        own_prefixes = [prefix for prefix in prefixes if prefix.sink_id == context.sink_id]
        for prefix in own_prefixes:
            if fs.exists(prefix.path):
                # Replace the file with a copy, so that a writer that is still running only writes
                # to the unlinked original.
                truncated_path = f"{hidden_path(self.path, context)}.cut"
                fs.concat_prefixes([(prefix.path, prefix.length)], truncated_path)
                fs.rename(truncated_path, prefix.path)
        target = fs.resolved(_target(self.path, context))
        if context.restored_checkpoint_id is not None:
            if [prefix.parallelism for prefix in own_prefixes] == [
                context.parallelism
            ] and fs.is_local(target):
                return own_prefixes[0].path, *fs.append(own_prefixes[0].path)
            target = self._target_after_restore(context)
        elif context.auto_commit and context.has_run:
            # A job that restarts without checkpoints keeps its earlier output.
            if fs.is_local(target):
                return target, *fs.append(target)
            target = f"{target}.{context.attempt_number}"
        return target, None, 0

    def create_committer(self) -> Committer:
        """Create a committer that renames or concatenates the hidden files."""
        return _TextCommitter()

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        """Remove the hidden files that no checkpoint refers to."""
        retained_paths = [
            part.path
            for state in checkpointed
            if isinstance(state, Pending)
            for part in state.parts
        ]
        remove_hidden(self.path.rpartition("/")[0], sink_id, is_later, retained_paths)

    def _target_after_restore(self, context: SinkWriterContext) -> str:
        # Several jobs may be restored from the same checkpoint, so the name includes the job.
        name = f"{self.path}.{context.restored_checkpoint_id}-{context.job_id[:8]}"
        return _target(name, context)

    def _check(self, target: str, context: SinkWriterContext) -> None:
        if fs.is_directory(target):
            raise OutputTargetError(
                f"cannot write the file {target}: a directory with that name exists",
                hint="choose another path, or remove the directory",
            )
        if self.overwrite:
            if context.is_staged:
                return  # later tasks may still read the old files, so the commit replaces them
            if context.parallelism > 1:
                _remove_conflicting_files(target, context.parallelism)
            if context.bounded and context.checkpointed:
                fs.remove(target)  # so a file found after a restore must be this job's
            return
        if _is_from_earlier_attempt(context):
            return
        if fs.exists(target) or (context.parallelism > 1 and _is_file(self.path)):
            raise _exists(target)


def _remove_conflicting_files(target: str, parallelism: int) -> None:
    """Remove a file at the path of `target`'s directory, or the output of a higher parallelism."""
    directory, _, number = target.rpartition("/")
    if _is_file(directory):
        try:
            fs.remove(directory)
        except OutputError:
            # Another subtask may have replaced the file with the directory.
            if not fs.is_directory(directory):
                raise
    elif number == "1" and fs.exists(directory):
        for info in fs.list_files(directory):
            name = info.path.rpartition("/")[2]
            if name.isdigit() and int(name) > parallelism:
                fs.remove(info.path)


@dataclass(frozen=True)
class _PendingOverwrite(Pending):
    """One of `parallelism` files that replace the earlier output at their directory's path."""

    parallelism: int = 0


class _TextCommitter(PartFileCommitter):
    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Remove the output that the files replace, and then commit the files."""
        for pending in committables:
            if isinstance(pending, _PendingOverwrite):
                _remove_conflicting_files(pending.target, pending.parallelism)
        return super().commit(committables)


def _exists(target: str) -> OutputTargetError:
    return OutputTargetError(
        f"{target} already exists and is not overwritten",
        hint="remove it, choose another path, or pass overwrite=True (for a table, set "
        "'write-mode' = 'OVERWRITE')",
    )


def _is_from_earlier_attempt(context: SinkWriterContext) -> bool:
    """Return whether an existing file is attributed to an earlier attempt of this job."""
    return context.has_run and not (context.bounded and context.checkpointed)


def _target(path: str, context: SinkWriterContext) -> str:
    return path if context.parallelism == 1 else fs.join(path, str(context.subtask_index + 1))


def _is_file(path: str) -> bool:
    return fs.exists(path) and not fs.is_directory(path)


class TextFileSink(_OneFileSink):
    """A sink that writes the string form of each record as one line."""

    def make_format(self, type_info: TypeInformation | None) -> Format:
        """Return a formatter that uses Java's format for typed records and `str()` otherwise."""
        strings = strings_of(type_info)
        return lambda batch: "\n".join(strings(batch.rows())) + "\n"


class CsvFileSink(_OneFileSink):
    """A sink that writes tuples, Rows and lists as CSV lines.

    Fields are never quoted, and None is written as an empty field. Any other record is written as a
    line with a single field.
    """

    def __init__(
        self,
        path: str,
        overwrite: bool = False,
        row_delimiter: str = "\n",
        field_delimiter: str = ",",
    ) -> None:
        super().__init__(path, overwrite)
        self.row_delimiter = row_delimiter
        self.field_delimiter = field_delimiter

    def make_format(self, type_info: TypeInformation | None) -> Format:
        """Return a formatter that uses Arrow for integer and string columns, else rows."""
        row_delimiter, field_delimiter = self.row_delimiter, self.field_delimiter
        format_row = _csv_row(field_delimiter, type_info)

        def write(batch: RecordBatch) -> str:
            if batch.has_columns and not batch.has_rows:
                text = _csv_of_columns(batch.columns(), field_delimiter, row_delimiter)
                if text is not None:
                    return text
            return row_delimiter.join(map(format_row, batch.rows())) + row_delimiter

        return write


def strings_of(type_info: TypeInformation | None) -> Callable[[list[Any]], Iterable[str]]:
    """Return a function that converts records to strings, in Java's format if typed."""
    from flowyarn.common.typeinfo import PickledBytesTypeInfo

    if type_info is None or isinstance(type_info, PickledBytesTypeInfo):
        return lambda rows: map(str, rows)
    from flowyarn.common.java_format import java_formatter

    return java_formatter(type_info)


def _csv_row(delimiter: str, type_info: TypeInformation | None) -> Callable[[Any], str]:
    from flowyarn.common.java_format import to_java_string
    from flowyarn.common.types import Row

    get_types = getattr(type_info, "get_field_types", None)
    types = get_types() if get_types is not None else None

    def format_row(row: Any) -> str:
        if not isinstance(row, tuple | Row | list):
            return "" if row is None else str(row)
        if types is not None and len(types) == len(row):
            return delimiter.join(
                "" if value is None else to_java_string(value, field_type)
                for value, field_type in zip(row, types, strict=True)
            )
        return delimiter.join("" if value is None else str(value) for value in row)

    return format_row


def _csv_of_columns(columns: Any, field_delimiter: str, row_delimiter: str) -> str | None:
    """Format columns as CSV, or return None if Arrow cannot match the row-based output."""
    import pyarrow as pa
    from pyarrow import csv

    def plain(kind: pa.DataType) -> bool:
        return bool(pa.types.is_integer(kind) or pa.types.is_string(kind))

    if row_delimiter not in ("\n", "\r\n") or len(field_delimiter) != 1:
        return None
    if not all(plain(field.type) for field in columns.schema):
        return None
    options = csv.WriteOptions(
        include_header=False, delimiter=field_delimiter, eol=row_delimiter, quoting_style="none"
    )
    sink = pa.BufferOutputStream()
    try:
        csv.write_csv(columns, sink, options)
    except pa.ArrowInvalid:
        return None  # a value contains a delimiter or a quote, so fall back to rows
    return str(sink.getvalue().to_pybytes().decode())


@dataclass(frozen=True)
class CommittedPrefix(Part):
    """The checkpointed prefix of a visible file.

    Attributes:
        sink_id: The ID of the sink that writes the file (see `SinkWriterContext`). Other jobs do
            not modify the file.
        parallelism: The parallelism of that sink.
    """

    sink_id: str
    parallelism: int


class _TextWriter(SinkWriter):
    """Writes text to a file."""

    def __init__(self, target: str, context: SinkWriterContext, make_text: Format) -> None:
        self._target = target
        self._context = context
        self._format = make_text
        self._file: BinaryIO | None = None
        self._length = 0

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        if len(batch):
            data = self._format(batch).encode()
            with fs.writing(self._target):
                file = self._open()
                self._length += fs.write_all(file, data)

    @abstractmethod
    def _open(self) -> BinaryIO: ...

    def _close_file(self) -> None:
        if self._file is not None:
            with fs.writing(self._target):
                self._file.close()
            self._file = None


class _HiddenWriter(_TextWriter):
    """A writer whose file becomes visible only when it is complete.

    Args:
        path: The sink's path. Hidden files are created next to it.
        target: The final path of the file.
        parts: The parts that earlier attempts wrote.
        replaces: Whether the commit may overwrite an existing file at `target`.
    """

    def __init__(
        self,
        path: str,
        target: str,
        parts: Sequence[Part],
        context: SinkWriterContext,
        make_text: Format,
        replaces: bool,
    ) -> None:
        super().__init__(target, context, make_text)
        self._path = path
        self._replaces = replaces
        self._parts = list(parts)
        self._count = 0
        self._hidden = ""
        self._retain_file = False
        self._finished = False

    def _open(self) -> BinaryIO:
        if self._file is None:
            self._hidden = f"{hidden_path(self._path, self._context)}.{self._count}"
            self._length = 0
            self._count += 1
            self._retain_file = False
            self._file = fs.create(self._hidden)
        return self._file

    def flush(self, end_of_input: bool) -> None:
        if end_of_input:
            if not self._parts:
                self._open()  # opening creates an empty file for an empty input
            self._finished = True
        if self._file is not None:
            with fs.writing(self._target):
                is_safe = not self._context.checkpointed or fs.sync(self._file)
            if end_of_input or not is_safe:
                self._close_file()
                self._parts.append(Part(self._hidden, self._length, closed=True))

    def prepare_commit(self) -> list[Any]:
        if not (self._finished and self._parts):
            return []
        self._retain_file = True
        parts, self._parts = self._parts, []
        if self._replaces and self._context.is_staged and self._context.parallelism > 1:
            pending = _PendingOverwrite.of(self._target, *parts, replaces=True)
            return [replace(pending, parallelism=self._context.parallelism)]
        return [Pending.of(self._target, *parts, replaces=self._replaces)]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        parts = list(self._parts)
        if self._file is not None:
            parts.append(Part(self._hidden, self._length, closed=False))
        self._retain_file = True
        if not parts:
            return []
        return [Pending.of(self._target, *parts, replaces=self._replaces)]

    def close(self) -> None:
        self._close_file()
        if self._hidden and not self._retain_file:
            fs.remove(self._hidden)


class _GrowingWriter(_TextWriter):
    """A writer whose file can be read while it grows.

    A new file is created only once the task is running. An attempt that fails earlier leaves no
    file, so a file that the next attempt finds belongs to another writer.

    Args:
        target: The path of the file.
        file: The open file, or None to create it.
        length: The current length of the file in bytes.
        replaces: Whether creating the file may overwrite an existing file.
    """

    def __init__(
        self,
        target: str,
        file: BinaryIO | None,
        length: int,
        context: SinkWriterContext,
        make_text: Format,
        replaces: bool = True,
    ) -> None:
        super().__init__(target, context, make_text)
        self._replaces = replaces
        self._file = file
        self._length = length
        self._ended = False

    def _open(self) -> BinaryIO:
        assert not self._ended, "write after the end of the input"
        if self._file is None:
            if not self._replaces and fs.exists(self._target):
                raise _exists(self._target)  # the file was created after `_check`
            self._file = fs.recreate(self._target)
        return self._file

    def flush(self, end_of_input: bool) -> None:
        if not self._ended:
            with fs.writing(self._target):
                file = self._open()
                if not self._context.checkpointed:
                    fs.flush(file)
                elif not fs.sync(file):
                    raise OutputTargetError(
                        f"an unbounded stream cannot be written to {self._target}",
                        detail="checkpointed output would be lost on this file system if the job "
                        "fails",
                        hint="use a FileSink instead",
                    )
        if end_of_input:
            self._ended = True
            self._close_file()

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        context = self._context
        return [
            CommittedPrefix(self._target, self._length, False, context.sink_id, context.parallelism)
        ]

    def close(self) -> None:
        self._close_file()
