from __future__ import annotations

import importlib.util

import pytest

from flowyarn.system.error_text import program_traceback


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("from flowyarn.datastream.connectors.pulsar import PulsarSource", "connector for Pulsar"),
        ("from flowyarn.datastream.connectors.cassandra import CassandraSink", "for Cassandra yet"),
        ("import flowyarn.datastream.connectors.kinesis", "no connector for Kinesis"),
        ("from flowyarn.datastream.connectors import MongoSource", "package flowyarn-mongodb"),
        (
            "from flowyarn.datastream.connectors import FileSink, RMQSource",
            "connector for RabbitMQ",
        ),
        ("import flowyarn.table.serializers", "table.serializers is not available"),
    ],
)
def test_import_of_unsupported_pyflink_module_is_explained(line: str, message: str) -> None:
    with pytest.raises(ModuleNotFoundError, match=message) as raised:
        exec(compile(line, "job.py", "exec"), {})
    lines = program_traceback(raised.value).splitlines()
    assert [line for line in lines if "File" in line][-1] == '  File "job.py", line 1, in <module>'


@pytest.mark.parametrize(
    ("module", "name", "advice"),
    [
        ("datastream.window", "mod_inverse", "use Python's pow"),
        ("datastream.data_stream", "_get_one_input_stream_operator", "call map"),
        ("table", "col", "from table.expressions"),
        ("table.catalog", "CatalogPartitionSpec", "SQL statements"),
        ("table.descriptors", "Elasticsearch", "'connector' = 'elasticsearch-7'"),
        ("table.descriptors", "Kafka", "'connector' = 'kafka'"),
        ("table.descriptors", "FileSystem", "'connector' = 'filesystem'"),
        ("table.descriptors", "Csv", "'format' = 'csv'"),
        ("table.descriptors", "OldCsv", "'connector' = 'old-csv'"),
        ("table.descriptors", "Json", "'format' = 'json'"),
        ("table.descriptors", "ConnectorDescriptor", "CREATE TABLE"),
        ("table.descriptors", "CustomConnectorDescriptor", "CREATE TABLE"),
        ("table.descriptors", "FormatDescriptor", "CREATE TABLE"),
        ("table.descriptors", "CustomFormatDescriptor", "CREATE TABLE"),
        ("table.descriptors", "ConnectTableDescriptor", "CREATE TABLE"),
        ("table.types", "MapType", "with DataTypes"),
        ("table.types", "_to_java_data_type", "the DataType directly"),
        ("table.types", "no_such", "cannot import name"),
    ],
)
def test_import_of_missing_name_suggests_alternative(module: str, name: str, advice: str) -> None:
    with pytest.raises(ImportError, match=advice):
        exec(f"from flowyarn.{module} import {name}", {})


def test_importing_a_name_unknown_to_pyflink_raises_the_standard_import_error() -> None:
    with pytest.raises(ModuleNotFoundError, match="No module named 'flowyarn.no_such'"):
        importlib.import_module("flowyarn.no_such")
    with pytest.raises(ImportError, match="cannot import name 'no_such'"):
        exec("from flowyarn.datastream.connectors import no_such", {})
    assert importlib.util.find_spec("no_such_package") is None


def test_failed_pyflink_import_shows_migration_hint() -> None:
    with pytest.raises(ModuleNotFoundError) as raised:
        importlib.import_module("pyflink.datastream")
    hint = "\nHint: `flow run` runs the program unchanged; to run it with `python`, import"
    assert f"No module named 'pyflink'{hint}" in program_traceback(raised.value)
