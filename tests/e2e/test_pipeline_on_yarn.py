"""A YAML pipeline of 200 busy tables on YARN, in containers of the default size."""

from __future__ import annotations

import json
import os
import re
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import psutil
import pytest
import yaml
from client_environment import create_client_environment
from database_server import DatabaseServer
from hadoop import Hadoop, wait_until
from yaml_pipeline import SourceDatabase

from flowyarn.connectors.iceberg.catalog import CatalogLoader
from tests.chaos.lake_readers import iceberg_reader

MINUTES = float(os.environ.get("FLOW_TEST_PIPELINE_MINUTES", "30"))
TABLES = [f"t{number}" for number in range(200)]
KEYS = 500

pytestmark = [
    pytest.mark.extended,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.timeout(MINUTES * 60 + 1200),
]


@pytest.fixture
def database() -> Iterator[SourceDatabase]:
    with DatabaseServer.running("postgresql") as server:
        database = SourceDatabase(server)
        for name in TABLES:
            rows = [f"({key}, 'first', 0)" for key in range(KEYS)]
            database.create(name, "id int PRIMARY KEY, item text, version int", *rows)
        yield database
        database.drop()


def change_tables(database: SourceDatabase, rng: Random, second: int) -> None:
    """Change 20 tables, and add a column with a default value to one every 20 seconds."""
    for name in rng.sample(TABLES, 20):
        low, key = rng.randrange(KEYS), rng.randrange(KEYS)
        database.execute(
            f"UPDATE {name} SET version = {second} WHERE id BETWEEN {low} AND {low + 9}",
            f"DELETE FROM {name} WHERE id = {rng.randrange(KEYS)}",
            f"INSERT INTO {name} (id, item) VALUES ({key}, 'later') ON CONFLICT DO NOTHING",
        )
    if second % 20 == 0:
        database.execute(f"ALTER TABLE {rng.choice(TABLES)} ADD c{second} int DEFAULT {second}")


def resident_mib(hadoop: Hadoop, application_id: str) -> Counter[str]:
    """Return the memory of each container, as YARN counts it."""
    sizes: Counter[str] = Counter()
    for process in hadoop.processes(application_id):
        with suppress(psutil.Error, KeyError):
            sizes[process.environ()["CONTAINER_ID"]] += process.memory_info().rss >> 20
    return sizes


def thirds(sizes: list[int]) -> list[float]:
    """Return the median of each third of the samples."""
    count = len(sizes) // 3
    return [statistics.median(sizes[n * count : (n + 1) * count]) for n in range(3)]


def test_200_tables_stay_exact_with_level_memory(
    hadoop: Hadoop, database: SourceDatabase, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HADOOP_CONF_DIR", str(hadoop.conf_dir))
    client = create_client_environment(tmp_path / "client", "cdc", "iceberg")
    user = Hadoop(hadoop.conf_dir, hadoop.bin_dir, tmp_path, hadoop.cache, client).user()
    warehouse, rng = user.new_url(), Random(0)
    sink = {"catalog.properties.type": "hadoop", "catalog.properties.warehouse": warehouse}
    file = {
        "source": database.source(),
        "sink": {"type": "iceberg", **sink},
        "pipeline": {"parallelism": 2, "schema.change.behavior": "evolve"},
    }
    (user.work / "mirror.yaml").write_text(yaml.safe_dump(file))
    interval = "-Dexecution.checkpointing.interval=30s"
    started = user.flow("run", "-m", "yarn-cluster", "-d", interval, "mirror.yaml", timeout=500)
    assert started.returncode == 0, started.stderr
    application_id = user.applications()[0]["id"]
    job_id = re.findall(r"\b[0-9a-f]{32}\b", started.stdout)[0]

    def job() -> Any:
        info = user.flow("info", "-yid", application_id, "--json", job_id)
        assert info.returncode == 0, info.stderr
        details = json.loads(info.stdout)
        assert details["restarts"] == 0, user.flow("info", "-yid", application_id, job_id).stdout
        return details

    try:
        samples: dict[str, list[int]] = defaultdict(list)
        start_s = time.monotonic()
        for second in range(1, int(MINUTES * 60)):
            change_tables(database, rng, second)
            if second % 5 == 0:
                for container, size in resident_mib(hadoop, application_id).items():
                    samples[container].append(size)
            if second % 120 == 0:
                print(second, Counter([table["phase"] for table in job()["cdc-tables"]]))
            time.sleep(max(0.0, start_s + second - time.monotonic()))  # limits the rate

        # The log is ordered, so the job has read everything once it has read this change.
        database.create("zz_last", "id int PRIMARY KEY", "(1)")
        phases = ["streaming"] * (len(TABLES) + 1)
        wait_until(lambda: [t["phase"] for t in job()["cdc-tables"]] == phases, "all copies", 300)
        assert database.log_readers() == 1
        for container, sizes in samples.items():
            print(f"{container}: medians {thirds(sizes)} MiB, peak {max(sizes)} MiB")
        stop_s = time.monotonic()
        stopped = user.flow("stop", "-yid", application_id, job_id, timeout=500)
        print(f"stopped in {time.monotonic() - stop_s:.0f} s")
        assert stopped.returncode == 0, stopped.stderr
        hadoop.wait_for_state(application_id, "FINISHED")
    finally:
        hadoop.kill(application_id)

    catalog = CatalogLoader.hadoop("lake", None, {"warehouse": warehouse}).load()
    with iceberg_reader() as reader:
        for name, rows in database.tables().items():
            table = catalog.load_table((database.name, name))
            columns = table.schema().column_names
            assert columns == list(rows[0])
            actual = sorted(reader.read(table.metadata_location, columns))
            assert actual == [tuple(row.values()) for row in rows], name
    for container, sizes in samples.items():
        _, middle, last = thirds(sizes)
        assert last <= 1.1 * middle, container
