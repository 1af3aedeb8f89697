"""Schemas of Avro: parsed, as types, and as limits of numbers."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.errors import ConfigurationError, TypeMismatchError
from flowyarn.io.filesystems import open_input
from flowyarn.records.conversion import all_fit
from flowyarn.system.text import short


def fastavro_library() -> Any:
    """The library.

    Raises:
        ConfigurationError: it is not installed.
    """
    try:
        import fastavro
    except ImportError as error:
        raise ConfigurationError(
            "the Avro formats need the package fastavro",
            hint="pip install fastavro, in the job's environment",
        ) from error
    return fastavro


class AvroSchema:
    """A schema of Avro: made of its JSON text."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._parsed: Any = None

    def __getstate__(self) -> dict[str, Any]:
        return {"text": self.text, "_parsed": None}

    @property
    def parsed(self) -> Any:
        """The schema as fastavro wants it."""
        if self._parsed is None:
            self._parsed = fastavro_library().parse_schema(json.loads(self.text))
        return self._parsed

    @staticmethod
    def parse_string(json_schema: str) -> AvroSchema:
        """The schema in a JSON text.

        Raises:
            ConfigurationError: it is no Avro schema.
        """
        schema = AvroSchema(json_schema)
        from fastavro.schema import SchemaParseException, UnknownType

        try:
            _ = schema.parsed
        except (ValueError, KeyError, TypeError, SchemaParseException, UnknownType) as error:
            raise ConfigurationError(f"that is no Avro schema: {error!r}") from error
        return schema

    @staticmethod
    def parse_file(file_path: str) -> AvroSchema:
        """The schema in a file.

        Raises:
            InputError: the file cannot be read.
            ConfigurationError: it holds no Avro schema.
        """
        with open_input(file_path) as file:
            return AvroSchema.parse_string(file.read().decode())

    def __str__(self) -> str:
        return self.text


class GenericRecordAvroTypeInfo(TypeInformation):
    """A dict of the fields of an Avro record."""

    def __init__(self, schema: AvroSchema) -> None:
        self.schema = schema

    def _identity(self) -> tuple[Any, ...]:
        return (self.schema.text,)

    def __repr__(self) -> str:
        name = self.schema.parsed.get("name", "record")
        return f"GenericRecordAvroTypeInfo<{name}>"


_TYPES: dict[str, Callable[[], TypeInformation]] = {
    "boolean": Types.BOOLEAN,
    "int": Types.INT,
    "long": Types.LONG,
    "float": Types.FLOAT,
    "double": Types.DOUBLE,
    "string": Types.STRING,
    "enum": Types.STRING,
    "bytes": lambda: Types.PRIMITIVE_ARRAY(Types.BYTE()),
    "fixed": lambda: Types.PRIMITIVE_ARRAY(Types.BYTE()),
}


def type_of_schema(schema: Any) -> TypeInformation:
    """The type information of what a schema describes; what has none is any object."""
    if isinstance(schema, list):
        others = [one for one in schema if one != "null"]
        return type_of_schema(others[0]) if len(others) == 1 else Types.PICKLED_BYTE_ARRAY()
    if isinstance(schema, str):
        return _TYPES.get(schema, Types.PICKLED_BYTE_ARRAY)()
    if "logicalType" in schema:
        return Types.PICKLED_BYTE_ARRAY()
    type_name = schema["type"]
    if type_name == "record":
        fields = schema["fields"]
        return Types.ROW_NAMED(
            [field["name"] for field in fields], [type_of_schema(field["type"]) for field in fields]
        )
    if type_name == "array":
        return Types.LIST(type_of_schema(schema["items"]))
    return _TYPES.get(type_name, Types.PICKLED_BYTE_ARRAY)()


#: Checks many values of one schema, and raises an error if one does not fit.
Check = Callable[[list[Any]], None]

#: Avro's number types with a limit -> the codes of `struct` that check it.
_LIMITED: dict[str, str] = {"int": "i", "long": "q", "float": "f"}


def number_check(schema: Any, path: str = "") -> Check:
    """A function that raises TypeMismatchError where a number does not fit its type in the schema.

    fastavro would write another number, or one that is no `int`; its own validation takes eight
    times as long as writing. Unions of several types are not looked into.
    """
    type_name = schema["type"] if isinstance(schema, dict) else schema
    if isinstance(schema, list):
        others = [one for one in schema if one != "null"]
        return number_check(others[0], path) if len(others) == 1 else _nothing_to_check
    if type_name == "record":
        fields = {
            f["name"]: number_check(f["type"], f"{path}.{f['name']}") for f in schema["fields"]
        }
        checked = [(name, one) for name, one in fields.items() if one is not _nothing_to_check]

        def check_fields(records: list[Any]) -> None:
            for name, check in checked:
                check([record.get(name) for record in records if record is not None])

        return check_fields if checked else _nothing_to_check
    if type_name in ("array", "map"):
        check = number_check(schema["items" if type_name == "array" else "values"], f"{path}[]")
        if check is _nothing_to_check:
            return check
        values_of = iter if type_name == "array" else dict.values
        return lambda groups: check([one for group in groups if group for one in values_of(group)])
    if type_name in _LIMITED and not (isinstance(schema, dict) and "logicalType" in schema):
        return lambda numbers: _check_numbers(numbers, type_name, path)
    return _nothing_to_check


def _nothing_to_check(values: list[Any]) -> None:
    pass


def _check_numbers(numbers: list[Any], kind: str, path: str) -> None:
    code = _LIMITED[kind]
    numbers = [number for number in numbers if number is not None]
    if not all_fit(code, numbers):
        wrong = next(number for number in numbers if not all_fit(code, [number]))
        raise TypeMismatchError(
            f"{short(wrong)} in {path.lstrip('.') or 'a record'} does not fit into the Avro type "
            f"{kind}",
            hint="choose a type of the schema that has room for it",
        )
