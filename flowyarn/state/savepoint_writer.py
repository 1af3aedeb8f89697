"""Savepoints made of tables: jobs start from them as from any other."""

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
from flowyarn.state.new_state import Make, NewState, Place
from flowyarn.state.pieces import check_readable
from flowyarn.state.savepoint_reader import find_operator
from flowyarn.system.clock import SystemClock
from flowyarn.system.ids import operator_id_from_uid, random_id
from flowyarn_engine.checkpoint import metadata, sections
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.metadata_pb2 import (
    CheckpointMetadata,
    OperatorMetadata,
    StateSection,
    SubtaskMetadata,
)
from flowyarn_engine.checkpoint.savepoint_directory import SavepointDirectory, find_savepoint
from flowyarn_engine.checkpoint.store import COMMITTED
from flowyarn_engine.keys.groups import MAX_PARALLELISM_DEFAULT_MIN, MAX_PARALLELISM_MAX
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.snapshot import Distribution, Section, encode_snapshot
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS
from flowyarn_engine.state.types import following

#: Class of a state descriptor -> the kind of content that its table has.
_CONTENTS: Final[dict[type[StateDescriptor], str]] = {
    ValueStateDescriptor: "value",
    ListStateDescriptor: "list",
    MapStateDescriptor: "map",
    ReducingStateDescriptor: "reducing",
    AggregatingStateDescriptor: "aggregating",
}

_Columns = str | Sequence[str]


class SavepointWriter:
    """Makes a savepoint of tables, or of another savepoint in which some state is to be changed.

        from flowyarn.state import SavepointWriter

        count = ValueStateDescriptor("count", Types.LONG())
        writer = SavepointWriter.new_savepoint()
        writer.with_state("counts", count, table, key="user", value="clicks")
        writer.write("/tmp/savepoints/begin")

    Then `flow run -s /tmp/savepoints/begin job.py` starts a job whose operator `.uid("counts")` has
    that state.
    """

    def __init__(self, directory: str, content: CheckpointMetadata, max_parallelism: int) -> None:
        #: The directory of the existing savepoint, or "".
        self._directory = directory
        self._content = content
        self._max_parallelism = max_parallelism
        self._new: dict[tuple[str, str, Distribution], NewState] = {}

    @classmethod
    def new_savepoint(cls, max_parallelism: int = MAX_PARALLELISM_DEFAULT_MIN) -> Self:
        """A savepoint that is to hold what it is given, and nothing else.

        Args:
            max_parallelism: the highest parallelism that jobs which begin there can ever have.

        Raises:
            StateError: there can be no such.
        """
        if not 1 <= max_parallelism <= MAX_PARALLELISM_MAX:
            raise StateError(
                f"a job's parallelism can be at most 1 to {MAX_PARALLELISM_MAX:,}, "
                f"not {max_parallelism}"
            )
        content = CheckpointMetadata(
            job_id=random_id(), job_name="a table", checkpoint_id=1, savepoint=True
        )
        return cls("", content, max_parallelism)

    @classmethod
    def from_existing_savepoint(cls, path: str) -> Self:
        """A savepoint that is to hold all that another holds, but for what is changed.

        Raises:
            FlowyarnError: there is none, or it cannot be read.
        """
        directory, content = find_savepoint(absolute(path))
        subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
        check_readable(directory, (section for subtask in subtasks for section in subtask.sections))
        content.savepoint = True
        known = [operator.max_parallelism for operator in content.operators]
        return cls(directory, content, max(known, default=MAX_PARALLELISM_DEFAULT_MIN))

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
        """Give an operator a state, in place of one of that name.

        Args:
            operator: its uid.
            descriptor: that of the function: it says name, kind and type of the state.
            table: a row for each key; of several rows with one key the last counts. Anything that
                gives an Arrow stream: `pyarrow.Table` and `RecordBatchReader` (of a file that is
                larger than memory, say), a DataFrame, a `SavepointState`.
            key: the column with the keys; several, if a key is a tuple.
            value: the column with the values; several, if a value is a Row.
            make_key: makes a key of what is in the column. Structs come as dicts.
            make_value: makes a value, an object of yours: `lambda row: Account(**row)`.
            kind: "keyed". Or state that belongs to no key: "broadcast" of a MapStateDescriptor, a
                row for each entry; "list" or "union" of a ListStateDescriptor, a row for each item.

        Raises:
            StateError: there is no such state for that descriptor.
        """
        content, types = _described(descriptor, kind)
        keys = None if kind in ("list", "union") else Place(_listed(key), types[0], make_key)
        values = Place(_listed(value), types[1], make_value)
        declared = following(f"state {descriptor.name!r}", "", descriptor.type_info)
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
        """Give an operator timers, in place of those that it has in that time domain.

        Args:
            operator: its uid.
            table: a row for each timer.
            key: the column with the keys; several, if a key is a tuple.
            timestamp: the column with the times, in ms.
            make_key: see `with_state`.
            time_domain: which time they wait for.
        """
        from flowyarn.common.typeinfo import Types

        name = EVENT_TIMERS if time_domain is TimeDomain.EVENT_TIME else PROCESSING_TIMERS
        times = Place((timestamp,), Types.LONG())
        keys = Place(_listed(key), None, make_key)
        return self._add(operator, NewState(name, "keyed", TIMERS, table, times, keys))

    def _add(self, operator: str, state: NewState) -> Self:
        known = [one for one in self._content.operators if operator in (one.uid, one.id)]
        if known:
            self._drop(known[0], state.name, state.distribution)
        else:
            known = [self._content.operators.add()]
            known[0].CopyFrom(_new_operator(operator, self._max_parallelism))
        self._new[known[0].id, state.name, state.distribution] = state
        return self

    def _drop(self, operator: OperatorMetadata, name: str, kind: Distribution) -> None:
        for subtask in operator.subtasks:
            kept = [section for section in subtask.sections if not _is(section, name, kind)]
            del subtask.sections[:]
            subtask.sections.extend(kept)

    def remove_operator(self, operator: str) -> Self:
        """Leave out all that an operator has.

        Raises:
            StateError: there is none of that uid.
        """
        found = find_operator(self._content, operator)
        self._new = {one: state for one, state in self._new.items() if one[0] != found.id}
        self._content.operators.remove(found)
        return self

    def change_operator_identifier(self, operator: str, uid: str) -> Self:
        """Give what an operator has to the one that has another uid now, or got its first.

        Args:
            operator: the uid that it had; its name or id, if it had none.
            uid: the new one.

        Raises:
            StateError: there is no such operator, or another one has that uid.
        """
        found = find_operator(self._content, operator)
        before, found.uid, found.id = found.id, uid, operator_id_from_uid(uid)
        if sum(one.id == found.id for one in self._content.operators) > 1:
            raise StateError(f"two operators would have the uid {uid}")
        self._new = {
            (found.id if one[0] == before else one[0], *one[1:]): state
            for one, state in self._new.items()
        }
        return self

    # ------------------------------------------------------------------------------------- writing

    def write(self, path: str) -> str:
        """Write the savepoint.

        Args:
            path: its own directory, which is made; a path, or a URL of HDFS or S3.

        Returns:
            the path, as `flow run -s` takes it from any directory.

        Raises:
            FlowyarnError: there is something already, a table does not fit its state, or it cannot
                be written. Then nothing is left of it.
        """
        path = absolute(path).rstrip("/")
        tables = [(operator, state, state.open()) for (operator, *_), state in self._new.items()]
        files = files_of(path)
        if files.names(path):
            raise StateError(
                f"there is something in {path} already",
                hint="a savepoint gets a directory of its own",
            )
        content = CheckpointMetadata()
        content.CopyFrom(self._content)
        content.timestamp_ms = SystemClock().now_ms()
        directory = SavepointDirectory(files, path)
        directory.make()
        try:
            for operator_id, state, table in tables:
                [operator] = [one for one in content.operators if one.id == operator_id]
                operator.subtasks[0].sections.extend(_written(operator, state, table, path))
            source = files_of(self._directory or path)
            kept = _files_of(self._content)
            directory.write(source, self._directory, metadata.write(content), kept)
            if not self._directory or source.exists(join(self._directory, COMMITTED)):
                directory.mark_committed()
        except BaseException:
            directory.discard()
            raise
        return path


