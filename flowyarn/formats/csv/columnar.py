"""Vectorized parsing of simple CSV messages into Arrow columns."""

from __future__ import annotations

from codecs import BOM_UTF8
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from flowyarn.common.typeinfo import BasicType, BasicTypeInfo, RowTypeInfo

if TYPE_CHECKING:
    import pyarrow as pa

#: The minimum batch size. Below it, Arrow's fixed overhead makes the row-by-row parser faster.
MESSAGES_MIN: Final = 50

#: Types that Arrow either parses exactly like the row-by-row parser or rejects.
_PLAIN: Final = frozenset({BasicType.STRING, BasicType.INT, BasicType.LONG, BasicType.DOUBLE})


def is_plain(type_info: RowTypeInfo) -> bool:
    """Return whether all fields of the row type support vectorized parsing."""
    return all(
        isinstance(field_type, BasicTypeInfo) and field_type._basic_type in _PLAIN
        for field_type in type_info.get_field_types()
    )


def is_arrow_delimiter(delimiter: str) -> bool:
    """Return whether Arrow's CSV parser supports a character as the field delimiter."""
    return delimiter.isascii() and delimiter not in "\0\r\n"


def columns_of_csv(
    messages: Sequence[bytes], type_info: RowTypeInfo, delimiter: str, quote: str | None
) -> pa.RecordBatch | None:
    """Parse messages into a batch with one row per message, in order.

    Returns None if there are too few messages, or if any is invalid or needs the row-by-row parser.
    """
    import numpy as np
    import pyarrow as pa
    from pyarrow import csv

    from flowyarn.records.arrow import arrow_schema

    if len(messages) < MESSAGES_MIN or not all(messages) or not is_arrow_delimiter(delimiter):
        return None
    text = b"\n".join(messages)
    has_line_breaks = b"\r" in text or text.count(b"\n") != len(messages) - 1
    # Line breaks and quotes need the row-by-row parser. So does `0x`, because Arrow accepts
    # hexadecimal numbers, which that parser rejects.
    if has_line_breaks or (quote and quote.encode() in text) or b"0x" in text or b"0X" in text:
        return None
    if not text.isascii() and BOM_UTF8 in text:
        return None
    schema = arrow_schema(type_info)
    try:
        table = csv.read_csv(
            pa.py_buffer(text),
            csv.ReadOptions(column_names=schema.names, use_threads=False, block_size=len(text) + 1),
            csv.ParseOptions(
                delimiter=delimiter, quote_char=False, escape_char=False, ignore_empty_lines=False
            ),
            csv.ConvertOptions(
                column_types={field.name: field.type for field in schema},
                null_values=[],
                strings_can_be_null=False,
            ),
        )
    except pa.ArrowInvalid:
        return None
    columns = table.combine_chunks().to_batches()
    if table.num_rows != len(messages) or len(columns) != 1:
        return None
    # Arrow accepts more spellings of NaN and infinity than Java does.
    floats = [column for column in columns[0].columns if pa.types.is_floating(column.type)]
    if not all(np.isfinite(column.to_numpy()).all() for column in floats):
        return None
    return columns[0].cast(schema)
