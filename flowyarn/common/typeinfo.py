"""The types that a program can declare for its records: `Types` and the classes behind it.

A type information is a frozen description; what follows from it - checking and narrowing
(`records/conversion.py`), Arrow columns (`records/arrow.py`), printing as Java does
(`common/java_format.py`) - lives elsewhere and finds its way by these classes.
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from enum import Enum
from typing import Any

from flowyarn.common.time import Instant
from flowyarn.common.types import Row, RowKind

__all__ = ["TypeInformation", "Types"]

_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_EPOCH_ORDINAL = datetime.date(1970, 1, 1).toordinal()
_MICROSECOND = datetime.timedelta(microseconds=1)
_MILLISECOND = datetime.timedelta(milliseconds=1)


class TypeInformation:
    """What is known about a stream's records: the base of all types.

    The *internal* form of a value is the plain one that travels in a typed format (a date as days
    since the epoch, say); `to_internal_type` and `from_internal_type` go between it and Python's.
    """

    def get_java_type_info(self) -> TypeInformation:
        """The type that stands for this one on the other side of a bridge: there is no JVM, so
        itself. Kept for programs that pass it on."""
        return self

    def need_conversion(self) -> bool:
        """Whether Python's form of a value differs from its internal form."""
        return False

    def to_internal_type(self, obj: Any) -> Any:
        """The internal form of a Python value."""
        return obj

    def from_internal_type(self, obj: Any) -> Any:
        """The Python form of an internal value."""
        return obj

    def _identity(self) -> tuple[Any, ...]:
        """What makes two types of the same class equal."""
        return ()

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self._identity() == other._identity()

    def __hash__(self) -> int:
        return hash((type(self), self._identity()))

    def __repr__(self) -> str:
        return type(self).__name__

    def __getstate__(self) -> dict[str, Any]:
        # Attributes that begin with `_cached` are derived from the type by others, and are not
        # pickled.
        return {k: v for k, v in self.__dict__.items() if not k.startswith("_cached")}


class BasicType(Enum):
    """The basic types; the value is how Flink prints them."""

    STRING = "String"
    BYTE = "Byte"
    BOOLEAN = "Boolean"
    SHORT = "Short"
    INT = "Integer"
    LONG = "Long"
    FLOAT = "Float"
    DOUBLE = "Double"
    CHAR = "Char"
    BIG_INT = "BigInteger"
    BIG_DEC = "BigDecimal"
    INSTANT = "Instant"


class BasicTypeInfo(TypeInformation):
    """A number, a string, a truth value."""

    def __init__(self, basic_type: BasicType) -> None:
        self._basic_type = basic_type

    def _identity(self) -> tuple[Any, ...]:
        return (self._basic_type,)

    def __repr__(self) -> str:
        return self._basic_type.value

    @staticmethod
    def STRING_TYPE_INFO() -> BasicTypeInfo:
        """A str."""
        return BasicTypeInfo(BasicType.STRING)

    @staticmethod
    def BOOLEAN_TYPE_INFO() -> BasicTypeInfo:
        """A bool."""
        return BasicTypeInfo(BasicType.BOOLEAN)

    @staticmethod
    def BYTE_TYPE_INFO() -> BasicTypeInfo:
        """An int of 8 bits."""
        return BasicTypeInfo(BasicType.BYTE)

    @staticmethod
    def SHORT_TYPE_INFO() -> BasicTypeInfo:
        """An int of 16 bits."""
        return BasicTypeInfo(BasicType.SHORT)

    @staticmethod
    def INT_TYPE_INFO() -> BasicTypeInfo:
        """An int of 32 bits."""
        return BasicTypeInfo(BasicType.INT)

    @staticmethod
    def LONG_TYPE_INFO() -> BasicTypeInfo:
        """An int of 64 bits."""
        return BasicTypeInfo(BasicType.LONG)

    @staticmethod
    def FLOAT_TYPE_INFO() -> BasicTypeInfo:
        """A float of 32 bits."""
        return BasicTypeInfo(BasicType.FLOAT)

    @staticmethod
    def DOUBLE_TYPE_INFO() -> BasicTypeInfo:
        """A float of 64 bits: Python's."""
        return BasicTypeInfo(BasicType.DOUBLE)

    @staticmethod
    def CHAR_TYPE_INFO() -> BasicTypeInfo:
        """A str of one character."""
        return BasicTypeInfo(BasicType.CHAR)

    @staticmethod
    def BIG_INT_TYPE_INFO() -> BasicTypeInfo:
        """An int of any size."""
        return BasicTypeInfo(BasicType.BIG_INT)

    @staticmethod
    def BIG_DEC_TYPE_INFO() -> BasicTypeInfo:
        """A decimal.Decimal."""
        return BasicTypeInfo(BasicType.BIG_DEC)

    @staticmethod
    def INSTANT_TYPE_INFO() -> BasicTypeInfo:
        """An Instant."""
        return InstantTypeInfo(BasicType.INSTANT)


