"""Tests that the type matrix is complete, and that it detects planted bugs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.connectors.hive.storage import CLASSES
from flowyarn.errors import SqlError
from flowyarn.formats.column_files import ColumnFileWriterFactory
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.table.formats import text
from tests.integration.type_matrix.checks import check_reading, check_writing, write_with_flowyarn
from tests.integration.type_matrix.columns import (
    SCALARS,
    Column,
    all_columns,
    parts_of,
)
from tests.integration.type_matrix.formats import FILE_FORMATS, MESSAGE_FORMATS, REGISTRY_FORMATS
from tests.integration.type_matrix.hive_tables import HIVE_FORMATS
from tests.integration.type_matrix.tables import Files

pytestmark = pytest.mark.integration

#: The methods of `DataTypes` that return no type, or another name for a type.
_ALIASES = {"FIELD", "LIST_VIEW", "MAP_VIEW", "STRING", "BYTES", "TIMESTAMP_WITH_LOCAL_TIME_ZONE"}
_INTERVAL_UNITS = {"YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND"}


def test_matrix_has_every_type() -> None:
    columns = all_columns(lambda *_: True)
    names = {part.name for column in columns for part in parts_of(column.type)}
    methods = {name for name in vars(DataTypes) if name.isupper()} - _ALIASES - _INTERVAL_UNITS
    assert names == methods - {"INTERVAL"} | {"INTERVAL_YEAR_MONTH", "INTERVAL_DAY_TIME"}
    assert {DataTypes.STRING(), DataTypes.BYTES()} <= SCALARS.keys()


def _registered_formats(options: str) -> set[str]:
    """Return the formats that a connector lists when it rejects `protobuf`.

    Protobuf exists only in the DataStream API, and therefore has no mapping of SQL types.
    """
    t_env = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    with pytest.raises(SqlError, match="does not support format 'protobuf'") as error:
        t_env.execute_sql(f"CREATE TABLE t (a INT) WITH ({options}, 'format' = 'protobuf')")
    return set(str(error.value.detail).removeprefix("supported formats: ").split(", "))


def test_matrix_has_every_format() -> None:
    files = _registered_formats("'connector' = 'filesystem', 'path' = 'unused'")
    assert files == {form.options["format"] for form in FILE_FORMATS.values()}
    messages = _registered_formats("'connector' = 'socket', 'hostname' = 'unused', 'port' = '1'")
    assert messages == {*MESSAGE_FORMATS, *REGISTRY_FORMATS}
    assert CLASSES.keys() == HIVE_FORMATS.keys()


def _failed_columns(failures: list[str]) -> set[str]:
    return {failure.partition(":")[0] for failure in failures}


class _RoundTrip(Files):
    """Tables that flowyarn itself fills, as in the tests that the matrix replaces."""

    def write(self, place: str, columns: Sequence[Column]) -> None:
        write_with_flowyarn(self, place, columns, "streaming")


@pytest.mark.extended
def test_matrix_detects_nested_decimals_that_are_stored_as_strings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Version 0.1.0 had this bug."""
    initialize = ColumnFileWriterFactory.__init__

    def planted(self: ColumnFileWriterFactory, row_type: Any) -> None:
        initialize(self, row_type)
        for index, field in enumerate(self.schema):
            if pa.types.is_list(field.type) and pa.types.is_decimal(field.type.value_type):
                self.schema = self.schema.set(index, field.with_type(pa.list_(pa.string())))

    monkeypatch.setattr(ColumnFileWriterFactory, "__init__", planted)
    orc = FILE_FORMATS["orc"]
    assert not check_reading(_RoundTrip(orc, tmp_path), "streaming"), "a round trip hides the bug"
    assert _failed_columns(check_writing(Files(orc, tmp_path), "streaming")) == {
        column.name
        for column in orc.columns()
        if column.scalar.name == "DECIMAL" and column.position in ("array", "not_null_array")
    }


@pytest.mark.extended
def test_matrix_detects_wrong_values_of_the_right_type(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The planted bug swaps the byte order of a DOUBLE in both the reader and the writer."""
    struct_format = text._struct_format
    monkeypatch.setattr(
        text, "_struct_format", lambda *args: {">d": "<d"}.get(code := struct_format(*args), code)
    )
    raw = FILE_FORMATS["raw"]
    assert not check_reading(_RoundTrip(raw, tmp_path), "streaming"), "a round trip hides the bug"
    for check in (check_reading, check_writing):
        failures = check(Files(raw, tmp_path), "streaming")
        assert _failed_columns(failures) == {"double_in_top", "double_in_not_null"}
