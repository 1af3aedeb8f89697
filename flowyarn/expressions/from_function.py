"""The expression that a function is, read from its source.

No bytecode is interpreted. The file that a function says it comes from is compiled once more: if
that gives the function's own code object (bytecode, constants, names and positions), then the
syntax tree is that of the function, and not of a file that was edited since.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
from collections.abc import Iterator
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from flowyarn.common.types import Row
from flowyarn.expressions.tree import (
    All,
    Argument,
    Binary,
    Call,
    Comparison,
    Constant,
    Each,
    Expression,
    Field,
    FreeVariable,
    IfElse,
    Items,
    Logical,
    Method,
    Named,
    NewRow,
    Node,
    One,
    Steps,
    Unary,
    Unpacked,
    When,
)

_BINARY: Final[dict[type[ast.operator], str]] = {
    ast.Add: "+",
    ast.Sub: "-",
    ast.Mult: "*",
    ast.Div: "/",
    ast.FloorDiv: "//",
    ast.Mod: "%",
}
_UNARY: Final[dict[type[ast.unaryop], str]] = {ast.Not: "not", ast.USub: "-"}
_COMPARISONS: Final[dict[type[ast.cmpop], str]] = {
    ast.Lt: "<",
    ast.LtE: "<=",
    ast.Gt: ">",
    ast.GtE: ">=",
    ast.Eq: "==",
    ast.NotEq: "!=",
}

#: Builtin functions that an expression may call -> the number of their arguments.
CALLS: Final = {"abs": 1, "float": 1, "int": 1, "len": 1, "min": 2, "max": 2, "str": 1}

#: Methods of texts that an expression may call -> the types of their arguments, which must be
#: constants.
METHODS: Final[dict[str, tuple[tuple[type, ...], ...]]] = {
    "endswith": ((str,),),
    "lower": ((),),
    "lstrip": ((), (str,)),
    "replace": ((str, str),),
    "rstrip": ((), (str,)),
    "split": ((), (str,), (str, int)),
    "startswith": ((str,),),
    "strip": ((), (str,)),
    "upper": ((),),
}


_COMPREHENSIONS: Final = ast.ListComp | ast.GeneratorExp


class UnsupportedFunction(Exception):
    """The function is none that can be carried out on columns; the text says why."""


def expression_of(function: Any) -> Expression:
    """What a function of records computes.

    Args:
        function: a lambda, or a `def` that sets variables, decides, and returns or yields.

    Raises:
        UnsupportedFunction: it does more than an expression can say, or its source is not there.
    """
    if type(function) is not FunctionType:
        raise UnsupportedFunction("it is no plain function")
    node = _syntax_of(function.__code__)
    arguments = node.args
    if (
        arguments.vararg
        or arguments.kwarg
        or arguments.kwonlyargs
        or arguments.posonlyargs
        or arguments.defaults
    ):
        raise UnsupportedFunction("it has other parameters than its records")
    parameters = [argument.arg for argument in arguments.args]
    yields = inspect.isgeneratorfunction(function)
    code = function.__code__
    reader = _Reader(
        {name: Argument(index) for index, name in enumerate(parameters)},
        _Scope(frozenset(code.co_varnames + code.co_cellvars), yields),
        len(parameters),
    )
    body = _statements_of(node)
    if yields or any(map(_gives_many, body)):
        return Expression(len(parameters), reader.records(body), is_many=True)
    return Expression(len(parameters), reader.returned(body))


def _statements_of(function: ast.Lambda | ast.FunctionDef) -> list[ast.stmt]:
    if isinstance(function, ast.Lambda):
        return [ast.copy_location(ast.Return(function.body), function.body)]
    first = function.body[0]
    has_docstring = isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant)
    return function.body[has_docstring:]


def _gives_many(statement: ast.stmt) -> bool:
    """Whether a list, or a generator, is returned."""

    def is_many(value: ast.expr | None) -> bool:
        if isinstance(value, ast.IfExp):
            return is_many(value.body) or is_many(value.orelse)
        return isinstance(value, ast.List | _COMPREHENSIONS)

    return any(isinstance(one, ast.Return) and is_many(one.value) for one in ast.walk(statement))


class _Scope(NamedTuple):
    """What holds for the whole function.

    Attributes:
        variables: names that are its own: they never stand for what is outside.
        yields: it is a generator.
    """

    variables: frozenset[str]
    yields: bool


class _Reader:
    """Translates syntax to expressions.

    Args:
        names: what the function's parameters and local variables stand for.
        scope: of the function.
        arguments: how many there are: parameters, and the items of the loops around.
        before: in a loop: names that had a value before it. A change would outlast its round.
    """

    def __init__(
        self,
        names: dict[str, Node],
        scope: _Scope,
        arguments: int,
        before: frozenset[str] | None = None,
    ) -> None:
        self._names = names
        self._scope = scope
        self._arguments = arguments
        self._before = before

    def _branch(self) -> _Reader:
        return _Reader(dict(self._names), self._scope, self._arguments, self._before)

    def _loop(self, item: str) -> _Reader:
        """Inside of a loop over items."""
        names = {**self._names, item: Argument(self._arguments)}
        before = frozenset(self._names) - {item}
        return _Reader(names, self._scope, self._arguments + 1, before)

    # ----------------------------------------------------------------------------- statements

    def returned(self, body: list[ast.stmt]) -> Node:
        """What statements return."""
        variables: list[Named] = []
        for index, statement in enumerate(body):
            if isinstance(statement, ast.Return) and statement.value is not None:
                return _after(variables, self.read(statement.value))
            if isinstance(statement, ast.If):
                test = self.read(statement.test)
                yes = self._branch().returned(statement.body)
                no = self._branch().returned([*statement.orelse, *body[index + 1 :]])
                return _after(variables, IfElse(test, yes, no))
            variables += self._assigned(statement)
        raise UnsupportedFunction("it may return nothing")

    def records(self, body: list[ast.stmt]) -> Node:
        """What statements yield, or return in a list."""
        variables: list[Named] = []
        for index, statement in enumerate(body):
            if isinstance(statement, ast.If | ast.For | ast.Return) or _is_yield(statement):
                return _after(variables, self._records_of(statement, body[index + 1 :]))
            variables += self._assigned(statement)
        raise UnsupportedFunction("it may yield nothing")

    def _records_of(self, statement: ast.stmt, rest: list[ast.stmt]) -> Node:
        match statement:
            case ast.If(test=test, body=[only], orelse=[]) if rest and self._leaves(only):
                return When(Unary("not", self.read(test)), self._branch().records(rest))
        if rest:
            raise _in_the_way(rest[0], type(rest[0]).__name__)
        match statement:
            case ast.If(test=test, body=body, orelse=[]):
                return When(self.read(test), self._branch().records(body))
            case ast.For(target=ast.Name(id=name), iter=items, body=body, orelse=[]):
                return Each(self.read(items), self._loop(name).records(body))
            case ast.Expr(value=ast.Yield(value=ast.expr() as record)):
                return One(self.read(record))
            case ast.Expr(value=ast.YieldFrom(value=items)):
                return self._collected(items)
            case ast.Return(value=ast.expr() as items) if not self._scope.yields:
                return self._collected(items)
        raise _in_the_way(statement, type(statement).__name__)

    def _leaves(self, statement: ast.stmt) -> bool:
        """Whether a statement ends the function, or this round of a loop, without a record."""
        match statement:
            case ast.Continue():
                return True
            case ast.Return(value=None | ast.Constant(value=None) | ast.List(elts=[])):
                # Within a loop, `return` would skip the remaining rounds, not only this record.
                return self._before is None
        return False

    def _collected(self, items: ast.expr) -> Node:
        """The records in a list or what else can be gone through."""
        match items:
            case (
                ast.ListComp(elt=record, generators=loops)
                | ast.GeneratorExp(elt=record, generators=loops)
            ):
                return self._comprehended(record, loops)
            case ast.IfExp(test=test, body=body, orelse=ast.List(elts=[])):
                return When(self.read(test), self._collected(body))
            case ast.List(elts=[record]):
                return One(self.read(record))
            case ast.List(elts=records):
                raise _in_the_way(items, f"a list of {len(records)}")
        return All(self.read(items))

    def _comprehended(self, record: ast.expr, loops: list[ast.comprehension]) -> Node:
        loop, *others = loops
        if not isinstance(loop.target, ast.Name):
            raise _in_the_way(loop.target, ast.unparse(loop.target))
        inside = self._loop(loop.target.id)
        records = inside._comprehended(record, others) if others else One(inside.read(record))
        for test in reversed(loop.ifs):
            records = When(inside.read(test), records)
        return Each(self.read(loop.iter), records)

    def _assigned(self, statement: ast.stmt) -> list[Named]:
        """Let names stand for what a statement gives them."""
        match statement:
            case (
                ast.Assign(targets=[target], value=value)
                | ast.AnnAssign(target=target, value=ast.expr() as value)
            ):
                pass
            case _:
                raise _in_the_way(statement, type(statement).__name__)
        if isinstance(target, ast.Tuple):
            named = Named(Unpacked(self.read(value), len(target.elts)))
            for index, part in enumerate(target.elts):
                self._assign(part, Field(named, index))
        else:
            named = Named(self.read(value))
            self._assign(target, named)
        return [named]

    def _assign(self, target: ast.expr, value: Node) -> None:
        if not isinstance(target, ast.Name) or target.id in (self._before or ()):
            raise _in_the_way(target, f"{ast.unparse(target)} =")
        self._names[target.id] = value

    # ---------------------------------------------------------------------------- expressions

    @functools.singledispatchmethod
    def read(self, node: ast.AST) -> Node:
        """The expression for a piece of syntax."""
        raise _in_the_way(node, type(node).__name__)

    @read.register
    def _(self, node: ast.Constant) -> Node:
        if type(node.value) not in (int, float, str, bool):
            raise _in_the_way(node, repr(node.value))
        return Constant(node.value)

    @read.register
    def _(self, node: ast.Name) -> Node:
        if node.id in self._names:
            return self._names[node.id]
        if node.id in self._scope.variables:
            raise _in_the_way(node, f"{node.id} before it has a value")
        return FreeVariable(node.id)

    @read.register
    def _(self, node: ast.Subscript) -> Node:
        try:
            field = ast.literal_eval(node.slice)
        except ValueError:
            field = None
        if type(field) not in (int, str):
            raise _in_the_way(node, f"[{ast.unparse(node.slice)}]")
        return Field(self.read(node.value), field)

    @read.register
    def _(self, node: ast.Attribute) -> Node:
        return Field(self.read(node.value), node.attr, attribute=True)

    @read.register
    def _(self, node: ast.Tuple) -> Node:
        return Items(tuple(map(self.read, node.elts)))

    @read.register
    def _(self, node: ast.BinOp) -> Node:
        operator = _BINARY.get(type(node.op))
        if operator is None:
            raise _in_the_way(node, type(node.op).__name__)
        return Binary(operator, self.read(node.left), self.read(node.right))

    @read.register
    def _(self, node: ast.UnaryOp) -> Node:
        operator = _UNARY.get(type(node.op))
        if operator is None:
            raise _in_the_way(node, type(node.op).__name__)
        return Unary(operator, self.read(node.operand))

    @read.register
    def _(self, node: ast.Compare) -> Node:
        values = [node.left, *node.comparators]
        parts = map(self._compared, node.ops, values, values[1:])
        return functools.reduce(lambda before, part: Logical("and", before, part), parts)

    def _compared(self, operator: ast.cmpop, left: ast.expr, right: ast.expr) -> Node:
        if isinstance(operator, ast.In | ast.NotIn):
            return self._found(operator, left, right)
        sign = _COMPARISONS.get(type(operator))
        if sign is None:
            raise _in_the_way(left, type(operator).__name__)
        return Comparison(sign, self.read(left), self.read(right))

    def _found(self, operator: ast.cmpop, left: ast.expr, right: ast.expr) -> Node:
        """`a in b`."""
        if isinstance(right, ast.Tuple | ast.List):
            if not all(isinstance(element, ast.Constant) for element in right.elts):
                # `in` finds a NaN by identity, since NaN is unequal to itself. A comparison with
                # each value would not.
                raise _in_the_way(right, f"a search in {ast.unparse(right)}")
            value = self.read(left)
            comparison: Node = Constant(False)
            for element in right.elts:
                comparison = Logical("or", comparison, Comparison("==", value, self.read(element)))
        elif isinstance(left, ast.Constant) and type(left.value) is str:
            comparison = Method("__contains__", self.read(right), (left.value,))
        else:
            raise _in_the_way(left, type(operator).__name__)
        return comparison if isinstance(operator, ast.In) else Unary("not", comparison)

    @read.register
    def _(self, node: ast.BoolOp) -> Node:
        operator = "and" if isinstance(node.op, ast.And) else "or"
        *before, last = map(self.read, node.values)
        return functools.reduce(lambda rest, one: Logical(operator, one, rest), before[::-1], last)

    @read.register
    def _(self, node: ast.IfExp) -> Node:
        return IfElse(self.read(node.test), self.read(node.body), self.read(node.orelse))

    @read.register
    def _(self, node: ast.Call) -> Node:
        function, arguments = node.func, node.args
        names = tuple([keyword.arg for keyword in node.keywords if keyword.arg is not None])
        if node.keywords:
            is_row = isinstance(function, ast.Name) and function.id == Row.__name__
            if is_row and not arguments and len(names) == len(node.keywords):
                items = tuple([self.read(keyword.value) for keyword in node.keywords])
                return NewRow(Row.__name__, names, items)
        elif isinstance(function, ast.Attribute):
            values = [
                argument.value for argument in arguments if isinstance(argument, ast.Constant)
            ]
            if len(values) == len(arguments) and tuple(map(type, values)) in METHODS.get(
                function.attr, ()
            ):
                return Method(function.attr, self.read(function.value), tuple(values))
        elif (
            isinstance(function, ast.Name)
            and function.id not in self._scope.variables
            and CALLS.get(function.id) == len(arguments)
        ):
            return Call(function.id, tuple(map(self.read, arguments)))
        raise _in_the_way(node, f"{ast.unparse(function)}()")

    @read.register
    def _(self, node: ast.JoinedStr) -> Node:
        parts = [
            Method("__format__", self.read(value.value), ("",))
            if isinstance(value, ast.FormattedValue)
            and value.conversion == -1
            and not value.format_spec
            else self.read(value)
            for value in node.values
        ]
        text: Node = Constant("")
        for part in parts:
            text = Binary("+", text, part)
        return text


def _is_yield(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and isinstance(
        statement.value, ast.Yield | ast.YieldFrom
    )


def _after(variables: list[Named], result: Node) -> Node:
    return Steps(tuple(variables), result) if variables else result


def _in_the_way(node: ast.AST, what: str) -> UnsupportedFunction:
    return UnsupportedFunction(f"{what} in line {getattr(node, 'lineno', '?')}")


# ------------------------------------------------------------------------------------- the source


def _syntax_of(code: CodeType) -> ast.Lambda | ast.FunctionDef:
    """The syntax that a code object was compiled from."""
    codes, nodes = _compiled(code.co_filename)
    # The code of the file must be the function's own: equal bytecode, constants, names and
    # positions.
    if code not in codes:
        raise UnsupportedFunction("its source has changed, or is not there")
    spots = [spot for spot in code.co_positions() if None not in spot and spot[3] != 0]

    def holds(node: ast.Lambda | ast.FunctionDef) -> bool:
        start, end = (node.lineno, node.col_offset), (node.end_lineno, node.end_col_offset)
        return all(
            start <= (line, column) and (end_line, end_column) <= end
            for line, end_line, column, end_column in spots
        )

    candidates = [
        node for node in nodes if getattr(node, "name", "<lambda>") == code.co_name and holds(node)
    ]
    if not spots or not candidates:
        raise UnsupportedFunction("its source was not found")
    # The innermost function at that place.
    return max(candidates, key=lambda node: (node.lineno, node.col_offset))


@functools.lru_cache(64)
def _compiled(path: str) -> tuple[set[CodeType], list[ast.Lambda | ast.FunctionDef]]:
    """The code objects of a file, and the syntax of its functions."""
    text = "".join(linecache.getlines(path))
    try:
        tree = ast.parse(text, path)
        module = compile(tree, path, "exec", dont_inherit=True)
    except (SyntaxError, ValueError) as error:
        raise UnsupportedFunction("its source cannot be read") from error
    nodes = [one for one in ast.walk(tree) if isinstance(one, ast.Lambda | ast.FunctionDef)]
    return set(_codes(module)), nodes


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)
