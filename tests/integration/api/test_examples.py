"""Tests that every example runs unmodified and prints its documented output."""

from __future__ import annotations

import collections
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from database_server import DatabaseServer
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from pyarrow import parquet
from services import SearchServer, Service

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[3]
EXAMPLES = HOME / "examples"
SENSORS = [
    (sensor, int(timestamp), float(temperature))
    for sensor, timestamp, temperature in (
        line.split(",") for line in (EXAMPLES / "data" / "sensor.txt").read_text().split()
    )
]
HELLO = (EXAMPLES / "data" / "hello.txt").read_text()
#: The examples that have a test. An untested example fails `test_every_example_is_tested`.
TESTED = {f"jobs/{name}" for name in ("pages.py", "revenue.sql", "visits.py")}  # via `flow apply`


def example(name: str, *arguments: str) -> list[str]:
    """Run an example and return the lines that it prints."""
    done = subprocess.run(
        [sys.executable, str(EXAMPLES / name), *arguments],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        cwd="/",
        env={**os.environ, "PYTHONWARNINGS": "error"},
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    return done.stdout.splitlines()


def tagged(lines: list[str], tag: str) -> list[str]:
    """Return the values printed with the sink identifier `tag`, with or without a subtask
    number.
    """
    pattern = re.compile(rf"{re.escape(tag)}(:\d+)?> (.*)")
    return [match[2] for line in lines if (match := pattern.fullmatch(line))]


def covers(name: str):
    TESTED.add(name)
    return lambda function: function


@pytest.mark.extended
@covers("word_count.py")
def test_word_count_example_prints_final_counts() -> None:
    counts = collections.Counter(HELLO.lower().split())
    assert sorted(example("word_count.py")) == sorted(f"({w},{n})" for w, n in counts.items())


@pytest.mark.extended
def test_word_count_example_writes_counts_to_a_file(tmp_path: Path) -> None:
    target = tmp_path / "counts.csv"
    assert example("word_count.py", "--output", str(target)) == []
    counts = collections.Counter(HELLO.lower().split())
    assert sorted(target.read_text().splitlines()) == sorted(f"{w},{n}" for w, n in counts.items())


@pytest.mark.slow
@covers("batch_word_count.py")
def test_batch_word_count_example_writes_counts_to_a_file(tmp_path: Path) -> None:
    target = tmp_path / "counts.txt"
    example("batch_word_count.py", "--output", str(target))
    counts = collections.Counter(HELLO.split())
    assert sorted(target.read_text().splitlines()) == sorted(f"{w} {n}" for w, n in counts.items())


@pytest.mark.slow
@covers("stream_word_count.py")
def test_stream_word_count_example_counts_words_from_a_socket() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(DEADLINE_S)

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.sendall(b"a b\na\na b c\n")

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        port = str(server.getsockname()[1])
        lines = example("stream_word_count.py", "--host", "127.0.0.1", "--port", port)
        thread.join()
    results = [re.fullmatch(r"([12])> \('(\w)', (\d)\)", line) for line in lines]
    assert all(results), lines
    assert sorted((r[2], r[3]) for r in results if r) == [
        ("a", "1"),
        ("a", "2"),
        ("a", "3"),
        ("b", "1"),
        ("b", "2"),
        ("c", "1"),
    ]
    subtasks = {(r[2], r[1]) for r in results if r}
    assert len(subtasks) == 3, "a key was emitted by two subtasks"


@pytest.mark.slow(except_for=["*-1"])
@covers("environments.py")
@pytest.mark.parametrize(("arguments", "parallelism"), [((), 1), (("--mode", "local"), 2)])
def test_execution_environments_example_uses_the_parallelism_of_the_chosen_mode(
    arguments: tuple[str, ...], parallelism: int
) -> None:
    lines = example("environments.py", *arguments)
    assert lines[0] == f"parallelism of the environment: {parallelism}"
    assert re.fullmatch(r"took \d+ ms", lines[-1])
    upper = sorted(line.split("> ")[-1] for line in lines[1:-1])
    assert upper == sorted(HELLO.upper().splitlines())


@covers("sources/collection_source.py")
def test_collection_source_example_prints_its_tuples_and_rows() -> None:
    assert sorted(example("sources/collection_source.py")) == sorted(
        [
            "('sensor_1', 35.8)",
            "('sensor_6', 15.4)",
            "+I[sensor_7, 1547718202000, 6.7]",
            "+I[sensor_10, 1547718205000, 38.1]",
        ]
    )


@pytest.mark.extended
@covers("connectors/kafka_source.py")
def test_kafka_source_example_prints_highest_temperature_per_window(kafka: KafkaServer) -> None:
    hottest: dict[tuple[str, int], float] = {}
    for sensor, at, temperature in SENSORS:
        window = sensor, at // 5000
        hottest[window] = max(temperature, hottest.get(window, temperature))
    lines = example("connectors/kafka_source.py", "--servers", kafka.address, "--fill")
    assert sorted(lines) == sorted(f"{sensor}: {top}" for (sensor, _), top in hottest.items())


@pytest.mark.extended
@covers("connectors/redis_sink.py")
def test_redis_sink_example_stores_latest_temperature_per_sensor(
    redis: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    from redis import Redis

    monkeypatch.setenv("REDIS_PASSWORD", redis.password)
    assert example("connectors/redis_sink.py", "--port", str(redis.port)) == []
    with Redis(port=redis.port, password=redis.password, decode_responses=True) as client:
        written = client.hgetall("sensor_temp")
    assert written == {sensor: str(temperature) for sensor, _, temperature in SENSORS}


@pytest.mark.extended
@covers("connectors/elasticsearch_sink.py")
def test_elasticsearch_sink_example_indexes_each_reading_once(elasticsearch: SearchServer) -> None:
    for _ in range(2):  # document IDs make the second run idempotent
        assert example("connectors/elasticsearch_sink.py", "--host", elasticsearch.address) == []
    documents = elasticsearch.documents("sensor")
    assert {sensor: document["temperature"] for sensor, document in documents.items()} == {
        f"{sensor}-{at}": temperature for sensor, at, temperature in SENSORS
    }


@pytest.mark.extended
@covers("connectors/kafka_sink.py")
def test_kafka_sink_example_writes_readings_above_the_threshold(kafka: KafkaServer) -> None:
    example("connectors/kafka_sink.py", "--servers", kafka.address, "--above", "30")
    hot: dict[str, list[int]] = {}
    for sensor, at, temperature in SENSORS:
        if temperature > 30:
            hot.setdefault(sensor, []).append(at)
    by_sensor: dict[str, list[int]] = {}
    for message in kafka.read("hot"):
        reading = json.loads(message.value())
        assert message.key() == reading["id"].encode()
        by_sensor.setdefault(reading["id"], []).append(reading["at"])
    assert by_sensor == hot


@pytest.mark.extended
@covers("connectors/jdbc_sink.py")
@covers("connectors/mysql_by_hand.py")
def test_jdbc_and_custom_mysql_sink_examples_write_latest_reading_per_sensor(
    mariadb: DatabaseServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MARIADB_PASSWORD", mariadb.password)
    last = {sensor: (at, temperature) for sensor, at, temperature in SENSORS}
    example("connectors/mysql_by_hand.py", "--port", str(mariadb.port))
    by_hand = mariadb.query("SELECT id, temperature FROM sensor_temp")
    assert sorted(by_hand) == sorted((sensor, last[sensor][1]) for sensor in last)
    example("connectors/jdbc_sink.py", "--port", str(mariadb.port))
    rows = mariadb.query("SELECT id, at, temperature FROM sensor_temp")
    assert sorted(rows) == sorted((sensor, *reading) for sensor, reading in last.items())


@pytest.mark.extended
@covers("connectors/database_changes.py")
def test_postgres_cdc_example_prints_totals_per_customer(
    postgresql: DatabaseServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("POSTGRESQL_PASSWORD", postgresql.password)
    lines = example("connectors/database_changes.py", "--port", str(postgresql.port), "--once")
    totals = [line.split("|")[2:4] for line in lines if line.startswith("| +")]
    last = {customer.strip(): total.strip() for customer, total in totals}
    assert last == {"Ada": "20.00", "Bob": "3.00"}


@pytest.mark.extended
@covers("connectors/kafka_avro.py")
def test_kafka_avro_example_prints_the_decoded_readings(kafka: KafkaServer, registry: str) -> None:
    lines = example("connectors/kafka_avro.py", "--servers", kafka.address, "--registry", registry)
    assert lines == [f"{sensor}: {temperature:.1f} C" for sensor, _, temperature in SENSORS]


@pytest.mark.extended
@covers("connectors/kafka_to_iceberg.py")
def test_kafka_to_iceberg_example_prints_count_and_maximum_per_sensor(kafka: KafkaServer) -> None:
    lines = example("connectors/kafka_to_iceberg.py", "--servers", kafka.address)
    of_sensors = collections.defaultdict(list)
    for sensor, _, temperature in SENSORS:
        of_sensors[sensor].append(temperature)
    assert lines == [
        f"{sensor}: {len(values)} readings, up to {max(values)}"
        for sensor, values in sorted(of_sensors.items())
    ]


@pytest.mark.extended
@covers("connectors/hybrid_source.py")
def test_hybrid_source_example_counts_readings_from_both_sources(kafka: KafkaServer) -> None:
    lines = example("connectors/hybrid_source.py", "--servers", kafka.address, "--fill")
    days: collections.Counter[tuple[str, int]] = collections.Counter()
    for sensor, at, _ in SENSORS:
        days[sensor, at // 3_600_000] += 1
    counts = [f"{sensor}: {count} readings in an hour" for (sensor, _), count in days.items()]
    assert sorted(lines) == sorted(2 * counts)


@pytest.mark.extended
@covers("connectors/file_sink.py")
def test_file_sink_example_writes_one_parquet_file_per_sensor(tmp_path: Path) -> None:
    example("connectors/file_sink.py", "--output", str(tmp_path))
    for sensor in {sensor for sensor, _, _ in SENSORS}:
        [file] = (tmp_path / sensor).iterdir()
        rows = [tuple(row.values()) for row in parquet.read_table(file).to_pylist()]
        assert sorted(rows) == sorted(entry for entry in SENSORS if entry[0] == sensor)


@pytest.mark.extended
@covers("sources/sequence_source.py")
def test_sequence_source_example_prints_square_numbers() -> None:
    assert sorted(map(int, example("sources/sequence_source.py"))) == [n * n for n in range(1, 11)]


@pytest.mark.extended
@covers("sources/text_source.py")
def test_text_source_example_prints_the_lines_of_its_input_file() -> None:
    text = (EXAMPLES / "data" / "sensor.txt").read_text().splitlines()
    expected = text + [line for line in text if line.startswith("sensor_1,")]
    assert sorted(example("sources/text_source.py")) == sorted(expected)


@pytest.mark.extended
@covers("sources/csv_source.py")
def test_csv_source_example_prints_running_maximum_per_sensor() -> None:
    lines = example("sources/csv_source.py")
    assert len(lines) == len(SENSORS)
    highest: dict[str, float] = {}
    first: dict[str, int] = {}
    for line, (sensor, timestamp, temperature) in zip(lines, SENSORS, strict=True):
        highest[sensor] = max(temperature, highest.get(sensor, temperature))
        first.setdefault(sensor, timestamp)
        assert line == f"+I[{sensor}, {first[sensor]}, {highest[sensor]}]"


@pytest.mark.extended
@covers("sources/custom_source.py")
def test_custom_source_example_prints_the_records_of_each_source() -> None:
    lines = [line.split("> ")[-1] for line in example("sources/custom_source.py")]
    assert sum(line.startswith("('sensor_") for line in lines) == 20
    assert sorted(line for line in lines if line.isdigit()) == ["1", "1", "2", "2", "3", "3"]
    assert sorted(line for line in lines if line.startswith("hello")) == [
        "hello from subtask 0",
        "hello from subtask 1",
    ]


@pytest.mark.extended
@covers("sources/split_source.py")
def test_split_based_source_example_prints_the_records_of_all_splits() -> None:
    assert sorted(line.split("> ")[-1] for line in example("sources/split_source.py")) == [
        *("2024-09-13", "2024-12-13", "2025-06-13"),
        *("2026-02-13", "2026-03-13", "2026-11-13", "2027-08-13"),
    ]


@pytest.mark.extended
@covers("transforms/basic.py")
def test_basic_transforms_example_prints_mapped_filtered_and_projected_records() -> None:
    lines = example("transforms/basic.py")
    assert len(tagged(lines, "length")) == len(SENSORS)
    assert len(tagged(lines, "field")) == 3 * len(SENSORS)
    assert len(tagged(lines, "sensor_1")) == sum(s == "sensor_1" for s, _, _ in SENSORS)
    assert tagged(lines, "projected")[0] == "(sensor_1,35.8)"


@pytest.mark.extended
@covers("transforms/rolling_aggregation.py")
def test_rolling_aggregation_example_prints_running_maximum_per_sensor() -> None:
    lines = example("transforms/rolling_aggregation.py")
    readings = [(t, c) for s, t, c in SENSORS if s == "sensor_1"]
    highest = [max(c for _, c in readings[: n + 1]) for n in range(len(readings))]

    def of_sensor_1(tag: str) -> list[str]:
        return [line for line in tagged(lines, tag) if "'sensor_1'" in line]

    assert of_sensor_1("max") == [
        f"Reading(id='sensor_1', timestamp={readings[0][0]}, temperature={c})" for c in highest
    ]
    by_value = {c: t for t, c in readings}
    assert of_sensor_1("max_by") == [
        f"Reading(id='sensor_1', timestamp={by_value[c]}, temperature={c})" for c in highest
    ]
    assert of_sensor_1("reduce") == [
        f"Reading(id='sensor_1', timestamp={t}, temperature={c})"
        for (t, _), c in zip(readings, highest, strict=True)
    ]


@pytest.mark.extended
@covers("transforms/multiple_streams.py")
def test_multiple_streams_example_splits_connects_and_unions_streams() -> None:
    lines = example("transforms/multiple_streams.py")
    high = [r for r in SENSORS if r[2] > 30]
    assert tagged(lines, "high") == [str(r) for r in high]
    assert len(tagged(lines, "low")) == len(SENSORS) - len(high)
    assert sorted(tagged(lines, "all")) == sorted(str(r) for r in SENSORS)
    connected = tagged(lines, "connected")
    assert sum("high temperature" in line for line in connected) == len(high)
    assert sum("healthy" in line for line in connected) == len(SENSORS) - len(high)
    assert len(tagged(lines, "union")) == len(SENSORS)
    assert tagged(lines, "cold") == [str(r) for r in SENSORS if r[2] < 10]


@pytest.mark.extended
@covers("transforms/partitioning.py")
def test_partitioning_example_sends_records_to_the_expected_subtasks() -> None:
    by_subtask: dict[str, dict[str, list[int]]] = {}
    for line in example("transforms/partitioning.py"):
        tag, subtask, value = re.fullmatch(r"(\w+):(\d)> (\d)", line).groups()  # type: ignore[union-attr]
        by_subtask.setdefault(tag, {}).setdefault(subtask, []).append(int(value))
    everything = list(range(8))
    for tag in ("rebalance", "shuffle", "key_by", "custom"):
        assert sorted(sum(by_subtask[tag].values(), [])) == everything
    assert {len(values) for values in by_subtask["rebalance"].values()} == {4}
    assert by_subtask["broadcast"] == {"1": everything, "2": everything}
    assert by_subtask["custom"] == {"1": [0, 1, 2, 3], "2": [4, 5, 6, 7]}
    homes = {n % 3: subtask for subtask, ns in by_subtask["key_by"].items() for n in ns}
    assert all(n in by_subtask["key_by"][homes[n % 3]] for n in everything)


@pytest.mark.extended
@covers("transforms/chaining.py")
def test_operator_chaining_example_prints_the_expected_numbers() -> None:
    assert sorted(example("transforms/chaining.py")) == ["6", "8"]


@pytest.mark.extended
@covers("transforms/batches.py")
def test_map_batches_example_converts_temperatures_to_fahrenheit() -> None:
    lines = example("transforms/batches.py")
    assert lines[0] == f"+I[sensor_1, {35.8 * 1.8 + 32.0}]"
    assert len(lines) == len(SENSORS)


@pytest.mark.extended
@covers("functions.py")
def test_functions_example_prints_results_of_plain_and_rich_functions() -> None:
    lines = example("functions.py")
    assert "lambda> SENSOR_1,1547718199000,35.8" in lines
    assert tagged(lines, "function") == [s for s, _, _ in SENSORS]
    assert len(tagged(lines, "class")) == sum(s == "sensor_10" for s, _, _ in SENSORS)
    # Only the records that round-robin partitioning sent to subtask 0 pass, which is half.
    assert len(tagged(lines, "rich")) == len(SENSORS) / 2
    for event in ("opened", "closed"):
        assert sorted(line for line in lines if event in line) == [
            f"filter {event} in subtask {index}" for index in (0, 1)
        ]
    seen: collections.Counter[str] = collections.Counter()
    expected = []
    for sensor, _, _ in SENSORS:
        seen[sensor] += 1
        expected.append(str((sensor, seen[sensor])))
    assert tagged(lines, "state") == expected


@pytest.mark.extended
@covers("state/temperature_alerts.py")
def test_timer_example_emits_alerts_for_sensors_with_rising_temperature() -> None:
    # These two sensors are still rising at the end of the file. The others fall within ten seconds.
    assert tagged(example("state/temperature_alerts.py"), "rising") == [
        str(("sensor_6", 1547718230000 + 10_000)),
        str(("sensor_10", 1547718239000 + 10_000)),
    ]


@pytest.mark.extended
@covers("state/broadcast_rules.py")
def test_broadcast_state_example_prints_readings_above_the_broadcast_limits() -> None:
    def limit(sensor: str, timestamp: int) -> float:
        is_raised = sensor == "sensor_1" and timestamp >= 1547718215000
        limits = {"sensor_1": 36.0, "sensor_10": 38.0, "sensor_7": 7.0}
        return 34.0 if is_raised else limits.get(sensor, 1000.0)

    assert sorted(example("state/broadcast_rules.py")) == sorted(
        str((*r, f"above {limit(*r[:2])}")) for r in SENSORS if r[2] > limit(*r[:2])
    )


@pytest.mark.extended
@covers("state/survivor.py")
def test_recovery_example_keeps_correct_counts_after_a_process_is_killed() -> None:
    command = [sys.executable, "-m", "flowyarn.cli.main", "run", "-t", "local", "-p", "2"]
    command += [str(EXAMPLES / "state" / "survivor.py"), "--last", "80"]
    lines = []
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as job:
        assert job.stdout is not None
        for line in job.stdout:
            lines.append(line)
            counting = re.search(r"> 60 is .* \(process (\d+)\)", line)
            if counting and not any("restarted" in line for line in lines):
                os.kill(int(counting[1]), signal.SIGKILL)
    output = "".join(lines)
    assert job.returncode == 0, output
    assert "restarted from checkpoint" in output
    assert "> 80 is number 17 of its key: right" in output
    assert "WRONG" not in output


@pytest.mark.extended
@covers("state/state_as_tables.py")
def test_state_example_bootstraps_a_savepoint_and_reads_state_back_as_a_table() -> None:
    assert example("state/state_as_tables.py") == [
        *("ann has 105 points", "eve has 20 points", "ann has 115 points"),
        *("in the savepoint: ann 115", "in the savepoint: bob 50", "in the savepoint: eve 20"),
    ]


@pytest.mark.extended
@covers("windows/time_windows.py")
def test_time_windows_example_prints_maximum_per_tumbling_and_sliding_window() -> None:
    lines = example("windows/time_windows.py")

    def windows(slide: int) -> dict[tuple[str, int], tuple[str, int, float]]:
        highest: dict[tuple[str, int], tuple[str, int, float]] = {}
        for reading in SENSORS:
            start = reading[1] - reading[1] % slide
            while start > reading[1] - 15_000:
                window = (reading[0], start)
                best = highest.get(window)
                if best is None or reading[2] > best[2]:
                    highest[window] = reading
                start -= slide
        return highest

    assert sorted(tagged(lines, "tumbling")) == sorted(
        str((sensor, start, start + 15_000, reading[2]))
        for (sensor, start), reading in windows(15_000).items()
    )
    assert sorted(tagged(lines, "sliding")) == sorted(map(str, windows(5_000).values()))


@pytest.mark.extended
@covers("windows/count_windows.py")
def test_count_windows_example_prints_mean_per_tumbling_and_sliding_window() -> None:
    lines = example("windows/count_windows.py")

    def mean(sensor: str, count: int) -> str:
        first = [t for s, _, t in SENSORS if s == sensor][:count]
        return str((sensor, count, round(sum(first) / count, 2)))

    assert tagged(lines, "tumbling") == [mean("sensor_1", 5), mean("sensor_10", 5)]
    counts = collections.Counter(sensor for sensor, _, _ in SENSORS)
    expected = [mean(sensor, 3) for sensor, count in counts.items() if count >= 3]
    assert sorted(tagged(lines, "sliding")) == sorted([*expected, mean("sensor_1", 6)])


@pytest.mark.slow
@covers("windows/late_data.py")
def test_late_data_example_prints_too_late_records_separately_from_window_results() -> None:
    lines = example("windows/late_data.py")
    assert tagged(lines, "highest") == [
        "(sensor_1,7,21.0)",
        "(sensor_1,3,25.0)",
        "(sensor_1,12,24.0)",
    ]
    assert tagged(lines, "too late") == ["(sensor_1,4,30.0)"]


@pytest.mark.extended
@covers("windows/sessions.py")
def test_session_windows_example_groups_page_visits_by_user_session() -> None:
    assert sorted(example("windows/sessions.py")) == [
        "ann: /home /hats (5 s)",
        "ann: /home /shoes /cart (8 s)",
        "bob: /help /contact (8 s)",
        "bob: /home (0 s)",
        "bob: /home (0 s)",
    ]


@pytest.mark.extended
@covers("joins/interval_join.py")
def test_interval_join_example_matches_orders_with_payments() -> None:
    assert sorted(example("joins/interval_join.py")) == [
        "('order_1', 30.0, 'transfer', 'after 8 s')",
        "('order_2', 12.5, 'card', 'after 1.5 s')",
        "('order_4', 7.0, 'cash', 'after 0 s')",
    ]


@pytest.mark.extended
@covers("sql/paid_orders.sql")
def test_sql_file_example_prints_paid_orders() -> None:
    command = [sys.executable, "-m", "flowyarn.cli.main", "sql", "--json", "-t", "local"]
    done = subprocess.run(
        [*command, "-f", str(EXAMPLES / "sql" / "paid_orders.sql")],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        cwd=HOME,
    )
    assert done.returncode == 0, done.stderr
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    assert rows[-3:] == [
        {"kind": kind, "total": total}
        for kind, total in [("card", 12.5), ("cash", 7), ("transfer", 30)]
    ]
    assert {row["id"] for row in rows[:-3]} == {"order_1", "order_2", "order_4"}


@pytest.mark.extended
@covers("sql/table_api.py")
def test_table_api_example_prints_highest_temperature_per_window() -> None:
    hottest: dict[tuple[str, int], list[float]] = {}
    for sensor, timestamp, celsius in SENSORS:
        if celsius > 10:
            hottest.setdefault((sensor, timestamp // 10_000), []).append(celsius * 1.8 + 32)
    assert sorted(example("sql/table_api.py")) == sorted(
        f"{sensor}: {max(values):.1f} F, of {len(values)}"
        for (sensor, _), values in hottest.items()
    )


@covers("async_lookups.py")
def test_async_io_example_enriches_readings_with_sensor_locations() -> None:
    places = {"sensor_1": "roof", "sensor_6": "cellar", "sensor_10": "kitchen"}
    expected = [f"{t} in the {places[s]}" for s, _, t in SENSORS if s in places]
    assert example("async_lookups.py") == expected


@pytest.mark.extended
@covers("cep/rising_temperatures.py")
def test_cep_example_detects_three_rising_temperatures() -> None:
    assert example("cep/rising_temperatures.py") == ["sensor_1: 35.8 < 36.3 < 37.1 in 13 s"]


def test_every_example_is_tested() -> None:
    paths = [path for path in EXAMPLES.rglob("*") if path.suffix in (".py", ".sql")]
    examples = {str(path.relative_to(EXAMPLES)) for path in paths}
    assert examples == TESTED
