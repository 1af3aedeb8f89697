"""Many flat records at once as JSON objects: column by column, without a Python call for each.

Every text is the one that `JsonRowSerializationSchema.serialize` makes. What could differ, or is an
error, is left to it.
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
#: Encodes a list with a line break between the values. No encoded value contains one, so the text
#: can be split again.
_lines: Final = json.JSONEncoder(ensure_ascii=False, separators=("\n", ":")).encode
_values: Final = attrgetter("_values")


def objects_of(records: Sequence[Any], names: Sequence[str]) -> list[bytes] | None:
    """The object of each record; None where one is no Row of plain values with these names."""
    if not records or not names or len({*names}) < len(names) or {*map(type, records)} != {Row}:
        return None
    try:
        columns = list(zip(*map(_values, records), strict=True))
    except ValueError:  # the records have different numbers of values
        return None
    if len(columns) != len(names) or not all(_PLAIN.issuperset(map(type, one)) for one in columns):
        return None
    parts: list[Iterable[str]] = []
    for name, column in zip(names, columns, strict=True):
        start = "," if parts else "{"
        parts += repeat(f"{start}{_quoted(name)}:"), _lines(column)[1:-1].split("\n")
    objects = map("".join, zip(*parts, repeat("}")))
    return list(map(str.encode, objects))
