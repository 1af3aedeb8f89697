"""JSON paths with the semantics of Jayway JsonPath, which Flink uses.

jsonpath-ng parses the paths. Its dialect lacks some of Jayway's syntax, so `_Dialect` rewrites
those parts first. The parsed steps are evaluated here, because Jayway distinguishes a missing value
from an empty result, and has its own rules for comparisons and multiple member names.
"""

from __future__ import annotations

import json
import operator
import re
import statistics
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from flowyarn.table.functions.java_regex import java_pattern

_MODE: Final = re.compile(r"\s*(lax|strict)\s+", re.IGNORECASE)
_STRING: Final = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\""""
_LITERAL: Final = (
    rf"{_STRING}|-?[0-9.]+(?:[eE][-+]?[0-9]+)?|true|false|null"
    rf"""|\[(?:{_STRING}|[^\]'"])*\]|\{{(?:{_STRING}|[^}}'"])*\}}"""
)
_FUNCTION_OR_NAME: Final = r"(?P<dots>\.\.?)(?:(?P<function>\w+)\(\)|(?=\[)|(?P<name>{}+))"
_PATH_TOKEN: Final = re.compile(_FUNCTION_OR_NAME.format(r"[^.\[ (]") + r"|\[", re.DOTALL)
_BRACKET_TOKEN: Final = re.compile(
    _FUNCTION_OR_NAME.format(r"[^.\[\]\s()<>=!~&|]")
    + r"|=~\s*/(?P<regex>(?:[^/\\]|\\.)*)/(?P<flags>[idmsuxU]*)"
    + r"|(?P<operator>[=!]==?|[<>]=?|\b(?i:n?in|subsetof|anyof|noneof|contains|size|empty)\b)"
    + rf"\s*(?P<literal>{_LITERAL})|(?P<string>{_STRING})|!\s*\(|[()\[\]]",
    re.DOTALL,
)
_LITERAL_FIRST: Final = re.compile(
    rf"(?<=[(&|])\s*({_LITERAL})\s*([=!]==?|[<>]=?|in\b)\s*([@$](?:\(\)|[^\s()&|])*)|{_STRING}"
)
_MIRRORED: Final = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "in": "contains"}
#: The prefix of the member names that encode functions for jsonpath-ng.
_FUNCTION_MARK: Final = "\0"
_NEGATION: Final = f"{_FUNCTION_MARK}not"
#: The value of a filter operand that does not exist.
_MISSING: Final = object()
_CONTAINERS: Final = (dict, list)

#: Returns the values that one step selects from a value. The second argument is the document.
_Select = Callable[[Any, Any], Sequence[Any]]
#: Tests a value in a filter. The second argument is the document.
_Test = Callable[[Any, Any], bool]


class NoMatch(Exception):
    """Raised if a path does not apply to a document."""


class ScalarFiltered(NoMatch):
    """Raised if a filter is applied to a scalar, which is an error even in lax mode."""


@dataclass(frozen=True)
class _Step:
    """One step of a path.

    Attributes:
        applies_to: The types of values from which the path step selects.
        is_definite: Whether the path step selects at most one value.
        key: The member name or array index, if the path step is nothing else.
    """

    select: _Select
    applies_to: tuple[type, ...]
    is_definite: bool = False
    key: str | int | None = None


class JsonPath:
    """A compiled path. In lax mode, a missing value is not an error."""

    def __init__(self, steps: Sequence[_Step], is_lax: bool) -> None:
        self.is_lax = is_lax
        self._steps = steps
        self._is_definite = all(step.is_definite for step in steps)
        keys = [step.key for step in steps]
        self._keys = None if None in keys else keys

    def read(self, value: Any, document: Any) -> Any:
        """Return the selected value, or the list of matches if the path can select several.

        Raises:
            NoMatch: If a definite path selects nothing, or if the definite prefix of another path
                does not fit the document in strict mode.
        """
        if self._keys is not None:
            try:
                for key in self._keys:
                    if type(value) is str:
                        raise NoMatch
                    value = value[key]
            except (LookupError, TypeError):
                raise NoMatch from None
            return value
        values, is_single = [value], True
        for step in self._steps:
            is_single = is_single and bool(values)
            if is_single and not isinstance(values[0], step.applies_to):
                if step.applies_to is _CONTAINERS:
                    raise ScalarFiltered
                if not self.is_lax:
                    raise NoMatch
            values = [
                match
                for parent in values
                if isinstance(parent, step.applies_to)
                for match in step.select(parent, document)
            ]
            if is_single and not values and not self.is_lax and isinstance(step.key, str):
                raise NoMatch
            is_single = is_single and step.is_definite
        if not self._is_definite:
            return values
        if not values:
            raise NoMatch
        return values[0]


