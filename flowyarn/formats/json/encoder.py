"""Vectorized encoding of flat records as JSON objects, without a Python call per record.

The output is identical to that of `JsonRowSerializationSchema.serialize`. Records that could be
encoded differently, or are invalid, fall back to that method.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Final

from flowyarn.common.types import Row

#: Types of values that the encoder can take unchanged.
_PLAIN: Final = frozenset({str, int, float, bool, type(None)})

_quoted: Final = json.JSONEncoder(ensure_ascii=False).encode
#: Encodes a list with a newline between the values. Encoded values never contain a newline, so the
#: result can be split into values again.
_lines: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=("\n", ":")).encode
_values: Final = attrgetter("_values")


def objects_of(records: Sequence[Any], names: Sequence[str]) -> list[bytes] | None:
    """Encode each record as a JSON object with the keys in `names`.

    Returns:
        The objects, or `None` unless every record is a `Row` with one primitive value per name. The
        result is also `None` if either argument is empty, `names` has duplicates, or a float is not
        finite.
    """
    if not records or not names or len({*names}) < len(names) or {*map(type, records)} != {Row}:
        return None
    try:
        columns = list(zip(*map(_values, records), strict=True))
    except ValueError:  # the records have different numbers of values
        return None
    if len(columns) != len(names) or not all(
        _PLAIN.issuperset(map(type, column)) for column in columns
    ):
        return None
    parts: list[Iterable[str]] = []
    for name, column in zip(names, columns, strict=True):
        start = "," if parts else "{"
        try:
            lines = _lines(column)
        except ValueError:  # NaN or infinity
            return None
        parts += repeat(f"{start}{_quoted(name)}:"), lines[1:-1].split("\n")
    objects = map("".join, zip(*parts, repeat("}")))
    return list(map(str.encode, objects))
