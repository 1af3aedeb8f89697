"""Vectorized encoding of Arrow columns as JSON, with the same bytes as `JsonEncoding`."""

from __future__ import annotations

from json.encoder import encode_basestring
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.common.typeinfo import (
    RowTypeInfo,
    TimestampTypeInfo,
    TypeInformation,
    Types,
    element_type,
    is_decimal,
)
from flowyarn.formats.csv.writer import (
    concat,
    format_timestamps,
    jackson_decimals,
    java_floats,
    utf8_of,
)
from flowyarn.formats.json.encoder import JsonEncoding, jackson_bytes
from flowyarn.records.arrow import arrow_type, column_decoder

#: Matches the strings that need escapes other than those for quotes and backslashes.
_RARE_STRING: Final = r"[\x00-\x1f\x{10000}-\x{10ffff}]"
_UNQUOTED: Final = (Types.BOOLEAN(), Types.BYTE(), Types.SHORT(), Types.INT(), Types.LONG())


def encode_column(values: pa.Array, type_info: TypeInformation, encoding: JsonEncoding) -> pa.Array:
    """Return the JSON text of each value, and NULL for NULL."""
    if values.null_count == len(values):
        return pa.nulls(len(values), pa.string())
    if isinstance(type_info, RowTypeInfo) and pa.types.is_struct(values.type):
        names = type_info.get_field_names()
        if 0 < len({*names}) == len(names):
            return _objects(values, type_info, encoding)
    element = element_type(type_info)
    if element is not None and pa.types.is_list(values.type):
        texts = encode_column(values.flatten(), element, encoding).fill_null("null")
        ends = pc.cumulative_sum(values.value_lengths().fill_null(0))
        offsets = pa.concat_arrays([pa.array([0], pa.int32()), ends])
        lists = pa.ListArray.from_arrays(offsets, texts, mask=values.is_null())
        return concat("[", pc.binary_join(lists, ","), "]")
    if values.type != arrow_type(type_info):
        return _by_value(values, type_info, encoding)
    if type_info in _UNQUOTED:
        return values.cast(pa.string())
    if type_info == Types.SQL_DATE():
        return concat('"', values.cast(pa.string()), '"')
    if is_decimal(type_info):
        return jackson_decimals(values.cast(pa.string()), encoding.plain_decimals)
    if isinstance(type_info, TimestampTypeInfo) and encoding.separator:
        return concat('"', format_timestamps(values, type_info, encoding.separator), '"')
    rare = None
    if type_info == Types.STRING():
        texts, data = values, utf8_of(values)[1]
        codes = np.frombuffer(data, np.uint8)
        if data and (codes.min() < 0x20 or codes.max() >= 0xF0):
            rare = pc.match_substring_regex(values, _RARE_STRING)
        for character in '\\"':
            if character.encode() in data:
                texts = pc.replace_substring(texts, character, f"\\{character}")
        texts = concat('"', texts, '"')
    elif pa.types.is_floating(values.type):
        texts, rare = java_floats(values), pc.invert(pc.is_finite(values))
    else:
        return _by_value(values, type_info, encoding)
    if rare is None or not rare.true_count:
        return texts
    rare = rare.fill_null(False)
    return pc.replace_with_mask(texts, rare, _by_value(values.filter(rare), type_info, encoding))


def _objects(rows: pa.StructArray, row_type: RowTypeInfo, encoding: JsonEncoding) -> pa.Array:
    parts: list[pa.Array | str] = []
    fields = zip(row_type.get_field_names(), row_type.get_field_types(), strict=True)
    for (name, field_type), values in zip(fields, rows.flatten(), strict=True):
        key = jackson_bytes(f",{encode_basestring(name)}:").decode()
        texts = encode_column(values, field_type, encoding)
        if encoding.ignore_null_fields:
            parts.append(concat(key, texts).fill_null(""))
        else:
            parts += key if parts else key[1:], texts.fill_null("null")
    if encoding.ignore_null_fields:
        parts = [pc.ascii_ltrim(concat(*parts), ",")]
    objects = concat("{", *parts, "}")
    return pc.if_else(rows.is_null(), None, objects) if rows.null_count else objects


def _by_value(values: pa.Array, type_info: TypeInformation, encoding: JsonEncoding) -> pa.Array:
    encode = encoding.encoder(type_info)
    texts = [
        None if value is None else jackson_bytes(encode(value))
        for value in column_decoder(type_info)(values)
    ]
    return pa.array(texts, pa.string())
