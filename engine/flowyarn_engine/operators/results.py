"""Protection of function results against later mutation.

A function is called for many records before its results are forwarded. A function that returns a
list and refills it for the next record would change its earlier result. Each result is therefore
detached with `own` before the function runs again, unless analysis shows that the function cannot
mutate its results (see `flowyarn_engine.functions`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ProgramError
from flowyarn.records.values import own, own_all
from flowyarn.system.text import short

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import OperatorContext


def reuses_objects(context: OperatorContext) -> bool:
    """Return whether object reuse is enabled, meaning that no function mutates inputs or
    results.
    """
    return Configuration(context.configuration).get(options.OBJECT_REUSE)


def lasting(made: Any, made_of: Any) -> Iterable[Any]:
    """Return a function's output records, detaching each before a generator can resume."""
    if type(made) is list:
        return own_all(made)
    return map(own, records_of(made, made_of))


def records_of(made: Any, made_of: Any) -> Iterator[Any]:
    """Return an iterator over a function's output records.

    Raises:
        ProgramError: If the result is not iterable, most likely because it is a single record.
    """
    try:
        records: Iterator[Any] = iter(made)
        return records
    except TypeError:
        raise ProgramError(
            f"a function returned {short(made)}, which is not a list or generator of records",
            detail=f"input: {short(made_of)}",
            hint="yield each record, or return a list of them",
        ) from None