@lru_cache(maxsize=512)
def json_path(path: str) -> JsonPath:
    """Compile a path with an optional `lax` or `strict` prefix.

    Raises:
        ValueError: If the syntax is invalid or not supported.
    """
    from jsonpath_ng import exceptions
    from jsonpath_ng.ext.parser import parse

    mode = _MODE.match(path)
    is_lax = mode is not None and mode[1].lower() == "lax"
    text = path[mode.end() if mode else 0 :].strip()
    dialect = _Dialect()
    try:
        tree = parse(dialect.rewrite(f"${text[1:]}" if text[:1] in ("$", "@") else f"$.{text}"))
        return _Compiler(dialect.comparisons, is_lax).path(tree)
    except (exceptions.JSONPathError, ValueError, RecursionError):
        raise ValueError(f"invalid or unsupported JSON path {path!r}") from None


def _string_value(literal: str) -> str:
    """Return the value of a string in single or double quotes."""

    def escape(match: re.Match[str]) -> str:
        return match[0] if match[1] in tuple('"\\bfnrtu') else json.dumps(match[0][-1])[1:-1]

    return str(json.loads('"' + re.sub(r'\\(.)|"', escape, literal[1:-1]) + '"', strict=False))


def _quoted(name: str) -> str:
    return "'" + name.replace("\\", "\\\\").replace("'", "\\'") + "'"


class _Dialect:
    """The rewriting of one Jayway path to the syntax of jsonpath-ng.

    Attributes:
        comparisons: The operators and literal operands of filters. Each is replaced with `==` and
            its index in this list.
    """

    def __init__(self) -> None:
        self.comparisons: list[tuple[str, Any]] = []
        self._closers: list[str] = []

    def rewrite(self, path: str) -> str:
        path = _LITERAL_FIRST.sub(
            lambda m: f"{m[3]} {_MIRRORED.get(m[2], m[2])} {m[1]}" if m[1] else m[0], path
        )
        parts, position = ["$"], 1
        while position < len(path):
            if self._closers:
                token = _BRACKET_TOKEN.search(path, position)
            else:
                token = _PATH_TOKEN.match(path, position)
            if token is None:
                raise ValueError(path)
            parts += [path[position : token.start()], self._token(token)]
            position = token.end()
        return "".join(parts)

    def _token(self, token: re.Match[str]) -> str:
        text, groups = token[0], token.groupdict()
        if token["dots"]:
            scan = ".." if token["dots"] == ".." else ""
            name = _FUNCTION_MARK + token["function"] if token["function"] else token["name"]
            return scan if name is None else f"{scan}[{'*' if name == '*' else _quoted(name)}]"
        if groups.get("string"):
            return _quoted(_string_value(text))
        if groups.get("literal"):
            literal = re.sub(_STRING, lambda s: json.dumps(_string_value(s[0])), token["literal"])
            self.comparisons.append((token["operator"].lower(), json.loads(literal)))
        elif groups.get("regex") is not None:
            self.comparisons.append(("=~", java_pattern(f"(?{token['flags']}){token['regex']}")))
        elif text in ")]":
            return self._closers.pop()
        else:
            # jsonpath-ng negates only paths, so `!(...)` becomes a filter on a marker.
            self._closers.append({"[": "]", "(": ")"}.get(text, ")]"))
            return text if text in "[(" else f"@[{_quoted(_NEGATION)}][?("
        return f" == {len(self.comparisons) - 1}"


