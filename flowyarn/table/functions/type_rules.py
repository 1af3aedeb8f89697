"""Type compatibility and result type rules, following Calcite and Flink.

The rules are from "Data Types" and "Casting" in Flink's documentation. DECIMAL arithmetic also
follows the rules that Flink shares with SQL Server: the precision is at most 38, and the scale is
not reduced below 6.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType

PRECISION_MAX: Final = 38
#: When a DECIMAL result exceeds the maximum precision, its scale is not reduced below this value.
_MIN_ADJUSTED_SCALE: Final = 6

#: Integer types -> the number of digits they may have.
INTEGERS: Final = {"TINYINT": 3, "SMALLINT": 5, "INT": 10, "BIGINT": 19}
FLOATS: Final = ("FLOAT", "DOUBLE")
NUMBERS: Final = (*INTEGERS, "DECIMAL", *FLOATS)
STRING_TYPES: Final = ("CHAR", "VARCHAR")
BYTES: Final = ("BINARY", "VARBINARY")
TIMESTAMPS: Final = ("TIMESTAMP", "TIMESTAMP_LTZ")
TIMES: Final = ("DATE", "TIME", *TIMESTAMPS)
INTERVALS: Final = ("INTERVAL_DAY_TIME", "INTERVAL_YEAR_MONTH")
NULL: Final = DataType("NULL")


def with_nullability(data_type: DataType, nullable: bool) -> DataType:
    """Return the same type with the specified nullability."""
    if data_type.nullable == nullable:
        return data_type
    if isinstance(data_type, RowType):
        return RowType(data_type.fields, nullable)
    return replace(data_type, nullable=nullable)


def same_kind(left: DataType, right: DataType) -> bool:
    """Return whether two types are equal, ignoring top-level nullability."""
    return with_nullability(left, True) == with_nullability(right, True)


# ------------------------------------------------------------------------------------- DECIMAL


def as_decimal(data_type: DataType) -> tuple[int, int]:
    """Return the precision and scale that cover all values of a DECIMAL or integer type."""
    if data_type.name == "DECIMAL":
        precision, scale = data_type.parameters
        return precision, scale
    return INTEGERS[data_type.name], 0


def bounded_decimal(precision: int, scale: int, nullable: bool = True) -> DataType:
    """Return a DECIMAL of at most 38 digits, reducing the scale in favor of integer digits."""
    if precision > PRECISION_MAX:
        scale = max(scale - (precision - PRECISION_MAX), min(scale, _MIN_ADJUSTED_SCALE))
        precision = PRECISION_MAX
    return DataTypes.DECIMAL(precision, scale, nullable)


def _digits_of_both(left: DataType, right: DataType) -> tuple[int, int]:
    """Return the numbers of integer and fractional digits that cover both types."""
    (p1, s1), (p2, s2) = as_decimal(left), as_decimal(right)
    return max(p1 - s1, p2 - s2), max(s1, s2)


def _decimal_result(operator: str, left: DataType, right: DataType) -> DataType:
    (p1, s1), (p2, s2) = as_decimal(left), as_decimal(right)
    if operator == "*":
        return bounded_decimal(p1 + p2 + 1, s1 + s2)
    if operator == "/":
        scale = max(_MIN_ADJUSTED_SCALE, s1 + p2 + 1)
        return bounded_decimal(p1 - s1 + s2 + scale, scale)
    if operator == "%":
        return bounded_decimal(min(p1 - s1, p2 - s2) + max(s1, s2), max(s1, s2))
    whole, scale = _digits_of_both(left, right)
    return bounded_decimal(whole + scale + 1, scale)


# --------------------------------------------------------------------------------- combining types


def arithmetic_type(operator: str, left: DataType, right: DataType) -> DataType | None:
    """Return the result type of an arithmetic operator, or None for unsupported operands."""
    nullable = left.nullable or right.nullable
    names = {left.name, right.name}
    if "NULL" in names:
        other = right if left.name == "NULL" else left
        return with_nullability(other, True) if other.name in (*NUMBERS, "NULL") else None
    if names.issubset(NUMBERS):
        is_remainder = operator == "%" and right.name in INTEGERS
        if is_remainder and left.name not in FLOATS and as_decimal(left)[1] == 0:
            return with_nullability(right, nullable)
        if "DECIMAL" in names and not names.intersection(FLOATS):
            return with_nullability(_decimal_result(operator, left, right), nullable)
        return common_type([left, right])
    if operator not in "+-":
        if operator == "*" and names.intersection(INTERVALS) and names.intersection(INTEGERS):
            return with_nullability(left if left.name in INTERVALS else right, nullable)
        return None
    if left.name in INTERVALS and left.name == right.name:
        return common_type([left, right])
    if right.name in INTERVALS and left.name in TIMES:
        return with_nullability(left, nullable)
    if operator == "+" and left.name in INTERVALS and right.name in TIMES:
        return with_nullability(right, nullable)
    return None


def may_overflow(source: DataType, target: DataType) -> bool:
    """Return whether a cast to DECIMAL can overflow and yield NULL."""
    if target.name != "DECIMAL":
        return False
    if source.name not in (*INTEGERS, "DECIMAL"):
        return True
    (p1, s1), (p2, s2) = as_decimal(source), as_decimal(target)
    return p1 - s1 >= p2 - s2 + (s1 <= s2)


#: Composite types. A component of the common type is nullable if it is nullable in either input
#: type.
_WITH_PARTS: Final = ("ROW", "ARRAY", "MAP", "MULTISET")


def common_type(types: Sequence[DataType]) -> DataType | None:
    """Return the narrowest type that covers all the types, or None if there is none."""
    common: DataType | None = types[0]
    for data_type in types[1:]:
        common = common and _common(common, data_type)
    return common and with_nullability(common, any(data_type.nullable for data_type in types))


def _common(left: DataType, right: DataType) -> DataType | None:
    if left.name not in _WITH_PARTS and same_kind(left, right):
        return left
    if left.name == "NULL" or right.name == "NULL":
        return right if left.name == "NULL" else left
    names = {left.name, right.name}
    if names.issubset(NUMBERS):
        return _common_number(left, right)
    for short, long in (STRING_TYPES, BYTES):
        if names.issubset((short, long)):
            length = max(left.parameters[0], right.parameters[0])
            return DataType(long, (length,))
    if names in ({"TIMESTAMP"}, {"TIMESTAMP_LTZ"}, {"TIME"}):
        return max(left, right, key=lambda data_type: data_type.parameters)
    if names == set(TIMESTAMPS):
        return DataType(left.name, max(left.parameters, right.parameters))
    if names.issubset(("DATE", *TIMESTAMPS)):
        return right if left.name == "DATE" else left
    if left.name == right.name and left.name in INTERVALS:
        return DataType(left.name)
    if isinstance(left, RowType) and isinstance(right, RowType) and len(left) == len(right):
        types = [common_type(pair) for pair in zip(left.field_types(), right.field_types())]  # noqa: B905
        if None in types:
            return None
        return RowType([RowField(n, t) for n, t in zip(left.names, types) if t])  # noqa: B905
    if left.name == right.name and left.name in ("ARRAY", "MAP", "MULTISET"):
        parts = [common_type(pair) for pair in zip(left.parameters, right.parameters)]  # noqa: B905
        return None if None in parts else DataType(left.name, tuple(parts))
    return None


def _common_number(left: DataType, right: DataType) -> DataType:
    names = {left.name, right.name}
    if "DOUBLE" in names or names == {"FLOAT", "DECIMAL"}:
        return DataTypes.DOUBLE()
    if "FLOAT" in names:
        return DataTypes.FLOAT()
    if "DECIMAL" in names:
        # As in Calcite, preserve the integer digits and use the remaining precision for the scale.
        whole, scale = _digits_of_both(left, right)
        scale = min(scale, PRECISION_MAX - whole)
        return DataTypes.DECIMAL(whole + scale, scale)
    return max(left, right, key=lambda data_type: INTEGERS[data_type.name])


def comparable_type(left: DataType, right: DataType) -> DataType | None:
    """Return the type in which two values are compared, or None if they are not comparable.

    As in Calcite, a string is cast to the type of the other operand.
    """
    if "DECIMAL" in (left.name, right.name) and {left.name, right.name} <= {"DECIMAL", *INTEGERS}:
        # Unlike `common_type`, keep up to six decimal places even if the integer digits use up the
        # precision.
        whole, scale = _digits_of_both(left, right)
        return bounded_decimal(whole + scale, scale, left.nullable or right.nullable)
    # A TIMESTAMP is compared as a TIMESTAMP_LTZ, whichever operand comes first.
    common = common_type([right, left] if right.name == "TIMESTAMP_LTZ" else [left, right])
    if common is not None:
        return common
    for text, other in ((left, right), (right, left)):
        if text.name in STRING_TYPES and other.name in (*NUMBERS, *TIMES, "BOOLEAN"):
            return with_nullability(other, left.nullable or right.nullable)
    return None


# ------------------------------------------------------------------------------------- casts

_FROM_TEXT: Final = ("BOOLEAN", *NUMBERS, *TIMES, *STRING_TYPES, *BYTES)
#: Type -> the types it can be cast to, in addition to itself and the string types.
_CASTS: Final[dict[str, tuple[str, ...]]] = {
    "NULL": ("ARRAY", "MAP", "ROW", *INTERVALS, *_FROM_TEXT),
    "CHAR": _FROM_TEXT,
    "VARCHAR": _FROM_TEXT,
    "BINARY": BYTES,
    "VARBINARY": BYTES,
    "BOOLEAN": NUMBERS,
    **dict.fromkeys(INTEGERS, ("BOOLEAN", *NUMBERS, *INTERVALS)),
    **dict.fromkeys(INTERVALS, tuple(INTEGERS)),
    "DECIMAL": ("BOOLEAN", *NUMBERS),
    "FLOAT": ("BOOLEAN", *NUMBERS),
    "DOUBLE": ("BOOLEAN", *NUMBERS),
    "DATE": ("DATE", *TIMESTAMPS),
    "TIME": ("TIME", *TIMESTAMPS),
    "TIMESTAMP": TIMES,
    "TIMESTAMP_LTZ": TIMES,
}


def can_cast(source: DataType, target: DataType) -> bool:
    """Return whether CAST supports a conversion from `source` to `target`."""
    if isinstance(source, RowType) and isinstance(target, RowType):
        pairs = zip(source.field_types(), target.field_types(), strict=False)
        return len(source) == len(target) and all(can_cast(*pair) for pair in pairs)
    if source.name == target.name and source.name in ("ARRAY", "MAP", "MULTISET"):
        return all(map(can_cast, source.parameters, target.parameters))
    if target.name in STRING_TYPES or source.name == target.name:
        return True
    return target.name in _CASTS.get(source.name, ())


def fits_implicitly(source: DataType, target: DataType) -> bool:
    """Return whether a value can be assigned to a sink column or parameter without CAST.

    As in Flink, implicit casts stay within the numeric, string, binary or date and timestamp types.
    The components of a ROW, ARRAY, MAP or MULTISET only need to satisfy `can_cast`.
    """
    if source.name == "NULL" or source.name == target.name:
        return can_cast(source, target)
    for family in (NUMBERS, STRING_TYPES, BYTES, ("DATE", *TIMESTAMPS)):
        if source.name in family:
            return target.name in family
    return False
