from collections.abc import Callable, Mapping
from typing import Any

class Column:
    children: tuple[Column, ...]
    def __init__(
        self, arrow_type: Any, layout: str, width: int, children: tuple[Column, ...]
    ) -> None: ...

class Reader:
    # The readers of fields, branches or items, or the encoded symbols of an enum.
    children: tuple[Reader, ...] | tuple[bytes, ...]
    def __init__(
        self,
        operation: str,
        # Receives the values. Without a column, they are only checked.
        column: Column | None = None,
        children: tuple[Reader, ...] | tuple[bytes, ...] = (),
        *,
        # The size of a `fixed`, or -1 if the size precedes the bytes.
        size: int = -1,
        # The inclusive bounds of an integer. `high` also limits the size of bytes.
        low: int = 0,
        high: int = ...,
        # The exclusive bound of the magnitude of an unscaled decimal.
        limit: int = 0,
        # Convert an integer or a decimal to the unit of the column.
        factor: int = 1,
        divisor: int = 1,
    ) -> None: ...

class Writer:
    def __init__(
        self,
        operation: str,
        # Whether the Avro type is a union of null and the array's type.
        is_nullable: bool,
        array: Any,
        children: tuple[Writer, ...],
        # The size of a number in bytes.
        width: int,
        # Converts an integer to the unit of the Avro type.
        divisor: int,
    ) -> None: ...

def decode(
    root: Column, messages: list[bytes], header_size: int, readers: Mapping[bytes, Reader]
) -> list[int]: ...
def decode_block(root: Column, block: bytes, count: int, reader: Reader) -> bool: ...
def finish(root: Column, array_of: Callable[..., Any], buffer_of: Callable[..., Any]) -> Any: ...
def encode(root: Writer, header: bytes) -> list[bytes] | None: ...
