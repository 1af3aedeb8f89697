"""Defensive copying of the results of user functions.

A function is called for many records before its results are forwarded. A function that returns a
list and refills it for the next record would change its earlier result. Each result is therefore
copied with `defensive_copy` before the function runs again. The copy is skipped if analysis shows
that the function cannot mutate its results (see `flowyarn_engine.functions`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ProgramError
from flowyarn.records.values import defensive_copies, defensive_copy
from flowyarn.system.text import short

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import OperatorContext


def reuses_objects(context: OperatorContext) -> bool:
    """Return whether `pipeline.object-reuse` is enabled, so that records need no copies."""
    return Configuration(context.configuration).get(options.OBJECT_REUSE)


def detached_records(result: Any, input_value: Any) -> Iterable[Any]:
    """Return defensive copies of the records that a user function returned or yields.

    Each record of a generator is copied before the generator resumes and can mutate it.
    """
    if type(result) is list:
        return defensive_copies(result)
    return map(defensive_copy, records_of(result, input_value))


def records_of(result: Any, input_value: Any) -> Iterator[Any]:
    """Return an iterator over a function's output records.

    Raises:
        ProgramError: If the result is not iterable, most likely because it is a single record.
    """
    try:
        records: Iterator[Any] = iter(result)
        return records
    except TypeError:
        raise ProgramError(
            f"a function returned {short(result)}, which is not a list or generator of records",
            detail=f"input: {short(input_value)}",
            hint="yield each record, or return a list of them",
        ) from None