class InstantTypeInfo(BasicTypeInfo):
    """A point on the time line; internally microseconds since the epoch."""

    def __init__(self, basic_type: BasicType = BasicType.INSTANT) -> None:
        super().__init__(basic_type)

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, obj: Instant | None) -> int | None:
        """Microseconds since the epoch, of millisecond resolution as in Flink."""
        return None if obj is None else obj.to_epoch_milli() * 1_000

    def from_internal_type(self, obj: int | None) -> Instant | None:
        return None if obj is None else Instant.of_epoch_milli(obj // 1_000)


class SqlTimeTypeInfo(TypeInformation):
    """Where the types of java.sql are made."""

    @staticmethod
    def DATE() -> DateTypeInfo:
        """A datetime.date."""
        return DateTypeInfo()

    @staticmethod
    def TIME() -> TimeTypeInfo:
        """A datetime.time."""
        return TimeTypeInfo()

    @staticmethod
    def TIMESTAMP() -> TimestampTypeInfo:
        """A datetime.datetime without time zone."""
        return TimestampTypeInfo()


class _ArrayTypeInfo(TypeInformation):
    """An array: a list in Python; PRIMITIVE_ARRAY(BYTE) is bytes."""

    def __init__(self, element_type: TypeInformation) -> None:
        self._element_type = element_type

    def _identity(self) -> tuple[Any, ...]:
        return (self._element_type,)

    def __repr__(self) -> str:
        return f"{type(self).__name__}<{self._element_type}>"


class PrimitiveArrayTypeInfo(_ArrayTypeInfo):
    """An array of a basic type that Java has unboxed: no element is None."""

    _ELEMENTS = frozenset({"BOOLEAN", "BYTE", "SHORT", "INT", "LONG", "FLOAT", "DOUBLE", "CHAR"})

    def __init__(self, element_type: TypeInformation) -> None:
        _check_element(element_type, self._ELEMENTS, "primitive")
        super().__init__(element_type)


class BasicArrayTypeInfo(_ArrayTypeInfo):
    """An array of a basic type; elements may be None."""

    _ELEMENTS = PrimitiveArrayTypeInfo._ELEMENTS | {"STRING"}

    def __init__(self, element_type: TypeInformation) -> None:
        _check_element(element_type, self._ELEMENTS, "basic")
        super().__init__(element_type)


class ObjectArrayTypeInfo(_ArrayTypeInfo):
    """An array of any other type."""


def _check_element(element_type: TypeInformation, allowed: frozenset[str], kind: str) -> None:
    basic = getattr(element_type, "_basic_type", None)
    if basic is None or basic.name not in allowed:
        raise TypeError(f"{element_type} cannot be the element of a {kind} array")


class PickledBytesTypeInfo(TypeInformation):
    """Any Python object: nothing is known, nothing is checked."""

    @staticmethod
    def PICKLED_BYTE_ARRAY_TYPE_INFO() -> PickledBytesTypeInfo:
        """Any Python object."""
        return PickledBytesTypeInfo()

    def __repr__(self) -> str:
        return "PickledByteArrayTypeInfo"


class RowTypeInfo(TypeInformation):
    """A Row of typed fields. Without names they are called f0, f1, ...

    Two row types are equal when their field types are, whatever the names, as in Flink.
    """

    def __init__(
        self, field_types: Sequence[TypeInformation], field_names: Sequence[str] | None = None
    ) -> None:
        if field_names is not None and len(field_names) != len(field_types):
            raise ValueError(
                f"{len(field_names)} field names for {len(field_types)} field types: "
                f"{list(field_names)}"
            )
        self._field_types = list(field_types)
        self._field_names = list(field_names) if field_names else None

    @property
    def named(self) -> bool:
        """Whether the names were given, not made up."""
        return self._field_names is not None

    def get_field_names(self) -> list[str]:
        """The names of the fields, in order."""
        return self._field_names or [f"f{i}" for i in range(len(self._field_types))]

    def get_field_index(self, field_name: str) -> int:
        """The position of a field; -1 where there is none of that name."""
        names = self.get_field_names()
        return names.index(field_name) if field_name in names else -1

    def get_field_types(self) -> list[TypeInformation]:
        """The types of the fields, in order."""
        return self._field_types

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, obj: Any) -> tuple[Any, ...] | None:
        """(row kind's number, field, ...), from a Row, dict, tuple, list or object."""
        if obj is None:
            return None
        values = field_values(obj, self.get_field_names())
        row_kind = obj.get_row_kind() if isinstance(obj, Row) else RowKind.INSERT
        fields = zip(self._field_types, values, strict=False)
        return (row_kind.value, *(t.to_internal_type(v) for t, v in fields))

    def from_internal_type(self, obj: Any) -> Any:
        return _fields_from_internal(self._field_types, obj)

    def _identity(self) -> tuple[Any, ...]:
        return tuple(self._field_types)

    def __repr__(self) -> str:
        if self._field_names is None:
            return f"RowTypeInfo({', '.join(map(str, self._field_types))})"
        pairs = zip(self._field_names, self._field_types, strict=True)
        return f"RowTypeInfo({', '.join(f'{name}: {one}' for name, one in pairs)})"


