"""`OutputTag`, the identifier of a side output."""

from __future__ import annotations

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.datastream.utils import ArgumentTypeError
from flowyarn.records.values import immutable

__all__ = ["OutputTag"]


@immutable
class OutputTag:
    """Identifies a side output and declares the type of its records.

    A function emits to the side output by yielding `(tag, value)`. Use
    `DataStream.get_side_output(tag)` to read the side output. Two tags are equal if their IDs are
    equal.

    Args:
        tag_id: The name of the side output. Must not be empty.
        type_info: The type of the records, or a list of field types for a `Row`. If None, the
            records can be any objects.

    Raises:
        ArgumentTypeError: If `tag_id` is not a non-empty string, or if `type_info` is not a
            `TypeInformation`, a list or None.
    """

    __slots__ = ("tag_id", "type_info")

    def __init__(
        self, tag_id: str, type_info: TypeInformation | list[TypeInformation] | None = None
    ):
        if not isinstance(tag_id, str) or not tag_id:
            raise ArgumentTypeError(
                "OutputTag tag_id must not be None or empty string",
                detail=f"got {tag_id!r}",
            )
        if isinstance(type_info, list):
            type_info = RowTypeInfo(type_info)
        elif type_info is not None and not isinstance(type_info, TypeInformation):
            raise ArgumentTypeError(
                "OutputTag type_info must be None, list or TypeInformation",
                detail=f"got {type_info!r}",
            )
        self.tag_id = tag_id
        self.type_info: TypeInformation | None = type_info

    def __eq__(self, other: object) -> bool:
        return isinstance(other, OutputTag) and self.tag_id == other.tag_id

    def __hash__(self) -> int:
        return hash(self.tag_id)

    def __repr__(self) -> str:
        return f"OutputTag({self.tag_id!r})"
