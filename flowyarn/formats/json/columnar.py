"""Vectorized parsing of JSON objects into Arrow columns, ten times as fast as row by row.

Arrow's parser is stricter than `JsonRowDeserializationSchema`, which accepts "1" as a number and a
number as a string. If Arrow rejects any message, the whole batch falls back to that schema.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from flowyarn.common.typeinfo import BasicType, BasicTypeInfo, RowTypeInfo

if TYPE_CHECKING:
    import pyarrow as pa

#: Types whose values Arrow either parses exactly as the deserialization schema does, or rejects.
_PLAIN: Final = frozenset(
    {BasicType.STRING, BasicType.INT, BasicType.LONG, BasicType.DOUBLE, BasicType.BOOLEAN}
)

#: The minimum batch size. Below it, Arrow's fixed overhead makes Python's `json` faster.
MESSAGES_MIN: Final = 50

#: Input that Arrow accepts but the schema does not: unquoted NaN and infinity. Each pattern follows
#: its first byte, which is much faster to search for.
_CONSTANTS: Final = (
    (b"N", re.compile(rb"NaN\s*[,}\]]")),
    (b"I", re.compile(rb"Inf(?:inity)?\s*[,}\]]")),
)


def is_plain(type_info: RowTypeInfo) -> bool:
    """Return whether vectorized parsing supports this row type."""
    return all(
        isinstance(field_type, BasicTypeInfo) and field_type._basic_type in _PLAIN
        for field_type in type_info.get_field_types()
    ) and bool(type_info.get_field_names())


def columns_of_json(messages: Sequence[bytes], type_info: RowTypeInfo) -> pa.RecordBatch | None:
    """Parse the messages into a batch with one row per message, in order.

    Returns:
        The batch, or `None` if there are too few messages or any of them needs the row-by-row
        parser.
    """
    import pyarrow as pa
    from pyarrow import json

    from flowyarn.records.arrow import arrow_schema

    if len(messages) < MESSAGES_MIN:
        return None
    text = b"\n".join(messages)
    if not _are_objects(messages, text):
        return None
    if any(first in text and pattern.search(text) for first, pattern in _CONSTANTS):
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
        if b"\\" in text:
            table.validate(full=True)  # an escaped lone surrogate can result in invalid UTF-8
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
        return None
    if table.num_rows != len(messages):
        return None
    columns = table.select(schema.names).combine_chunks().to_batches()
    if len(columns) != 1:
        return None
    return columns[0] if columns[0].schema == schema else columns[0].cast(schema)


def _are_objects(messages: Sequence[bytes], text: bytes) -> bool:
    """Return whether every message starts with `{` and ends with `}`.

    Such a message contains at least one object. If the row count equals the message count, each
    message therefore contains exactly one object. `text` is the messages joined by newlines.
    """
    if text.count(b"\n") == len(messages) - 1:
        ends_meet = text.count(b"}\n{") == len(messages) - 1
        return ends_meet and text[:1] == b"{" and text[-1:] == b"}"
    return all(message[:1] == b"{" and message[-1:] == b"}" for message in messages)
