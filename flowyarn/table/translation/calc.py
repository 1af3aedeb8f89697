"""Filters and projections, as steps of a stream."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream import DataStream
from flowyarn.datastream.functions import ProcessFunction
from flowyarn.table.binder.builder import identity, is_volatile
from flowyarn.table.functions.temporal import WATERMARK
from flowyarn.table.plan.expressions import (
    Apply,
    Expression,
    Reference,
    conjuncts,
    references,
    rewrite,
    walk,
)
from flowyarn.table.plan.relations import Calc
from flowyarn.table.plan.traits import EVERYTHING, RequiredTraits
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.operators.non_deterministic import ComputedRows
from flowyarn.table.runtime.operators.windows import to_time

if TYPE_CHECKING:
    from flowyarn.table.translation.core import Translation


def computed(
    translation: Translation,
    calc: Calc,
    needs: RequiredTraits = EVERYTHING,
    time_field: int | None = None,
    rows: TypeInformation | None = None,
) -> DataStream:
    """The records of a `Calc`; see `Translation.calc` for the last two arguments."""
    if _forgets(translation, calc, needs):
        stream = translation.remembered(calc, ComputedRows(_calculation(translation, calc)))
        return translation.calc(calc, stream, None, identity(calc), time_field, rows)
    calc = replace(calc, input=translation.narrowed(calc.input, conjuncts(calc.condition)))
    below, given = _needs_below(calc, needs), calc.input
    expressions = [*[column for _, column in calc.columns], *conjuncts(calc.condition)]
    if any(map(_asks_watermark, expressions)):
        stream = translation.in_place(
            translation.stream(given, below), lambda way: way.process(_WithWatermark())
        )
        place = len(given.fields) + translation.updates(given)
        calc = replace(
            calc,
            condition=calc.condition and _watermark_from(calc.condition, place),
            columns=tuple([(name, _watermark_from(one, place)) for name, one in calc.columns]),
        )
    else:
        stream = translation.records(given, below)
    return translation.calc(given, stream, calc.condition, calc.columns, time_field, rows)


def _calculation(translation: Translation, calc: Calc) -> Calculation:
    columns = tuple([column for _, column in calc.columns])
    return Calculation(calc.condition, columns, translation.settings.zone)


def _needs_below(calc: Calc, needs: RequiredTraits) -> RequiredTraits:
    """What a `Calc` needs of its input."""
    if needs.by is None or calc.condition is not None:
        # If an updated row no longer passes the condition, its old version must be deleted.
        return EVERYTHING
    used = [references(calc.columns[column][1]) for column in needs.by]
    return RequiredTraits(frozenset().union(*used))


def _forgets(translation: Translation, calc: Calc, needs: RequiredTraits) -> bool:
    """Whether the end of a row would be computed otherwise than its beginning, and that matters."""
    if not translation.updates(calc.input):
        return False
    columns = range(len(calc.columns)) if needs.by is None else needs.by
    used = [calc.columns[column][1] for column in columns]
    return any(map(is_volatile, [*used, *conjuncts(calc.condition)]))


# ---------------------------------------------------------------------------------- watermarks


class _WithWatermark(ProcessFunction):
    """Tuples with the watermark behind them, which is NULL before there is one."""

    def process_element(self, value: Any, ctx: ProcessFunction.Context) -> Any:
        time_ms = ctx.timer_service().current_watermark()
        return [(*value, None if time_ms == NO_TIMESTAMP else to_time(time_ms))]


def _asks_watermark(expression: Expression) -> bool:
    return any(isinstance(one, Apply) and one.function == WATERMARK for one in walk(expression))


def _watermark_from(expression: Expression, place: int) -> Expression:
    """The expression where a column has the watermark."""

    def change(one: Expression) -> Expression | None:
        is_watermark = isinstance(one, Apply) and one.function == WATERMARK
        return Reference(one.data_type, place) if is_watermark else None

    return rewrite(expression, change)
