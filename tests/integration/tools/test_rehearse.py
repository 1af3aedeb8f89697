"""`flow rehearse`: two versions of a job read the same input from the same state."""

from __future__ import annotations

import ast
import json
import os
import random
import re
import signal
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
from commands import TAKINGS, committed, flow, sales, write
from doc_pages import file_of
from kafka_server import KafkaServer
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.client.failed_calls import find_local
from flowyarn.common import Configuration, SimpleStringSchema, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.kafka import KafkaSource

pytestmark = pytest.mark.integration

_GUIDE = "operations/rehearsals.md"


def programs(directory: Path) -> tuple[Path, Path]:
    """Write the old and new versions of the guide's program, and return their paths."""
    old = file_of(_GUIDE, "balances.py")
    diff = file_of(_GUIDE, "Changes in balances_v2.py")
    before, added, after = (line[1:] for line in diff.splitlines(keepends=True))
    new = old.replace(before + after, before + added + after)
    assert new != old
    paths = directory / "old.py", directory / "new.py"
    for path, text in zip(paths, (old, new), strict=True):
        path.write_text(text)
    return paths


def payments(rng: random.Random, start: int, count: int) -> list[dict[str, Any]]:
    return [
        {"id": n, "account": rng.randrange(20), "amount": n, "canceled": rng.random() < 0.02}
        for n in range(start, start + count)
    ]


def balances(records: Iterable[dict[str, Any]], start: dict[int, int]) -> dict[int, int]:
    """Compute the expected balance per payment id in plain Python, updating `start`."""
    state, by_payment = dict(start), {}
    for record in records:
        state[record["account"]] = state.get(record["account"], 0) + record["amount"]
        by_payment[record["id"]] = state[record["account"]]
    start.update(state)
    return by_payment


def rows(lines: Iterable[str]) -> dict[int, int]:
    parsed = [json.loads(line) for line in lines]
    assert len({row["id"] for row in parsed}) == len(parsed), "duplicate row"
    return {row["id"]: row["balance"] for row in parsed}


def written(sink: Path) -> dict[int, int]:
    """Return the committed balances by payment id."""
    return rows(committed(sink))


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [pytest.param(1, marks=pytest.mark.extended), 3])
def test_dry_run_compares_the_output_of_a_new_version_with_that_of_the_running_job(
    parallelism: int, start_cluster: Callable[..., StandaloneCluster], tmp_path: Path
) -> None:
    """The old version reproduces the live job's output, even though that job was killed once."""
    rng = random.Random(parallelism)
    cluster = start_cluster(task_managers=1, slots=parallelism)
    where = "-m", f"localhost:{cluster.rest_port}"
    old, new = programs(tmp_path)
    source, sink = tmp_path / "payments", tmp_path / "balances"
    source.mkdir()
    before = payments(rng, 0, 2000)
    after = payments(rng, 2000, 2000)

    write(source, "a", before)
    options = "-d", "-p", parallelism, "-D", "execution.checkpointing.interval=100ms"
    output = flow("run", *where, *options, old, source, sink)
    job_id = output.partition("JobID ")[2][:32]
    await_condition(lambda: len(written(sink)) == 2000)
    output = flow("savepoint", *where, job_id, tmp_path)
    savepoint = output.partition("Path: ")[2].splitlines()[0]
    os.kill(cluster.family()[-1].pid, signal.SIGKILL)
    write(source, "b", after)
    await_condition(lambda: len(written(sink)) == 4000)

    output_dir = tmp_path / "kept"
    more = "--fromSavepoint", savepoint, "--key", "id", "--output-dir", output_dir
    output = flow("rehearse", *where, "--against", "balances", *more, new, source, sink, code=1)

    state: dict[int, int] = {}
    balances(before, state)
    expected = balances([payment for payment in after if not payment["canceled"]], dict(state))
    was = balances(after, state)
    runs = [
        (output_dir / name / "balances.rows").read_text().splitlines() for name in ("old", "new")
    ]
    assert [rows(map(ast.literal_eval, lines)) for lines in runs] == [was, expected]
    assert was == {n: balance for n, balance in written(sink).items() if n >= 2000}
    same = sum(was[n] == balance for n, balance in expected.items())
    removed, changed = len(was) - len(expected), len(expected) - same
    assert f"{same:,} rows unchanged, {changed:,} changed, {removed:,} removed, 0 new" in output


