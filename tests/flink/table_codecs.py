"""The formats of flowyarn's `kafka` table connector, without a job or a broker."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any
from unittest import mock

from kafka_messages import run_of

from flowyarn.common.types import Row, RowKind
from flowyarn.connectors.kafka.records import Decoder
from flowyarn.connectors.kafka.sink import KafkaSinkBuilder
from flowyarn.connectors.kafka.source import KafkaSourceBuilder
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.formats.csv.columnar import MESSAGES_MIN
from flowyarn.records.data_types import DataTypes
from flowyarn.table import EnvironmentSettings, TableEnvironment, connectors
from flowyarn.table.formats.base import message_format, row_type
from flowyarn.table.plan.relations import Calc, Relation, TableScan
from flowyarn.table.plan.settings import Settings
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.session.sink_planning import Insertion, written
from flowyarn.table.table_descriptor import FormatDescriptor


def _table(format_name: str, columns: str, options: Mapping[str, str]) -> Relation:
    """Return the plan that reads a Kafka table."""
    all_options = {
        "connector": "kafka",
        "topic": "t",
        "properties.bootstrap.servers": "127.0.0.1:1",
        "properties.group.id": "g",
        "format": format_name,
        **{f"{format_name}.{key}": value.replace("'", "''") for key, value in options.items()},
    }
    pairs = ", ".join(f"'{key}' = '{value}'" for key, value in all_options.items())
    session = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    session.execute_sql(f"CREATE TABLE t ({columns}) WITH ({pairs})")
    return session.from_path("t")._relation


def _split(relation: Relation) -> tuple[TableScan, list[Calculation]]:
    """Return the scan of a plan, and the projections that follow it."""
    steps: list[Calculation] = []
    while isinstance(relation, Calc):
        steps.insert(0, Calculation(None, tuple(value for _, value in relation.columns)))
        relation = relation.input
    assert isinstance(relation, TableScan)
    return relation, steps


def _conversion(relation: Relation, **options: Any) -> Calculation:
    return Calculation(None, tuple(relation.references()), **options)


@contextmanager
def _arguments(builder: type, method: str) -> Iterator[list[Any]]:
    """Collect the arguments that are passed to a builder method."""
    arguments: list[Any] = []
    original = getattr(builder, method)

    def record(self: Any, argument: Any) -> Any:
        arguments.append(argument)
        return original(self, argument)

    with mock.patch.object(builder, method, record):
        yield arguments


class TableDecoder:
    """The deserializer of a Kafka table, followed by the conversions of a table scan.

    Attributes:
        row_type: The type of the decoded rows.
    """

    def __init__(
        self, format_name: str, columns: str, options: Mapping[str, str], metadata: Sequence[str]
    ) -> None:
        for index, key in enumerate(metadata):
            types = message_format(FormatDescriptor.for_format(format_name).build()).metadata_types
            if key not in types:
                raise SqlError(f"unknown metadata key {key!r}")
            columns += f", metadata_{index} {types[key]} METADATA FROM 'value.{key}' VIRTUAL"
        relation = _table(format_name, columns, options)
        scan, steps = _split(relation)
        with _arguments(KafkaSourceBuilder, "set_deserializer") as schemas:
            env = StreamExecutionEnvironment.get_execution_environment()
            connectors.read(env, scan.table, "t", None)
        self._decoder = Decoder(schemas[0], prefers_columns=True)
        self._steps = [_conversion(scan, conforms=True), *steps]
        self.row_type = DataTypes.ROW(list(relation.fields))

    def changes(self, messages: Sequence[bytes | None]) -> list[tuple[str, Any]]:
        """Decode messages as one batch of rows."""
        decoded, _ = self._decoder.rows([run_of(messages)])
        return self._converted(decoded.batch.rows())

    def columnar_changes(self, messages: Sequence[bytes | None]) -> list[tuple[str, Any]] | None:
        """Decode messages as one columnar batch. Return None if the format declines."""
        # The CSV format declines small batches.
        decoded = self._decoder.columns([run_of(messages)] * (MESSAGES_MIN // len(messages) + 1))
        if decoded is None:
            return None
        return self._converted(decoded.batch.rows()[: decoded.records_before(len(messages))])

    def _converted(self, rows: Sequence[Any]) -> list[tuple[str, Any]]:
        kinds = [row.get_row_kind() if isinstance(row, Row) else RowKind.INSERT for row in rows]
        for step in self._steps:
            rows = step.project(rows)
        return [(kind.short_string, row) for kind, row in zip(kinds, rows, strict=True)]


class TableEncoder:
    """The conversions of an INSERT, followed by the serializer of a Kafka table.

    Attributes:
        row_type: The type of the rows to encode.
    """

    def __init__(self, format_name: str, columns: str, options: Mapping[str, str]) -> None:
        scan, _ = _split(_table(format_name, columns, options))
        rows = written(Settings(), Insertion(scan, scan.table, "t")).rows
        type_info = row_type(rows.fields)
        self._steps = [*_split(rows)[1], _conversion(rows, rows=type_info)]
        with _arguments(KafkaSinkBuilder, "set_record_serializer") as schemas:
            env = StreamExecutionEnvironment.get_execution_environment()
            connectors.write(env.from_collection([], type_info), scan.table, "t")
        self._schema = schemas[0]
        self._schema.open()
        self.row_type = DataTypes.ROW(list(scan.fields))

    def messages(self, changes: Sequence[tuple[str, Any]]) -> list[bytes | None]:
        """Encode pairs of a row kind and the internal values of a row as one batch."""
        rows: Sequence[Any] = [values for _, values in changes]
        for step in self._steps:
            rows = step.project(rows)
        kinds = {kind.short_string: kind for kind in RowKind}
        for row, (kind, _) in zip(rows, changes, strict=True):
            row.set_row_kind(kinds[kind])
        return list(self._schema.messages(rows, None)[0].values)
