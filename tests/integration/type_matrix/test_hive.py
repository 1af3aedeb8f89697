"""The type matrix for Hive tables."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from hive import MetastoreServer
from services import service_directory
from spark import Spark, running_spark

from tests.integration.type_matrix.checks import (
    check_reading,
    check_rejections,
    check_writing,
    report,
)
from tests.integration.type_matrix.hive_tables import HIVE_FORMATS, HiveTables, SparkHiveTables

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("form", HIVE_FORMATS)]


@pytest.fixture
def directory() -> Iterator[Path]:
    """A directory for tables in which the Metastore can create subdirectories."""
    with service_directory() as path:
        path.chmod(0o777)
        yield path


@pytest.fixture
def tables(form: str, directory: Path, metastore: MetastoreServer) -> HiveTables:
    return HiveTables(form, directory, metastore)


@pytest.mark.extended(except_for=["parquet"])
def test_source_reads_every_type(tables: HiveTables) -> None:
    report(check_reading(tables, "batch"))


@pytest.mark.extended(except_for=["parquet"])
def test_sink_writes_every_type(tables: HiveTables) -> None:
    report(check_writing(tables, "batch"))


@pytest.mark.extended
def test_unsupported_types_are_rejected(tables: HiveTables) -> None:
    report(check_rejections(tables))


@pytest.fixture(scope="module")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[MetastoreServer, Spark]]:
    """A Spark session and a Metastore that lives as long as the session."""
    with MetastoreServer.running("hive-metastore") as server:
        settings = {
            "sql.catalogImplementation": "hive",
            "hadoop.hive.metastore.uris": f"thrift://127.0.0.1:{server.port}",
            # Like flowyarn, use the Gregorian calendar for all dates.
            "sql.parquet.datetimeRebaseModeInRead": "CORRECTED",
            "sql.parquet.datetimeRebaseModeInWrite": "CORRECTED",
            "sql.parquet.int96RebaseModeInRead": "CORRECTED",
            "sql.parquet.int96RebaseModeInWrite": "CORRECTED",
        }
        with running_spark(tmp_path_factory.mktemp("spark"), server.port, settings) as session:
            yield server, session


@pytest.fixture
def spark_tables(form: str, directory: Path, spark: tuple[MetastoreServer, Spark]) -> HiveTables:
    return SparkHiveTables(form, directory, *spark)


@pytest.mark.extended
def test_source_reads_every_type_that_spark_writes(spark_tables: HiveTables) -> None:
    report(check_reading(spark_tables, "batch"))


@pytest.mark.extended
def test_spark_reads_every_type_that_the_sink_writes(spark_tables: HiveTables) -> None:
    report(check_writing(spark_tables, "batch"))
