"""Data types by their SQL names: what CSV, Parquet and other formats say about their columns.

A data type is a name with parameters (`DECIMAL(10, 2)`); `to_type_info` gives the type information
of the values that a record has for it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import ROUND_HALF_UP, Context
from typing import Any, Final

from flowyarn.common.typeinfo import TimeIntervalTypeInfo, TypeInformation, Types

__all__ = ["DataType", "DataTypes", "RowField", "RowType"]


#: The context of exact arithmetic: wide enough for a product of two numbers with 38 digits.
EXACT: Final = Context(prec=80, rounding=ROUND_HALF_UP)


@dataclass(frozen=True)
class DataType:
    """A type by its SQL name.

    Attributes:
        name: as SQL calls it: "INT", "ARRAY".
        parameters: precision and scale, or length; element, key and value types.
        nullable: whether a value may be absent.
    """

    name: str
    parameters: tuple[Any, ...] = ()
    nullable: bool = True

    def not_null(self) -> DataType:
        """The same, of which no value is absent."""
        return replace(self, nullable=False)

    def bridged_to(self, conversion_class: str) -> DataType:
        """The same: there are no Java classes to choose from. Kept for programs that say so."""
        return self

    def to_type_info(self) -> TypeInformation:
        """The type information of such values."""
        if self.name == "ARRAY":
            return Types.LIST(self.parameters[0].to_type_info())
        if self.name == "MAP":
            key, value = self.parameters
            return Types.MAP(key.to_type_info(), value.to_type_info())
        if self.name == "MULTISET":
            return Types.MAP(self.parameters[0].to_type_info(), Types.INT())
        type_info: TypeInformation = _TYPE_INFOS[self.name]()
        return type_info

    def __str__(self) -> str:
        if self.parameters == (LENGTH_MAX,):
            text = "STRING" if self.name == "VARCHAR" else "BYTES"
            return text if self.nullable else f"{text} NOT NULL"
        inner = ", ".join(map(str, self.parameters))
        brackets = "<>" if self.name in ("ARRAY", "MAP", "MULTISET", "ROW") else "()"
        text = f"{self.name}{brackets[0]}{inner}{brackets[1]}" if inner else self.name
        return text if self.nullable else f"{text} NOT NULL"


_TYPE_INFOS: dict[str, Any] = {
    "TINYINT": Types.BYTE,
    "SMALLINT": Types.SHORT,
    "INT": Types.INT,
    "BIGINT": Types.LONG,
    "FLOAT": Types.FLOAT,
    "DOUBLE": Types.DOUBLE,
    "DECIMAL": Types.BIG_DEC,
    "BOOLEAN": Types.BOOLEAN,
    "CHAR": Types.STRING,
    "VARCHAR": Types.STRING,
    "BINARY": lambda: Types.PRIMITIVE_ARRAY(Types.BYTE()),
    "VARBINARY": lambda: Types.PRIMITIVE_ARRAY(Types.BYTE()),
    "DATE": Types.SQL_DATE,
    "TIME": Types.SQL_TIME,
    "TIMESTAMP": Types.SQL_TIMESTAMP,
    "TIMESTAMP_LTZ": Types.INSTANT,
    "INTERVAL_DAY_TIME": TimeIntervalTypeInfo,
    "INTERVAL_YEAR_MONTH": Types.INT,
}

#: The largest length of Flink's character and byte types.
LENGTH_MAX = 2**31 - 1


@dataclass(frozen=True)
class Resolution:
    """A unit in which an interval is told."""

    unit: str
    in_months: bool = False


@dataclass(frozen=True)
class RowField:
    """A field of a row type."""

    name: str
    data_type: DataType
    description: str | None = None

    def __str__(self) -> str:
        return f"`{self.name.replace('`', '``')}` {self.data_type}"


class RowType(DataType):
    """A row of named fields."""

    def __init__(self, fields: Sequence[RowField] = (), nullable: bool = True) -> None:
        super().__init__("ROW", tuple(fields), nullable)

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The fields, in order."""
        return self.parameters

    @property
    def names(self) -> list[str]:
        """The names of the fields, in order."""
        return [field.name for field in self.fields]

    def field_names(self) -> list[str]:
        """The names of the fields, in order."""
        return self.names

    def field_types(self) -> list[DataType]:
        """The types of the fields, in order."""
        return [field.data_type for field in self.fields]

    def not_null(self) -> DataType:
        """The same, of which no value is absent."""
        return RowType(self.fields, False)

    def to_type_info(self) -> TypeInformation:
        return Types.ROW_NAMED(
            self.names, [field_type.to_type_info() for field_type in self.field_types()]
        )

    def add(self, field: RowField | str, data_type: DataType | None = None) -> RowType:
        """Add a field to this row, as PyFlink does, which changes it.

        Args:
            field: or its name.
            data_type: of a field that is given by its name.
        """
        if isinstance(field, str):
            if data_type is None:
                raise ValueError(f"the type of {field!r} is missing")
            field = RowField(field, data_type)
        object.__setattr__(self, "parameters", (*self.fields, field))
        return self

    def __getitem__(self, key: str | int | slice) -> Any:
        """A field by its name or position; a slice is a row of some fields."""
        if isinstance(key, str):
            return dict(zip(self.names, self.fields, strict=True))[key]
        return RowType(self.fields[key]) if isinstance(key, slice) else self.fields[key]

    def __len__(self) -> int:
        return len(self.fields)

    def __iter__(self) -> Iterator[RowField]:
        return iter(self.fields)