class TupleTypeInfo(TypeInformation):
    """A tuple of typed fields."""

    def __init__(self, field_types: Sequence[TypeInformation]) -> None:
        self._field_types = list(field_types)

    def get_field_names(self) -> list[str]:
        """f0, f1, ...: the names by which Flink calls the fields of a tuple."""
        return [f"f{i}" for i in range(len(self._field_types))]

    def get_field_types(self) -> list[TypeInformation]:
        """The types of the fields, in order."""
        return self._field_types

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, obj: Any) -> tuple[Any, ...] | None:
        """The internal forms of a tuple's, list's or Row's fields."""
        if obj is None:
            return None
        if not isinstance(obj, tuple | list | Row):
            raise ValueError(f"{obj!r} is not a tuple")
        fields = zip(self._field_types, obj, strict=False)
        return tuple(t.to_internal_type(v) for t, v in fields)

    def from_internal_type(self, obj: Any) -> Any:
        return _fields_from_internal(self._field_types, obj)

    def _identity(self) -> tuple[Any, ...]:
        return tuple(self._field_types)

    def __repr__(self) -> str:
        return f"TupleTypeInfo({', '.join(map(str, self._field_types))})"


def field_values(obj: Any, names: Sequence[str]) -> Sequence[Any]:
    """The values of a record's fields: by name where it has names, else by position.

    Raises:
        ValueError: it is nothing that has fields, or lacks one.
    """
    if isinstance(obj, Row):
        return obj.get_fields_by_names(names)
    if isinstance(obj, tuple | list):
        return obj
    if isinstance(obj, dict):
        return [obj.get(name) for name in names]
    if hasattr(obj, "__dict__") and not isinstance(obj, type):
        return [obj.__dict__.get(name) for name in names]
    raise ValueError(f"{obj!r} has no fields")


