"""`write_as_text` and `write_as_csv`: one file, or one a subtask.

One subtask writes the file `path`; several write files `1` to `n` in a directory of that name.

* A stream that ends is written to hidden files, which get the target's name when the input has
  ended: what can be seen is whole. Each attempt writes a file of its own; if there were several,
  they are joined then. A job that starts from another's checkpoint copies what that had written.
* A stream without an end is written to the target itself, where it can be read as it grows. After a
  failure it is cut back to the last checkpoint, and goes on from there.
* Devices and pipes, as /dev/null, are written to directly, by all subtasks.

On HDFS, where nothing can be added to a file, with another parallelism, and where the checkpoint is
another job's, a restored stream without an end goes on at `<path>.<checkpoint>-<job>`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.errors import OutputTargetError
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

#: Turns the records of a batch into text.
Format = Callable[[RecordBatch], str]


class _OneFileSink(Sink, ABC):
    """Base: where the file is, and that it is whole.

    A local path has to be in a directory that all machines of the cluster share: the job's
    coordinator process, beside the JobManager, completes the files.
    """

    two_phase = True
    shows_at_end = True
    only_reads = True

    def __init__(self, path: str, overwrite: bool = False) -> None:
        self.path = fs.absolute(str(path))
        self.overwrite = overwrite
        self.target = None if fs.is_device(self.path) else self.path

    @abstractmethod
    def make_format(self, type_info: TypeInformation | None) -> Format:
        """How records of that type are written."""

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """A writer of this subtask's file.

        Raises:
            OutputTargetError: the file exists, and may not be overwritten.
        """
        make_text = self.make_format(context.input_type)
        if fs.is_device(self.path):
            return _GrowingWriter(self.path, None, 0, context, make_text)
        target = _target(self.path, context)
        is_restored = context.restored_checkpoint_id is not None
        if not is_restored:
            self._check(target, context)
        replaces = self.overwrite or _is_earlier_trys(context)
        if not context.bounded:
            known = [one for one in recovered if isinstance(one, CommittedPrefix)]
            opened = self._open_growing(known, context)
            return _GrowingWriter(*opened, context, make_text, replaces or is_restored)
        if is_restored and (fs.exists(target) or _is_file(target.rpartition("/")[0])):
            # The existing file belongs to a subtask of another parallelism.
            target = self._target_after_restore(context)
        parts = [part for one in recovered if isinstance(one, Pending) for part in one.parts]
        if not all(is_own(part, context.sink_id) for part in parts):
            parts = [copy_of(parts, self.path, context)]
        return _HiddenWriter(self.path, target, parts, context, make_text, replaces)

    def _open_growing(
        self, known: Sequence[CommittedPrefix], context: SinkWriterContext
    ) -> tuple[str, BinaryIO | None, int]:
        """The file of a stream without an end: its path, itself if it is there, and its length."""
        own = [one for one in known if one.sink_id == context.sink_id]
        for one in own:
            if fs.exists(one.path):
                # A writer that is still alive continues in the old file, which has no name any
                # more.
                beginning = f"{hidden_path(self.path, context)}.cut"
                fs.join_beginnings([(one.path, one.length)], beginning)
                fs.rename(beginning, one.path)
        target = fs.resolved(_target(self.path, context))
        if context.restored_checkpoint_id is not None:
            if [one.parallelism for one in own] == [context.parallelism] and fs.is_local(target):
                return own[0].path, *fs.append(own[0].path)
            target = self._target_after_restore(context)
        elif context.at_once and context.has_run:
            # A restarted job without checkpoints keeps what it has written.
            if fs.is_local(target):
                return target, *fs.append(target)
            target = f"{target}.{context.attempt_number}"
        return target, None, 0

    def create_committer(self) -> Committer:
        """Renames, or joins."""
        return PartFileCommitter()

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        """Remove the hidden files that no checkpoint knows."""
        kept = [part.path for one in known if isinstance(one, Pending) for part in one.parts]
        remove_hidden(self.path.rpartition("/")[0], sink_id, is_later, kept)

    def _target_after_restore(self, context: SinkWriterContext) -> str:
        # Several jobs may be restored from the same checkpoint, so the name includes the job.
        name = f"{self.path}.{context.restored_checkpoint_id}-{context.job_id[:8]}"
        return _target(name, context)

    def _check(self, target: str, context: SinkWriterContext) -> None:
        if fs.is_directory(target):
            raise OutputTargetError(
                f"cannot write the file {target}: a directory has that name",
                hint="name another file, or remove the directory",
            )
        if self.overwrite:
            if context.parallelism > 1:
                self._make_room(context)
            if context.bounded and context.checkpointed:
                fs.remove(target)  # after a restore, an existing file was written by this job
            return
        if _is_earlier_trys(context):
            return
        if fs.exists(target) or (context.parallelism > 1 and _is_file(self.path)):
            raise _exists(target)

    def _make_room(self, context: SinkWriterContext) -> None:
        """Remove what would be in the way of the directory, or look like part of it."""
        if _is_file(self.path):
            fs.remove(self.path)
        elif context.subtask_index == 0 and fs.exists(self.path):
            for info in fs.list_files(self.path):
                name = info.path.rpartition("/")[2]
                if name.isdigit() and int(name) > context.parallelism:
                    fs.remove(info.path)


def _exists(target: str) -> OutputTargetError:
    return OutputTargetError(
        f"{target} exists already and is not overwritten",
        hint="remove it, name another file, or pass overwrite=True "
        "(a table has 'write-mode' = 'OVERWRITE')",
    )


def _is_earlier_trys(context: SinkWriterContext) -> bool:
    """Whether a file that is there is an earlier try's, of this job."""
    return context.has_run and not (context.bounded and context.checkpointed)


