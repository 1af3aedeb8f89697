"""Tests of jobs whose parallelism the JobManager controls (reactive mode, autoscaler)."""

from __future__ import annotations

import pytest

from flowyarn.errors import ConfigurationError, StateError
from flowyarn_engine.coordination.host import CoordinatorHost
from flowyarn_engine.jobmanager.job_manager import JobManager
from tests.unit.engine.jobmanager.graphs import graph
from tests.unit.engine.jobmanager.test_job_manager import (
    JOB,
    TaskManager,
    settle,
    submit,
    with_job_manager,
)

REACTIVE = {"scheduler-mode": "reactive"}


def parallelisms(job_manager: JobManager) -> list[int]:
    return [vertex.parallelism for vertex in job_manager.job_details(JOB).vertices]


def test_reactive_job_starts_with_all_free_slots() -> None:
    async def test(job_manager: JobManager, _: list[CoordinatorHost]) -> None:
        TaskManager(job_manager, slots=5)
        await settle()
        await submit(job_manager, "source*1 -HASH-> sink*1")
        assert parallelisms(job_manager) == [5, 5]
        assert job_manager.overview().slots_available == 0

    with_job_manager(test, **REACTIVE)


def test_reactive_mode_with_autoscaler_is_rejected() -> None:
    async def test(job_manager: JobManager, _: list[CoordinatorHost]) -> None:
        job = graph("source*1", JOB)
        job.configuration["job.autoscaler.enabled"] = "true"
        with pytest.raises(ConfigurationError, match="are mutually exclusive"):
            await job_manager.submit(job, {})

    with_job_manager(test, **REACTIVE)


def test_autoscaler_requires_checkpointing() -> None:
    async def test(job_manager: JobManager, _: list[CoordinatorHost]) -> None:
        job = graph("source*1", JOB)
        job.configuration["job.autoscaler.enabled"] = "true"
        with pytest.raises(ConfigurationError, match="requires checkpointing") as caught:
            await job_manager.submit(job, {})
        assert "execution.checkpointing.interval" in (caught.value.hint or "")

    with_job_manager(test)


@pytest.mark.parametrize("directory", [None, "/mine"])
def test_savepoints_are_rejected_in_batch_mode(directory: str | None) -> None:
    async def test(job_manager: JobManager, _: list[CoordinatorHost]) -> None:
        TaskManager(job_manager)
        job = graph("source*1", JOB)
        job.batch = True
        await job_manager.submit(job, {})
        for ask in (job_manager.savepoints.take, job_manager.savepoints.stop):
            with pytest.raises(StateError, match="runs in BATCH mode"):
                await ask(JOB, directory)

    with_job_manager(test)
