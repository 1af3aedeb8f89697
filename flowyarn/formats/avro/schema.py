"""Avro schemas: parsing, conversion to type information, and numeric range checks."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.errors import ConfigurationError, TypeMismatchError
from flowyarn.io.filesystems import open_input
from flowyarn.records.conversion import all_fit
from flowyarn.system.extras import install_hint
from flowyarn.system.text import short


def fastavro_library() -> Any:
    """Import and return the `fastavro` module.

    Raises:
        ConfigurationError: If fastavro is not installed.
    """
    try:
        import fastavro
    except ImportError as error:
        raise ConfigurationError(
            "the Avro formats require the fastavro package",
            hint=install_hint("avro"),
        ) from error
    return fastavro


class AvroSchema:
    """An Avro schema.

    Create an instance with `parse_string` or `parse_file`, which also validate the schema.

    Args:
        text: The schema as a JSON string.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self._parsed: Any = None

    def __getstate__(self) -> dict[str, Any]:
        return {"text": self.text, "_parsed": None}

    @property
    def parsed(self) -> Any:
        """The schema in fastavro's parsed form, computed on first access."""
        if self._parsed is None:
            self._parsed = fastavro_library().parse_schema(json.loads(self.text))
        return self._parsed

    @staticmethod
    def parse_string(json_schema: str) -> AvroSchema:
        """Parse an Avro schema from a JSON string.

        Args:
            json_schema: The schema definition.

        Returns:
            The parsed schema.

        Raises:
            ConfigurationError: If the string is not a valid Avro schema.
        """
        schema = AvroSchema(json_schema)
        fastavro = fastavro_library()
        schema_errors = (fastavro.schema.SchemaParseException, fastavro.schema.UnknownType)
        try:
            _ = schema.parsed
        except (ValueError, KeyError, TypeError, *schema_errors) as error:
            raise ConfigurationError(f"invalid Avro schema: {error!r}") from error
        return schema

    @staticmethod
    def parse_file(file_path: str) -> AvroSchema:
        """Parse an Avro schema from a file.

        Args:
            file_path: The path of a UTF-8 file that contains the schema as JSON.

        Returns:
            The parsed schema.

        Raises:
            InputError: If the file cannot be read.
            ConfigurationError: If the file does not contain a valid Avro schema.
        """
        with open_input(file_path) as file:
            return AvroSchema.parse_string(file.read().decode())

    def __str__(self) -> str:
        return self.text


class GenericRecordAvroTypeInfo(TypeInformation):
    """Type information for generic Avro records, which are dicts of field names to values.

    Args:
        schema: The Avro schema of the records.
    """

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
    """Return the type information for an Avro schema. Types with no equivalent are pickled."""
    if isinstance(schema, list):
        non_null = [member for member in schema if member != "null"]
        return type_of_schema(non_null[0]) if len(non_null) == 1 else Types.PICKLED_BYTE_ARRAY()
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


#: Checks a list of values against one schema and raises an error if any is out of range.
Check = Callable[[list[Any]], None]

#: Range-limited Avro numeric type -> the `struct` format code used to check its range.
_LIMITED: dict[str, str] = {"int": "i", "long": "q", "float": "f"}


def number_check(schema: Any, path: str = "") -> Check:
    """Return a function that raises TypeMismatchError for numbers outside their Avro range.

    Without this check, fastavro would write a different number, or one that is not a valid `int`.
    Its own validation takes eight times as long as writing. Logical types and unions of several
    non-null types are not checked.
    """
    type_name = schema["type"] if isinstance(schema, dict) else schema
    if isinstance(schema, list):
        non_null = [item for item in schema if item != "null"]
        return number_check(non_null[0], path) if len(non_null) == 1 else _nothing_to_check
    if type_name == "record":
        fields = {
            f["name"]: number_check(f["type"], f"{path}.{f['name']}") for f in schema["fields"]
        }
        checked = [(name, item) for name, item in fields.items() if item is not _nothing_to_check]

        def check_fields(records: list[Any]) -> None:
            for name, check in checked:
                check([record.get(name) for record in records if record is not None])

        return check_fields if checked else _nothing_to_check
    if type_name in ("array", "map"):
        check = number_check(schema["items" if type_name == "array" else "values"], f"{path}[]")
        if check is _nothing_to_check:
            return check
        values_of = iter if type_name == "array" else dict.values
        return lambda groups: check(
            [item for group in groups if group for item in values_of(group)]
        )
    if type_name in _LIMITED and not (isinstance(schema, dict) and "logicalType" in schema):
        return lambda numbers: _check_numbers(numbers, type_name, path)
    return _nothing_to_check


def _nothing_to_check(values: list[Any]) -> None:
    pass


def _check_numbers(numbers: list[Any], kind: str, path: str) -> None:
    code = _LIMITED[kind]
    numbers = [number for number in numbers if number is not None]
    if not all_fit(code, numbers):
        invalid = next(number for number in numbers if not all_fit(code, [number]))
        raise TypeMismatchError(
            f"{short(invalid)} in {path.lstrip('.') or 'a record'} does not fit into the Avro type "
            f"{kind}",
            hint="use a wider type in the Avro schema",
        )
