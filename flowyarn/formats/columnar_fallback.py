"""Completion of a columnar batch with the messages that a fast decoder declined.

A fast decoder declines a message if it might not read it as `deserialize` does. Only these
messages take the row path. See `DeserializationSchema.deserialize_columns` for the batch layout.
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row, RowKind
from flowyarn.records.arrow import MESSAGE_INDEX, ROW_KIND, arrow_schema, changelog_from_rows
from flowyarn.records.batch import RecordBatch


def with_declined_messages(
    schema: DeserializationSchema,
    messages: Sequence[bytes],
    columns: pa.RecordBatch,
    declined: Sequence[int],
) -> pa.RecordBatch | None:
    """Return the result of `deserialize_columns` for all messages.

    Args:
        schema: The schema whose `deserialize` reads the declined messages.
        columns: The records of the accepted messages in order, with the Arrow schema of the
            produced type. `$kind` and `$message` may follow. `$message` has indexes into
            `messages`, and is required unless each accepted message has exactly one row.
        declined: The ascending indexes of the other messages.

    Returns:
        The merged batch, or None if a declined message is invalid or columns cannot hold its value.
    """
    if not len(declined):
        return columns
    type_info = schema.get_produced_type()
    rows: list[Any] = []
    row_indexes: list[int] = []
    try:
        for index in declined:
            result = schema.deserialize(messages[index])
            if result is not None:
                message_rows = result if schema.returns_lists else [result]
                rows += message_rows
                row_indexes += [index] * len(message_rows)
        changes = changelog_from_rows(rows, type_info)
    except Exception:  # the caller repeats the row path, and reports the message's position
        return None

    if _has_zoned_time(rows):
        return None
    field_count = changes.num_columns - 1
    if not field_count:
        return None  # a batch without columns loses its length
    kinds, indexes = _trailing_columns(columns, field_count)
    if indexes is None:
        indexes = np.delete(np.arange(len(messages), dtype=np.int32), declined)
    all_indexes = np.concatenate([indexes, np.array(row_indexes, np.int32)])
    order = all_indexes.argsort(kind="stable")
    merged = columns.select(range(field_count))
    if kinds is not None or changes.column(field_count).to_numpy().any():
        if kinds is None:
            kinds = pa.array(np.full(len(columns), RowKind.INSERT.value, np.int8))
        merged = merged.append_column(ROW_KIND, kinds)
    if rows:
        pairs = zip(merged.columns, changes.columns, strict=False)
        try:
            arrays = [pa.concat_arrays(pair) for pair in pairs]
        except pa.ArrowInvalid:  # the offsets of a column exceed 32 bits
            return None
        merged = pa.RecordBatch.from_arrays(arrays, schema=merged.schema).take(order)
    all_indexes = all_indexes[order]
    if np.array_equal(all_indexes, np.arange(len(messages))):
        return merged
    return merged.append_column(MESSAGE_INDEX, pa.array(all_indexes))


def batch_of(columns: pa.RecordBatch, type_info: TypeInformation) -> RecordBatch | None:
    """Return the records in a result of `deserialize_columns`, or None if it has no rows."""
    if not len(columns):
        return None
    field_count = len(arrow_schema(type_info))
    kinds, _ = _trailing_columns(columns, field_count)
    if kinds is None:
        return RecordBatch.from_columns(columns.select(range(field_count)), type_info)
    return RecordBatch.from_changelog(columns.select(range(field_count + 1)), type_info)


def _has_zoned_time(value: Any) -> bool:
    """Return whether a value is or contains a time with a UTC offset, which Arrow would drop."""
    if isinstance(value, dict):
        return _has_zoned_time([*value, *value.values()])
    if isinstance(value, list | Row):
        return any(map(_has_zoned_time, value))
    return isinstance(value, datetime.time) and value.tzinfo is not None


def _trailing_columns(columns: pa.RecordBatch, field_count: int) -> tuple[pa.Array | None, Any]:
    """Return `$kind`, and `$message` as a NumPy array. An absent column is None."""
    names = columns.schema.names[field_count:]  # a field may have one of these names too
    trailing = dict(zip(names, columns.columns[field_count:], strict=True))
    indexes = trailing.get(MESSAGE_INDEX.name)
    return trailing.get(ROW_KIND.name), None if indexes is None else indexes.to_numpy()
