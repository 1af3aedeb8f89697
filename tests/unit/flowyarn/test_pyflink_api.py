"""Every public name of PyFlink's is here with its parameters, or its absence has a reason."""

from __future__ import annotations

import importlib
import inspect
from pathlib import Path
from typing import Any

import pytest
from pyflink_api import read

from flowyarn.errors import ProgramError
from flowyarn.table import DataTypes
from flowyarn.table.expressions import col, lit
from flowyarn.table.sql.nodes import FieldOf

UNITS = ("year", "quarter", "month", "week", "day", "hour", "minute", "second", "milli")

#: What is in PyFlink 1.20 and 2.3; `pyflink_api.py` writes it.
NAMES = read(Path(__file__).with_name("pyflink_api.txt").read_text().splitlines())

#: The beginnings of names that are not here. docs/concepts/differences.md says the same to users.
ABSENT = {
    "pyflink.common.restart_strategy:RestartStrategies.F": "its defaults are for Java's objects",
    "pyflink.common.types:RowKind.to_j_row_kind": "gives a Java object",
    "pyflink.datastream.connectors.cassandra:": "no such connector",
    "pyflink.datastream.connectors.elasticsearch:Elasticsearch6SinkBuilder.get_": "a Java class",
    "pyflink.datastream.connectors.elasticsearch:Elasticsearch7SinkBuilder.get_": "a Java class",
    "pyflink.datastream.connectors.elasticsearch:ElasticsearchSinkBuilderBase.get_": "a Java class",
    "pyflink.datastream.connectors.kinesis:": "no such connector",
    "pyflink.datastream.connectors.pulsar:": "no such connector",
    "pyflink.datastream.connectors.rabbitmq:": "no such connector",
    "pyflink.datastream.data_stream:KeyedStream.broadcast": "like that of DataStream",
    "pyflink.datastream.functions:SinkFunction.__init__": "takes a Java class",
    "pyflink.datastream.functions:SourceFunction.__init__": "takes a Java class",
    "pyflink.datastream.connectors.base:Source.__init__": "takes a Java object",
    "pyflink.datastream.connectors.base:Sink.__init__": "takes a Java object",
    "pyflink.datastream.connectors.file_system:StreamingFileSink.": "as in FileSink",
    "pyflink.datastream.functions:Internal": "how PyFlink's worker calls window functions",
    "pyflink.datastream.functions:JavaFunctionWrapper": "wraps a Java object",
    "pyflink.datastream.output_tag:OutputTag.get_java_output_tag": "gives a Java object",
    "pyflink.datastream.slot_sharing_group:MemorySize.get_java": "gives a Java object",
    "pyflink.datastream.slot_sharing_group:SlotSharingGroup.get_java": "gives a Java object",
    "pyflink.datastream.utils:convert_to_python_obj": "reads what Java pickled",
    "pyflink.datastream.utils:pickled_bytes_to_python_obj": "reads what Java pickled",
    "pyflink.datastream.window:WindowOperationDescriptor": "what PyFlink pickles for its worker",
    "pyflink.datastream.window:M": "type variables",
    "pyflink.datastream.window:long_to_int_with_bit_mixing": "an inside of a serializer",
    "pyflink.datastream.window:mod_inverse": "an inside of a serializer",
    "pyflink.table.catalog:": "catalogs are made in SQL; some of their names are here",
    "pyflink.table.data_view:DataView.clear": "those of list and dict",
    "pyflink.table.data_view:MapView.": "those of dict",
    "pyflink.table.environment_settings:EnvironmentSettings.Builder.with_built_in": "no catalogs",
    "pyflink.table.environment_settings:EnvironmentSettings.get_built_in": "no catalogs",
    "pyflink.table.expression:Expression.": "see test_expressions_have_its_methods",
    "pyflink.table.functions:": "how PyFlink's worker computes aggregates",
    "pyflink.table.module:": "no modules of functions in Java",
    "pyflink.table.serializers:": "how PyFlink's worker reads Arrow",
    "pyflink.table.statement_set:StatementSet.__init__": "takes a Java object",
    "pyflink.table.table:AggregatedTable.__init__": "takes a Java object",
    "pyflink.table.table:FlatAggregateTable": "AggregatedTable",
    "pyflink.table.table:GroupWindowedTable": "WindowedTable",
    "pyflink.table.table:GroupedTable.__init__": "takes a Java object",
    "pyflink.table.table:OverWindowedTable.__init__": "takes a Java object",
    "pyflink.table.table:WindowGroupedTable.__init__": "takes a Java object",
    "pyflink.table.table_environment:TableEnvironment.create_java_": "refused: there is no JVM",
    "pyflink.table.table_environment:TableEnvironment.register_java_function": "no JVM",
    "pyflink.table.table_schema:TableSchema.__init__": "takes a Java object, too",
    "pyflink.table.types:": "see test_data_types_are_there",
    "pyflink.table.udf:Delegat": "how PyFlink's worker calls functions",
    "pyflink.table.udf:FunctionContext.__init__": "how PyFlink's worker makes it",
    "pyflink.table.udf:ImperativeAggregateFunction": "the base of two kinds",
    "pyflink.table.udf:PandasAggregateFunctionWrapper": "how PyFlink's worker calls functions",
    "pyflink.table.udf:UserDefined": "how PyFlink's worker calls functions",
    "pyflink.table.utils:": "an inside of PyFlink",
    "pyflink.table.window:": "steps between Tumble.over(...) and its alias",
    "pyflink.table:GroupWindowedTable": "WindowedTable",
    "pyflink.table:Module": "no modules",
    "pyflink.table:UserDefinedType": "an inside of PyFlink",
}


