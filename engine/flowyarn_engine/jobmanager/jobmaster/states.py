"""The states of jobs and executions, and the allowed transitions between them.

The transition tables are authoritative. `move` rejects unlisted transitions, and the diagrams in
the documentation are generated from the tables. State names use Flink's spelling (CANCELLING for a
job, CANCELING for an execution) because REST clients depend on it.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeVar

from flowyarn.common.job_status import JobStatus


class ExecutionState(Enum):
    """The state of an execution attempt. The names match `control.proto`, except RECONCILING."""

    CREATED = "CREATED"
    SCHEDULED = "SCHEDULED"
    DEPLOYING = "DEPLOYING"
    INITIALIZING = "INITIALIZING"
    RUNNING = "RUNNING"
    FINISHED = "FINISHED"
    CANCELING = "CANCELING"
    CANCELED = "CANCELED"
    FAILED = "FAILED"
    RECONCILING = "RECONCILING"

    @property
    def terminal(self) -> bool:
        """Whether the attempt has ended."""
        return self in TERMINAL

    @property
    def alive(self) -> bool:
        """Whether the attempt is, or may be, running in a slot."""
        return self in _ALIVE


_J = JobStatus
_E = ExecutionState

TERMINAL = frozenset({_E.FINISHED, _E.CANCELED, _E.FAILED})
_ALIVE = frozenset({_E.DEPLOYING, _E.INITIALIZING, _E.RUNNING, _E.CANCELING})

JOB_MOVES: dict[JobStatus, frozenset[JobStatus]] = {
    _J.INITIALIZING: frozenset({_J.CREATED, _J.FAILED}),
    _J.CREATED: frozenset({_J.RUNNING, _J.FAILING, _J.CANCELLING, _J.SUSPENDED}),
    _J.RUNNING: frozenset({_J.FINISHED, _J.FAILING, _J.CANCELLING, _J.RESTARTING, _J.SUSPENDED}),
    _J.RESTARTING: frozenset({_J.RUNNING, _J.FAILING, _J.CANCELLING, _J.SUSPENDED}),
    _J.FAILING: frozenset({_J.FAILED, _J.SUSPENDED}),
    _J.CANCELLING: frozenset({_J.CANCELED, _J.SUSPENDED}),
    _J.SUSPENDED: frozenset({_J.RECONCILING}),
    _J.RECONCILING: frozenset({_J.RUNNING, _J.SUSPENDED, _J.FAILING}),
    _J.FAILED: frozenset(),
    _J.CANCELED: frozenset(),
    _J.FINISHED: frozenset(),
}

EXECUTION_MOVES: dict[ExecutionState, frozenset[ExecutionState]] = {
    _E.CREATED: frozenset({_E.SCHEDULED, _E.CANCELED, _E.RECONCILING}),
    _E.SCHEDULED: frozenset({_E.DEPLOYING, _E.CANCELED, _E.FAILED}),
    _E.DEPLOYING: frozenset(
        {_E.INITIALIZING, _E.RUNNING, _E.FINISHED, _E.CANCELING, _E.CANCELED, _E.FAILED}
    ),
    _E.INITIALIZING: frozenset({_E.RUNNING, _E.FINISHED, _E.CANCELING, _E.CANCELED, _E.FAILED}),
    _E.RUNNING: frozenset({_E.FINISHED, _E.CANCELING, _E.CANCELED, _E.FAILED}),
    _E.CANCELING: frozenset({_E.CANCELED}),
    _E.RECONCILING: frozenset({_E.RUNNING, _E.CANCELED, _E.FAILED}),
    _E.FINISHED: frozenset(),
    _E.CANCELED: frozenset(),
    _E.FAILED: frozenset(),
}

S = TypeVar("S", JobStatus, ExecutionState)


def may_move(before: S, after: S) -> bool:
    """Return whether the transition is allowed."""
    if isinstance(before, JobStatus):
        return after in JOB_MOVES[before]
    return after in EXECUTION_MOVES[before]


def move(before: S, after: S) -> S:
    """Assert that the transition is allowed and return the new state."""
    assert may_move(before, after), f"illegal state transition from {before.name} to {after.name}"
    return after
