"""Records as bytes and back, where they leave for other systems or come from them."""

from __future__ import annotations

import codecs
import importlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.java_format import to_java_string
from flowyarn.common.typeinfo import TypeInformation, Types

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "BulkWriter",
    "BulkWriterFactory",
    "ByteArraySchema",
    "DeserializationSchema",
    "Encoder",
    "RowFieldExtractorSchema",
    "SerializationSchema",
    "SimpleStringSchema",
]

#: Schemas that programs for PyFlink 1.15 and earlier import from this module -> their modules.
_MOVED: Final = {
    f"{format_name}Row{direction}Schema": f"flowyarn.formats.{format_name.lower()}"
    for format_name in ("Avro", "Csv", "Json")
    for direction in ("Deserialization", "Serialization")
}


def __getattr__(name: str) -> Any:
    if name not in _MOVED:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_MOVED[name]), name)


class SerializationSchema(ABC):
    """Makes bytes of records. Shipped to the tasks; one copy a subtask."""

    def open(self) -> None:  # noqa: B027
        """Called once in the task, before the first record."""

    @abstractmethod
    def serialize(self, element: Any) -> bytes:
        """The record's bytes."""

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        """The bytes of many records; a schema may have a faster way for them."""
        return list(map(self.serialize, elements))


class DeserializationSchema(ABC):
    """Makes records of bytes. Shipped to the tasks; one copy a subtask.

    Attributes:
        prefers_columns: `deserialize_columns` is faster than `deserialize_all` even where rows are
            made of the columns next.
        gives_lists: bytes may have any number of records: `deserialize` gives a list of them.
    """

    prefers_columns = True
    gives_lists = False

    def open(self) -> None:  # noqa: B027
        """Called once in the task, before the first bytes."""

    @abstractmethod
    def deserialize(self, message: bytes) -> Any:
        """The record; None for bytes that are to be skipped.

        An error fails the job: a schema that shall survive bad input returns None for it.
        """

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        """The records of many messages, one each; a schema may have a faster way for them."""
        return [self.deserialize(message) for message in messages]

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """The records of many messages as columns, one row each, where that is faster.

        None leaves them to `deserialize_all`: also where a message is corrupt, or left out.
        """
        return None

    def is_end_of_stream(self, next_element: Any) -> bool:
        """Whether this record says that nothing more will come; it is not emitted then."""
        return False

    def get_produced_type(self) -> TypeInformation:
        """The type of the records."""
        return Types.PICKLED_BYTE_ARRAY()


class SimpleStringSchema(SerializationSchema, DeserializationSchema):
    """Text in some encoding."""

    prefers_columns = False

    def __init__(self, charset: str = "UTF-8") -> None:
        "".encode(charset)  # an unknown charset raises an error here, not only in the task
        self._charset = charset

    def serialize(self, element: Any) -> bytes:
        """The text's bytes.

        Raises:
            TypeError: the record is no text.
        """
        if not isinstance(element, str):
            raise TypeError(f"{element!r} is no str: map the records to text first")
        return element.encode(self._charset)

    def deserialize(self, message: bytes) -> str:
        """The bytes' text; what is no text in the encoding is replaced by U+FFFD, as Java does."""
        return message.decode(self._charset, "replace")

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        if type(self).deserialize is not SimpleStringSchema.deserialize:
            return super().deserialize_all(messages)
        charset = self._charset
        if codecs.lookup(charset).name == "utf-8":
            try:
                # UTF-8 without a handler of errors is a third faster.
                return [message.decode() for message in messages]
            except UnicodeDecodeError:
                pass
        return [message.decode(charset, "replace") for message in messages]

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """The texts of many messages as a column; None where some are no UTF-8."""
        import pyarrow as pa

        is_own = type(self).deserialize is SimpleStringSchema.deserialize
        if not is_own or codecs.lookup(self._charset).name != "utf-8":
            return None
        try:
            texts = pa.array(messages, pa.binary()).cast(pa.string())
        except pa.ArrowInvalid:
            return None
        return pa.RecordBatch.from_arrays([texts], names=["f0"])

    def get_produced_type(self) -> TypeInformation:
        return Types.STRING()


