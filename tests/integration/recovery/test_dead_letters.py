"""Dead-letter records are durable, and are never evicted."""

from __future__ import annotations

import shutil
import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from commands import flow
from processes import await_condition

from flowyarn.common import Configuration
from flowyarn.datastream import SourceFunction, StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError, JobFailedError
from flowyarn.records.failed_call import record_of
from flowyarn.records.literals import read_literals
from flowyarn_engine.checkpoint.dead_letters import DeadLetterStore
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    DefaultStorage,
    set_dead_letter_options,
)
from flowyarn_engine.jobmanager.storage import failed_call_store

pytestmark = pytest.mark.integration

ENABLED = {"task.dead-letter.max-records": "100"}


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("FLOW_FAILED_CALLS_DIR", str(tmp_path / "job-manager"))


def run(name: str, records: list[Any], options: dict[str, str], source: Any = None) -> None:
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    env.set_parallelism(1)
    stream = env.from_collection(records)
    (stream.map(source) if source else stream).map(lambda n: 10 // n).print()
    env.execute(name)


def listed(job: object) -> int:
    return flow("debug", job, "--list").count("ZeroDivisionError")


@pytest.mark.extended
def test_dead_letters_survive_failures_of_other_jobs_and_loss_of_job_manager_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failed_call_store, "JOBS_MAX", 2)
    run("pay/ments 1", [1, 0, 0, 2, 0], ENABLED)
    for number in range(3):
        with pytest.raises(JobFailedError):
            run(f"other {number}", [0], {})
    assert len(list((tmp_path / "job-manager").iterdir())) == 3
    assert listed("pay/ments 1") == 3
    shutil.rmtree(tmp_path / "job-manager")
    assert listed("pay/ments 1") == 3
    assert "(Pdb) 0" in flow(
        "debug", "pay/ments 1", stdin="p n\nquit\n"
    )  # the program is stored too


def test_records_survive_checkpoint_clean_up(tmp_path: Path) -> None:
    root = tmp_path / "checkpoints"
    options = {"execution.checkpointing.dir": str(root), "execution.checkpointing.interval": "1 s"}
    run("payments", [0, 1, 0], ENABLED | options)
    assert [path.name for path in root.iterdir()] == ["dead-letters"]
    [directory] = (root / "dead-letters").iterdir()
    assert directory.stat().st_mode & 0o077 == 0
    assert listed(directory) == 2


def test_job_fails_if_the_dead_letter_directory_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(JobFailedError, match="cannot write 1 dead-letter records"):
        run("payments", [1, 0], ENABLED | {"task.dead-letter.dir": str(tmp_path / "file")})


def test_deprecated_directory_key_works_with_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    run("payments", [1, 0], ENABLED | {"task.failed-records.dir": str(tmp_path / "records")})
    assert len(DeadLetterStore.search(str(tmp_path / "records"), "payments")) == 1
    assert "task.failed-records.dir is deprecated: use task.dead-letter.dir" in caplog.text


def test_directory_in_a_job_graph_of_0_1_0_overrides_the_cluster() -> None:
    graph = JobGraph(configuration=ENABLED | {"task.failed-records.dir": "/of-job"})
    cluster = Configuration({"task.dead-letter.dir": "/of-cluster"})
    set_dead_letter_options(cluster, graph, DefaultStorage("/checkpoints", shared=True))
    assert graph.configuration["task.dead-letter.dir"] == "/of-job"


@pytest.mark.extended
@pytest.mark.slow
def test_large_record_is_stored_without_truncation(tmp_path: Path) -> None:
    record = [{"n": n} for n in range(120_000)]
    run("payments", [record], ENABLED | {"task.dead-letter.dir": str(tmp_path / "records")})
    [store] = DeadLetterStore.search(str(tmp_path / "records"), "payments")
    [(_, line)] = store.records()
    assert read_literals(line.decode())["arguments"] == [record]


def stored(tmp_path: Path) -> list[Any]:
    [store] = DeadLetterStore.search(str(tmp_path / ".flowyarn" / "dead-letters"), "payments")
    return [record_of(read_literals(line.decode())) for _, line in store.records()]


@pytest.mark.parametrize(
    "function",
    [partial(lambda total, record: total // record["n"], 100), lambda r: 1 // r.pop("n")],
)
def test_dead_letter_holds_the_record_as_it_was_before_the_function_mutated_it(
    function: Any, tmp_path: Path
) -> None:
    run("payments", [{"n": 0}], ENABLED, source=function)
    assert stored(tmp_path) == [{"n": 0}]


def test_dead_letters_from_a_non_replayable_source_survive_a_restart(tmp_path: Path) -> None:
    class Queue(SourceFunction):
        def run(self, ctx: Any) -> None:
            if not (tmp_path / "consumed").exists():
                (tmp_path / "consumed").touch()
                ctx.collect(0)
                await_condition(lambda: any(tmp_path.glob(".flowyarn/dead-letters/*/*.records")))
                raise ConnectionError

        def cancel(self) -> None:
            pass

    options = {
        "execution.checkpointing.interval": "1 h",
        "restart-strategy.type": "fixed-delay",
        "restart-strategy.fixed-delay.delay": "1 ms",
    }
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(ENABLED | options))
    env.set_parallelism(1)
    env.add_source(Queue()).map(lambda n: 10 // n).print()
    env.execute("payments")
    assert stored(tmp_path) == [0]


def test_flow_debug_mentions_dead_letters_of_an_earlier_job_with_the_same_name() -> None:
    for _ in range(2):
        run("payments", [0], ENABLED)
    assert "another job of this name has dead-letter" in flow("debug", "payments", "--list")


def test_record_that_cannot_be_stored_fails_the_job() -> None:
    with pytest.raises(JobFailedError, match="unsupported operand"):
        run("payments", [1], ENABLED, source=lambda _: {"callback": threading.main_thread})


@pytest.mark.parametrize(
    "cluster, storage, expected",
    [
        ({"high-availability.storageDir": "s3://ha"}, DefaultStorage("/tmp", False), "s3://ha"),
        ({}, DefaultStorage("hdfs://a", True, dead_letters="hdfs://b/dead-letters"), "hdfs://b"),
        ({}, DefaultStorage("/tmp", shared=False), None),
    ],
)
def test_default_dead_letter_directory_must_be_accessible_from_all_machines(
    cluster: dict[str, str], storage: DefaultStorage, expected: str | None
) -> None:
    graph = JobGraph(configuration=ENABLED)
    if expected is None:
        with pytest.raises(
            ConfigurationError, match="a directory that is accessible from all machines"
        ):
            set_dead_letter_options(Configuration(cluster), graph, storage)
    else:
        set_dead_letter_options(Configuration(cluster), graph, storage)
        assert graph.configuration["task.dead-letter.dir"] == f"{expected}/dead-letters"


@pytest.mark.parametrize("on_cluster", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_finished_job_reports_its_dead_letters(
    on_cluster: bool, request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture
) -> None:
    if on_cluster:
        env = request.getfixturevalue("start_cluster")(task_managers=1, slots=1).environment(1)
    else:
        env = StreamExecutionEnvironment.create_local_environment(1)
    env.configure(Configuration(ENABLED))
    env.from_collection([1, 0, 0]).map(lambda n: 10 // n).print()
    env.execute()
    assert caplog.text.count("2 records were dead-lettered because a function failed") == 1
