"""Code generation for decoding a table's rows in the binlog.

Rows are not self-describing, so the offset of a value depends on the preceding columns. Python code
is generated for each table, and adjacent fixed-size columns are read with a single `struct.Struct`.
Interpreting the column types instead takes ten times as long.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from flowyarn.connectors.cdc.database import Values
from flowyarn.connectors.cdc.mysql.binlog_json import read_json
from flowyarn.connectors.cdc.mysql.binlog_tables import (
    BIT,
    BLOB,
    ENUM,
    FLOAT,
    SET,
    STRING,
    UNDEFINED,
    VAR_STRING,
    VARCHAR,
    LoggedColumn,
    codec_of,
)
from flowyarn.connectors.cdc.mysql.values import (
    datetime_type,
    decimal_type,
    float_of,
    read_date,
    read_year,
    time_type,
    timestamp_type,
)

#: A function that decodes the rows of a binlog event. Its arguments are the event's bytes and the
#: start and end offsets of the rows.
RowReader = Callable[[bytes, int, int], list[Values]]

#: Maps each column type to the `struct` format of its values.
_PLAIN: Final = {1: "b", 2: "h", 3: "i", 5: "d", 8: "q"}


class _Layout(NamedTuple):
    """The binary layout of a column's values.

    Attributes:
        code: The `struct` format of a fixed-size value, or "" for a length-prefixed value.
        length_bytes: The size of the length prefix in bytes.
        convert: Converts the raw value to the column value. None means no conversion.
        codec: The codec of a string column, or "" to leave the value as bytes.
    """

    code: str
    length_bytes: int = 0
    convert: Callable[[Any], Any] | None = None
    codec: str = ""


def can_read(column: LoggedColumn) -> bool:
    """Return whether the column's type and character set can be decoded."""
    return column.type_code in _LAYOUTS and bool(codec_of(column.charset))


def row_reader(columns: Sequence[LoggedColumn], projection: Sequence[int]) -> RowReader:
    """Compile a row reader for a table.

    Args:
        columns: All columns of the table, as described by the binlog.
        projection: The indexes of the columns to return, in output order. Other columns are
            skipped.
    """
    layouts = [_LAYOUTS[column.type_code](column) for column in columns]
    return _Code(layouts, frozenset(projection)).compiled(projection)


class _Code:
    """The code generator for a row reader."""

    def __init__(self, layouts: Sequence[_Layout], projection: frozenset[int]) -> None:
        self._layouts = layouts
        self._projection = projection
        self._names: dict[str, Any] = {"undefined": UNDEFINED}
        self._lines: list[str] = []

    def compiled(self, projection: Sequence[int]) -> RowReader:
        nulls = (len(self._layouts) + 7) // 8
        row = "".join([f"v{index}, " for index in projection])
        self._lines = [
            "def read(data, at, end):",
            " rows = []",
            " while at < end:",
            f"  nulls = int.from_bytes(data[at:at+{nulls}], 'little'); at += {nulls}",
            "  if not nulls:",
            *self._all_columns("   "),
            "  else:",
            *self._with_nulls("   "),
            f"  rows.append(({row}))",
            " return rows",
        ]
        exec("\n".join(self._lines), self._names)
        reader: RowReader = self._names["read"]
        return reader

    def _all_columns(self, pad: str) -> list[str]:
        lines = []
        begin = 0
        for index, layout in enumerate([*self._layouts, _Layout("")]):
            if layout.code:
                continue
            lines += self._fixed(range(begin, index), pad)
            if index < len(self._layouts):
                lines += self._variable(index, pad)
            begin = index + 1
        return lines

    def _with_nulls(self, pad: str) -> list[str]:
        lines = []
        for index, layout in enumerate(self._layouts):
            lines += [f"{pad}if nulls & {1 << index}: v{index} = None", f"{pad}else:"]
            read = (
                self._fixed([index], pad + " ") if layout.code else self._variable(index, pad + " ")
            )
            lines += read
        return lines

    def _fixed(self, indexes: Sequence[int], pad: str) -> list[str]:
        """Generate the code that reads adjacent fixed-size columns."""
        if not indexes:
            return []
        codes = [
            layout.code if index in self._projection else f"{struct.calcsize('<' + layout.code)}x"
            for index, layout in ((index, self._layouts[index]) for index in indexes)
        ]
        reader = struct.Struct("<" + "".join(codes))
        selected = [index for index in indexes if index in self._projection]
        if not selected:
            return [f"{pad}at += {reader.size}"]
        name = f"unpack{indexes[0]}_{len(indexes)}"
        self._names[name] = reader.unpack_from
        targets = "".join([f"v{index}, " for index in selected])
        lines = [f"{pad}{targets}= {name}(data, at); at += {reader.size}"]
        for index in selected:
            convert = self._layouts[index].convert
            if convert is not None:
                self._names[f"convert{index}"] = convert
                lines.append(f"{pad}v{index} = convert{index}(v{index})")
        return lines

    def _variable(self, index: int, pad: str) -> list[str]:
        """Generate the code that reads a length-prefixed column."""
        _, width, convert, codec = self._layouts[index]
        length = "data[at]" if width == 1 else f"int.from_bytes(data[at:at+{width}], 'little')"
        lines = [f"{pad}begin = at + {width}; at = begin + {length}"]
        if index not in self._projection:
            return lines
        value = "data[begin:at]"
        if codec == "utf_8":
            value += ".decode()"
        elif codec:
            value += f".decode({codec!r}, undefined)"
        if convert is not None:
            self._names[f"convert{index}"] = convert
            value = f"convert{index}({value})"
        return [*lines, f"{pad}v{index} = {value}"]


