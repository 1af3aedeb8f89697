"""Resolution of an operator's output type from its declaration, function or type hints."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from flowyarn.datastream.utils import ArgumentTypeError, ResultTypeQueryable

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation


class OutputType(NamedTuple):
    """An output type (None if unknown) and whether the user declared it.

    Records are converted only to declared types.
    """

    type_info: TypeInformation | None
    declared: bool


UNKNOWN = OutputType(None, False)


def declared_type(output_type: Any) -> TypeInformation | None:
    """Normalize a declared type to a `TypeInformation`, or return None if there is none.

    A list is interpreted as the field types of a `Row`.

    Raises:
        ArgumentTypeError: If `output_type` is not a `TypeInformation`, a list or None.
    """
    if output_type is None:
        return None
    from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation

    if isinstance(output_type, list):
        return RowTypeInfo(output_type)
    if not isinstance(output_type, TypeInformation):
        raise ArgumentTypeError(
            "output_type must be None, list or TypeInformation",
            detail=f"got {output_type!r}",
            hint="for example output_type=Types.STRING()",
        )
    return output_type


def output_type_of(
    function: Any, method: str, output_type: Any, *, many: bool = False
) -> OutputType:
    """Return the type of the records that a function produces.

    Args:
        function: A `Function` object or a callable.
        method: The name of the method that produces the records, such as "map" or "flat_map".
        output_type: The type that the user declared, or None.
        many: Whether the function returns an iterable of records.
    """
    type_info = declared_type(output_type)
    if type_info is not None:
        return OutputType(type_info, True)
    if isinstance(function, ResultTypeQueryable):
        return OutputType(function.get_produced_type(), False)
    from flowyarn.records.hints import type_from_hints

    producer = getattr(function, method, function)
    return OutputType(type_from_hints(producer, element=many), False)
