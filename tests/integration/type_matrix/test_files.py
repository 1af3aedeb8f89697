"""The type matrix for the formats of the `filesystem` connector, and for Delta tables."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.integration.type_matrix.checks import (
    check_reading,
    check_rejections,
    check_writing,
    report,
)
from tests.integration.type_matrix.formats import CHANGELOG_FORMATS, FILE_FORMATS, VARIANTS
from tests.integration.type_matrix.lake_tables import DeltaTables
from tests.integration.type_matrix.tables import Files, Tables

pytestmark = pytest.mark.integration

_NAMES = [*FILE_FORMATS, "delta"]
#: CI checks the default options, and one of the changelog formats, which share their conversions.
_EXTENDED = {*VARIANTS, *CHANGELOG_FORMATS} - {"debezium-json"}
_CASES = [
    pytest.param(name, marks=pytest.mark.extended if name in _EXTENDED else []) for name in _NAMES
]


@pytest.fixture
def tables(name: str, tmp_path: Path) -> Tables:
    return DeltaTables(tmp_path) if name == "delta" else Files(FILE_FORMATS[name], tmp_path)


@pytest.mark.extended(except_for=["parquet"])
@pytest.mark.parametrize("name", _CASES)
def test_source_reads_every_type(tables: Tables) -> None:
    report(check_reading(tables, "streaming"))


@pytest.mark.extended(except_for=["parquet"])
@pytest.mark.parametrize("name", _CASES)
def test_sink_writes_every_type(tables: Tables) -> None:
    report(check_writing(tables, "streaming"))


@pytest.mark.extended(except_for=["parquet"])
@pytest.mark.parametrize("name", _CASES)
def test_unsupported_types_are_rejected(tables: Tables) -> None:
    report(check_rejections(tables))


@pytest.mark.extended
@pytest.mark.parametrize("name", [name for name in _NAMES if name not in CHANGELOG_FORMATS])
def test_batch_source_reads_every_type(tables: Tables) -> None:
    report(check_reading(tables, "batch"))


@pytest.mark.extended
@pytest.mark.parametrize("name", _NAMES)
def test_batch_sink_writes_every_type(tables: Tables) -> None:
    report(check_writing(tables, "batch"))


@pytest.mark.extended
@pytest.mark.parametrize("name", _NAMES)
def test_collect_returns_every_type(tables: Tables) -> None:
    report(check_reading(tables, "collect"))


@pytest.mark.extended
@pytest.mark.parametrize("name", ["json", "csv"])
@pytest.mark.parametrize("check", [check_reading, check_writing])
@pytest.mark.parametrize(
    "position",
    [
        pytest.param(p, marks=[] if p == "top" else pytest.mark.extended)
        for p in ("top", "not_null", "array", "row")
    ],
)
def test_vectorized_text_formats_convert_every_type(
    tables: Tables, check: Callable[..., Any], position: str
) -> None:
    report(check(tables, "batch", narrow=position))