class DataTypes:
    """Where programs get data types from: `DataTypes.INT()`, `DataTypes.ROW([...])`."""

    @staticmethod
    def _atomic(name: str, nullable: bool, *parameters: int) -> DataType:
        return DataType(name, parameters, nullable)

    @staticmethod
    def TINYINT(nullable: bool = True) -> DataType:
        """An integer of 8 bits."""
        return DataTypes._atomic("TINYINT", nullable)

    @staticmethod
    def SMALLINT(nullable: bool = True) -> DataType:
        """An integer of 16 bits."""
        return DataTypes._atomic("SMALLINT", nullable)

    @staticmethod
    def INT(nullable: bool = True) -> DataType:
        """An integer of 32 bits."""
        return DataTypes._atomic("INT", nullable)

    @staticmethod
    def BIGINT(nullable: bool = True) -> DataType:
        """An integer of 64 bits."""
        return DataTypes._atomic("BIGINT", nullable)

    @staticmethod
    def FLOAT(nullable: bool = True) -> DataType:
        """A floating-point number of 32 bits."""
        return DataTypes._atomic("FLOAT", nullable)

    @staticmethod
    def DOUBLE(nullable: bool = True) -> DataType:
        """A floating-point number of 64 bits."""
        return DataTypes._atomic("DOUBLE", nullable)

    @staticmethod
    def DECIMAL(precision: int, scale: int, nullable: bool = True) -> DataType:
        """A decimal number of so many digits, `scale` of them behind the point."""
        return DataTypes._atomic("DECIMAL", nullable, precision, scale)

    @staticmethod
    def BOOLEAN(nullable: bool = True) -> DataType:
        """A truth value."""
        return DataTypes._atomic("BOOLEAN", nullable)

    @staticmethod
    def CHAR(length: int, nullable: bool = True) -> DataType:
        """Text of a fixed length."""
        return DataTypes._atomic("CHAR", nullable, length)

    @staticmethod
    def VARCHAR(length: int, nullable: bool = True) -> DataType:
        """Text up to a length."""
        return DataTypes._atomic("VARCHAR", nullable, length)

    @staticmethod
    def STRING(nullable: bool = True) -> DataType:
        """Text."""
        return DataTypes._atomic("VARCHAR", nullable, LENGTH_MAX)

    @staticmethod
    def BINARY(length: int, nullable: bool = True) -> DataType:
        """Bytes of a fixed length."""
        return DataTypes._atomic("BINARY", nullable, length)

    @staticmethod
    def VARBINARY(length: int, nullable: bool = True) -> DataType:
        """Bytes up to a length."""
        return DataTypes._atomic("VARBINARY", nullable, length)

    @staticmethod
    def BYTES(nullable: bool = True) -> DataType:
        """Bytes."""
        return DataTypes._atomic("VARBINARY", nullable, LENGTH_MAX)

    @staticmethod
    def DATE(nullable: bool = True) -> DataType:
        """A day."""
        return DataTypes._atomic("DATE", nullable)

    @staticmethod
    def TIME(precision: int = 0, nullable: bool = True) -> DataType:
        """A time of day."""
        return DataTypes._atomic("TIME", nullable, precision)

    @staticmethod
    def TIMESTAMP(precision: int = 6, nullable: bool = True) -> DataType:
        """Day and time without zone."""
        return DataTypes._atomic("TIMESTAMP", nullable, precision)

    @staticmethod
    def TIMESTAMP_LTZ(precision: int = 6, nullable: bool = True) -> DataType:
        """A point on the time line."""
        return DataTypes._atomic("TIMESTAMP_LTZ", nullable, precision)

    TIMESTAMP_WITH_LOCAL_TIME_ZONE = TIMESTAMP_LTZ

    @staticmethod
    def NULL() -> DataType:
        """The type of NULL where nothing says another."""
        return DataType("NULL")

    @staticmethod
    def ARRAY(element_type: DataType, nullable: bool = True) -> DataType:
        """A list of one type."""
        return DataType("ARRAY", (element_type,), nullable)

    @staticmethod
    def MAP(key_type: DataType, value_type: DataType, nullable: bool = True) -> DataType:
        """A dict of one type of keys and one of values."""
        return DataType("MAP", (key_type, value_type), nullable)

    @staticmethod
    def MULTISET(element_type: DataType, nullable: bool = True) -> DataType:
        """Values of one type, each with how often it is there: a dict."""
        return DataType("MULTISET", (element_type,), nullable)

    @staticmethod
    def SECOND(fractional_precision: int = 6) -> Resolution:
        """Seconds, for `INTERVAL`."""
        return Resolution("SECOND")

    @staticmethod
    def MINUTE() -> Resolution:
        """Minutes, for `INTERVAL`."""
        return Resolution("MINUTE")

    @staticmethod
    def HOUR() -> Resolution:
        """Hours, for `INTERVAL`."""
        return Resolution("HOUR")

    @staticmethod
    def DAY(precision: int = 2) -> Resolution:
        """Days, for `INTERVAL`."""
        return Resolution("DAY")

    @staticmethod
    def MONTH() -> Resolution:
        """Months, for `INTERVAL`."""
        return Resolution("MONTH", in_months=True)

    @staticmethod
    def YEAR(precision: int = 2) -> Resolution:
        """Years, for `INTERVAL`."""
        return Resolution("YEAR", in_months=True)

    @staticmethod
    def INTERVAL(
        upper_resolution: Resolution, lower_resolution: Resolution | None = None
    ) -> DataType:
        """A span of time: a timedelta, or a number of months."""
        last = lower_resolution or upper_resolution
        if last.in_months != upper_resolution.in_months:
            raise ValueError(f"no interval is in {upper_resolution.unit} and {last.unit}")
        return DataType("INTERVAL_YEAR_MONTH" if last.in_months else "INTERVAL_DAY_TIME")

    @staticmethod
    def LIST_VIEW(element_type: DataType) -> DataType:
        """A list in the accumulator of an aggregate function."""
        return DataType("ARRAY", (element_type,))

    @staticmethod
    def MAP_VIEW(key_type: DataType, value_type: DataType) -> DataType:
        """A map in the accumulator of an aggregate function."""
        return DataType("MAP", (key_type, value_type))

    @staticmethod
    def FIELD(name: str, data_type: DataType, description: str | None = None) -> RowField:
        """A field of a row."""
        return RowField(name, data_type, description)

    @staticmethod
    def ROW(row_fields: Sequence[RowField] = (), nullable: bool = True) -> RowType:
        """A row of fields."""
        return RowType(row_fields, nullable)