def _fields_from_internal(types: Sequence[TypeInformation], obj: Any) -> Any:
    if obj is None or isinstance(obj, tuple | list):
        return obj
    return tuple(t.from_internal_type(v) for t, v in zip(types, obj, strict=False))


class DateTypeInfo(TypeInformation):
    """A day; internally days since the epoch."""

    EPOCH_ORDINAL = _EPOCH_ORDINAL

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, d: datetime.date | None) -> int | None:
        return None if d is None else d.toordinal() - _EPOCH_ORDINAL

    def from_internal_type(self, v: int | None) -> datetime.date | None:
        return None if v is None else datetime.date.fromordinal(v + _EPOCH_ORDINAL)

    def __repr__(self) -> str:
        return "DateTypeInfo"


class TimeTypeInfo(TypeInformation):
    """A time of day; internally microseconds since midnight."""

    EPOCH_ORDINAL = 0

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, t: datetime.time | None) -> int | None:
        """Microseconds since midnight; a time with zone is taken to UTC."""
        if t is None:
            return None
        micros = ((t.hour * 60 + t.minute) * 60 + t.second) * 1_000_000 + t.microsecond
        offset = t.utcoffset()
        return micros - (offset // _MICROSECOND if offset else 0)

    def from_internal_type(self, t: int | None) -> datetime.time | None:
        if t is None:
            return None
        seconds, micros = divmod(t, 1_000_000)
        minutes, seconds = divmod(seconds, 60)
        hours, minutes = divmod(minutes, 60)
        return datetime.time(hours, minutes, seconds, micros)

    def __repr__(self) -> str:
        return "TimeTypeInfo"


class TimestampTypeInfo(TypeInformation):
    """Day and time without zone; internally microseconds since the epoch.

    The machine's time zone plays no part: a datetime without zone is read as UTC, so that what one
    worker writes another reads the same.
    """

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, dt: datetime.datetime | None) -> int | None:
        if dt is None:
            return None
        aware = dt if dt.tzinfo is not None else dt.replace(tzinfo=datetime.UTC)
        return (aware - _EPOCH) // _MICROSECOND

    def from_internal_type(self, ts: int | None) -> datetime.datetime | None:
        if ts is None:
            return None
        return (_EPOCH + datetime.timedelta(microseconds=ts)).replace(tzinfo=None)

    def __repr__(self) -> str:
        return "TimestampTypeInfo"


class TimeIntervalTypeInfo(TypeInformation):
    """A datetime.timedelta; internally milliseconds, the resolution that Flink's intervals have."""

    def need_conversion(self) -> bool:
        return True

    def to_internal_type(self, obj: datetime.timedelta | None) -> int | None:
        return None if obj is None else obj // _MILLISECOND

    def from_internal_type(self, obj: int | None) -> datetime.timedelta | None:
        return None if obj is None else datetime.timedelta(milliseconds=obj)

    def __repr__(self) -> str:
        return "TimeIntervalTypeInfo"


class ListTypeInfo(TypeInformation):
    """A list of one type of elements."""

    def __init__(self, element_type: TypeInformation) -> None:
        self.elem_type = element_type

    def _identity(self) -> tuple[Any, ...]:
        return (self.elem_type,)

    def __repr__(self) -> str:
        return f"ListTypeInfo<{self.elem_type}>"


class MapTypeInfo(TypeInformation):
    """A dict of one type of keys and one of values."""

    def __init__(self, key_type_info: TypeInformation, value_type_info: TypeInformation) -> None:
        self._key_type_info = key_type_info
        self._value_type_info = value_type_info

    def _identity(self) -> tuple[Any, ...]:
        return (self._key_type_info, self._value_type_info)

    def __repr__(self) -> str:
        return f"MapTypeInfo<{self._key_type_info}, {self._value_type_info}>"


class LocalTimeTypeInfo(TypeInformation):
    """The types of java.time without zone: date, time of day, both."""

    class TimeType(Enum):
        """Which of them."""

        LOCAL_DATE = 0
        LOCAL_TIME = 1
        LOCAL_DATE_TIME = 2

    def __init__(self, time_type: TimeType) -> None:
        self._time_type = time_type

    def _identity(self) -> tuple[Any, ...]:
        return (self._time_type,)

    def __repr__(self) -> str:
        return f"LocalTimeTypeInfo<{self._time_type.name}>"


