"""The type matrix for Iceberg tables, which Iceberg's Java library reads and writes."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.lake_readers import iceberg_command
from tests.integration.type_matrix.checks import (
    check_reading,
    check_rejections,
    check_writing,
    report,
)
from tests.integration.type_matrix.lake_tables import IcebergTables

pytestmark = [
    pytest.mark.integration,
    pytest.mark.external,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.extended,
]


@pytest.fixture(scope="module")
def java() -> Iterator[subprocess.Popen[str]]:
    command, pipe = iceberg_command(Path(__file__).with_name("IcebergTables.java")), subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, encoding="utf-8") as process:
        yield process
        process.kill()


@pytest.fixture
def tables(tmp_path: Path, java: subprocess.Popen[str]) -> IcebergTables:
    return IcebergTables(tmp_path, java)


@pytest.mark.parametrize("mode", ["streaming", "batch"])
def test_source_reads_every_type(tables: IcebergTables, mode: str) -> None:
    report(check_reading(tables, mode))


@pytest.mark.parametrize("mode", ["streaming", "batch"])
def test_sink_writes_every_type(tables: IcebergTables, mode: str) -> None:
    report(check_writing(tables, mode))


def test_unsupported_types_are_rejected(tables: IcebergTables) -> None:
    report(check_rejections(tables))
