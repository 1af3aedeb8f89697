"""What methods of tables take as expressions: these, and texts, as older programs write them.

Until 1.15 PyFlink took texts in a language of Flink's own: `"a.cast(DOUBLE) / 2 as half, b.sum"`.
It is read as a dialect of SQL's expressions, whose methods are those of `Expression`.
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

#: Java's operators -> SQL's.
_OPERATORS: Final = {"==": "=", "===": "=", "!=": "<>", "!==": "<>", "&&": "AND", "||": "OR"}
#: Types that SQL calls otherwise.
_TYPES: Final = {
    "BYTE": DataTypes.TINYINT(),
    "SHORT": DataTypes.SMALLINT(),
    "LONG": DataTypes.BIGINT(),
    "DECIMAL": DataTypes.DECIMAL(38, 18),
    "SQL_DATE": DataTypes.DATE(),
    "SQL_TIME": DataTypes.TIME(),
    "SQL_TIMESTAMP": DataTypes.TIMESTAMP(3),
}
#: The letter behind a number -> its type.
_NUMBERS: Final = {"L": DataTypes.BIGINT(), "F": DataTypes.FLOAT(), "D": DataTypes.DOUBLE()}
#: The limits of a window with `over`; `expressions.py` has them as columns of such names.
_LIMITS: Final = ("UNBOUNDED_ROW", "UNBOUNDED_RANGE", "CURRENT_ROW", "CURRENT_RANGE")
#: Functions that have another name inside.
_INSIDE: Final = {"WITHCOLUMNS": "$WITH_COLUMNS", "WITHOUTCOLUMNS": "$WITHOUT_COLUMNS"}


class _Text(SqlText):
    """Has Java's operators, numbers and double quotes, too. A number does not end in a point."""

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
    """Reads expressions with methods."""

    def whole(self, content: Callable[[], T]) -> T:
        """Something that is all of the text."""
        found = content()
        if not self.ended:
            self.fail("the end of the text")
        return found

    def item(self) -> Expression:
        """An expression, perhaps with names: `a as b`, `a.as(b)`, `f(a) as (b, c)`."""
        found = Expression(self.expression())
        if not (self.take("AS") or self.take(".", "AS")):
            return found
        if self.at("("):
            return found.alias(*self.in_brackets(lambda: self.several(self._any_name)))
        return found.alias(self._any_name())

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
        """What stands behind a point: a method, a function of the user's, or a field."""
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
            if self.take_one(_INSIDE):
                return Call(_INSIDE[word], self._values())
        elif self.take_one(_LIMITS):
            return Name((f"${word.lower()}",))
        elif (word in RESERVED and word != "CASE") or (
            word == "INTERVAL" and following.kind is not TokenKind.STRING
        ):
            return Name((self._any_name(),))  # the language reserves none of SQL's words
        return super()._primary()

    def _name_or_call(self) -> Node:
        return Name((self.name(),))

    def _written_number(self) -> Node:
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
    """Names without `_`, in upper case -> the methods of expressions: `isNull` is `is_null`."""
    return {name.replace("_", "").upper(): name for name in method_names()}


def _applied(value: Node, method: str, arguments: Sequence[Node]) -> Node:
    """What a method of expressions gives.

    Raises:
        ProgramError: it takes other arguments.
    """
    given: list[Any] = [Expression(one) for one in arguments]
    first = arguments[0] if arguments else None
    if method == "get" and isinstance(first, Literal):
        given[0] = first.value
    elif isinstance(first, Name) and method in ("extract", "floor", "ceil"):
        given[0] = TimePointUnit.__members__.get(first.parts[0].upper(), given[0])
    found = getattr(Expression(value), method)
    if given or not isinstance(found, Expression):
        try:
            found = found(*given)
        except TypeError:
            raise ProgramError(f"{method} does not take {len(given)} arguments") from None
    node: Node = found.node
    return node


def with_method_calls(node: N, functions: Mapping[str, Any]) -> N:
    """A tree in which `upperCase(a)` is `a.upperCase`, unless the user has such a function."""

    def change(one: Node) -> Node | None:
        if not isinstance(one, Call) or one.name.lower() in functions:
            return None
        method = _methods().get(one.name.upper())
        if method is None or one.name.upper() in function_names():
            return None
        arguments = rewritten(one.arguments, change)
        if method.upper() in function_names():
            return replace(one, name=method.upper(), arguments=arguments)
        return _applied(arguments[0], method, arguments[1:]) if arguments else None

    changed: N = rewritten(node, change)
    return changed


def as_old_type(given: DataType | str) -> DataType:
    """A data type, or what a text means: SQL's names, and older ones such as `"LONG"`."""
    if isinstance(given, DataType):
        return given
    parser = _Parser(_Text(str(given)))
    return parser.whole(parser.data_type)


def as_expression(value: Any) -> Expression:
    """An expression; older programs have texts."""
    if isinstance(value, str):
        parser = _Parser(_Text(value))
        return parser.whole(parser.item)
    if not isinstance(value, Expression):
        raise ProgramError(f"{value!r} is no expression", hint='columns are named by col("name")')
    return value


def as_expressions(values: Sequence[Any]) -> list[Expression]:
    """Expressions; a text may have several, as older programs write them: `"a, b AS c"`."""
    expressions: list[Expression] = []
    for value in values:
        if isinstance(value, str):
            parser = _Parser(_Text(value))
            expressions += parser.whole(partial(parser.several, parser.item))
        else:
            expressions.append(as_expression(value))
    return expressions
