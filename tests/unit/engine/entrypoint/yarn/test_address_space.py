"""Admission of jobs by the virtual memory of the JobManager's container."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import ClusterError
from flowyarn.table import StreamTableEnvironment
from flowyarn_engine.entrypoint.yarn import address_space
from flowyarn_engine.entrypoint.yarn.address_space import AddressSpace
from flowyarn_engine.graph.job_graph import build_job_graph
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.graph.stream_graph import build_stream_graph

#: YARN's limit for a default JobManager, and the idle size that the client's padding allows.
LIMIT_MIB, IDLE_MIB = 2150, 918
TABLES = {
    "datagen": "",
    "blackhole": "",
    "filesystem": ", 'path' = 'files', 'format' = 'csv'",
    "delta": ", 'table-path' = 'delta'",
    "iceberg": ", 'catalog-name' = 'lake', 'catalog-type' = 'jdbc', 'warehouse' = 'warehouse', "
    "'uri' = 'jdbc:sqlite:catalog.db'",
}


@pytest.fixture
def sizes_mib(monkeypatch: pytest.MonkeyPatch) -> dict[int, int]:
    sizes = {1: IDLE_MIB}
    monkeypatch.setattr(address_space, "process_sizes_mib", sizes.copy)
    monkeypatch.setattr(address_space, "GROWTH_S", 0.01)
    return sizes


def admit(graph: JobGraph, *jobs: tuple[JobGraph, int]) -> None:
    async def submit() -> None:
        async with AddressSpace(LIMIT_MIB).admit(graph, lambda: list(jobs)):
            pass

    asyncio.run(submit())


def delta_job(job_id: str) -> JobGraph:
    return JobGraph(job_id=job_id, coordinator_libraries_mib=300)


@pytest.mark.extended(except_for=["datagen-*-300"])
@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "sinks", "needed_mib"),
    [
        ("datagen", ["filesystem"], 300),
        ("datagen", ["delta"], 600),
        ("datagen", ["iceberg"], 460),
        ("iceberg", ["blackhole"], 460),
        ("iceberg", ["iceberg", "delta"], 760),
    ],
)
def test_job_needs_the_memory_of_its_libraries(
    source: str,
    sinks: list[str],
    needed_mib: int,
    sizes_mib: dict[int, int],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    env = StreamExecutionEnvironment.get_execution_environment()
    env.enable_checkpointing(1_000)
    t_env = StreamTableEnvironment.create(env)
    for name in {source, *sinks}:
        t_env.execute_sql(f"CREATE TABLE {name} (n INT) WITH ('connector'='{name}'{TABLES[name]})")
    statements = t_env.create_statement_set()
    for sink in sinks:
        statements.add_insert(sink, t_env.from_path(source))
    statements.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    admit(graph)
    sizes_mib[1] = LIMIT_MIB - needed_mib
    admit(graph)
    sizes_mib[1] += 1
    with pytest.raises(ClusterError, match=f"may need {needed_mib} MiB"):
        admit(graph)


@pytest.mark.parametrize("size_mib", [0, 100, 600], ids=["unstarted", "growing", "grown"])
def test_default_session_admits_two_delta_jobs(sizes_mib: dict[int, int], size_mib: int) -> None:
    jobs: list[tuple[JobGraph, int]] = []
    for pid in (2, 3):
        admit(graph := delta_job(str(pid)), *jobs)
        jobs.append((graph, pid if size_mib else 0))
        sizes_mib[pid] = size_mib
    with pytest.raises(ClusterError, match=f"reserved {IDLE_MIB + 1200} of"):
        admit(delta_job("third"), *jobs)


def test_jobs_in_one_process_share_a_reservation(sizes_mib: dict[int, int]) -> None:
    sizes_mib[2] = 100
    admit(delta_job("c"), (delta_job("a"), 2), (delta_job("b"), 2))


@pytest.mark.usefixtures("sizes_mib")
def test_ended_jobs_release_their_reservation() -> None:
    async def submit() -> None:
        space = AddressSpace(LIMIT_MIB)
        for job_id in "abc":
            async with space.admit(delta_job(job_id), list):
                pass

    asyncio.run(submit())


@pytest.mark.usefixtures("sizes_mib")
@pytest.mark.parametrize("failing", ["", "ab"])
def test_reservation_lasts_while_a_job_is_stored(failing: str) -> None:
    space = AddressSpace(LIMIT_MIB)
    jobs: list[tuple[JobGraph, int]] = []

    async def submit(job_id: str) -> None:
        with suppress(ClusterError):
            async with space.admit(graph := delta_job(job_id), jobs.copy):
                await asyncio.sleep(10 * address_space.GROWTH_S)  # slow storage
                if job_id in failing:
                    raise ClusterError("cannot store the job")
                jobs.append((graph, 0))

    async def submit_all() -> None:
        await asyncio.gather(*map(submit, "abcde"))

    asyncio.run(submit_all())
    assert "".join(graph.job_id for graph, _ in jobs) == ("cd" if failing else "ab")
