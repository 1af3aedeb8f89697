"""Apache Spark with the official Iceberg and Delta libraries, for interoperability tests."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from maven import jars
from requirements import java_command, require_java

VERSION: Final = "3.5.5"
_PACKAGES: Final = (
    f"org.apache.spark:spark-hive_2.12:{VERSION}",
    "org.apache.iceberg:iceberg-spark-runtime-3.5_2.12:1.8.1",
    "io.delta:delta-spark_2.12:3.3.0",
    # Maven would otherwise pick a version that is too old for the other Jackson modules.
    "com.fasterxml.jackson.core:jackson-core:2.15.2",
)
#: JDK packages whose internals Spark accesses.
_OPENED: Final = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util")
_OPENED_SUN: Final = ("sun.nio.ch", "sun.util.calendar")


class Spark:
    """A Spark session.

    Iceberg tables are in the catalog `lake`. A Delta table is addressed as delta.`/its/directory`.
    """

    def __init__(self, process: subprocess.Popen[str], log: Path) -> None:
        self._process = process
        self._log = log
        self._unanswered = 0

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        """Execute a statement and return its rows, with values decoded from JSON."""
        assert self._process.stdin is not None and self._process.stdout is not None
        print(statement.replace("\n", " "), file=self._process.stdin, flush=True)
        self._unanswered += 1
        while self._unanswered:  # a test that timed out has not read its answer
            answer = self._process.stdout.readline()
            self._unanswered -= 1
        assert answer.startswith("["), f"{statement}: {answer or self._log.read_text()[-3000:]}"
        return [tuple(row.values()) for row in json.loads(answer)]


@contextmanager
def running_spark(
    directory: Path, metastore_port: int, more_settings: Mapping[str, str] | None = None
) -> Iterator[Spark]:
    """Run Spark in a single process. Maven downloads it on first use (250 MB).

    Args:
        directory: The directory for Spark's log and temporary files.
        metastore_port: The port of the Hive Metastore that holds the Iceberg tables.
        more_settings: Further Spark properties, without the prefix `spark.`.
    """
    require_java()
    settings = {
        "master": "local[2]",
        "ui.enabled": "false",
        "driver.host": "127.0.0.1",
        "driver.bindAddress": "127.0.0.1",
        "sql.shuffle.partitions": "2",
        "sql.session.timeZone": "UTC",
        "sql.sources.parallelPartitionDiscovery.parallelism": "2",  # or VACUUM runs 10,000 tasks
        "databricks.delta.snapshotPartitions": "2",
        "sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions,"
        "io.delta.sql.DeltaSparkSessionExtension",
        "sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        "sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
        "sql.catalog.lake.uri": f"thrift://127.0.0.1:{metastore_port}",
        "sql.catalog.lake.cache-enabled": "false",
        **(more_settings or {}),
    }
    command = [java_command(), "-Xmx1500m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    # Spark compiles each query. If the code cache filled up, the JVM would print warnings between
    # the results.
    command.append("-XX:ReservedCodeCacheSize=256m")
    command += [
        f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in (*_OPENED, *_OPENED_SUN)
    ]
    command += [f"-Dspark.{key}={value}" for key, value in settings.items()]
    command += [
        f"-Djava.io.tmpdir={directory}",
        "-cp",
        str(jars(f"spark-{VERSION}", _PACKAGES) / "*"),
    ]
    command.append(str(Path(__file__).with_name("SparkSql.java")))
    log, pipe = directory / "spark.log", subprocess.PIPE
    with (
        log.open("w") as errors,
        subprocess.Popen(
            command, cwd=directory, stdin=pipe, stdout=pipe, stderr=errors, encoding="utf-8"
        ) as process,
    ):
        try:
            yield Spark(process, log)
        finally:
            process.kill()
