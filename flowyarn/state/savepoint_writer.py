"""Writer that creates savepoints from tables, to bootstrap or modify a job's state."""

from __future__ import annotations

from collections.abc import Sequence
from secrets import token_hex
from typing import Any, Final, Self

from flowyarn.common.typeinfo import ListTypeInfo, TypeInformation
from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    StateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.errors import StateError
from flowyarn.io.filesystems import absolute, join, write_all, writing
from flowyarn.state.databases import drop_state
from flowyarn.state.new_state import Make, NewState, Place
from flowyarn.state.savepoint_reader import find_operator
from flowyarn.system.clock import SystemClock
from flowyarn.system.ids import operator_id_from_uid, random_id
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.metadata_pb2 import (
    CheckpointMetadata,
    OperatorMetadata,
    StateSection,
    SubtaskMetadata,
)
from flowyarn_engine.checkpoint.savepoint_directory import (
    SavepointDirectory,
    files_in,
    find_savepoint,
)
from flowyarn_engine.checkpoint.shared import needed_by, shared_directory_of
from flowyarn_engine.checkpoint.store import COMMITTED
from flowyarn_engine.keys.groups import MAX_PARALLELISM_DEFAULT_MIN, MAX_PARALLELISM_MAX
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.snapshot import DATABASE, Distribution, Section, encode_snapshot
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS
from flowyarn_engine.state.types import resolve_state_type

#: State descriptor class -> content kind of the state.
_CONTENTS: Final[dict[type[StateDescriptor], str]] = {
    ValueStateDescriptor: "value",
    ListStateDescriptor: "list",
    MapStateDescriptor: "map",
    ReducingStateDescriptor: "reducing",
    AggregatingStateDescriptor: "aggregating",
}

_Columns = str | Sequence[str]