class _Compiler:
    """The conversion of a syntax tree of jsonpath-ng to steps."""

    def __init__(self, comparisons: Sequence[tuple[str, Any]], is_lax: bool) -> None:
        self._comparisons = comparisons
        self._is_lax = is_lax

    def path(self, tree: Any, is_lax: bool | None = None) -> JsonPath:
        nodes = _flattened(tree)[1:]
        steps = [self._step(node, index == len(nodes) - 1) for index, node in enumerate(nodes)]
        for index, node in enumerate(nodes):
            if node is _SCAN and len(names := getattr(nodes[index + 1], "fields", ())) > 1:
                steps[index] = _scan_step(names if steps[index + 1].is_definite else ())
            elif node is _SCAN and type(nodes[index + 1]).__name__ == "Filter":
                # The scan already visits the elements of arrays.
                steps[index + 1] = _Step(steps[index + 1].select, (dict,))
        is_lax = self._is_lax if is_lax is None else is_lax
        last_name = getattr(nodes[-1], "fields", [""])[0] if nodes else ""
        if last_name.startswith(_FUNCTION_MARK) and any(node is _SCAN for node in nodes):
            steps = [_collect_step(JsonPath(steps[:-1], is_lax), last_name[1:]), steps[-1]]
        return JsonPath(steps, is_lax)

    def _step(self, node: Any, is_last: bool) -> _Step:
        if node is _SCAN:
            return _scan_step(())
        match type(node).__name__:
            case "Fields":
                return _member_step(node.fields, is_last)
            case "Index":
                indices = node.indices
                key = indices[0] if len(indices) == 1 else None
                return _Step(lambda v, _: _elements(v, indices), (list,), key is not None, key)
            case "Slice" if (node.start, node.end) != (None, None):
                return _Step(lambda v, _: _slice(v, node.start, node.end), (list,))
            case "Wildcard":
                return _Step(lambda v, _: _children(v), (object,))
            case "Filter":
                test = self._all(node.expressions)
                return _Step(
                    lambda v, root: [x for x in (v if type(v) is list else [v]) if test(x, root)],
                    _CONTAINERS,
                )
        raise ValueError(node)

    def _all(self, nodes: Sequence[Any]) -> _Test:
        tests = list(map(self._test, nodes))
        return lambda value, root: all(test(value, root) for test in tests)

    def _test(self, node: Any) -> _Test:
        if type(node).__name__ == "And":
            return self._all(node.operands)
        if type(node).__name__ == "Or":
            tests = list(map(self._test, node.operands))
            return lambda value, root: any(test(value, root) for test in tests)
        steps = _flattened(node.target)
        if len(steps) == 3 and getattr(steps[1], "fields", None) == (_NEGATION,):
            negated = self._all(steps[2].expressions)
            return lambda value, root: not negated(value, root)
        if node.op in (None, "!"):
            operand = self._operand(node.target, False)
            return lambda value, root: (operand(value, root) is _MISSING) == (node.op == "!")
        left = self._operand(node.target, self._is_lax)
        if type(node.value) is int:
            name, literal = self._comparisons[node.value]
            return lambda value, root: _compare(name, left(value, root), literal)
        right = self._operand(node.value, self._is_lax)
        return lambda value, root: _compare(node.op, left(value, root), right(value, root))

    def _operand(self, tree: Any, is_lax: bool) -> Callable[[Any, Any], Any]:
        start = type(_flattened(tree)[0]).__name__
        if start not in ("Root", "This"):
            raise ValueError(tree)
        path = self.path(tree, is_lax)

        def read(value: Any, root: Any) -> Any:
            try:
                return path.read(root if start == "Root" else value, root)
            except NoMatch:
                return None if is_lax else _MISSING

        return read


#: Represents `..` in a flattened syntax tree.
_SCAN: Final = object()


def _flattened(tree: Any) -> list[Any]:
    kind = type(tree).__name__
    if kind not in ("Child", "Descendants"):
        return [tree]
    return [*_flattened(tree.left), *[_SCAN] * (kind == "Descendants"), *_flattened(tree.right)]


# ------------------------------------------------------------------------------------------- steps


def _children(value: Any) -> list[Any]:
    return list(value.values()) if type(value) is dict else value if type(value) is list else []


def _containers(value: Any) -> Iterator[Any]:
    """Yield a value and its descendants in document order, except for scalars."""
    pending = [value]
    while pending:
        value = pending.pop()
        if isinstance(value, dict | list):
            yield value
            pending += _children(value)[::-1]


def _scan_step(required_names: Sequence[str]) -> _Step:
    def select(value: Any, _: Any) -> list[Any]:
        return [v for v in _containers(value) if all(name in v for name in required_names)]

    return _Step(select, (object,))