# -------------------------------------------------------------------------------------- layouts


def _plain(column: LoggedColumn) -> _Layout:
    code = _PLAIN[column.type_code]
    return _Layout(code.upper() if column.is_unsigned and column.type_code != 5 else code)


def _int24(column: LoggedColumn) -> _Layout:
    signed = not column.is_unsigned
    return _Layout("3s", convert=lambda data: int.from_bytes(data, "little", signed=signed))


def _fixed_type(make: Callable[..., tuple[int, Any]]) -> Callable[[LoggedColumn], _Layout]:
    def layout(column: LoggedColumn) -> _Layout:
        size, convert = make(*column.detail)
        return _Layout(f"{size}s", convert=convert)

    return layout


def _bit(column: LoggedColumn) -> _Layout:
    """Return the binary layout of a BIT(n) column, whose metadata is (n % 8, n // 8)."""
    return _Layout(f"{column.detail[1] + bool(column.detail[0])}s")


def _enum(column: LoggedColumn) -> _Layout:
    words = ("", *column.words)  # index 0 marks an invalid ENUM value, which reads as ""
    return _Layout("B" if column.detail[1] == 1 else "H", convert=words.__getitem__)


def _set(column: LoggedColumn) -> _Layout:
    words = column.words

    def convert(data: bytes) -> str:
        bits = int.from_bytes(data, "little")
        return ",".join([word for index, word in enumerate(words) if bits >> index & 1])

    return _Layout(f"{column.detail[1]}s", convert=convert)


def _string(column: LoggedColumn) -> _Layout:
    """Return the binary layout of a CHAR or BINARY column.

    The column's maximum length has ten bits. The binlog stores the upper two, inverted, in the
    first metadata byte, together with the type code.
    """
    first, length = column.detail
    length |= (first & 0x30 ^ 0x30) << 4
    codec = _text_codec(column)
    # The binlog omits the trailing zero bytes of BINARY values, so restore them.
    convert = None if codec else lambda data: data.ljust(length, b"\0")
    return _Layout("", 2 if length > 255 else 1, convert, codec)


def _varchar(column: LoggedColumn) -> _Layout:
    length = int.from_bytes(column.detail, "little")
    return _Layout("", 2 if length > 255 else 1, codec=_text_codec(column))


def _blob(column: LoggedColumn) -> _Layout:
    return _Layout("", column.detail[0], codec=_text_codec(column))


def _text_codec(column: LoggedColumn) -> str:
    return "" if column.charset == "binary" else codec_of(column.charset)


_LAYOUTS: Final[dict[int, Callable[[LoggedColumn], _Layout]]] = {
    **dict.fromkeys(_PLAIN, _plain),
    FLOAT: lambda column: _Layout("f", convert=float_of),
    9: _int24,
    10: lambda column: _Layout("3s", convert=read_date),
    13: lambda column: _Layout("B", convert=read_year),
    VARCHAR: _varchar,
    VAR_STRING: _varchar,
    BIT: _bit,
    17: _fixed_type(timestamp_type),
    18: _fixed_type(datetime_type),
    19: _fixed_type(time_type),
    245: lambda column: _Layout("", column.detail[0], convert=read_json),
    246: _fixed_type(decimal_type),
    ENUM: _enum,
    SET: _set,
    **dict.fromkeys((249, 250, 251, BLOB), _blob),
    242: lambda column: _Layout("", column.detail[0]),  # VECTOR values are skipped
    255: lambda column: _Layout("", column.detail[0]),  # geometries are skipped
    STRING: _string,
}