class ByteArraySchema(SerializationSchema, DeserializationSchema):
    """Bytes as they are."""

    def serialize(self, element: bytes) -> bytes:
        return bytes(element)

    def deserialize(self, message: bytes) -> bytes:
        return message

    def get_produced_type(self) -> TypeInformation:
        return Types.PRIMITIVE_ARRAY(Types.BYTE())


@dataclass(frozen=True)
class RowFieldExtractorSchema(SerializationSchema):
    """One field of each record, which holds bytes: a message's key, for example.

    Args:
        field_index: its position, from 0.

    Raises:
        ValueError: the position is negative.
    """

    field_index: int

    def __post_init__(self) -> None:
        if self.field_index < 0:
            raise ValueError(f"Field index must be non-negative, got: {self.field_index}")

    def serialize(self, element: Any) -> bytes:
        """The field's bytes; none where the field, or the record, is None.

        Raises:
            TypeError: the field holds something else.
        """
        value = None if element is None else element[self.field_index]
        if not isinstance(value, bytes | bytearray | None):
            raise TypeError(
                f"field {self.field_index} of {element!r} holds no bytes: encode it in a map before"
            )
        return bytes(value or b"")


class Encoder(ABC):
    """Writes records to a file one by one (FileSink in row format)."""

    @abstractmethod
    def encode(self, element: Any, stream: BinaryIO) -> None:
        """Write one record."""

    def with_type(self, type_info: TypeInformation | None) -> Encoder:
        """The encoder for records of a known type; by default the same."""
        return self

    @staticmethod
    def simple_string_encoder(charset_name: str = "UTF-8") -> Encoder:
        """One line a record: text as it is, typed records as Flink prints them, others by str()."""
        return SimpleStringEncoder(charset_name)


class SimpleStringEncoder(Encoder):
    """One line of text a record."""

    def __init__(
        self, charset_name: str = "UTF-8", type_info: TypeInformation | None = None
    ) -> None:
        "".encode(charset_name)
        self._charset = charset_name
        self._type_info = type_info

    def encode(self, element: Any, stream: BinaryIO) -> None:
        stream.write((self.text(element) + "\n").encode(self._charset))

    def text(self, element: Any) -> str:
        """The record's line."""
        if isinstance(element, str):
            return element
        typed = self._type_info is not None and self._type_info != Types.PICKLED_BYTE_ARRAY()
        return to_java_string(element, self._type_info) if typed else str(element)

    def with_type(self, type_info: TypeInformation | None) -> Encoder:
        return SimpleStringEncoder(self._charset, type_info)


class BulkWriter(ABC):
    """Writes batches to one file (FileSink in bulk format)."""

    def write_batch(self, batch: pa.RecordBatch) -> None:
        """Write records by their columns."""
        raise AssertionError(f"{type(self).__name__} does not write columns")

    def write_rows(self, rows: list[Any]) -> None:
        """Write records as they are; asked for instead where the factory says `by_rows`."""
        raise AssertionError(f"{type(self).__name__} does not write rows")

    @abstractmethod
    def finish(self) -> None:
        """Write what belongs to the file's end. The stream stays open: its owner closes it."""


class BulkWriterFactory(ABC):
    """Makes a BulkWriter for every new file.

    Attributes:
        by_rows: its writers take records as they are, not as columns.
    """

    by_rows: bool = False

    @abstractmethod
    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        """A writer of records of that type to that stream."""

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Write what is in several files of this format as one (`FileSink.enable_compact`).

        A format that does not define it cannot be compacted by `ConcatFileCompactor`.

        Args:
            files: open for reading, each until the next is asked for.
            stream: the new file. It stays open: its owner closes it.
        """
        raise AssertionError(f"files of {type(self).__name__} cannot be joined")


class RowDataBulkWriterFactory(BulkWriterFactory):
    """A factory of writers of rows whose type is known beforehand."""

    def __init__(self, row_type: Any) -> None:
        self._row_type = row_type

    def get_row_type(self) -> Any:
        """The rows' type."""
        return self._row_type