class ExternalTypeInfo(TypeInformation):
    """A type as the Table API sees it from outside; here the same as the one it wraps."""

    def __init__(self, type_info: TypeInformation) -> None:
        self._type_info = type_info

    def _identity(self) -> tuple[Any, ...]:
        return (self._type_info,)

    def __repr__(self) -> str:
        return f"ExternalTypeInfo<{self._type_info}>"


class Types:
    """Where programs get their types from.

    >>> Types.ROW_NAMED(["word", "count"], [Types.STRING(), Types.LONG()])
    RowTypeInfo(word: String, count: Long)
    """

    STRING = BasicTypeInfo.STRING_TYPE_INFO
    BYTE = BasicTypeInfo.BYTE_TYPE_INFO
    BOOLEAN = BasicTypeInfo.BOOLEAN_TYPE_INFO
    SHORT = BasicTypeInfo.SHORT_TYPE_INFO
    INT = BasicTypeInfo.INT_TYPE_INFO
    LONG = BasicTypeInfo.LONG_TYPE_INFO
    FLOAT = BasicTypeInfo.FLOAT_TYPE_INFO
    DOUBLE = BasicTypeInfo.DOUBLE_TYPE_INFO
    CHAR = BasicTypeInfo.CHAR_TYPE_INFO
    BIG_INT = BasicTypeInfo.BIG_INT_TYPE_INFO
    BIG_DEC = BasicTypeInfo.BIG_DEC_TYPE_INFO
    INSTANT = BasicTypeInfo.INSTANT_TYPE_INFO
    SQL_DATE = SqlTimeTypeInfo.DATE
    SQL_TIME = SqlTimeTypeInfo.TIME
    SQL_TIMESTAMP = SqlTimeTypeInfo.TIMESTAMP
    PICKLED_BYTE_ARRAY = PickledBytesTypeInfo.PICKLED_BYTE_ARRAY_TYPE_INFO

    @staticmethod
    def ROW(field_types: Sequence[TypeInformation]) -> RowTypeInfo:
        """A Row whose fields are called f0, f1, ..."""
        return RowTypeInfo(field_types)

    @staticmethod
    def ROW_NAMED(
        field_names: Sequence[str], field_types: Sequence[TypeInformation]
    ) -> RowTypeInfo:
        """A Row with named fields."""
        return RowTypeInfo(field_types, field_names)

    @staticmethod
    def TUPLE(field_types: Sequence[TypeInformation]) -> TupleTypeInfo:
        """A tuple."""
        return TupleTypeInfo(field_types)

    @staticmethod
    def PRIMITIVE_ARRAY(element_type: TypeInformation) -> PrimitiveArrayTypeInfo:
        """A list of basic values without None; of BYTE: bytes."""
        return PrimitiveArrayTypeInfo(element_type)

    @staticmethod
    def BASIC_ARRAY(element_type: TypeInformation) -> BasicArrayTypeInfo:
        """A list of basic values or strings."""
        return BasicArrayTypeInfo(element_type)

    @staticmethod
    def OBJECT_ARRAY(element_type: TypeInformation) -> ObjectArrayTypeInfo:
        """A list of anything typed."""
        return ObjectArrayTypeInfo(element_type)

    @staticmethod
    def MAP(key_type_info: TypeInformation, value_type_info: TypeInformation) -> MapTypeInfo:
        """A dict."""
        return MapTypeInfo(key_type_info, value_type_info)

    @staticmethod
    def LIST(element_type_info: TypeInformation) -> ListTypeInfo:
        """A list."""
        return ListTypeInfo(element_type_info)


def _from_java_type(j_type_info: TypeInformation) -> TypeInformation:
    """The type behind `get_java_type_info`: itself. Programs written for PyFlink import this."""
    return j_type_info