def old_version_rows(output_dir: Path, sink: str) -> list[Any]:
    """Return the rows that the old version wrote to a sink in a rehearsal."""
    return [*map(ast.literal_eval, (output_dir / "old" / f"{sink}.rows").read_text().splitlines())]


@pytest.mark.extended
def test_dry_run_compares_two_versions_of_a_windowed_job_on_a_cluster(
    start_cluster: Callable[..., StandaloneCluster], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=1, slots=4)
    where = "-m", f"localhost:{cluster.rest_port}"
    options = *where, "-p", 2, "-D", "execution.checkpointing.interval=100ms"
    old, new, source, sink = (tmp_path / name for name in ("old.py", "new.py", "sales", "takings"))
    old.write_text(TAKINGS)
    without = 'sales.filter(lambda sale: sale["amount"] not in (70, 200)).set_parallelism(1).key_by'
    new.write_text(TAKINGS.replace("sales.key_by", without))
    write(source, "a", sales(0, 90))
    job_id = flow("run", "-d", *options, old, source, sink).partition("JobID ")[2][:32]
    await_condition(lambda: len(committed(sink)) == 5, 60, 0.05)
    output = flow("savepoint", *where, job_id, tmp_path / "savepoints")
    savepoint = Path(output.partition("Path: ")[2].splitlines()[0])
    write(source, "b", sales(90, 300))

    more = (
        "--against",
        "takings",
        "--fromSavepoint",
        savepoint,
        "--key",
        "shop,minute",
        "--on-cluster",
    )
    output_dir = tmp_path / "kept"
    output = flow(
        "rehearse", new, source, sink, *options, *more, "--output-dir", output_dir, code=1
    )
    # The sale of 70 is in a window that was open at the savepoint, so both versions count it.
    assert "takings: 19 rows unchanged, 1 changed, 0 removed, 0 new\n  shop 0, minute 3\n" in output
    assert "minutes: windows that begin at 1970-01-01 00:01:00\n" in output
    assert re.search(r"^old .* MB +[1-9][0-9.]* k?B +0$", output, re.MULTILINE), (
        "the state size is not reported"
    )
    assert "takings (rehearsal: new) (FINISHED)" in flow("list", "-a", *where)
    assert list(savepoint.parent.iterdir()) == [savepoint]
    write(source, "c", sales(400, 401))
    await_condition(lambda: len(committed(sink)) == 25, 60, 0.05)
    live = [line for line in committed(sink) if json.loads(line)["minute"] > 0]
    assert sorted(old_version_rows(output_dir, "takings")) == sorted(live)


ALERTS = """
CREATE TABLE readings (id INT, degrees INT) WITH ('connector' = 'kafka', 'format' = 'json',
  'properties.bootstrap.servers' = '{}', 'topic' = '{}', 'scan.startup.mode' = 'earliest-offset');
CREATE TABLE alerts (id INT, degrees INT) WITH ('connector' = 'filesystem', 'format' = 'json',
  'path' = '{}', 'sink.rolling-policy.rollover-interval' = '1 ms');
INSERT INTO alerts SELECT * FROM readings WHERE degrees > 80;
"""


