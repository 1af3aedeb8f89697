"""The fragment operator in real jobs: topologies, functions, cancellation, memory and disk."""

from __future__ import annotations

import os
import resource
import signal
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fragment_queries
import pyarrow as pa
import pytest
from deadline import DEADLINE_S, HOUR_S
from fragment_queries import batch_environment, fragment, table
from processes import await_condition

from flowyarn.common import Configuration, RestartStrategies
from flowyarn.config.memory import task_manager_bytes
from flowyarn.datastream import RuntimeExecutionMode
from flowyarn.datastream.fragments import ArrowFunction, partition_by_bucket
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

JOIN = (
    "SELECT count(*), sum(length(a.f1) + length(b.f1)) FROM input0 a JOIN input1 b ON a.f0 = b.f0"
)


def results(env: Any, directory: Path, **streams: Any) -> dict[str, list[tuple[Any, ...]]]:
    """Run a job in the test's process if possible, and return the records of each stream."""
    for name, stream in streams.items():
        text = stream.map(lambda row: " ".join(map(str, row))).set_parallelism(1)
        text.write_as_text(str(directory / name)).set_parallelism(1)
    env.execute()
    lines = {name: (directory / name).read_text().splitlines() for name in streams}
    return {name: [tuple(map(int, line.split())) for line in lines[name]] for name in streams}


def options(directory: Path, megabytes: int) -> dict[str, str]:
    (directory / "tmp").mkdir()
    return {
        "taskmanager.memory.managed.size": f"{megabytes}m",
        "io.tmp.dirs": str(directory / "tmp"),
    }


def hashed(stream: Any) -> tuple[Any, str]:
    sql = "SELECT f0, f1, CAST(hash(f0) >> 49 AS BIGINT) FROM input0"
    return partition_by_bucket(fragment(sql, "nsn", (stream, "ns")), 2), "nsn"


def total(stream: Any) -> Any:
    sql = "SELECT sum(f0), sum(f1) FROM input0"
    return fragment(sql, "nn", (stream.global_(), "nn"), parallelism=1)


def fragment_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "flowyarn-fragment"]


def function(call: Callable[..., Any], parameters: int = 1) -> ArrowFunction:
    return ArrowFunction(
        name="f", function=call, parameter_types=(pa.int64(),) * parameters, result_type=pa.int64()
    )


