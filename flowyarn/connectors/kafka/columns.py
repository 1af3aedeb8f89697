"""Columnar deserialization of the keys or values of messages, which may have any number of rows."""

from __future__ import annotations

from itertools import compress, repeat
from operator import is_not
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from flowyarn.connectors.kafka.fetched import has_none
from flowyarn.records.arrow import MESSAGE_INDEX, ROW_KIND, arrow_schema

if TYPE_CHECKING:
    import numpy.typing as npt
    import pyarrow as pa

    from flowyarn.common.serialization import DeserializationSchema


class Columns(NamedTuple):
    """The rows in the keys or values of messages.

    Attributes:
        fields: One column per field of the schema's type.
        kinds: The value of each row's `RowKind`, or None if all rows are inserts.
        sources: The index of each row's message, or None if each message has exactly one row.
    """

    fields: pa.RecordBatch
    kinds: npt.NDArray[np.int8] | None
    sources: npt.NDArray[Any] | None


def not_null(data: list[Any]) -> npt.NDArray[np.bool_]:
    """Return whether each key or value is not None."""
    return np.frombuffer(bytes(map(is_not, data, repeat(None))), np.bool_)


def read_columns(schema: DeserializationSchema, data: list[Any]) -> Columns | None:
    """Deserialize keys or values, of which None has no rows. Return None if the schema declines."""
    present = None
    if has_none(data):
        is_present = not_null(data)
        data, present = list(compress(data, is_present.tobytes())), np.flatnonzero(is_present)
    fields = schema.deserialize_columns(data) if data else None
    if fields is None:
        return None
    # A field of the type may have the name of an optional column.
    width = len(arrow_schema(schema.get_produced_type()))
    optional = {
        fields.field(index).name: fields.column(index).to_numpy()
        for index in range(width, fields.num_columns)
    }
    if optional:
        fields = fields.select(range(width))
    sources = optional.get(MESSAGE_INDEX.name)
    if present is not None:
        sources = present if sources is None else present[sources]
    return Columns(fields, optional.get(ROW_KIND.name), sources)
