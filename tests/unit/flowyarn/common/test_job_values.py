import pytest

from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import JobError, UsageError
from flowyarn.system.ids import is_id, operator_id_from_uid, random_id

HEX = "fd72014d4c864993a2e5a9287b4a9c5d"


def test_job_id_parses_and_formats_hex():
    assert str(JobID(HEX)) == HEX
    assert JobID(HEX.upper()) == JobID(HEX) and hash(JobID(HEX.upper())) == hash(JobID(HEX))
    assert str(JobID.generate(lambda n: bytes(range(n)))) == "000102030405060708090a0b0c0d0e0f"
    for text in ("abc", "", HEX[:-1] + "x"):
        with pytest.raises(UsageError, match="Cannot parse JobID"):
            JobID(text)


def test_random_ids_are_valid_and_distinct():
    assert is_id(random_id()) and random_id() != random_id()
    assert not is_id("x" * 32)


@pytest.mark.parametrize(
    ("text", "flinks"),
    [
        # Flink's IDs for the first node of a chain of one and of two operators. They use the same
        # hash function over zero bytes (`StreamGraphHasherV2` hashes the integer 0).
        ("\0\0\0\0", "bc764cd8ddf7a0cff126f51c16239658"),
        ("\0\0\0\0\0\0\0\0", "cbc357ccb763df2852fee8c4fc7d55f2"),
        ("uid", "0e1febe90327d1cea326114660ec1de8"),
    ],
)
def test_operator_ids_match_flink(text, flinks):
    assert operator_id_from_uid(text) == flinks


def test_job_status_identifies_terminal_states():
    globally = {s.name for s in JobStatus if s.is_globally_terminal_state()}
    assert globally == {"FINISHED", "CANCELED", "FAILED"}
    assert {s.name for s in JobStatus if s.is_terminal_state()} == globally | {"SUSPENDED"}


def test_execution_result_exposes_runtime_and_accumulators():
    result = JobExecutionResult(JobID(HEX), 123, {"words": 5})
    assert result.get_job_id() == JobID(HEX)
    assert result.get_net_runtime() == 123
    assert result.get_accumulator_result("words") == 5
    assert result.get_accumulator_result("none") is None
    assert str(result) == (
        f"Program execution finished\nJob with JobID {HEX} has finished.\nJob Runtime: 123 ms\n"
        "Accumulator Results: \n- words: 5\n"
    )


def test_detached_job_result_has_only_job_id():
    result = JobExecutionResult(JobID(HEX))
    assert not result.is_job_execution_result()
    assert str(result) == f"Job has been submitted with JobID {HEX}"
    with pytest.raises(JobError):
        result.get_net_runtime()