class Lifecycle:
    """A user function that writes the names of its calls and their thread to a file."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def record(self, event: str) -> None:
        with self.path.open("a") as file:
            print(event, threading.get_ident(), file=file)

    def open(self, context: Any) -> None:
        self.record("open")

    def close(self) -> None:
        self.record("close")


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [1, 2])
def test_fragments_do_not_deadlock_in_any_topology(parallelism: int, tmp_path: Path) -> None:
    # Each table is much larger than the buffers, and only one join per slot may run at a time.
    env = batch_environment(parallelism, options(tmp_path, 64 * parallelism))
    shared = hashed(table(env, 30, 512))

    def own() -> tuple[Any, str]:
        return hashed(table(env, 30, 512))

    empty = fragment("SELECT * FROM input0 WHERE f0 < 0", "nsn", shared)
    distinct = fragment("SELECT DISTINCT * FROM input0", "nsn", shared)
    union = " UNION ALL ".join(f"SELECT f0 FROM input{index}" for index in range(4))
    limited = fragment("SELECT 1, 1 FROM input0 LIMIT 3", "nn", own())
    records = results(
        env,
        tmp_path,
        separate=total(fragment(JOIN, "nn", own(), own())),
        self_join=total(fragment(JOIN, "nn", shared, shared)),
        diamond=total(fragment(JOIN, "nn", shared, (distinct, "nsn"))),
        empty=total(fragment(JOIN.replace("sum(", "count("), "nn", own(), (empty, "nsn"))),
        union=total(fragment(f"SELECT 1, f0 FROM ({union})", "nn", own(), shared, own(), shared)),
        limit=total(limited),
        unread=total(fragment("SELECT count(*), 0 FROM input1", "nn", own(), shared)),
    )
    joined = [(30_000, 30_000 * 1024)]
    assert records == {
        "separate": joined,
        "self_join": joined,
        "diamond": joined,
        "empty": [(0, 0)],
        "union": [(120_000, 4 * sum(range(30_000)))],
        "limit": [(3 * parallelism, 3 * parallelism)],
        "unread": [(30_000, 0)],
    }
    assert os.listdir(tmp_path / "tmp") == []
    assert fragment_threads() == []


def test_fragments_keep_their_order_and_their_own_functions(tmp_path: Path) -> None:
    env = batch_environment()
    numbers = (table(env, 40), "ns")
    user = Lifecycle(tmp_path / "calls")

    def add(left: pa.Array, right: pa.Array) -> pa.Array:
        user.record("call")
        return pa.array([sum(pair) for pair in zip(left.tolist(), right.tolist(), strict=True)])

    records = results(
        env,
        tmp_path,
        order=fragment("SELECT f0 FROM input0 ORDER BY f0 DESC", "n", numbers),
        nulls=fragment(
            "SELECT sum(f(nullif(f0 % 2, 0))) FROM input0",
            "n",
            numbers,
            arrow_functions=[function(lambda values: values.fill_null(2))],
        ),
        user=fragment(
            "SELECT max(f(f0, 1)) FROM input0",
            "n",
            numbers,
            arrow_functions=[function(add, 2)],
            functions=[user],
        ),
    )
    assert records["order"] == [(number,) for number in reversed(range(40_000))]
    assert (records["nulls"], records["user"]) == ([(60_000,)], [(40_000,)])
    calls = [line.split() for line in user.path.read_text().splitlines()]
    assert list(dict.fromkeys(event for event, _ in calls)) == ["open", "call", "close"]
    assert len({thread for _, thread in calls}) == 1


@pytest.mark.parametrize("is_user_function", [False, True])
def test_function_error_is_reported_with_its_traceback(
    is_user_function: bool, tmp_path: Path
) -> None:
    def reject(values: pa.Array) -> pa.Array:
        raise KeyError("no such product")

    env = batch_environment(1, options(tmp_path, 64))
    failing = fragment(
        "SELECT sum(f(f0)) FROM input0",
        "n",
        (table(env, 1), "ns"),
        arrow_functions=[function(reject)],
        functions=[Lifecycle(tmp_path / "calls")] * is_user_function,
    )
    with pytest.raises(JobFailedError, match=r"(?s)KeyError.*no such product.*in reject"):
        results(env, tmp_path, failing=failing)
    assert os.listdir(tmp_path / "tmp") == []


def test_fragment_has_no_access_to_files(tmp_path: Path) -> None:
    env = batch_environment()
    reading = fragment(f"SELECT size FROM read_text('{__file__}')", "n", (table(env, 1), "ns"))
    with pytest.raises(JobFailedError, match="Permission Error"):
        results(env, tmp_path, reading=reading)


@pytest.mark.slow
def test_cancellation_interrupts_busy_and_waiting_queries(tmp_path: Path) -> None:
    started, closed = tmp_path / "started", tmp_path / "calls"

    def start(values: pa.Array) -> pa.Array:
        started.touch()
        return values

    env = batch_environment(1, {"task.cancellation.grace": f"{HOUR_S} s"})
    sql = "SELECT sum(hash(n, range) % 2) FROM (SELECT f(f0) AS n FROM input0), range(5000000)"
    busy = fragment(
        sql,
        "n",
        (table(env, 100), "ns"),
        arrow_functions=[function(start)],
        functions=[Lifecycle(closed)],
    )
    fragment("SELECT a.f0 FROM input0 a, input1", "n", (table(env, 99), "ns"), (busy, "n")).print()
    client = env.execute_async()
    await_condition(started.exists)
    client.cancel().result(DEADLINE_S)
    await_condition(lambda: "close" in closed.read_text())


def test_full_disk_fails_with_the_directory_and_leaves_no_files(tmp_path: Path) -> None:
    settings = options(tmp_path, 48)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    # The self-join spills its probe input, and the sort spills inside DuckDB.
    for name, sql, inputs in (
        ("join", JOIN, 2),
        ("sort", "SELECT f0, length(f1) FROM (SELECT * FROM input0 ORDER BY f1, f0)", 1),
    ):
        env = batch_environment(1, settings)
        query = fragment(sql, "nn", *[(table(env, 300, 256), "ns")] * inputs)
        # The limit also applies to the files in which pytest captures the output.
        resource.setrlimit(resource.RLIMIT_FSIZE, (4 << 20, limits[1]))
        try:
            with pytest.raises(JobFailedError) as failure:
                results(env, tmp_path, **{name: query})
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        for part in (f"cannot spill the query's data to {tmp_path}/tmp/", "large", "io.tmp.dirs"):
            assert part in str(failure.value)
        assert os.listdir(tmp_path / "tmp") == []


def test_lack_of_memory_names_the_option(tmp_path: Path) -> None:
    env = batch_environment(1, options(tmp_path, 1))
    numbers = (table(env, 10), "ns")
    with pytest.raises(JobFailedError, match=r"(?s)slot's 1 MiB.*taskmanager.memory.managed.size"):
        results(env, tmp_path, join=fragment(JOIN, "nn", numbers, numbers))
    assert os.listdir(tmp_path / "tmp") == []


def test_lack_of_memory_in_over_window_names_the_partition(tmp_path: Path) -> None:
    env = batch_environment(1, options(tmp_path, 1))
    sql = "SELECT row_number() OVER (PARTITION BY f0 < 0 ORDER BY f0), f1 FROM input0"
    numbered = fragment(sql, "ns", (table(env, 10), "ns"))
    with pytest.raises(JobFailedError, match=r"a partition of an OVER window.*managed.size"):
        results(env, tmp_path, numbered=numbered)


def cluster_environment(cluster: Any, parallelism: int) -> Any:
    env = cluster.environment(parallelism)
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    env.add_python_file(fragment_queries.__file__)
    return env


@pytest.mark.extended
def test_killed_slot_is_recovered_and_its_spill_files_are_removed(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(
        task_managers=1, slots=1, options="taskmanager.memory.managed.size: 48m"
    )
    killed = tmp_path / "killed"

    def kill_once(values: pa.Array) -> pa.Array:
        if not killed.exists():
            killed.write_text("\n".join(map(str, directory.rglob("flowyarn-spill-*/*"))))
            os.kill(os.getpid(), signal.SIGKILL)
        return values

    directory = cluster.directory
    env = cluster_environment(cluster, 1)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(1, 0))
    ordered = fragment("SELECT * FROM input0 ORDER BY f1", "ns", (table(env, 250, 256), "ns"))
    summed = fragment(
        "SELECT count(*), sum(f(f0)) FROM input0",
        "nn",
        (ordered, "ns"),
        arrow_functions=[function(kill_once)],
    )
    assert results(env, tmp_path, summed=summed) == {"summed": [(250_000, sum(range(250_000)))]}
    assert killed.read_text(), "the slot had not spilled"
    await_condition(lambda: not list(directory.glob("flowyarn-*/slot-*")))


@pytest.mark.extended
@pytest.mark.parametrize(("thousands", "width"), [(4000, 256), (1000, 1024)])
def test_concurrent_queries_larger_than_a_default_slot_finish(
    thousands: int, width: int, start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    size = task_manager_bytes(Configuration({"taskmanager.numberOfTaskSlots": "8"}))
    cluster = start_cluster(
        task_managers=1, slots=8, options=f"taskmanager.memory.process.size: {size}b"
    )
    env = cluster_environment(cluster, 1)
    rows = thousands * 1000

    def gigabyte() -> tuple[Any, str]:
        return table(env, thousands, width), "ns"

    summary = "SELECT count(*), sum(f0) FROM input0"
    grouped = fragment("SELECT min(f0), f1 FROM input0 GROUP BY f1", "ns", gigabyte())
    ordered = fragment("SELECT * FROM input0 ORDER BY f1", "ns", gigabyte())
    # Half of the probe rows have the same key.
    skewed = fragment("SELECT f0 * (f0 % 2), f1 FROM input0", "ns", gigabyte())
    assert results(
        env,
        tmp_path,
        join=fragment(JOIN, "nn", (skewed, "ns"), gigabyte()),
        grouped=fragment(summary, "nn", (grouped, "ns")),
        ordered=fragment(summary, "nn", (ordered, "ns")),
    ) == {
        "join": [(rows, rows * 2 * width)],
        "grouped": [(rows, sum(range(rows)))],
        "ordered": [(rows, sum(range(rows)))],
    }
