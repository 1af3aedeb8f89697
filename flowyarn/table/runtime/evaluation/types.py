"""What values of SQL's types are in records: their type information, and their Arrow types."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from flowyarn.common.typeinfo import LocalTimeTypeInfo, TypeInformation, Types
from flowyarn.records.data_types import DataType, RowField, RowType

if TYPE_CHECKING:
    import pyarrow as pa

_LocalTime = LocalTimeTypeInfo.TimeType
_LOCAL: Final = {
    "TIME": LocalTimeTypeInfo(_LocalTime.LOCAL_TIME),
    "TIMESTAMP": LocalTimeTypeInfo(_LocalTime.LOCAL_DATE_TIME),
}


def type_info(data_type: DataType) -> TypeInformation:
    """The type information of a column inside of a query.

    A TIMESTAMP_LTZ is a time in UTC there: it becomes an `Instant` only where records leave.
    """
    if data_type.name == "TIMESTAMP_LTZ":
        return Types.SQL_TIMESTAMP()
    if data_type.name == "ARRAY":
        return Types.LIST(type_info(data_type.parameters[0]))
    if data_type.name == "MAP":
        return Types.MAP(*map(type_info, data_type.parameters))
    if data_type.name == "MULTISET":
        return Types.MAP(type_info(data_type.parameters[0]), Types.INT())
    if isinstance(data_type, RowType):
        return Types.ROW_NAMED(data_type.names, list(map(type_info, data_type.field_types())))
    if data_type.name == "NULL":
        return Types.PICKLED_BYTE_ARRAY()
    return data_type.to_type_info()


def record_type(types: Iterable[DataType]) -> TypeInformation:
    """The type information of a query's records: tuples."""
    return Types.TUPLE([type_info(data_type) for data_type in types])


def arrow_type(data_type: DataType) -> pa.DataType:
    """The Arrow type of a column inside of a query."""
    from flowyarn.records import arrow

    return arrow.arrow_type(type_info(data_type))


def row_type(fields: Iterable[RowField], local_times: bool = False) -> TypeInformation:
    """The type information of Rows that leave a query.

    Args:
        fields: their names and types.
        local_times: times are printed as Flink's SQL prints them.
    """
    given = list(fields)
    types = [one.data_type.to_type_info() for one in given]
    if local_times:
        pairs = zip(given, types, strict=True)
        types = [_LOCAL.get(one.data_type.name, data_type) for one, data_type in pairs]
    return Types.ROW_NAMED([one.name for one in given], types)
