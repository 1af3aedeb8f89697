"""Tests for connector and format plugins, including a plugin that fails to load."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowyarn.errors import ConfigurationError, SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment, connectors
from flowyarn.table.formats import base as formats

#: A plugin with a connector that writes rows to a file and a format that encodes them.
MODULE = """
from flowyarn.common.serialization import SerializationSchema
from flowyarn.io.base import Sink, SinkWriter
from flowyarn.table.formats.base import MessageFormat, message_format, options_of
from flowyarn.table.connectors.base import Connector


class Letters(Connector):
    name = "letters"
    options = ("path", "format")
    required = ("path", "format")

    def format_options(self, table):
        return options_of(table, "format", MessageFormat)

    def write(self, rows, table, name):
        form = table.format_of()
        fields, kind = table.schema.written_fields, rows.get_type()
        schema = message_format(form).create_serializer(form.options, fields, kind, name)
        return rows.sink_to(Letterbox(table.options["path"], schema))


class Letterbox(Sink):
    def __init__(self, path, schema):
        self.path, self.schema = path, schema

    def create_writer(self, context, recovered=()):
        return Writer(self)


class Writer(SinkWriter):
    def __init__(self, sink):
        self.sink = sink

    def write(self, value, context):
        with open(self.sink.path, "ab") as file:
            file.write(self.sink.schema.serialize(value))


class Shouted(MessageFormat):
    options = ("mark",)

    def create_deserializer(self, options, fields):
        raise NotImplementedError

    def create_serializer(self, options, fields, row, subject):
        return Shouting(options.get("mark", "!"))


class Shouting(SerializationSchema):
    def __init__(self, mark):
        self.mark = mark

    def serialize(self, element):
        return (element[0].upper() + self.mark).encode()
"""
ENTRY_POINTS = """
[flowyarn.connectors]
letters = letters_of_others:Letters
broken = letters_of_others:Nothing
[flowyarn.formats]
shouted = letters_of_others:Shouted
"""


@pytest.fixture(autouse=True)
def _installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    info = tmp_path / "letters_of_others-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: letters-of-others\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text(ENTRY_POINTS)
    (tmp_path / "letters_of_others.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    connectors._connector.cache_clear()
    formats._format.cache_clear()


@pytest.fixture
def tables() -> TableEnvironment:
    return TableEnvironment.create(EnvironmentSettings.in_batch_mode())


@pytest.mark.extended
def test_sql_uses_plugin_connector_and_format(tables: TableEnvironment, tmp_path: Path) -> None:
    options = f"'connector'='letters', 'path'='{tmp_path}/out', 'format'='shouted'"
    tables.execute_sql(f"CREATE TABLE box (a STRING) WITH ({options}, 'shouted.mark'='?')")
    tables.execute_sql("INSERT INTO box VALUES ('who'), ('me')").wait()
    assert (tmp_path / "out").read_text() == "WHO?ME?"


def test_unknown_connector_or_format_error_lists_available_names(tables: TableEnvironment) -> None:
    def error(options: str) -> SqlError:
        with pytest.raises(SqlError) as caught:
            tables.execute_sql(f"CREATE TABLE box (a STRING) WITH ('connector'={options})")
        return caught.value

    unknown = error("'cassandra'")
    assert unknown.message.startswith("unknown table connector 'cassandra'")
    assert "kafka, letters, mysql-cdc, old-csv" in str(unknown.detail)
    assert "connectors/custom.md" in str(unknown.hint)
    assert "kafka" in str(error("'kafak'").hint)
    assert "pip install ./plugins/flowyarn-clickhouse" in str(error("'clickhouse'").hint)
    assert "pip install ./plugins/flowyarn-mongodb" in str(error("'mongodb'").hint)
    other = error("'letters', 'path'='x', 'format'='parquet'")
    assert "raw, shouted" in str(other.detail) and "orc" not in str(other.detail)


def test_error_for_a_plugin_that_fails_to_load_includes_its_package_name(
    tables: TableEnvironment,
) -> None:
    with pytest.raises(
        ConfigurationError, match="letters-of-others provides the plugin 'broken'"
    ) as caught:
        tables.execute_sql("CREATE TABLE box (a STRING) WITH ('connector'='broken')")
    assert "letters_of_others:Nothing" in str(caught.value.detail)
    assert caught.value.hint == "reinstall or upgrade letters-of-others"
