from __future__ import annotations

import pytest

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.jobmanager.jobmaster.states import (
    EXECUTION_MOVES,
    JOB_MOVES,
    ExecutionState,
    may_move,
    move,
)
from flowyarn_engine.rpc import control_pb2 as pb


def test_transition_tables_cover_every_state() -> None:
    assert set(JOB_MOVES) == set(JobStatus)
    assert set(EXECUTION_MOVES) == set(ExecutionState)


def test_only_terminal_states_have_no_transitions() -> None:
    for status, after in JOB_MOVES.items():
        assert status.is_globally_terminal_state() == (not after)
    for state, following in EXECUTION_MOVES.items():
        assert state.terminal == (not following)


def test_execution_states_include_all_protobuf_states() -> None:
    assert set(pb.ExecutionState.keys()) <= {state.name for state in ExecutionState}


def test_illegal_transition_is_rejected() -> None:
    assert not may_move(JobStatus.FAILED, JobStatus.RUNNING)
    with pytest.raises(AssertionError, match="illegal state transition from FINISHED to RUNNING"):
        move(ExecutionState.FINISHED, ExecutionState.RUNNING)
