"""Streams as tables, and the rows of tables as streams."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types
from flowyarn.common.types import Row
from flowyarn.datastream import DataStream
from flowyarn.errors import ProgramError, SqlError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.binder.builder import project
from flowyarn.table.binder.expression_binder import adapted
from flowyarn.table.binder.tables import with_schema
from flowyarn.table.changelog_mode import ChangelogMode
from flowyarn.table.functions.type_inference import data_type_of
from flowyarn.table.plan.ordering import ChangelogNormalize
from flowyarn.table.plan.relations import ROWTIME, Relation, StreamScan
from flowyarn.table.plan.traits import holds_for
from flowyarn.table.schema import Schema
from flowyarn.table.session.session import TableSession
from flowyarn.table.session.sink_planning import Written, found_by, sink_rows
from flowyarn.table.session.stream_fields import TIMESTAMP, stream_columns
from flowyarn.table.sql.nodes import Call, Column, Name, Watermark
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.string_expressions import as_expressions
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.translation import Translation

# ------------------------------------------------------------------------------ streams as tables


def relation_of(
    session: TableSession, stream: DataStream, fields_or_schema: Sequence[Any]
) -> Relation:
    """A stream's records as rows; see `StreamTableEnvironment.from_data_stream`."""
    if len(fields_or_schema) == 1 and isinstance(fields_or_schema[0], Schema):
        return relation_with_schema(session, stream, fields_or_schema[0], are_changes=False)
    rows = _as_rows(stream)
    fields = _fields_of(rows)
    given = as_expressions(fields_or_schema)
    if not given:
        return StreamScan(rows, fields)
    is_composite = isinstance(stream.get_type(), RowTypeInfo | TupleTypeInfo)
    columns = stream_columns(fields, given, is_composite=is_composite)
    watermark = None
    for column in columns:
        if column.expression == Name((TIMESTAMP,)):
            watermark = Watermark(column.name, Call("SOURCE_WATERMARK"))
            fields = (*fields, RowField(TIMESTAMP, DataTypes.TIMESTAMP(3)))
    scan = StreamScan(rows, fields, with_timestamp=watermark is not None)
    return with_schema(scan, columns, watermark, session.catalogs, SqlText(""))


def relation_with_schema(
    session: TableSession,
    stream: DataStream,
    schema: Schema,
    *,
    are_changes: bool,
    latest_of: Sequence[str] = (),
) -> Relation:
    """A stream's rows with the columns of a schema.

    Args:
        session: has the functions that computed columns call.
        stream: the rows.
        schema: the columns.
        are_changes: rows say what they do to the table.
        latest_of: the key, if a row replaces the one before without telling it.
    """
    rows = _as_rows(stream)
    fields = _fields_of(rows)
    declared = {field.name: field.data_type for field in schema.physical_fields}
    unknown = declared.keys() - {field.name for field in fields}
    # The names are unknown but their number fits, so fields are matched by position.
    if unknown and len(declared) == len(fields):
        pairs = zip(declared, fields, strict=True)
        fields = tuple([RowField(name, field.data_type) for name, field in pairs])
    elif unknown:
        missing = next(name for name in declared if name in unknown)
        raise ProgramError(
            f"the stream has no field {missing!r}",
            hint=f"it has {', '.join([field.name for field in fields])}",
        )
    columns = schema.columns
    if not schema.physical_fields:  # a schema without physical columns gets those of the stream
        columns = (*[Column(field.name, field.data_type) for field in fields], *columns)
    needs_time = any(column.metadata for column in schema.columns)
    columns = tuple(
        [
            Column(column.name, expression=Name((TIMESTAMP,))) if column.metadata else column
            for column in columns
        ]
    )
    time = (RowField(TIMESTAMP, DataTypes.TIMESTAMP_LTZ(3)),) if needs_time else ()
    scan = StreamScan(rows, (*fields, *time), are_changes, needs_time)
    references = zip(scan.names, scan.references(), strict=True)
    relation = project(
        scan,
        [
            (name, adapted(reference, declared.get(name, reference.data_type)))
            for name, reference in references
        ],
    )
    if latest_of:
        relation = ChangelogNormalize(
            relation, tuple([relation.names.index(name) for name in latest_of])
        )
    return with_schema(relation, columns, schema.watermark, session.catalogs, SqlText(""))


def _as_rows(stream: DataStream) -> DataStream:
    type_info = stream.get_type()
    if isinstance(type_info, RowTypeInfo):
        return stream
    if isinstance(type_info, TupleTypeInfo):
        return mapped(stream, unnamed_row, Types.ROW(type_info.get_field_types()))
    return mapped(stream, Row, Types.ROW([type_info]))


def _fields_of(rows: DataStream) -> tuple[RowField, ...]:
    type_info = rows.get_type()
    assert isinstance(type_info, RowTypeInfo)
    pairs = zip(type_info.get_field_names(), type_info.get_field_types(), strict=True)
    return tuple([RowField(name, data_type_of(field_type)) for name, field_type in pairs])


# ------------------------------------------------------------------------------ tables as streams


def changes_of(
    session: TableSession, relation: Relation, schema: Schema | None, mode: ChangelogMode
) -> DataStream:
    """A query's changes; see `StreamTableEnvironment.to_changelog_stream`."""
    if schema is not None and schema.columns:
        relation = _without_timestamp(
            sink_rows(relation, TableDescriptor("stream", schema), "stream"), schema
        )
    changes = Written(relation)
    if not mode.before and relation.is_updating:
        changes = found_by(session.config.settings, relation, _key_of(relation, schema))
    return session.translation().rows(
        changes.rows, changes.needs, local_times=True, keys=changes.keys
    )


def _without_timestamp(relation: Relation, schema: Schema) -> Relation:
    """Rows without the metadata `rowtime`: it is the records' timestamp, and no field of theirs."""
    metadata = {
        one.name: one.metadata or one.name for one in schema.columns if one.metadata is not None
    }
    for index, name in enumerate(relation.names):
        if name in metadata and (
            metadata[name] != "rowtime" or relation.times.get(index) != ROWTIME
        ):
            raise SqlError(
                f"the column {name!r} cannot be metadata of a stream",
                detail="a record has its timestamp, the metadata 'rowtime': the query's event time",
                hint=f'Schema.new_builder().column("{name}", ...) makes it a field',
            )
    fields = zip(relation.names, relation.references(), strict=True)
    return project(relation, [(name, field) for name, field in fields if name not in metadata])


def _key_of(relation: Relation, schema: Schema | None) -> Sequence[int]:
    """The columns by which updates replace rows: as a schema says, or as the query has them."""
    if schema is not None and schema.primary_key:
        return list(map(relation.names.index, schema.primary_key))
    own = [key for key in relation.traits.keys if holds_for(relation.traits.order, key)]
    if not own:
        raise SqlError(
            "updates without the rows that they replace need a primary key",
            hint='Schema.new_builder().primary_key("id").build(), or ChangelogMode.all()',
        )
    return sorted(min(own, key=lambda key: len(key)))


def unnamed_row(row: Iterable[Any]) -> Row:
    """A row's values, for the names that are declared next."""
    return Row(*row)


def named_row(names: Sequence[str], row: Iterable[Any]) -> Row:
    """A row's values under other names, for rows within records: those get no declared names."""
    return Row(**dict(zip(names, row, strict=True)))


def mapped(
    stream: DataStream, function: Callable[[Any], Any], output_type: TypeInformation
) -> DataStream:
    """Other records for those of a stream, in their order."""
    return Translation.in_place(stream, lambda way: way.map(function, output_type=output_type))