def find(name: str) -> tuple[Any, Any]:
    """What has the name here, and the module or class that it is in."""
    module, _, path = name.replace("pyflink", "flowyarn", 1).partition(":")
    owner = found = importlib.import_module(module)
    for part in path.split("."):
        owner, found = found, getattr(found, part)
    return found, owner


def difference(function: Any, owner: Any, name: str, wanted: str, module: str) -> str | None:
    """Why calls of PyFlink's function would not fit this one; more parameters are welcome."""
    have = list(inspect.signature(function).parameters.values())
    if inspect.isclass(owner) and have and have[0].name == "self":  # compiled methods have it, too
        have = have[1:]
    # Defaults may name what the module has.
    pyflinks = eval(f"lambda {wanted[1:-1]}: None", vars(importlib.import_module(module)))
    for index, theirs in enumerate(inspect.signature(pyflinks).parameters.values()):
        if theirs.name.startswith(("j_", "jvm")):
            continue
        ours = have[index] if index < len(have) else None
        if ours is None or (ours.name, ours.kind) != (theirs.name, theirs.kind):
            return f"parameter {index} is {ours}"
        if theirs.default is not theirs.empty and ours.default != theirs.default:
            return f"the default of {ours.name} is {ours.default!r}"
    return None


def _is_absent(name: str) -> bool:
    return name.startswith(tuple(ABSENT))


@pytest.mark.parametrize("module", sorted({name.partition(":")[0] for name in NAMES}))
def test_pyflinks_names_are_here(module: str) -> None:
    if not any(name.startswith(f"{module}:") and not _is_absent(name) for name in NAMES):
        return  # none of it is here
    wrong = []
    owner_module = module.replace("pyflink", "flowyarn", 1)
    for name, wanted in NAMES.items():
        if not name.startswith(f"{module}:") or _is_absent(name):
            continue
        try:
            found, owner = find(name)
        except AttributeError:
            wrong.append(f"{name}{wanted} is missing")
            continue
        if wanted and (
            why := difference(found, owner, name.rpartition(".")[2], wanted, owner_module)
        ):
            wrong.append(f"{name}{wanted}: {why}")
    assert wrong == []


@pytest.mark.parametrize("package", ["common", "datastream", "metrics", "table"])
def test_packages_export_them(package: str) -> None:
    exported = importlib.import_module(f"flowyarn.{package}").__all__
    begin = f"pyflink.{package}:"
    assert {
        one.removeprefix(begin) for one in NAMES if one.startswith(begin) and not _is_absent(one)
    } <= set(exported)


def test_expressions_have_its_methods() -> None:
    begin, missing = "pyflink.table.expression:Expression.", []
    for name in [one.removeprefix(begin) for one in NAMES if one.startswith(begin)]:
        if name in ("start", "end", "rowtime", "proctime"):
            value = col("window")
        else:
            value = lit(7) if name.rstrip("s") in UNITS else col("a").sum
        try:
            found = getattr(value, name)
        except ProgramError:
            missing.append(name)
        else:  # a name that is not known is taken for a field of a row
            assert not isinstance(getattr(found, "node", None), FieldOf) or name == "get"
    assert missing == ["flatten"]


def test_data_types_are_there() -> None:
    begin = "pyflink.table.types:DataTypes."
    names = {one.removeprefix(begin) for one in NAMES if one.startswith(begin)}
    assert [one for one in names if not hasattr(DataTypes, one)] == []


def test_what_is_said_to_be_absent_is_pyflinks() -> None:
    assert [one for one in ABSENT if not any(name.startswith(one) for name in NAMES)] == []


def test_an_unknown_name_is_an_attribute_error() -> None:
    for package in ("common", "datastream"):
        module = importlib.import_module(f"flowyarn.{package}")
        with pytest.raises(AttributeError, match="no_such_name"):
            _ = module.no_such_name


@pytest.mark.parametrize(
    "line",
    [
        "from flowyarn.common import JsonRowDeserializationSchema, Types",
        "from flowyarn.common.serialization import JsonRowSerializationSchema, Encoder",
        "from flowyarn.common.serialization import AvroRowSerializationSchema",
        "from flowyarn.common.serialization import CsvRowDeserializationSchema",
        "from flowyarn.datastream.window import TumblingEventTimeWindows, Time",
        "from flowyarn.datastream.functions import MapFunction, ValueStateDescriptor",
        "from flowyarn.datastream.functions import KEY, W, IN, OUT",
        "from flowyarn.datastream.state import ValueStateDescriptor, Types",
        "from flowyarn.datastream.data_stream import DataStream, MapFunction, Row",
        "from flowyarn.datastream.stream_execution_environment import DataStream, Types",
        "from flowyarn.datastream.connectors.file_system import FileSink, Encoder, Duration",
        "from flowyarn.datastream.connectors import FlinkKafkaConsumer, KafkaSource",
    ],
)
def test_names_are_found_where_programs_import_them(line: str) -> None:
    exec(line, {})
    with pytest.raises(ImportError):
        exec(line.partition(" import ")[0] + " import NoSuchName", {})
