"""What a format of tables is, and how it is found: `'format' = 'json'`.

A format is for messages, for files, or for both. Its options begin with its name in CREATE TABLE:
`'json.ignore-parse-errors' = 'true'`. Packages add others by entry points of the group
`flowyarn.formats`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.system.plugins import Plugins
from flowyarn.system.text import nearest
from flowyarn.table.table_descriptor import FormatDescriptor, TableDescriptor, format_prefix

if TYPE_CHECKING:
    from flowyarn.common.serialization import BulkWriterFactory
    from flowyarn.io.file_source import BulkFormat, StreamFormat

_TEXTS: Final = "flowyarn.table.formats.text"
_BINARY: Final = "flowyarn.table.formats.binary"
_CHANGES: Final = "flowyarn.table.formats.changelog"

#: Formats by their names in CREATE TABLE.
_FORMATS: Final = Plugins(
    "flowyarn.formats",
    {
        "avro": f"{_BINARY}:Avro",
        "avro-confluent": f"{_BINARY}:AvroConfluent",
        "canal-json": f"{_CHANGES}:Canal",
        "csv": f"{_TEXTS}:Csv",
        "debezium-json": f"{_CHANGES}:Debezium",
        "json": f"{_TEXTS}:Json",
        "maxwell-json": f"{_CHANGES}:Maxwell",
        "ogg-json": f"{_CHANGES}:GoldenGate",
        "orc": f"{_BINARY}:Orc",
        "parquet": f"{_BINARY}:Parquet",
        "raw": f"{_TEXTS}:Raw",
    },
)


class Format:
    """How the rows of a table are written; a subclass of `MessageFormat`, `FileFormat` or both.

    Methods get its options without its name before them.

    Attributes:
        options: the keys that it knows.
    """

    options: Collection[str] = ()

    def between_times(self, options: Mapping[str, str]) -> str | None:
        """What stands between date and time, if times are written as texts.

        Raises:
            SqlError: an option for that is wrong.
        """
        return None


class MessageFormat(Format, ABC):
    """A row is a message, as in Kafka.

    Attributes:
        tells_changes: messages say what became of a row, which may be changed and deleted.
    """

    tells_changes = False

    @abstractmethod
    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        """What makes Rows of messages.

        Args:
            options: those of the format.
            fields: the columns.
        """

    @abstractmethod
    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        """What makes messages of Rows.

        Args:
            options: those of the format.
            fields: the columns.
            row: the type of the Rows: times are texts in it, if `between_times` says so.
            subject: what a schema registry calls such messages, if the options do not say it.
        """


class FileFormat(Format, ABC):
    """Rows are in files."""

    @abstractmethod
    def reader(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> StreamFormat | BulkFormat:
        """What reads files as Rows with these columns."""

    @abstractmethod
    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        """What writes Rows to files; for the arguments see `MessageFormat.writing`."""


@cache
def _format(name: str) -> Format | None:
    format_class: Callable[[], Format] | None = _FORMATS.load(name)
    return None if format_class is None else format_class()


def options_of(
    table: TableDescriptor, option: str, kind: type[Format], *, changes: bool = True
) -> list[str]:
    """The keys of the options that a table's format has, such as `value.csv.field-delimiter`.

    Args:
        table: may have no such format.
        option: which names the format, such as `value.format`.
        kind: MessageFormat or FileFormat: what the connector writes.
        changes: a format may tell changes.

    Raises:
        SqlError: there is no such format.
    """

    def fits(name: str) -> bool:
        form = _format(name)
        return isinstance(form, kind) and (changes or not getattr(form, "tells_changes", False))

    name = table.options.get(option)
    if name is None:
        return []
    if not fits(name):
        names = [one for one in _FORMATS.names() if fits(one)]
        raise SqlError(
            f"the connector {table.connector} has no format {name!r}",
            detail=f"it has {', '.join(names)}",
            hint=nearest(name, names)
            or "packages can bring others: see docs/guides/writing-a-connector.md",
        )
    form = _format(name)
    assert form is not None
    return [f"{format_prefix(option, name)}{one}" for one in form.options]


def message_format(form: FormatDescriptor) -> MessageFormat:
    """The format of a table whose options were checked: see `options_of`."""
    table_format = _format(form.format)
    assert isinstance(table_format, MessageFormat), f"{form.format} is no format of messages"
    return table_format


def file_format(form: FormatDescriptor) -> FileFormat:
    """The same for files."""
    table_format = _format(form.format)
    assert isinstance(table_format, FileFormat), f"{form.format} is no format of files"
    return table_format


def is_true(options: Mapping[str, str], key: str) -> bool:
    """Whether an option is on.

    Raises:
        SqlError: it is neither true nor false.
    """
    text = options.get(key, "false").lower()
    if text not in ("true", "false"):
        raise SqlError(f"{key} is true or false, not {options[key]!r}")
    return text == "true"


def row_type(fields: Sequence[RowField]) -> RowTypeInfo:
    """The type of Rows with such fields."""
    type_info = DataTypes.ROW(list(fields)).to_type_info()
    assert isinstance(type_info, RowTypeInfo)
    return type_info