def _described(
    descriptor: StateDescriptor, kind: Distribution
) -> tuple[str, tuple[TypeInformation | None, TypeInformation]]:
    """What a state's entries are; the types of its keys and values."""
    if kind == "keyed" and type(descriptor) in _CONTENTS:
        return _CONTENTS[type(descriptor)], (None, descriptor.type_info)
    if kind == "broadcast" and isinstance(descriptor, MapStateDescriptor):
        return "value", (descriptor.key_type_info, descriptor.value_type_info)
    items = descriptor.type_info
    if kind in ("list", "union") and isinstance(items, ListTypeInfo):
        return "items", (None, items.elem_type)
    raise StateError(f"there is no {kind} state of a {type(descriptor).__name__}")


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
    return (state.name, state.distribution) == (name, kind)


def _files_of(content: CheckpointMetadata) -> list[str]:
    subtasks = (subtask for operator in content.operators for subtask in operator.subtasks)
    return sorted(
        {section.file for subtask in subtasks for section in subtask.sections if section.file}
    )


def _written(
    operator: OperatorMetadata, state: NewState, table: Any, directory: str
) -> list[StateSection]:
    """Write a state into a file of its own; gives its sections."""
    name = f"{token_hex(16)}.state"
    path = join(directory, name)
    written: list[Section] = []
    pieces = {operator.id: state.pieces(table, operator.max_parallelism)}
    with writing(path), files_of(path).open_new(path) as file:
        for part in encode_snapshot(pieces, written):
            write_all(file, part)
    messages = [sections.to_message(one) for one in written]
    for message, section in zip(messages, written, strict=True):
        message.file, message.offset = name, section.offset
    return messages
