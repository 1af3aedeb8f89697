"""Conversion of `Table` method arguments, including legacy expression strings, to expressions.

Until version 1.15, PyFlink accepted strings in Flink's expression language, such as
`"a.cast(DOUBLE) / 2 as half, b.sum"`. This module parses that language as a dialect of SQL
expressions that can call the methods of `Expression`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import cache, partial
from typing import Any, Final, TypeVar

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.expression import Expression, TimePointUnit, method_names, node_of
from flowyarn.table.functions.analytic import function_names
from flowyarn.table.sql.nodes import PLUS, Call, Cast, Literal, Name, Node, rewritten
from flowyarn.table.sql.reader import RESERVED
from flowyarn.table.sql.statements import StatementParser
from flowyarn.table.sql.tokens import SqlText, Token, TokenKind

N = TypeVar("N", bound=Node)
T = TypeVar("T")

#: Java operators and their SQL equivalents.
_OPERATORS: Final = {"==": "=", "===": "=", "!=": "<>", "!==": "<>", "&&": "AND", "||": "OR"}
#: Legacy type names and their SQL types.
_TYPES: Final = {
    "BYTE": DataTypes.TINYINT(),
    "SHORT": DataTypes.SMALLINT(),
    "LONG": DataTypes.BIGINT(),
    "DECIMAL": DataTypes.DECIMAL(38, 18),
    "SQL_DATE": DataTypes.DATE(),
    "SQL_TIME": DataTypes.TIME(),
    "SQL_TIMESTAMP": DataTypes.TIMESTAMP(3),
}
#: Numeric literal suffixes and their types.
_NUMBERS: Final = {"L": DataTypes.BIGINT(), "F": DataTypes.FLOAT(), "D": DataTypes.DOUBLE()}
#: Bounds of an over window. `expressions.py` represents them as specially named columns.
_LIMITS: Final = ("UNBOUNDED_ROW", "UNBOUNDED_RANGE", "CURRENT_ROW", "CURRENT_RANGE")
#: Functions that have a different internal name.
_INTERNAL_NAMES: Final = {"WITHCOLUMNS": "$WITH_COLUMNS", "WITHOUTCOLUMNS": "$WITHOUT_COLUMNS"}


class _Text(SqlText):
    """A SQL tokenizer that also accepts Java operators, numeric suffixes and double-quoted strings.

    A number cannot end with a dot.
    """

    pattern = re.compile(
        r"""(?P<java>===?|!=?=?|&&|\|\|)
        |"(?P<double>(?:[^"]|"")*)"
        |(?P<typed>\d+(?:\.\d+)?(?:[eE][+-]?\d+)?(?:[lLfFdDpP]\b)?)
        |"""
        + SqlText.pattern.pattern,
        SqlText.pattern.flags,
    )

    def token(self, match: re.Match[str]) -> Token:
        text, place = match[0], match.span()
        if match.lastgroup == "java":
            return Token(TokenKind.SYMBOL, text, *place, _OPERATORS.get(text, text))
        if match.lastgroup == "double":
            return Token(TokenKind.STRING, match["double"].replace('""', '"'), *place)
        if match.lastgroup == "typed":
            return Token(TokenKind.NUMBER, text, *place)
        return super().token(match)


class _Parser(StatementParser):
    """A parser for expressions with method call syntax."""

    def whole(self, content: Callable[[], T]) -> T:
        """Parse with `content` and require it to consume the entire input."""
        result = content()
        if not self.ended:
            self.fail("the end of the text")
        return result

    def item(self) -> Expression:
        """Parse an expression with optional aliases: `a as b`, `a.as(b)` or `f(a) as (b, c)`."""
        expression = Expression(self.expression())
        if not (self.take("AS") or self.take(".", "AS")):
            return expression
        if self.at("("):
            return expression.alias(*self.in_brackets(lambda: self.several(self._any_name)))
        return expression.alias(self._any_name())

    def _any_name(self) -> str:
        return self.name(any_word=True)

    def _sum(self) -> Node:
        value = self._product()
        while operator := self.take_one("+-"):
            value = Call(PLUS if operator == "+" else "-", (value, self._product()))
        return value

    def _unary(self) -> Node:
        return Call("NOT", (self._unary(),)) if self.take("!") else super()._unary()

    def _postfix(self) -> Node:
        value = self._primary()
        while True:
            if self.take("OVER"):
                value = Expression(value).over(self._any_name()).node
            elif self.take("["):
                value = Call("ITEM", (value, self.expression()))
                self.need("]")
            elif not self.at(".", "AS") and self.take("."):
                value = self._method(value)
            else:
                return value

    def _method(self, value: Node) -> Node:
        """Parse the method call, user-defined function call or field access after a dot."""
        position = self.token.position
        name = "then" if self.take("?") else self._any_name()
        word = name.upper()
        if word == "CAST":
            return Cast(value, self.in_brackets(self.data_type))
        if word in ("ROW", "ROWS") and isinstance(value, Literal):
            return value
        arguments = self._values() if self.at("(") else None
        if word == "DISTINCT" and isinstance(value, Name) and arguments:
            return Call(value.parts[0].upper(), arguments, distinct=True)
        method = _methods().get(word.replace("_", ""))
        if method is not None:
            try:
                return _applied(value, method, arguments or ())
            except ProgramError as error:
                raise self.source.error(error.message, position, error.hint) from None
        if arguments is None:
            return Expression(value).get(name).node
        return Call(word, (value, *arguments))

    def _values(self) -> tuple[Node, ...]:
        if self.take("(", ")"):
            return ()
        return tuple(self.in_brackets(lambda: self.several(self._range)))

    def _range(self) -> Node:
        first = self.expression()
        return Call("$RANGE", (first, self.expression())) if self.take("TO") else first

    def _primary(self) -> Node:
        word, following = self.token.keyword, self.ahead()
        if following.keyword == "(":
            if self.take("?"):
                return Call("IF", self._values())
            if self.take("NULLOF"):
                return Cast(node_of(None), self.in_brackets(self.data_type))
            if self.take_one(_INTERNAL_NAMES):
                return Call(_INTERNAL_NAMES[word], self._values())
        elif self.take_one(_LIMITS):
            return Name((f"${word.lower()}",))
        elif (word in RESERVED and word != "CASE") or (
            word == "INTERVAL" and following.kind is not TokenKind.STRING
        ):
            return Name((self._any_name(),))  # SQL keywords are not reserved in this language.
        return super()._primary()

    def _name_or_call(self) -> Node:
        return Name((self.name(),))

    def _number_literal(self) -> Node:
        text = self.advance().text.upper()
        digits, letter = (text[:-1], text[-1]) if text[-1].isalpha() else (text, "")
        if letter == "P":
            return node_of(Decimal(digits))
        number = node_of(int(digits) if digits.isdecimal() else float(digits))
        return Cast(number, _NUMBERS[letter]) if letter else number

    def _cast(self, safe: bool, position: int) -> Cast:
        value = self.expression()
        self.need_one((",", "AS"))
        return Cast(value, self.data_type(), safe)

    def _base_type(self) -> DataType:
        if self.ahead().keyword != "(":
            name = self.take_one(_TYPES)
            return super()._base_type() if name is None else _TYPES[name]
        if self.take_one(("OBJECT_ARRAY", "PRIMITIVE_ARRAY")):
            return DataTypes.ARRAY(self.in_brackets(self.data_type))
        return super()._base_type()


@cache
def _methods() -> dict[str, str]:
    """Map uppercase names without underscores to `Expression` methods (`ISNULL` to `is_null`)."""
    return {name.replace("_", "").upper(): name for name in method_names()}


def _applied(value: Node, method: str, arguments: Sequence[Node]) -> Node:
    """Apply an `Expression` method to a node and return the resulting node.

    Raises:
        ProgramError: If the method does not accept the arguments.
    """
    args: list[Any] = [Expression(argument) for argument in arguments]
    first = arguments[0] if arguments else None
    if method == "get" and isinstance(first, Literal):
        args[0] = first.value
    elif isinstance(first, Name) and method in ("extract", "floor", "ceil"):
        args[0] = TimePointUnit.__members__.get(first.parts[0].upper(), args[0])
    result = getattr(Expression(value), method)
    if args or not isinstance(result, Expression):
        try:
            result = result(*args)
        except TypeError:
            raise ProgramError(f"{method} does not take {len(args)} arguments") from None
    node: Node = result.node
    return node


def with_method_calls(node: N, functions: Mapping[str, Any]) -> N:
    """Rewrite calls such as `upperCase(a)` as the `Expression` method of that name.

    Calls of user-defined functions and of built-in SQL functions are left unchanged.
    """

    def change(candidate: Node) -> Node | None:
        if not isinstance(candidate, Call) or candidate.name.lower() in functions:
            return None
        method = _methods().get(candidate.name.upper())
        if method is None or candidate.name.upper() in function_names():
            return None
        arguments = rewritten(candidate.arguments, change)
        if method.upper() in function_names():
            return replace(candidate, name=method.upper(), arguments=arguments)
        return _applied(arguments[0], method, arguments[1:]) if arguments else None

    changed: N = rewritten(node, change)
    return changed


def as_old_type(data_type: DataType | str) -> DataType:
    """Convert a `DataType`, a SQL type name or a legacy name such as `"LONG"` to a `DataType`."""
    if isinstance(data_type, DataType):
        return data_type
    parser = _Parser(_Text(str(data_type)))
    return parser.whole(parser.data_type)


def as_expression(value: Any) -> Expression:
    """Return an expression unchanged, or parse a legacy expression string."""
    if isinstance(value, str):
        parser = _Parser(_Text(value))
        return parser.whole(parser.item)
    if not isinstance(value, Expression):
        raise ProgramError(
            f"{value!r} is not an expression", hint='use col("name") to reference a column'
        )
    return value


def as_expressions(values: Sequence[Any]) -> list[Expression]:
    """Convert values to expressions. A legacy string may contain several, as in `"a, b AS c"`."""
    expressions: list[Expression] = []
    for value in values:
        if isinstance(value, str):
            parser = _Parser(_Text(value))
            expressions += parser.whole(partial(parser.several, parser.item))
        else:
            expressions.append(as_expression(value))
    return expressions