def _target(path: str, context: SinkWriterContext) -> str:
    return path if context.parallelism == 1 else fs.join(path, str(context.subtask_index + 1))


def _is_file(path: str) -> bool:
    return fs.exists(path) and not fs.is_directory(path)


class TextFileSink(_OneFileSink):
    """Every record's text on a line of its own."""

    def make_format(self, type_info: TypeInformation | None) -> Format:
        """Typed records look as in Java, others as `str()` makes them."""
        strings = strings_of(type_info)
        return lambda batch: "\n".join(strings(batch.rows())) + "\n"


class CsvFileSink(_OneFileSink):
    """Tuples and Rows as lines of fields; nothing is quoted, and nothing (None) is empty.

    Records that are no tuples, Rows or lists are lines of one field.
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
        """Columns of numbers and text are written by Arrow, everything else row by row."""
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
    """How a list of records is made into strings; typed ones look as they do in Java."""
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
                "" if value is None else to_java_string(value, one)
                for value, one in zip(row, types, strict=True)
            )
        return delimiter.join("" if value is None else str(value) for value in row)

    return format_row


def _csv_of_columns(columns: Any, field_delimiter: str, row_delimiter: str) -> str | None:
    """The columns as CSV; None where Arrow would write them differently, or not at all."""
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
        return None  # a value has a delimiter or a quote in it: such values are written row by row
    return str(sink.getvalue().to_pybytes().decode())


@dataclass(frozen=True)
class CommittedPrefix(Part):
    """A file that can be seen, as far as a checkpoint has it.

    Attributes:
        sink_id: who writes it, see `SinkWriterContext`: another job leaves it alone.
        parallelism: of its sink.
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
    """Writes a file that is seen when it is whole.

    Args:
        path: of the sink; hidden files are beside it.
        target: what the file is to be called.
        parts: what earlier attempts have written of it.
        replaces: a file that has the name by then may go.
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
        self._kept = False
        self._finished = False

    def _open(self) -> BinaryIO:
        if self._file is None:
            self._hidden = f"{hidden_path(self._path, self._context)}.{self._count}"
            self._length = 0
            self._count += 1
            self._kept = False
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
        self._kept = True
        parts, self._parts = self._parts, []
        return [Pending.of(self._target, *parts, replaces=self._replaces)]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        parts = list(self._parts)
        if self._file is not None:
            parts.append(Part(self._hidden, self._length, closed=False))
        self._kept = True
        if not parts:
            return []
        return [Pending.of(self._target, *parts, replaces=self._replaces)]

    def close(self) -> None:
        self._close_file()
        if self._hidden and not self._kept:
            fs.remove(self._hidden)


class _GrowingWriter(_TextWriter):
    """Writes a file that can be read while it grows.

    A new one is made when the task runs: so an attempt that fails before has not made it, and what
    the next one finds there is somebody else's.

    Args:
        target: its path.
        file: the file, open; None: it is to be made.
        length: how much of it there is.
        replaces: a file that is there when it is to be made may go.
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
        assert not self._ended, "written to after the end of the input"
        if self._file is None:
            if not self._replaces and fs.exists(self._target):
                raise _exists(self._target)  # the file was created after `_check`
            self._file = fs.create_anew(self._target)
        return self._file

    def flush(self, end_of_input: bool) -> None:
        if not self._ended:
            with fs.writing(self._target):
                file = self._open()
                if not self._context.checkpointed:
                    fs.flush(file)
                elif not fs.sync(file):
                    raise OutputTargetError(
                        f"a stream without an end cannot be written to {self._target}",
                        detail="what is in a checkpoint would be lost there if the job fails",
                        hint="write it with a FileSink",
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