@pytest.mark.extended
def test_dry_run_compares_two_versions_of_a_sql_job_that_reads_from_kafka(
    start_cluster: Callable[..., StandaloneCluster], kafka: KafkaServer, tmp_path: Path
) -> None:
    where = "-m", f"localhost:{start_cluster(task_managers=1, slots=1).rest_port}"
    old, new, sink, output_dir = (
        tmp_path / name for name in ("old.sql", "new.sql", "alerts", "kept")
    )
    topic = kafka.new_topic(1)
    old.write_text(ALERTS.format(kafka.address, topic, sink))
    new.write_text(old.read_text().replace("> 80", "> 78"))
    readings = [json.dumps({"id": n, "degrees": n % 100}) for n in range(300)]
    kafka.write(topic, readings[:100], partition=0)
    output = flow("run", "-d", *where, "-D", "execution.checkpointing.interval=100ms", old)
    job_id = re.findall("[0-9a-f]{32}", output)[0]
    await_condition(lambda: len(committed(sink)) == 19, 60, 0.05)
    savepoint = flow("savepoint", *where, job_id, tmp_path).partition("Path: ")[2].splitlines()[0]
    kafka.write(topic, readings[100:], partition=0)
    await_condition(lambda: len(committed(sink)) == 57, 60, 0.05)

    more = (
        "--against",
        job_id,
        "--fromSavepoint",
        savepoint,
        "--key",
        "id",
        "--output-dir",
        output_dir,
    )
    output = flow("rehearse", *where, *more, new, code=1)
    assert "alerts: 38 rows unchanged, 0 changed, 0 removed, 4 new" in output
    live = [list(row.values()) for row in map(json.loads, committed(sink)) if row["id"] >= 100]
    assert sorted(list(row["$Row"]) for row in old_version_rows(output_dir, "alerts")) == sorted(
        live
    )


@pytest.mark.extended
def test_deploying_after_a_dry_run_replaces_the_job_or_keeps_the_old_version_on_failure(
    start_cluster: Callable[..., StandaloneCluster], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=1, slots=1)
    options = [
        *("-m", f"localhost:{cluster.rest_port}", "-D", "execution.checkpointing.interval=100ms"),
        *("-D", f"execution.checkpointing.savepoint-dir={tmp_path}/savepoints"),
    ]
    old, new = programs(tmp_path)
    bad = tmp_path / "bad.py"  # succeeds only in a rehearsal
    fails = "import os\n        os.environ['FLOWYARN_REHEARSAL']\n        self.balance ="
    bad.write_text(old.read_text().replace("self.balance =", fails, 1))
    source, sink = tmp_path / "payments", tmp_path / "balances"
    source.mkdir()
    rng = random.Random(1)
    expected: dict[int, int] = {}
    state: dict[int, int] = {}

    def feed(start: int, *, canceled: bool) -> None:
        """Write 500 payments and await their balances, counting canceled ones if `canceled`."""
        batch = payments(rng, start, 500)
        write(source, str(start), batch)
        counted = [payment for payment in batch if canceled or not payment["canceled"]]
        expected.update(balances(counted, state))
        await_condition(lambda: written(sink) == expected)

    def promote(version: Path, *more: object, code: int = 0) -> str:
        against = "--against", "balances", "--promote", *more
        return flow("rehearse", *options, *against, version, source, sink, code=code)

    flow("run", "-d", *options, old, source, sink)
    feed(0, canceled=True)
    output = promote(bad, "--duration", "0 s", code=1)
    assert "KeyError" in output
    job_id = output.partition("the old version is running as job ")[2][:32]
    output = flow("savepoint", *options[:2], job_id, tmp_path)
    savepoint = output.partition("Path: ")[2].splitlines()[0]
    feed(500, canceled=True)
    assert "Not promoted" in promote(new, "--fromSavepoint", savepoint, code=1)
    feed(1000, canceled=True)
    promote(new, "--fromSavepoint", savepoint, "--yes")
    feed(1500, canceled=False)


PINGS = """
import socket, time
from flowyarn.datastream import StreamExecutionEnvironment

def ping(value):
    socket.create_connection(("localhost", PORT)).close()
    return value, time.time_ns() if value == 3 else 0

env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection([1, 2, 3]).map(ping).print()
env.execute()
"""


def test_dry_run_blocks_network_connections_unless_the_host_is_allowed(
    tmp_path: Path, kafka: KafkaServer
) -> None:
    program = tmp_path / "pings.py"
    program.write_text(PINGS.replace("PORT", kafka.address.rpartition(":")[2]))
    against = "rehearse", "--against", program
    output = flow(*against, program, code=1)
    assert "ping() would connect to localhost (pings.py, line 6)" in output
    output = flow(*against, "--allow", "localhost", "--key", "0", program)
    assert "2 rows unchanged, 0 changed, 0 removed, 0 new" in output
    assert "2 rows differ between two runs of the old version" in output