class SavepointWriter:
    """Creates a savepoint from tables, or a modified copy of an existing savepoint.

    Create a writer with `new_savepoint` or `from_existing_savepoint`:

        from flowyarn.state import SavepointWriter

        count = ValueStateDescriptor("count", Types.LONG())
        writer = SavepointWriter.new_savepoint()
        writer.with_state("counts", count, table, key="user", value="clicks")
        writer.write("/tmp/savepoints/begin")

    `flow run -s /tmp/savepoints/begin job.py` then starts a job in which the operator with
    `.uid("counts")` has this state.

    Args:
        directory: The directory of the existing savepoint, or "" for a new savepoint.
        content: The savepoint metadata to start from.
        max_parallelism: The maximum parallelism of operators that the writer adds.
    """

    def __init__(self, directory: str, content: CheckpointMetadata, max_parallelism: int) -> None:
        #: The directory of the existing savepoint, or "".
        self._directory = directory
        self._content = content
        self._max_parallelism = max_parallelism
        self._new: dict[tuple[str, str, Distribution], NewState] = {}

    @classmethod
    def new_savepoint(cls, max_parallelism: int = MAX_PARALLELISM_DEFAULT_MIN) -> Self:
        """Create a writer for a new, empty savepoint.

        Args:
            max_parallelism: The maximum parallelism of jobs that start from the savepoint.

        Returns:
            A writer without any state.

        Raises:
            StateError: If `max_parallelism` is out of range.
        """
        if not 1 <= max_parallelism <= MAX_PARALLELISM_MAX:
            raise StateError(
                f"max_parallelism must be between 1 and {MAX_PARALLELISM_MAX:,}, got "
                f"{max_parallelism}"
            )
        content = CheckpointMetadata(
            job_id=random_id(), job_name="a table", checkpoint_id=1, savepoint=True
        )
        return cls("", content, max_parallelism)

    @classmethod
    def from_existing_savepoint(cls, path: str) -> Self:
        """Create a writer for a modified copy of an existing savepoint.

        The copy of a native savepoint or an incremental checkpoint is a native savepoint, which
        only the `rocksdb` state backend restores.

        Args:
            path: The local path or the HDFS or S3 URL of the existing savepoint.

        Returns:
            A writer that starts with all state of the existing savepoint.

        Raises:
            FlowyarnError: If the savepoint does not exist or cannot be read.
        """
        directory, content = find_savepoint(absolute(path))
        content.savepoint = True
        max_parallelisms = [operator.max_parallelism for operator in content.operators]
        return cls(directory, content, max(max_parallelisms, default=MAX_PARALLELISM_DEFAULT_MIN))

    # ------------------------------------------------------------------------------------- changes

    def with_state(
        self,
        operator: str,
        descriptor: StateDescriptor,
        table: Any,
        *,
        key: _Columns = "key",
        value: _Columns = "value",
        make_key: Make | None = None,
        make_value: Make | None = None,
        kind: Distribution = "keyed",
    ) -> Self:
        """Add a state to an operator, replacing any state with the same name and kind.

        Args:
            operator: The operator's uid.
            descriptor: The state descriptor that the operator's function uses. It defines the name,
                kind and type of the state.
            table: A table with one row per key. If a key occurs more than once, its lists are
                concatenated and its maps are merged. For other state, the last row wins.
                Any object that exports an Arrow stream is accepted: a `pyarrow.Table`, a
                `RecordBatchReader` (for example, for a file that does not fit in memory), a
                DataFrame or a `SavepointState`.
            key: The key column, or several columns for a tuple key.
            value: The value column, or several columns for a Row value.
            make_key: A function that creates a key from a column value. Structs are passed as
                dicts.
            make_value: A function that creates a state value from a column value, for example
                `lambda row: Account(**row)`.
            kind: "keyed" for keyed state. For non-keyed state, use "broadcast" with a
                `MapStateDescriptor` and one row per entry, or "list" or "union" with a
                `ListStateDescriptor` and one row per item.

        Raises:
            StateError: If the descriptor does not support `kind`.
        """
        content, types = _content_and_types(descriptor, kind)
        keys = None if kind in ("list", "union") else Place(_listed(key), types[0], make_key)
        values = Place(_listed(value), types[1], make_value)
        declared = resolve_state_type(f"state {descriptor.name!r}", "", descriptor.type_info)
        state = NewState(descriptor.name, kind, content, table, values, keys, declared)
        return self._add(operator, state)

    def with_timers(
        self,
        operator: str,
        table: Any,
        *,
        key: _Columns = "key",
        timestamp: str = "timestamp",
        make_key: Make | None = None,
        time_domain: TimeDomain = TimeDomain.EVENT_TIME,
    ) -> Self:
        """Set an operator's timers, replacing its existing timers in the same time domain.

        Args:
            operator: The operator's uid.
            table: A table with one row per timer.
            key: The key column, or several columns for a tuple key.
            timestamp: The column with the timer timestamps, in milliseconds.
            make_key: A function that creates a key from a column value. See `with_state`.
            time_domain: Whether the timers fire in event time or in processing time.
        """
        from flowyarn.common.typeinfo import Types

        name = EVENT_TIMERS if time_domain is TimeDomain.EVENT_TIME else PROCESSING_TIMERS
        times = Place((timestamp,), Types.LONG())
        keys = Place(_listed(key), None, make_key)
        return self._add(operator, NewState(name, "keyed", TIMERS, table, times, keys))

    def _add(self, operator: str, state: NewState) -> Self:
        matches = [
            candidate
            for candidate in self._content.operators
            if operator in (candidate.uid, candidate.id)
        ]
        if matches:
            self._drop(matches[0], state.name, state.distribution)
        else:
            matches = [self._content.operators.add()]
            matches[0].CopyFrom(_new_operator(operator, self._max_parallelism))
        self._new[matches[0].id, state.name, state.distribution] = state
        return self

    def _drop(self, operator: OperatorMetadata, name: str, kind: Distribution) -> None:
        for subtask in operator.subtasks:
            remaining = [section for section in subtask.sections if not _is(section, name, kind)]
            del subtask.sections[:]
            subtask.sections.extend(remaining)
            for section in subtask.sections:
                if section.content == DATABASE and kind == "keyed":
                    drop_state(self._directory, section, name)

    def remove_operator(self, operator: str) -> Self:
        """Remove an operator and all of its state.

        Args:
            operator: The operator's uid, or its name or ID if it has no uid.

        Raises:
            StateError: If no operator matches or several operators match.
        """
        target = find_operator(self._content, operator)
        self._new = {
            state_key: state for state_key, state in self._new.items() if state_key[0] != target.id
        }
        self._content.operators.remove(target)
        return self

    def change_operator_identifier(self, operator: str, uid: str) -> Self:
        """Assign a new uid to an operator's state.

        Use this method after changing an operator's uid or setting it for the first time.

        Args:
            operator: The operator's previous uid, or its name or ID if it had no uid.
            uid: The new uid.

        Raises:
            StateError: If the operator is not found, or another operator already has `uid`.
        """
        target = find_operator(self._content, operator)
        old_id, target.uid, target.id = target.id, uid, operator_id_from_uid(uid)
        target.ClearField("identity")  # the state of a SQL operator is now matched by the uid
        if sum(entry.id == target.id for entry in self._content.operators) > 1:
            raise StateError(f"two operators would have the uid {uid}")
        self._new = {
            (target.id if entry[0] == old_id else entry[0], *entry[1:]): state
            for entry, state in self._new.items()
        }
        return self

    # ------------------------------------------------------------------------------------- writing

    def write(self, path: str) -> str:
        """Write the savepoint.

        If writing fails, the partial savepoint is removed.

        Args:
            path: The savepoint directory, as a local path or an HDFS or S3 URL. The directory is
                created if necessary and must be empty.

        Returns:
            The absolute path of the savepoint, which can be passed to `flow run -s`.

        Raises:
            FlowyarnError: If the directory is not empty, a table does not match its state, or the
                savepoint cannot be written.
        """
        path = absolute(path).rstrip("/")
        tables = [(operator, state, state.open()) for (operator, *_), state in self._new.items()]
        files = files_of(path)
        if files.names(path):
            raise StateError(
                f"directory {path} is not empty",
                hint="write each savepoint to a new or empty directory",
            )
        content = CheckpointMetadata()
        content.CopyFrom(self._content)
        content.timestamp_ms = SystemClock().now_ms()
        directory = SavepointDirectory(files, path)
        directory.make()
        try:
            for operator_id, state, table in tables:
                [operator] = [
                    candidate for candidate in content.operators if candidate.id == operator_id
                ]
                operator.subtasks[0].sections.extend(_write_state(operator, state, table, path))
            source = files_of(self._directory or path)
            directory.copy_from(source, self._directory, files_in(self._content))
            if shared_files := needed_by(content):
                directory.copy_from(source, shared_directory_of(self._directory), shared_files)
                _own_shared_files(content)
            directory.complete(content)
            if not self._directory or source.exists(join(self._directory, COMMITTED)):
                directory.mark_committed()
        except BaseException:
            directory.discard()
            raise
        return path