def _collect_step(matches: JsonPath, function: str) -> _Step:
    """Return a path step that collects all matches, which a function after `..` needs."""

    def select(value: Any, root: Any) -> list[Any]:
        values = matches.read(value, root)
        if _FUNCTIONS[function] is _length:
            values = [child for parent in values for child in _children(parent)]
        return [values]

    return _Step(select, (object,), True)


def _member_step(names: Sequence[str], is_last: bool) -> _Step:
    if names[0].startswith(_FUNCTION_MARK):
        if names[0][1:] not in _FUNCTIONS:
            raise ValueError(names[0])
        function = _FUNCTIONS[names[0][1:]]
        return _Step(lambda value, _: [function(value)], (object,), True)
    if len(names) > 1 and is_last:
        return _Step(lambda v, _: [{name: v[name] for name in names if name in v}], (dict,), True)
    key = names[0] if len(names) == 1 else None
    return _Step(lambda v, _: [v[n] for n in names if n in v], (dict,), key is not None, key)


def _elements(array: list[Any], indices: Sequence[int]) -> list[Any]:
    return [array[index] for index in indices if -len(array) <= index < len(array)]


def _slice(array: list[Any], start: int | None, end: int | None) -> list[Any]:
    if start is None or end is None:
        return array[start:end]
    # With both bounds, Jayway counts from `start` to `end` without resolving negative values first.
    return _elements(array, range(max(start, -len(array)), min(end, len(array))))


def _length(value: Any) -> int | None:
    return len(value) if isinstance(value, dict | list) else None


def _aggregate(function: Callable[[list[float]], float]) -> Callable[[Any], float]:
    def apply(value: Any) -> float:
        numbers = [x for x in value if _is_number(x)] if type(value) is list else []
        try:
            if numbers:
                return float(function(list(map(float, numbers))))
        except (ArithmeticError, AttributeError, ValueError):
            pass  # The numbers exceed the range of DOUBLE.
        raise NoMatch

    return apply


_FUNCTIONS: Final[dict[str, Callable[[Any], Any]]] = {
    "length": _length,
    "size": _length,
    "keys": lambda value: list(value) if type(value) is dict else None,
    "min": _aggregate(min),
    "max": _aggregate(max),
    "sum": _aggregate(sum),
    "avg": _aggregate(lambda numbers: sum(numbers) / len(numbers)),
    "stddev": _aggregate(statistics.pstdev),
}


# ------------------------------------------------------------------------------------- comparisons

_ORDERINGS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def _is_number(value: Any) -> bool:
    return type(value) in (int, float)


def _equal(left: Any, right: Any) -> bool:
    """Compare like Jayway, which converts between numbers and strings to the left type."""
    if _is_number(left) and type(right) is str:
        try:
            return bool(left == float(right))
        except ValueError:
            return False
    if type(left) is str and _is_number(right):
        return left == str(right)
    return left is not _MISSING and (type(left) is bool) == (type(right) is bool) and left == right


def _compare(name: str, left: Any, right: Any) -> bool:
    is_same_kind = type(left) is type(right) or (_is_number(left) and _is_number(right))
    if name in ("==", "!=", "===", "!=="):
        return (_equal(left, right) and (len(name) == 2 or is_same_kind)) == (name[0] == "=")
    if name in _ORDERINGS:
        is_ordered = is_same_kind and type(left) in (int, float, str)
        return is_ordered and bool(_ORDERINGS[name](left, right))
    if name == "=~":
        texts = [
            x if type(x) is str else json.dumps(x) if isinstance(x, int | float) else ""
            for x in (left if type(left) is list else [left])
        ]
        return any(right.python.fullmatch(text) for text in texts)
    if name in ("in", "nin"):
        return (type(right) is list and any(_equal(left, x) for x in right)) == (name == "in")
    if not isinstance(left, str | list):
        return False
    if name == "size":
        return _is_number(right) and len(left) == int(right)
    if name == "empty":
        return (not left) is right
    if name == "contains":
        if isinstance(left, str):
            return type(right) is str and right in left
        return any(_equal(right, x) for x in left)
    if type(left) is not list or type(right) is not list:
        return False
    is_shared = [any(_equal(x, y) for y in right) for x in left]
    return all(is_shared) if name == "subsetof" else any(is_shared) == (name == "anyof")