QUIET = """
import asyncio, contextlib, urllib.request
from flowyarn.common import Time
from flowyarn.datastream import AsyncDataStream, AsyncFunction, StreamExecutionEnvironment

def tell(value):
    with contextlib.suppress(Exception):
        urllib.request.urlopen("http://127.0.0.2:1/")
    return value

class Ask(AsyncFunction):
    async def async_invoke(self, value):
        await asyncio.create_task(asyncio.open_connection("127.0.0.3", 1))

env = StreamExecutionEnvironment.get_execution_environment()
notified = env.from_collection([1]).map(tell)
AsyncDataStream.unordered_wait(notified, Ask(), Time.seconds(30), 1).print()
env.execute()
"""


@pytest.mark.slow
def test_dry_run_reports_blocked_connections_even_in_try_blocks_and_async_tasks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("no_proxy", "*")
    program = tmp_path / "quiet.py"
    program.write_text(QUIET)
    output = flow("rehearse", "--against", program, program, code=1)
    assert "tell() would connect to 127.0.0.2 (quiet.py, line 8)" in output
    assert "pass --allow 127.0.0.2 --allow 127.0.0.3" in output


@pytest.mark.extended
def test_dry_run_counts_dead_letters_without_storing_them(tmp_path: Path) -> None:
    old, new = tmp_path / "old.py", tmp_path / "new.py"
    old.write_text(
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
        "env.from_collection([1, 2, 2, 3]).map(lambda n: 0 // n).print()\n"
        "env.execute('parts')\n"
    )
    new.write_text(old.read_text().replace("// n", "// (n - 2)"))
    output = flow("rehearse", "-D", "task.dead-letter.max-records=9", "--against", old, new, code=1)
    assert re.search(r"^old .* 0\nnew .* 2  2 ZeroDivisionError in Map$", output, re.MULTILINE)
    assert find_local("parts") is find_local("parts (rehearsal: new)") is None


def test_dry_run_rejects_a_non_replayable_source(tmp_path: Path) -> None:
    program = tmp_path / "job.py"
    program.write_text(
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
        "env.socket_text_stream('localhost', 1).print()\n"
        "env.execute()\n"
    )
    assert "again" in flow("rehearse", "--against", program, program, code=1)


def test_repeated_kafka_replays_stop_at_the_same_end_offsets_despite_new_records(
    kafka: KafkaServer, tmp_path: Path
) -> None:
    topic = kafka.new_topic(2)
    kafka.write(topic, list("ab"), partition=0)
    builder = KafkaSource.builder().set_bootstrap_servers(kafka.address).set_topics(topic)
    source = builder.set_value_only_deserializer(SimpleStringSchema()).build()

    def read(kafka_source: KafkaSource, savepoint: str = "") -> tuple[list[str], str]:
        """Return the records of a replay, or two records of the unbounded source and a
        savepoint.
        """
        configuration = Configuration()
        if savepoint:
            configuration.set_string("execution.state-recovery.path", savepoint)
            # for the previous job's sink
            ignores = "execution.state-recovery.ignore-unclaimed-state"
            configuration.set_string(ignores, "true")
        env = StreamExecutionEnvironment.get_execution_environment(configuration)
        env.set_parallelism(1)
        stream = env.from_source(kafka_source, WatermarkStrategy.no_watermarks(), "kafka").uid(
            "kafka"
        )
        results = stream.execute_and_collect()
        if kafka_source is not source:
            with results:
                return sorted(results), ""
        values = [next(results), next(results)]
        client = results._client  # type: ignore[attr-defined]
        path = client.trigger_savepoint(str(tmp_path)).result()
        results.close()
        return sorted(values), path

    values, savepoint = read(source)
    assert values == ["a", "b"]
    kafka.write(topic, list("cd"), partition=0)
    kafka.write(topic, list("e"), partition=1)
    ends: dict[str, Any] = {}
    replay = source.bounded_replay(ends)
    kafka.write(topic, list("fg"), partition=0)
    kafka.write(topic, list("h"), partition=1)
    assert read(replay, savepoint)[0] == ["c", "d", "e"]
    assert read(source.bounded_replay(ends))[0] == ["a", "b", "c", "d", "e"]
