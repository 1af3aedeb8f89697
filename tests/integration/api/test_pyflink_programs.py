"""Tests that typical PyFlink programs run unmodified with `flow run`.

The programs in `pyflink_programs/` are written for PyFlink. If a test fails, fix flowyarn, not the
program.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest
from kafka_server import KafkaServer

pytestmark = [pytest.mark.integration, pytest.mark.slow]

PROGRAMS = Path(__file__).with_name("pyflink_programs")

#: Runs a program with arguments and environment variables, and returns the lines that it prints.
Run = Callable[..., list[str]]


@pytest.fixture(params=["embedded", "cluster"])
def run(request: pytest.FixtureRequest) -> Iterator[Run]:
    if request.param == "embedded":
        target = ["-t", "local"]
    else:
        target = ["-m", f"127.0.0.1:{request.getfixturevalue('shared_cluster').rest_port}"]

    def run(program: str, *arguments: object, **variables: str) -> list[str]:
        command = [sys.executable, "-m", "flowyarn.cli.main", "run", *target]
        command += [str(PROGRAMS / program), *map(str, arguments)]
        environ = {**os.environ, **variables}
        done = subprocess.run(command, env=environ, capture_output=True, text=True, timeout=200)
        notice = "The program imports pyflink; using flowyarn instead.\n"
        assert (done.returncode, done.stderr) == (0, notice)
        return done.stdout.splitlines()

    return run


def lines_below(directory: Path) -> list[str]:
    """Return the sorted lines of all files under `directory`."""
    files = [path for path in directory.rglob("*") if path.is_file()]
    return sorted(line for file in files for line in file.read_text().splitlines())


def values(kafka: KafkaServer, topic: str) -> list[Mapping[str, object]]:
    """Return the parsed JSON values in a topic, sorted by their serialized form."""
    return [
        json.loads(text)
        for text in sorted(message.value().decode() for message in kafka.read(topic))
    ]


@pytest.mark.extended
def test_windows_over_kafka(run: Run, kafka: KafkaServer) -> None:
    source, sink = kafka.new_topic(), kafka.new_topic()
    views = [("ann", 1_000), ("ben", 2_000), ("ann", 59_999), ("ann", 60_000), ("ben", 58_000)]
    kafka.write(source, [json.dumps({"user": user, "ts": ts, "url": "/"}) for user, ts in views])
    topics = ["--source", source, "--sink", sink]
    run("kafka_page_views.py", "--bootstrap-servers", kafka.address, *topics)
    assert values(kafka, sink) == [
        {"user": "ann", "start": 0, "end": 60_000, "views": 2},
        {"user": "ann", "start": 60_000, "end": 120_000, "views": 1},
        {"user": "ben", "start": 0, "end": 60_000, "views": 2},
    ]


@pytest.mark.extended
def test_kafka_tables_defined_with_ddl(run: Run, kafka: KafkaServer) -> None:
    orders, revenue = kafka.new_topic(), kafka.new_topic()
    sold = [("1", "tea", 2.5, 2, "10:00:00"), ("2", "tea", 3, 1, "10:59:59")]
    sold += [("3", "cup", 7.25, 1, "10:30:00"), ("4", "tea", 2.5, 4, "11:00:00")]
    names = ("order_id", "product", "price", "quantity", "order_time")
    messages = [json.dumps(dict(zip(names, order, strict=True))) for order in sold]
    messages = [text.replace('"order_time": "', '"order_time": "2024-05-01 ') for text in messages]
    kafka.write(orders, [*messages, "no JSON"])
    run("kafka_orders_ddl.py", kafka.address, orders, revenue)
    hours = ["2024-05-01 10:00:00", "2024-05-01 10:00:00", "2024-05-01 11:00:00"]
    assert values(kafka, revenue) == [
        {"window_start": hour, "product": product, "revenue": total, "orders": count}
        for hour, product, total, count in zip(
            hours, ["cup", "tea", "tea"], [7.25, 8.0, 10.0], [1, 2, 1], strict=True
        )
    ]


@pytest.mark.extended
def test_stateful_join_of_two_kafka_topics(run: Run, kafka: KafkaServer) -> None:
    topics = {name: kafka.new_topic(2) for name in ("ORDERS", "PAYMENTS", "PAID")}
    names = {1: "ann", 2: "ben", 3: "cid"}
    kafka.write(
        topics["ORDERS"], [json.dumps({"id": id, "customer": name}) for id, name in names.items()]
    )
    kafka.write(topics["PAYMENTS"], ['{"order_id": 3, "amount": 9.5}', '{"order_id": 1}'])
    run("kafka_payments_join.py", KAFKA_BOOTSTRAP_SERVERS=kafka.address, **topics)
    assert values(kafka, topics["PAID"]) == [
        {"id": 1, "customer": "ann", "amount": None},
        {"id": 2, "customer": "ben", "amount": None},
        {"id": 3, "customer": "cid", "amount": 9.5},
    ]


@pytest.mark.extended
def test_scalar_and_table_functions(run: Run, tmp_path: Path) -> None:
    log, words = tmp_path / "log.txt", tmp_path / "words"
    log.write_text("10.0.0.1 ERROR disk is full\n10.0.0.1 INFO all good\n10.0.0.2 ERROR no disk\n")
    run("log_levels_udf.py", "--input", log, "--output", words)
    assert lines_below(words) == ["10.0.0.x,error,4,1", "10.0.0.x,error,8,2", "10.0.0.x,info,7,2"]


@pytest.mark.extended
def test_state_and_timers(run: Run, tmp_path: Path) -> None:
    run("open_valves.py", tmp_path / "valves")
    assert lines_below(tmp_path / "valves") == [
        "valve 1: 12.5",
        "valve 1: 4.0",
        "valve 2: left open",
    ]


@pytest.mark.extended
def test_broadcast_state(run: Run) -> None:
    lines = run("broadcast_rules.py")
    assert sorted(lines[-2:]) == ["('a', 50)", "('c', 70)"]


@pytest.mark.extended(except_for=["cluster"])
def test_side_outputs(run: Run) -> None:
    assert sorted(run("side_outputs.py")[-7:]) == [
        "alarm: b",
        "broken: ?",
        "broken: b,21000,x",
        "highest of a: 2.5",
        "highest of a: 4.0",
        "highest of b: 7.0",
        "highest of b: 99.5",
    ]


@pytest.mark.extended
def test_stream_to_table_round_trip(run: Run) -> None:
    lines = run("stream_and_table.py")
    assert [line for line in lines if line.startswith(("now", "was"))] == [
        "now Alice 37 2024-05-01",
        "now Bob 8 2024-05-01",
        "was Alice 37 2024-05-01",
        "now Alice 82 2024-05-01",
    ]
    assert [line for line in lines if line.startswith("10:")] == ["10:00 2", "10:02 1"]


@pytest.mark.extended
def test_pandas_functions(run: Run) -> None:
    lines = run("pandas_functions.py")
    assert lines[-4:] == ["city,spread,driest", "Bern,9.0,40", "Rome,0.0,60", ""]


@pytest.mark.extended
def test_aggregate_function_with_two_sinks(run: Run, tmp_path: Path) -> None:
    run("grade_points.py", tmp_path)
    assert lines_below(tmp_path / "shares") == [
        '{"pupil":"Ann","share":0.75}',
        '{"pupil":"Ben","share":1.0}',
    ]
    assert lines_below(tmp_path / "best") == [
        '{"subject":"art","best":4}',
        '{"subject":"maths","best":5}',
    ]
