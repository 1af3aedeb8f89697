"""Many JSON objects at once as Arrow columns: ten times as fast as one by one.

Arrow's parser is stricter than `JsonRowDeserializationSchema`, which takes "1" for a number and a
number for a text. So whatever it does not like is left to that one: here all is plain, or nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from flowyarn.common.typeinfo import BasicType, BasicTypeInfo, RowTypeInfo

if TYPE_CHECKING:
    import pyarrow as pa

#: Types whose values Arrow either reads as the schema does, or refuses.
_PLAIN: Final = frozenset(
    {BasicType.STRING, BasicType.INT, BasicType.LONG, BasicType.DOUBLE, BasicType.BOOLEAN}
)

#: With fewer messages, Arrow's fixed costs are higher than those of Python's `json`.
MESSAGES_MIN: Final = 50


def is_plain(type_info: RowTypeInfo) -> bool:
    """Whether records of this type can be read here."""
    return all(
        isinstance(field_type, BasicTypeInfo) and field_type._basic_type in _PLAIN
        for field_type in type_info.get_field_types()
    ) and bool(type_info.get_field_names())


def columns_of_json(messages: Sequence[bytes], type_info: RowTypeInfo) -> pa.RecordBatch | None:
    """One row a message, in order; None where a message is not plain, or none at all."""
    import pyarrow as pa
    from pyarrow import json

    from flowyarn.records.arrow import arrow_schema

    if len(messages) < MESSAGES_MIN:
        return None
    text = b"\n".join(messages)
    if not _are_objects(messages, text):
        return None
    if not text.isascii():
        try:
            text.decode()
        except UnicodeDecodeError:
            return None
    schema = arrow_schema(type_info)
    try:
        table = json.read_json(
            pa.BufferReader(text),
            json.ReadOptions(use_threads=False, block_size=len(text) + 1),
            json.ParseOptions(explicit_schema=schema, unexpected_field_behavior="ignore"),
        )
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
        return None
    if table.num_rows != len(messages):
        return None
    columns = table.select(schema.names).combine_chunks().to_batches()
    if len(columns) != 1:
        return None
    return columns[0] if columns[0].schema == schema else columns[0].cast(schema)


def _are_objects(messages: Sequence[bytes], text: bytes) -> bool:
    """Whether each message begins as an object does, and ends so: it has one at least.

    As many rows as messages are one each then. `text` is all of them, a line each.
    """
    if text.count(b"\n") == len(messages) - 1:
        ends_meet = text.count(b"}\n{") == len(messages) - 1
        return ends_meet and text[:1] == b"{" and text[-1:] == b"}"
    return all(message[:1] == b"{" and message[-1:] == b"}" for message in messages)
