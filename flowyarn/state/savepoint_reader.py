"""Savepoints and checkpoints, and the states that are in them."""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from typing import Any

from flowyarn.errors import StateError
from flowyarn.io.filesystems import absolute
from flowyarn.state.savepoint_state import SavepointState
from flowyarn_engine.checkpoint.metadata_pb2 import (
    BROADCAST,
    CheckpointMetadata,
    OperatorMetadata,
    StateSection,
)
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint


class SavepointReader:
    """A savepoint, or a checkpoint, whose state can be read without the program that wrote it.

        from flowyarn.state import SavepointReader

        savepoint = SavepointReader.read("/tmp/savepoints/savepoint-0c1f2e-...")
        table = savepoint.state("counts", "count").to_table()

    None of the code runs that a savepoint refers to: one from a stranger does no harm.

    Attributes:
        path: its directory.
    """

    def __init__(self, path: str, content: CheckpointMetadata) -> None:
        self.path = path
        self._content = content

    @classmethod
    def read(cls, path: str) -> SavepointReader:
        """Open a savepoint, given as `flow run -s` takes it: a path, or a URL of HDFS or S3.

        Raises:
            FlowyarnError: there is none, it is not whole, or a newer flowyarn wrote it.
        """
        return cls(*find_savepoint(absolute(path)))

    def describe(self) -> dict[str, Any]:
        """What is in it, as `flow savepoint inspect --json` prints it."""
        from flowyarn_engine.entrypoint.savepoint_content import describe

        return describe(self.path)

    def states(self) -> list[SavepointState]:
        """All states of all operators."""
        return [
            SavepointState(self.path, operator, sections)
            for operator in self._content.operators
            for sections in _by_state(operator)
        ]

    def state(
        self, operator: str | None = None, name: str | None = None, kind: str | None = None
    ) -> SavepointState:
        """One state.

        Args:
            operator: its uid; its name or its id, if it has none. Needed only where several
                operators have such a state.
            name: that of the state's descriptor; needed only where the operator has several.
            kind: "keyed", "list", "union" or "broadcast", where states of one name differ in it.

        Raises:
            StateError: there is no such state, or there are several.
        """
        matching = self.states()
        if operator is not None:
            wanted = find_operator(self._content, operator)
            matching = [one for one in matching if one.operator_id == wanted.id]
        if name is not None:
            states = matching
            matching = [one for one in states if one.name == name]
            if not matching:
                for state in states:
                    state.check()
                known = [one.name for one in states]
                of = "" if operator is None else f" of {operator}"
                raise _unknown(f"{self.path} has no state {name!r}{of}", name, known)
        if kind is not None:
            matching = [one for one in matching if one.kind == kind]
        if len(matching) == 1:
            return matching[0]
        if not matching:
            raise StateError(f"{self.path} has no such state")
        raise StateError(
            f"{len(matching)} states of {self.path} could be meant",
            detail="\n".join(str(one) for one in matching[:10]),
            hint="name operator and state",
        )


def find_operator(content: CheckpointMetadata, name: str) -> OperatorMetadata:
    """The operator of that uid, or of that name or id if it has no uid.

    Raises:
        StateError: there is none, or there are several.
    """
    matching = [
        operator
        for operator in content.operators
        if name in (operator.uid or operator.name, operator.id)
    ]
    if len(matching) == 1:
        return matching[0]
    if not matching:
        known = [operator.uid or operator.name for operator in content.operators]
        raise _unknown(f"the savepoint has no operator {name!r}", name, known)
    raise StateError(
        f"{len(matching)} operators are called {name!r}, and have no uid",
        detail=f"their ids: {', '.join(one.id for one in matching)}",
        hint="give the id in place of the name",
    )


def _unknown(message: str, name: str, known: list[str]) -> StateError:
    known = list(dict.fromkeys(known))
    near = difflib.get_close_matches(name, known, n=1)
    return StateError(
        message,
        detail=f"it has {', '.join(known)}" if known else "it has none",
        hint=f"did you mean {near[0]}?" if near else None,
    )


def _by_state(operator: OperatorMetadata) -> Iterator[list[StateSection]]:
    """The sections of each state, from all subtasks."""
    by_state: dict[tuple[str, int], list[StateSection]] = {}
    for subtask in operator.subtasks:
        own: dict[tuple[str, int], list[StateSection]] = {}
        for section in subtask.sections:
            own.setdefault((section.name, section.distribution), []).append(section)
        for identity, sections in own.items():
            if identity not in by_state:
                by_state[identity] = sections
            elif identity[1] != BROADCAST:
                # Broadcast state is the same in all subtasks, so one copy is enough.
                by_state[identity] += sections
    yield from by_state.values()
