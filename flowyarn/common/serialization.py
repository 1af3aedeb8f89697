"""Schemas, encoders and bulk writers that convert records for external systems."""

from __future__ import annotations

import codecs
import importlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.java_format import to_java_string
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.system.deprecation import RenamedAttributes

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

#: Maps each schema name that programs for PyFlink 1.15 and earlier import from this module to the
#: module that defines it.
_MOVED: Final = {
    f"{format_name}Row{direction}Schema": f"flowyarn.formats.{module}"
    for format_name, module in (
        ("Avro", "avro.files"),
        ("Csv", "csv.format"),
        ("Json", "json.format"),
    )
    for direction in ("Deserialization", "Serialization")
}


def __getattr__(name: str) -> Any:
    if name not in _MOVED:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_MOVED[name]), name)


class SerializationSchema(ABC):
    """Base class for schemas that serialize records to bytes.

    The schema is shipped with the job, and each subtask uses its own copy.
    """

    def open(self) -> None:  # noqa: B027
        """Initialize the schema. Called once per subtask, before the first record."""

    @abstractmethod
    def serialize(self, element: Any) -> bytes:
        """Serialize a record.

        Args:
            element: The record to serialize.

        Returns:
            The serialized record.
        """

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        """Serialize a batch of records.

        The default implementation calls `serialize` for each record. Subclasses can override it
        with a faster implementation.

        Args:
            elements: The records to serialize.

        Returns:
            The serialized records, in input order.
        """
        return list(map(self.serialize, elements))

    def serialize_columns(self, columns: pa.RecordBatch) -> list[bytes] | None:
        """Serialize a batch of records that are stored as Arrow columns.

        This is an optional fast path. The default implementation returns None.

        Args:
            columns: The records to serialize, with one column per field.

        Returns:
            The result that `serialize_all` returns for the same records, or None to fall back to
            `serialize_all`.
        """
        return None


class DeserializationSchema(ABC):
    """Base class for schemas that deserialize bytes into records.

    The schema is shipped with the job, and each subtask uses its own copy.

    Attributes:
        prefers_columns: Whether `deserialize_columns` is faster than `deserialize_all` even if the
            columns are then converted to rows.
        returns_lists: Whether a message can contain any number of records. If true, `deserialize`
            returns a list of records.
    """

    prefers_columns = True
    returns_lists = False

    def open(self) -> None:  # noqa: B027
        """Initialize the schema. Called before the first message.

        A file source may call this method again for each split.
        """

    @abstractmethod
    def deserialize(self, message: bytes) -> Any:
        """Deserialize a message.

        An exception fails the job, unless the source is configured to skip messages that cannot be
        deserialized. To tolerate invalid input, return None instead of raising.

        Args:
            message: The bytes to deserialize.

        Returns:
            The record, or None to skip the message.
        """

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        """Deserialize a batch of messages.

        The default implementation calls `deserialize` for each message. Subclasses can override it
        with a faster implementation.

        Args:
            messages: The messages to deserialize.

        Returns:
            One result of `deserialize` per message, in input order.
        """
        return [self.deserialize(message) for message in messages]

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """Deserialize a batch of messages into Arrow columns.

        This is an optional fast path. The default implementation returns None.

        Args:
            messages: The messages to deserialize.

        Returns:
            A record batch with the records of all messages in order, or None to fall back to
            `deserialize_all`. An implementation must return None if `deserialize` would raise an
            exception for a message.

            The batch has one column per field, optionally followed by `$kind` and `$message`.
            `$kind` (int8) is the value of each row's `RowKind`. By default, all rows are inserts.
            `$message` (int32) is the index of each row's message. That column is required unless
            each message has exactly one row.
        """
        return None

    def is_end_of_stream(self, next_element: Any) -> bool:
        """Return False. No built-in source supports ending a stream at a record.

        The Kafka source rejects a schema that overrides this method. Use
        `KafkaSourceBuilder.set_bounded` instead.

        Args:
            next_element: The deserialized record to check.
        """
        return False

    def get_produced_type(self) -> TypeInformation:
        """Return the type of the deserialized records, `Types.PICKLED_BYTE_ARRAY()` by default."""
        return Types.PICKLED_BYTE_ARRAY()


