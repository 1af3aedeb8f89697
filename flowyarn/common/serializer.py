"""Serializer classes for PyFlink compatibility. flowyarn itself does not use them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from io import BytesIO
from typing import Generic, TypeVar

__all__ = ["TypeSerializer"]

T = TypeVar("T")


class TypeSerializer(ABC, Generic[T]):
    """Base class for serializers that write values of one type to a stream and read them back.

    The encoding must be self-delimiting, because several values are written consecutively to the
    same stream.
    """

    @abstractmethod
    def serialize(self, element: T, stream: BytesIO) -> None:
        """Write a value to a stream.

        Args:
            element: The value to write.
            stream: The output stream.
        """

    @abstractmethod
    def deserialize(self, stream: BytesIO) -> T:
        """Read the next value from a stream.

        Args:
            stream: The input stream, positioned at the start of a value.

        Returns:
            The deserialized value.
        """

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    def __hash__(self) -> int:
        return hash(repr(self))

    def __repr__(self) -> str:
        return f"{type(self).__name__}()"


class VoidNamespaceSerializer(TypeSerializer[bytes]):
    """PyFlink's serializer for state without a namespace. Writes nothing and reads `b""`."""

    def serialize(self, element: bytes, stream: BytesIO) -> None:
        """Write nothing."""

    def deserialize(self, stream: BytesIO) -> bytes:
        return b""