def _own_shared_files(content: CheckpointMetadata) -> None:
    """Refer to the copies of a checkpoint's shared files in the savepoint's own directory."""
    for operator in content.operators:
        for subtask in operator.subtasks:
            for section in subtask.sections:
                section.files.extend(section.shared)
                del section.shared[:]


def _content_and_types(
    descriptor: StateDescriptor, kind: Distribution
) -> tuple[str, tuple[TypeInformation | None, TypeInformation]]:
    """Return the content kind of a state, and its key and value types."""
    if kind == "keyed" and type(descriptor) in _CONTENTS:
        return _CONTENTS[type(descriptor)], (None, descriptor.type_info)
    if kind == "broadcast" and isinstance(descriptor, MapStateDescriptor):
        return "value", (descriptor.key_type_info, descriptor.value_type_info)
    items = descriptor.type_info
    if kind in ("list", "union") and isinstance(items, ListTypeInfo):
        return "items", (None, items.elem_type)
    raise StateError(f"{kind} state is not supported for a {type(descriptor).__name__}")


def _listed(columns: _Columns) -> tuple[str, ...]:
    return (columns,) if isinstance(columns, str) else tuple(columns)


def _new_operator(uid: str, max_parallelism: int) -> OperatorMetadata:
    return OperatorMetadata(
        id=operator_id_from_uid(uid),
        uid=uid,
        name=uid,
        parallelism=1,
        max_parallelism=max_parallelism,
        subtasks=[SubtaskMetadata()],
    )


def _is(section: StateSection, name: str, kind: Distribution) -> bool:
    state = sections.from_message(section, "").state
    return state.content != DATABASE and (state.name, state.distribution) == (name, kind)


def _write_state(
    operator: OperatorMetadata, state: NewState, table: Any, directory: str
) -> list[StateSection]:
    """Write a state to a new file and return the metadata that locates it in that file."""
    name = f"{token_hex(16)}.state"
    path = join(directory, name)
    written: list[Section] = []
    pieces = {operator.id: state.pieces(table, operator.max_parallelism)}
    with writing(path), files_of(path).open_new(path) as file:
        for part in encode_snapshot(pieces, written):
            write_all(file, part)
    messages = [sections.to_message(written_section) for written_section in written]
    for message, section in zip(messages, written, strict=True):
        message.file, message.offset = name, section.offset
    return messages
