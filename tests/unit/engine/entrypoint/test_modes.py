from __future__ import annotations

import asyncio
import zipfile
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.common.configuration import Configuration
from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import JobResult
from flowyarn.system.clock import SystemClock
from flowyarn_engine.checkpoint.files import LocalFiles
from flowyarn_engine.entrypoint import modes
from flowyarn_engine.entrypoint.high_availability import take_over
from flowyarn_engine.entrypoint.modes import Outcome, PerJob, Session, mode_of
from flowyarn_engine.entrypoint.specification import Specification
from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.jobmanager.storage.job_store import JobStore
from tests.unit.engine.jobmanager.graphs import graph

JOB = "0123456789abcdef" * 2


def job_zip(directory: Path, collects: bool = False) -> Path:
    job_graph = graph("source", JOB)
    if collects:
        job_graph.vertices[0].operators.add(id="collect", kind=COLLECT_KIND)
    with zipfile.ZipFile(directory / "job.zip", "w") as archive:
        archive.writestr("job_graph", job_graph.SerializeToString())
    return directory / "job.zip"


class Run:
    """A per-job JobManager without TaskManagers."""

    def __init__(
        self, directory: Path, attached: bool, slot_timeout: str, collects: bool = False
    ) -> None:
        configuration = Configuration({"slot.request.timeout": slot_timeout})
        self.job_manager = JobManager(configuration, SystemClock(), epoch="1-x")
        self.job_manager.start()
        self.stored_jobs: list[JobView] = []
        mode = self.mode = PerJob(job_zip(directory, collects), attached)
        assert mode.job_id == JOB
        self.work = asyncio.ensure_future(mode.run(self.job_manager, "", self._keep))

    async def _keep(self, job: JobView) -> None:
        self.stored_jobs.append(job)


def test_per_job_cluster_is_ready_only_after_its_job_is_submitted(tmp_path: Path) -> None:
    async def scenario() -> None:
        run = Run(tmp_path, attached=False, slot_timeout="10 ms")
        await run.mode.wait_until_ready()
        assert [job.id for job in run.job_manager.jobs()] == [JOB]
        await run.work
        await run.job_manager.close()

    asyncio.run(scenario())


def test_application_outcome_matches_job_status(tmp_path: Path) -> None:
    async def scenario() -> Outcome:
        run = Run(tmp_path, attached=False, slot_timeout="10 ms")
        outcome = await run.work
        await run.job_manager.close()
        assert [job.status.name for job in run.stored_jobs] == ["FAILED"]
        return outcome

    outcome = asyncio.run(scenario())
    assert outcome.status == "FAILED"
    assert outcome.diagnostics.startswith(f"job job ({JOB}) failed: ")
    assert "not enough slots" in outcome.diagnostics


@pytest.mark.parametrize("collects", [False, True], ids=["attached", "detached with collect sink"])
def test_per_job_cluster_waits_until_client_has_result(tmp_path: Path, collects: bool) -> None:
    async def scenario() -> None:
        run = Run(tmp_path, attached=not collects, slot_timeout="10 ms", collects=collects)
        while not run.job_manager.jobs():
            await asyncio.sleep(0)
        await run.job_manager.wait_ended(JOB)
        done, _ = await asyncio.wait([run.work], timeout=0.05)
        assert not done and run.stored_jobs
        run.job_manager.results.end_fetched(JOB)
        assert (await asyncio.wait_for(run.work, DEADLINE_S)).status == "FAILED"
        await run.job_manager.close()

    asyncio.run(scenario())


def test_per_job_cluster_stops_waiting_for_client_after_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(modes, "CLIENT_RETRY_TIMEOUT_S", 0.02)

    async def scenario() -> Outcome:
        run = Run(tmp_path, attached=True, slot_timeout="10 ms")
        outcome = await asyncio.wait_for(run.work, DEADLINE_S)
        await run.job_manager.close()
        return outcome

    assert asyncio.run(scenario()).status == "FAILED"


def test_stopping_application_cancels_its_job(tmp_path: Path) -> None:
    async def scenario() -> Outcome:
        run = Run(tmp_path, attached=False, slot_timeout="1 min")
        while not run.job_manager.jobs():
            await asyncio.sleep(0)
        run.work.cancel()
        outcome = await run.work
        await run.job_manager.close()
        return outcome

    assert asyncio.run(scenario()) == Outcome("KILLED", f"job {JOB} was cancelled")


