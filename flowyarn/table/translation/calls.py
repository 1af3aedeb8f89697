"""Extraction of vectorized and async calls from a `Calc` into operators of their own.

Such an operator buffers rows or waits for results, which the evaluation of an expression cannot do.
`SELECT id, score(a + b) * 100 FROM t WHERE a > 0` becomes three operators:

    Calc              id, a + b  WHERE a > 0
    VectorizedCalc    id, score($1)
    Calc              id, $1 * 100

The first two are a *stage*. Nested calls and different functions need further stages. Each term of
the condition is applied as soon as its calls have been made, so later calls receive fewer rows.

A vectorized function receives all of these rows. An async call has a *guard* instead: the
conditions of the enclosing CASE, IF, COALESCE, AND and OR under which a row needs the call.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any

from flowyarn.datastream import DataStream
from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.output_types import OutputType
from flowyarn.records.data_types import DataTypes
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.optimizer.terms import has_effects, renumbered
from flowyarn.table.plan.display import hidden_constants
from flowyarn.table.plan.expressions import (
    TRUE,
    Apply,
    Conditional,
    Constant,
    Expression,
    Reference,
    UserCall,
    conjunction,
    conjuncts,
    predicate,
    references,
    walk,
)
from flowyarn.table.plan.filter_rules import is_harmless, is_volatile
from flowyarn.table.plan.relations import Calc
from flowyarn.table.runtime.evaluation.deferred_errors import Attempt

if TYPE_CHECKING:
    from flowyarn.table.translation.core import Translation

Guard = tuple[Expression, ...]


def needs_stage(expression: Expression) -> bool:
    """Return whether an expression calls a pandas, Arrow or async function."""
    return any(map(_wrappers, walk(expression)))


def _wrappers(node: Expression) -> list[Any]:
    """Return the pandas, Arrow and async functions that a node calls, without its operands."""
    if not isinstance(node, UserCall) or not node.function.vectorized:
        return []
    if isinstance(node.function, Attempt):
        return [wrapper for part in walk(node.function.condition) for wrapper in _wrappers(part)]
    return [node.function]


def _is_async(node: Expression) -> bool:
    return isinstance(node, UserCall) and getattr(node.function, "is_async", False)


def with_stages(
    translation: Translation,
    calc: Calc,
    stream: DataStream,
    origin: Calc,
    *,
    is_materialized: bool = False,
) -> tuple[Calc, DataStream]:
    """Add the stages of a `Calc` to its input stream.

    Args:
        origin: The relation that identifies the state of pending async calls.
        is_materialized: Whether the results are stored by input row. The input columns are then
            forwarded, and a term that could drop only the retraction of a row is not applied.

    Returns:
        The rest of the `Calc`, and the stream of its input.
    """
    stored = list(calc.input.references()) if is_materialized else []
    for number in count():
        terms, values = conjuncts(calc.condition), [value for _, value in calc.columns]
        if not any(map(needs_stage, [*terms, *values])):
            break
        ready = list(takewhile(lambda term: not needs_stage(term), terms))
        ready, terms = [*ready, *filter(is_harmless, terms[len(ready) :])], terms[len(ready) :]
        terms = [term for term in terms if not is_harmless(term)]
        if is_materialized and ready and any(map(is_volatile, conjuncts(origin.condition))):
            break
        stage = _Stage()
        terms = [stage.extract(term, adds=index == 0) for index, term in enumerate(terms)]
        values = [stage.extract(value, adds=not terms) for value in values]
        columns = stage.columns([*stored, *terms, *values])
        names = dict(enumerate(calc.input.display_names))
        output = Calc(
            calc.input,
            conjunction(ready),
            tuple([(names.get(key, f"$c{number}_{abs(key)}"), v) for key, v in columns.items()]),
        )
        stream = _stream(translation, stream, output, stage.calls(), origin, number)
        position = list(columns).index
        values = [renumbered(value, position) for value in values]
        condition = conjunction([renumbered(term, position) for term in terms])
        calc = Calc(output, condition, tuple(zip(calc.names, values, strict=True)))
    return calc, stream


class _Stage:
    """The calls of one function whose arguments are available, and the operands of later guards.

    Until the layout is known, an extracted expression is a `Reference` with a negative index.
    """

    def __init__(self) -> None:
        self._calls: dict[int, tuple[UserCall, Guard]] = {}
        self._operands: dict[int, Expression] = {}
        self._indices = count(-1, -1)

    def extract(self, node: Expression, guard: Guard = (), *, adds: bool) -> Expression:
        """Replace calls with references. Without `adds`, only reuse the calls of the stage."""
        if not needs_stage(node):
            return node
        if isinstance(node, UserCall) and not any(map(needs_stage, node.arguments)):
            return self._reference(node, guard if _is_async(node) else (), adds) or node
        operands: list[Expression] = []
        for index, operand in enumerate(node.operands):
            inner = (*guard, *_conditions(node, operands))
            operand = self.extract(operand, inner, adds=adds)
            # A guard repeats its operand, which must not run user code or differ the second time.
            is_repeated = has_effects(operand) and _guards_async_call(node, index)
            if adds and is_repeated and _is_available(operand) and _can_evaluate(inner):
                key = next(self._indices)
                self._operands[key] = _guarded(operand, inner)
                operand = Reference(operand.data_type, key)
            operands.append(operand)
        return node.with_operands(tuple(operands))

    def _reference(self, call: UserCall, guard: Guard, adds: bool) -> Reference | None:
        for key, (other, other_guard) in self._calls.items():
            if _definition(other) is not _definition(call):
                return None
            is_equal = other.arguments == call.arguments and not is_volatile(call)
            # The binder can use one call several times, as in NULLIF.
            if (is_equal or other == call) and guard[: len(other_guard)] == other_guard:
                return Reference(call.data_type, key)
        if not (adds and _can_evaluate(guard)):
            return None
        key = next(self._indices)
        self._calls[key] = call, guard
        return Reference(call.data_type, key)

    def columns(self, remaining: list[Expression]) -> dict[int, Expression]:
        """Return the output columns, by the indices under which `remaining` refers to them."""
        nodes = [node for part in remaining for node in walk(part) if isinstance(node, Reference)]
        forwarded = {node.index: node for node in nodes if node.index >= 0}
        return {**forwarded, **self._operands, **{key: c for key, (c, _) in self._calls.items()}}

    def calls(self) -> list[UserCall]:
        """Return the calls. The guard of an async call is an additional first argument."""
        calls = []
        for call, guard in self._calls.values():
            arguments = [_guarded(argument, guard) for argument in call.arguments]
            if _is_async(call):
                arguments.insert(0, conjunction(list(guard)) or TRUE)
            calls.append(replace(call, arguments=tuple(arguments)))
        return calls


def _definition(call: UserCall) -> object:
    return getattr(call.function, "definition", call.function)


def _is_available(expression: Expression) -> bool:
    """Return whether an expression can be evaluated before the calls of the stage."""
    return not needs_stage(expression) and min(references(expression), default=0) >= 0


def _can_evaluate(guard: Guard) -> bool:
    return all(_is_available(term) and not has_effects(term) for term in guard)


def _conditions(node: Expression, earlier: list[Expression]) -> list[Expression]:
    """Return the conditions under which a node evaluates the operand that follows `earlier`."""

    def test(name: str, operand: Expression) -> Expression:
        return Apply(DataTypes.BOOLEAN(False), name, (operand,))

    name = node.function if isinstance(node, Apply) else None
    if isinstance(node, Conditional) or name == "IF":
        skipped = [predicate("NOT", test("IS TRUE", condition)) for condition in earlier[:-1:2]]
        return [*skipped, test("IS TRUE", earlier[-1])] if len(earlier) % 2 else skipped
    if name in ("AND", "OR"):
        decisive = "IS TRUE" if name == "OR" else "IS FALSE"
        return [predicate("NOT", test(decisive, operand)) for operand in earlier]
    if name in ("COALESCE", "IFNULL"):
        return [test("IS NULL", operand) for operand in earlier]
    return []


def _guards_async_call(node: Expression, index: int) -> bool:
    """Return whether an operand decides if an async call in a later operand is needed."""
    operand, later_operands = node.operands[index], node.operands[index + 1 :]
    conditions = _conditions(node, list(node.operands[: index + 1]))
    is_tested = any(part is operand for condition in conditions for part in walk(condition))
    return is_tested and any(_is_async(part) for other in later_operands for part in walk(other))


def _guarded(value: Expression, guard: Guard) -> Expression:
    """Return an expression that evaluates `value` only for the rows that satisfy a guard."""
    condition = conjunction(list(guard))
    if condition is None or isinstance(value, Reference | Constant):
        return value
    nullable = with_nullability(value.data_type, True)
    return Conditional(nullable, (condition, value, Constant(nullable, None)))


def _stream(
    translation: Translation,
    stream: DataStream,
    output: Calc,
    calls: list[UserCall],
    origin: Calc,
    number: int,
) -> DataStream:
    """Add the operators of a stage that computes `output`, whose last columns are the calls."""
    from flowyarn.table.runtime.operators.calls import AsyncCalls, VectorizedCalls

    width = len(output.columns) - len(calls)
    arguments = [argument for call in calls for argument in call.arguments]
    inputs = [*output.columns[:width], *[(f"$a{n}", value) for n, value in enumerate(arguments)]]
    stream = translation.calc(output.input, stream, output.condition, inputs)
    translation.omit_position(stream)
    if not calls:
        return stream
    updates, configuration = translation.updates(output), translation.env.get_configuration()
    records = translation.record_type(output)
    # The operator receives the values of the arguments, so it must not load their functions.
    calls = [
        replace(call, arguments=tuple([Constant(v.data_type, None) for v in call.arguments]))
        for call in calls
    ]
    wrapper, is_async = _wrappers(calls[0])[0], _is_async(calls[0])
    spec: specs.OperatorSpec
    if is_async:
        options = wrapper.async_options(configuration)
        function = AsyncCalls(calls, width, options)
        spec = specs.AsyncWaitSpec(
            function=function,
            timeout_ms=0,
            capacity=options.capacity,
            ordered=options.ordered or updates,
            # After rescaling, a restored update could be overtaken by a later one of the same row.
            shortcut=function.shortcut,
            drains="always" if updates else "at stop",
        )
    else:
        spec = specs.VectorizedCallsSpec(
            function=VectorizedCalls(calls, width, records),
            name=wrapper.name,
            batch_size=wrapper.batch_size(configuration),
            batch_size_option=wrapper.batch_size_option,
        )

    def called(branch: DataStream) -> DataStream:
        name = "AsyncCalc" if is_async else "VectorizedCalc"
        result = branch._operator(name, spec, OutputType(records, False))
        translation.omit_position(result)
        if is_async and not updates:
            layout = number, [(str(v.data_type), sorted(references(v))) for _, v in inputs]
            meaning = translation.meanings.pending_calls(origin, layout)
            translation.identify(result._transformation, name, meaning)
        with hidden_constants():
            return result.set_description(replace(output, condition=None).summary)

    return translation.in_place(stream, called)
