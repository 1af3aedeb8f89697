"""Reader for the state in savepoints and checkpoints."""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from typing import Any

from flowyarn.errors import StateError
from flowyarn.io.filesystems import absolute
from flowyarn.state.savepoint_state import SavepointState
from flowyarn_engine.checkpoint.metadata_pb2 import (
    CheckpointMetadata,
    OperatorMetadata,
    StateSection,
)
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint
from flowyarn_engine.checkpoint.sections import from_message
from flowyarn_engine.checkpoint.stored_database import StoredDatabase
from flowyarn_engine.state.snapshot import DATABASE, StateInfo


class SavepointReader:
    """Reads the state in a savepoint or checkpoint without the program that wrote it.

    Create a reader with `read`:

        from flowyarn.state import SavepointReader

        savepoint = SavepointReader.read("/tmp/savepoints/savepoint-0c1f2e-...")
        table = savepoint.state("counts", "count").to_table()

    The reader never executes code that a savepoint refers to, so it is safe to use on untrusted
    savepoints.

    The keyed state of a native savepoint or an incremental checkpoint consists of RocksDB's files.
    Each pass over such a state downloads the files from HDFS or S3 to a temporary directory, for
    one subtask at a time. Local files are read in place.

    Args:
        path: The savepoint directory.
        content: The parsed metadata of the savepoint.

    Attributes:
        path: The savepoint directory.
    """

    def __init__(self, path: str, content: CheckpointMetadata) -> None:
        self.path = path
        self._content = content

    @classmethod
    def read(cls, path: str) -> SavepointReader:
        """Open a savepoint or checkpoint.

        Args:
            path: A local path or an HDFS or S3 URL, as accepted by `flow run -s`.

        Returns:
            A reader for the savepoint.

        Raises:
            FlowyarnError: If the savepoint does not exist, is incomplete, or was written by a newer
                version of flowyarn.
        """
        return cls(*find_savepoint(absolute(path)))

    def describe(self) -> dict[str, Any]:
        """Return a summary of the savepoint, as printed by `flow savepoint inspect --json`."""
        from flowyarn_engine.entrypoint.savepoint_content import describe

        return describe(self.path)

    def states(self) -> list[SavepointState]:
        """Return all states of all operators. States in RocksDB's files may be empty."""
        return [
            SavepointState(self.path, operator, state, sections)
            for operator in self._content.operators
            for state, sections in _by_state(self.path, operator)
        ]

    def state(
        self, operator: str | None = None, name: str | None = None, kind: str | None = None
    ) -> SavepointState:
        """Return the single state that matches the arguments.

        Args:
            operator: The operator's uid, or its name or ID if it has no uid. Required only if
                several operators have a matching state.
            name: The name in the state descriptor. Required only if the operator has several
                states.
            kind: "keyed", "list", "union" or "broadcast". Required only to distinguish states with
                the same name.

        Raises:
            StateError: If no state matches or several states match.
        """
        matching = self.states()
        if operator is not None:
            operator_metadata = find_operator(self._content, operator)
            matching = [
                candidate for candidate in matching if candidate.operator_id == operator_metadata.id
            ]
        if name is not None:
            states = matching
            matching = [candidate for candidate in states if candidate.name == name]
            if not matching:
                state_names = [candidate.name for candidate in states]
                suffix = "" if operator is None else f" in operator {operator}"
                raise _unknown(f"{self.path} has no state {name!r}{suffix}", name, state_names)
        if kind is not None:
            matching = [candidate for candidate in matching if candidate.kind == kind]
        if len(matching) == 1:
            return matching[0]
        if not matching:
            raise StateError(f"{self.path} has no such state")
        raise StateError(
            f"{len(matching)} states in {self.path} match",
            detail="\n".join(str(candidate) for candidate in matching[:10]),
            hint="specify the operator and the state name",
        )


def find_operator(content: CheckpointMetadata, name: str) -> OperatorMetadata:
    """Find an operator by its ID or uid, or by its name if it has no uid.

    Raises:
        StateError: If no operator matches or several operators match.
    """
    matching = [
        operator
        for operator in content.operators
        if name in (operator.uid or operator.name, operator.id)
    ]
    if len(matching) == 1:
        return matching[0]
    if not matching:
        operator_names = [operator.uid or operator.name for operator in content.operators]
        raise _unknown(f"the savepoint has no operator {name!r}", name, operator_names)
    raise StateError(
        f"{len(matching)} operators without a uid are named {name!r}",
        detail=f"operator IDs: {', '.join(candidate.id for candidate in matching)}",
        hint="specify the operator ID instead of the name",
    )


def _unknown(message: str, name: str, available: list[str]) -> StateError:
    available = list(dict.fromkeys(available))
    near = difflib.get_close_matches(name, available, n=1)
    return StateError(
        message,
        detail=f"available: {', '.join(available)}" if available else "available: none",
        hint=f"did you mean {near[0]}?" if near else None,
    )


def _by_state(
    directory: str, operator: OperatorMetadata
) -> Iterator[tuple[StateInfo, list[StateSection]]]:
    """Yield each state with its sections (the locations of its data) from all subtasks."""
    by_state: dict[tuple[str, str], tuple[StateInfo, list[StateSection]]] = {}
    for subtask in operator.subtasks:
        # Broadcast state is the same in all subtasks, so one copy is enough.
        complete = {identity for identity in by_state if identity[1] == "broadcast"}
        for section in subtask.sections:
            for state in _states_in(directory, section):
                identity = state.name, state.distribution
                if identity not in complete:
                    by_state.setdefault(identity, (state, []))[1].append(section)
    yield from by_state.values()


def _states_in(directory: str, section: StateSection) -> list[StateInfo]:
    if section.content != DATABASE:
        return [from_message(section, "").state]
    tables = StoredDatabase(directory, section).tables
    return list({table.state.name: table.state for table in tables}.values())
