"""The physical layouts of Arrow columns without children, for `flowyarn/native/columns.pyx`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import pyarrow as pa

#: The layout by Arrow type ID. A positive layout is the size of a value in bytes. Booleans have 0,
#: values of variable size have -1, and floats have their negated size.
_LAYOUTS: Final = {
    column_type.id: layout
    for layout, column_types in {
        0: [pa.bool_()],
        -1: [pa.string(), pa.binary()],
        -4: [pa.float32()],
        -8: [pa.float64()],
        1: [pa.int8()],
        2: [pa.int16()],
        4: [pa.int32(), pa.date32(), pa.time32("s")],
        8: [pa.int64(), pa.timestamp("us"), pa.time64("us"), pa.duration("us")],
        16: [pa.decimal128(1)],
    }.items()
    for column_type in column_types
}


def layouts_of(types: Iterable[pa.DataType]) -> list[int] | None:
    """Return the layout of each type, or None if the extension does not support one of them."""
    try:
        return [_LAYOUTS[column_type.id] for column_type in types]
    except KeyError:
        return None