@pytest.mark.parametrize(
    ("status", "outcome"), [("FINISHED", "SUCCEEDED"), ("CANCELED", "KILLED"), ("FAILED", "FAILED")]
)
def test_restarted_application_derives_its_final_status_from_the_stored_job_result(
    status: str, outcome: str
) -> None:
    result = JobResult(
        job_id=JOB,
        application_id="application_1_0001",
        name="wc",
        status=status,
        result={"failure-cause": {"stack-trace": "ValueError: bad"}},
    )
    converted = modes.outcome_of_result(result)
    assert converted.status == outcome
    assert ("ValueError: bad" in converted.diagnostics) == (status == "FAILED")


def test_failed_program_fails_application() -> None:
    assert modes.outcome_of_program(0, "", []).status == "SUCCEEDED"
    failed = modes.outcome_of_program(1, "Traceback\nKeyError: 'x'", [])
    assert failed.status == "FAILED"
    assert failed.diagnostics == "the program ended with exit code 1\nTraceback\nKeyError: 'x'"


COUNT = """
import sys
from flowyarn.datastream.context import ContextEnvironment
from flowyarn.deployment.program.runner import ProgramRun
sys.exit(len(ProgramRun.from_environment(ContextEnvironment()).arguments) != 40_000)
"""


def test_program_receives_very_long_argument_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "count_arguments.py").write_text(COUNT)
    monkeypatch.setattr(modes, "_PROGRAM_MODULE", "count_arguments")
    arguments = [f"hdfs:///part-{number}" for number in range(40_000)]
    program = {"kind": "file", "target": "job.py", "search_paths": [], "arguments": arguments}
    specification = Specification(mode="application", program={"program": program, "context": {}})

    async def keep(job: JobView) -> None: ...

    async def scenario() -> Outcome:
        job_manager = JobManager(Configuration({}), SystemClock(), epoch="1-x")
        mode = mode_of(specification, tmp_path)
        return await mode.run(job_manager, "http://127.0.0.1:1", keep)

    assert asyncio.run(scenario()).status == "SUCCEEDED"


def test_invalid_job_archive_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "job.zip").write_bytes(b"not a zip")
    with pytest.raises(ClusterError, match="cannot read a job from"):
        mode_of(Specification(mode="per-job"), tmp_path)


def test_only_known_cluster_modes_are_accepted(tmp_path: Path) -> None:
    assert isinstance(mode_of(Specification(mode="session"), tmp_path), Session)
    with pytest.raises(ClusterError, match="unknown cluster mode 'batch'"):
        mode_of(Specification(mode="batch"), tmp_path)


@pytest.mark.parametrize("status", ["SUCCEEDED", "FAILED", "KILLED"])
def test_restarted_application_derives_its_final_status_from_the_stored_program_result(
    status: str,
) -> None:
    outcome = modes.Outcome(status, "because")
    result = modes.result_of_program(outcome, "application_1_0001", "mine")
    assert modes.outcome_of_result(result) == outcome


async def attempt(directory: Path, store: Path, ends: bool) -> Outcome | None:
    """Run one attempt of a per-job application, and kill it unless `ends` is true."""
    persistence = await take_over(str(store))
    timeout = {"slot.request.timeout": "10 ms" if ends else "1 h"}
    job_manager = JobManager(
        Configuration(timeout), SystemClock(), epoch="x", persistence=persistence
    )
    job_manager.start()
    await job_manager.recover()

    async def keep(job: JobView) -> None:
        assert job.restarts == persistence.epoch - 1

    work = asyncio.ensure_future(PerJob(job_zip(directory), False).run(job_manager, "", keep))
    if ends:
        outcome = await work
    else:
        while not job_manager.jobs():
            await asyncio.sleep(0.001)
        outcome = None
        job_manager.abandon()
        work.cancel()
    await job_manager.close(grace_s=5)
    return outcome


def test_next_yarn_application_attempt_recovers_the_job(tmp_path: Path) -> None:
    assert asyncio.run(attempt(tmp_path, tmp_path / "kept", ends=False)) is None
    assert asyncio.run(attempt(tmp_path, tmp_path / "kept", ends=False)) is None
    outcome = asyncio.run(attempt(tmp_path, tmp_path / "kept", ends=True))
    assert outcome is not None and outcome.status == "FAILED"
    # The final status is stored in case YARN starts a fourth attempt.
    end = JobStore(LocalFiles(), str(tmp_path / "kept")).read(JOB).end
    assert end is not None and end.status.name == "FAILED"