class SimpleStringSchema(SerializationSchema, DeserializationSchema):
    """A schema that serializes and deserializes strings.

    Args:
        charset: The name of the character encoding.

    Raises:
        LookupError: If `charset` is unknown.
    """

    prefers_columns = False

    def __init__(self, charset: str = "UTF-8") -> None:
        "".encode(charset)  # fail on an unknown charset before the job runs
        self._charset = charset

    def serialize(self, element: Any) -> bytes:
        """Encode a string in the schema's charset.

        Args:
            element: The string to encode.

        Returns:
            The encoded string.

        Raises:
            TypeError: If `element` is not a string.
        """
        if not isinstance(element, str):
            raise TypeError(f"expected a str, got {element!r}; map the records to strings first")
        return element.encode(self._charset)

    def deserialize(self, message: bytes) -> str:
        """Decode a message in the schema's charset.

        Args:
            message: The bytes to decode.

        Returns:
            The decoded string. As in Java, invalid byte sequences are replaced with U+FFFD.
        """
        return message.decode(self._charset, "replace")

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        if type(self).deserialize is not SimpleStringSchema.deserialize:
            return super().deserialize_all(messages)
        charset = self._charset
        if codecs.lookup(charset).name == "utf-8":
            try:
                # Decoding UTF-8 without an error handler is a third faster.
                return [message.decode() for message in messages]
            except UnicodeDecodeError:
                pass
        return [message.decode(charset, "replace") for message in messages]

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """Decode a batch of UTF-8 messages into an Arrow string column.

        Args:
            messages: The messages to decode.

        Returns:
            A record batch with the single column `f0`. The result is None if the charset is not
            UTF-8, a message is not valid UTF-8, or a subclass overrides `deserialize`.
        """
        import pyarrow as pa

        uses_default_deserialize = type(self).deserialize is SimpleStringSchema.deserialize
        if not uses_default_deserialize or codecs.lookup(self._charset).name != "utf-8":
            return None
        try:
            strings = pa.array(messages, pa.binary()).cast(pa.string())
        except pa.ArrowInvalid:
            return None
        return pa.RecordBatch.from_arrays([strings], names=["f0"])

    def get_produced_type(self) -> TypeInformation:
        return Types.STRING()


class ByteArraySchema(SerializationSchema, DeserializationSchema):
    """A schema that passes bytes through unchanged."""

    def serialize(self, element: bytes) -> bytes:
        return bytes(element)

    def deserialize(self, message: bytes) -> bytes:
        return message

    def get_produced_type(self) -> TypeInformation:
        return Types.PRIMITIVE_ARRAY(Types.BYTE())


@dataclass(frozen=True)
class RowFieldExtractorSchema(SerializationSchema):
    """A schema that extracts one bytes field from each record, for example as a message key.

    Args:
        field_index: The zero-based position of the field.

    Raises:
        ValueError: If `field_index` is negative.
    """

    field_index: int

    def __post_init__(self) -> None:
        if self.field_index < 0:
            raise ValueError(f"Field index must be non-negative, got: {self.field_index}")

    def serialize(self, element: Any) -> bytes:
        """Return the field's value, or empty bytes if the field or the record is None.

        Raises:
            TypeError: If the field is not `bytes`, a `bytearray` or None.
        """
        value = None if element is None else element[self.field_index]
        if not isinstance(value, bytes | bytearray | None):
            raise TypeError(
                f"field {self.field_index} of {element!r} is not bytes; encode it with map() first"
            )
        return bytes(value or b"")


class Encoder(ABC):
    """Base class for encoders, which write one record at a time for a row-format `FileSink`."""

    @abstractmethod
    def encode(self, element: Any, stream: BinaryIO) -> None:
        """Write a record to a stream.

        Args:
            element: The record to write.
            stream: The binary output stream.
        """

    def with_type(self, type_info: TypeInformation | None) -> Encoder:
        """Return an encoder for records of a specific type.

        The default implementation returns this encoder.

        Args:
            type_info: The type of the records, or None if it is unknown.
        """
        return self

    @staticmethod
    def simple_string_encoder(charset_name: str = "UTF-8") -> Encoder:
        """Return an encoder that writes each record as a line of text.

        Strings are written unchanged. Records with a declared type are formatted as Flink prints
        them. All other records are converted with `str()`.

        Args:
            charset_name: The name of the character encoding.

        Raises:
            LookupError: If `charset_name` is unknown.
        """
        return SimpleStringEncoder(charset_name)


class SimpleStringEncoder(Encoder):
    """An encoder that writes each record as a line of text."""

    def __init__(
        self, charset_name: str = "UTF-8", type_info: TypeInformation | None = None
    ) -> None:
        "".encode(charset_name)
        self._charset = charset_name
        self._type_info = type_info

    def encode(self, element: Any, stream: BinaryIO) -> None:
        stream.write((self.text(element) + "\n").encode(self._charset))

    def text(self, element: Any) -> str:
        """Format a record as a string, without a line terminator."""
        if isinstance(element, str):
            return element
        typed = self._type_info is not None and self._type_info != Types.PICKLED_BYTE_ARRAY()
        return to_java_string(element, self._type_info) if typed else str(element)

    def with_type(self, type_info: TypeInformation | None) -> Encoder:
        return SimpleStringEncoder(self._charset, type_info)


class BulkWriter(ABC):
    """Base class for writers that write batches to one file of a bulk-format `FileSink`."""

    def write_batch(self, batch: pa.RecordBatch) -> None:
        """Write an Arrow record batch."""
        raise AssertionError(f"{type(self).__name__} does not write columns")

    def write_rows(self, rows: list[Any]) -> None:
        """Write a list of records. Replaces `write_batch` if the factory has `accepts_rows`."""
        raise AssertionError(f"{type(self).__name__} does not write rows")

    @abstractmethod
    def finish(self) -> None:
        """Finish the file, for example by writing its footer, but leave the stream open.

        The owner of the stream closes it.
        """


class BulkWriterFactory(RenamedAttributes, ABC):
    """Base class for factories that create a `BulkWriter` for each new file.

    Attributes:
        accepts_rows: Whether the writers accept lists of records instead of Arrow record batches.
        also_accepts_columns: Whether writers that accept lists of records also accept Arrow
            record batches. If so, a columnar batch is written without creating its records.
    """

    _deprecated_names = {"by_rows": "accepts_rows", "also_by_columns": "also_accepts_columns"}

    accepts_rows: bool = False
    also_accepts_columns: bool = False

    @abstractmethod
    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        """Create a writer for a new file.

        Args:
            stream: The binary output stream of the file.
            type_info: The type of the records.

        Returns:
            A writer that writes to `stream`.
        """

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Merge several files of this format into one file, for `FileSink.enable_compact`.

        `ConcatFileCompactor` can only compact formats that override this method.

        Args:
            files: The input files. Each file is open for reading until the next is requested.
            stream: The output stream of the merged file. Leave it open, because its owner closes
                it.

        Raises:
            AssertionError: If the format does not override this method.
        """
        raise AssertionError(f"files of {type(self).__name__} cannot be joined")


class RowDataBulkWriterFactory(BulkWriterFactory):
    """Base class for bulk writer factories whose row type is known in advance.

    Args:
        row_type: The type of the rows to write.
    """

    def __init__(self, row_type: Any) -> None:
        self._row_type = row_type

    def get_row_type(self) -> Any:
        """Return the type of the rows to write."""
        return self._row_type
