"""Vectorized string functions and methods that either match Python's results or raise."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.expressions.values import (
    Lists,
    NotVectorizable,
    RowFallbackRequired,
    Value,
    kind_of,
    offsets_of,
    read_column,
)

if TYPE_CHECKING:
    import numpy.typing as npt

    Array = npt.NDArray[Any]

#: Type name -> a pattern for strings that Python and Arrow parse as the same number, and the Arrow
#: type. Python may accept additional strings.
_PARSED: Final = {
    "int": (r"^-?[0-9]{1,18}$", pa.int64()),
    "float": (r"^-?[0-9]{1,40}(\.[0-9]{0,40})?([eE][-+]?[0-9]{1,2})?$", pa.float64()),
}


def parsed(strings: pa.Array, kind: str) -> Value:
    """Evaluate `int(string)` or `float(string)` on a column, depending on `kind`."""
    pattern, arrow_type = _PARSED[kind]
    if not pc.all(pc.match_substring_regex(strings, pattern)).as_py():
        raise RowFallbackRequired(f"{kind}() argument is not a plain decimal number")
    return read_column(strings.cast(arrow_type))


def text_of(value: Value) -> pa.Array:
    """Evaluate `str(value)` on a column."""
    value_kind = kind_of(value)
    if value_kind == "int":
        return pa.array(value.values).cast(pa.string())
    if value_kind != "str":
        raise NotVectorizable(f"cannot convert a value of type {value_kind} to a string")
    return value


def _split(strings: pa.Array, separator: str | None = None, max_splits: int = -1) -> Lists:
    if separator == "":
        raise RowFallbackRequired("the separator is empty")
    if separator is not None:
        split = pc.split_pattern(
            strings, separator, max_splits=max_splits if max_splits >= 0 else None
        )
        return Lists(split.flatten(), split.offsets.to_numpy().astype(np.int64))
    split = pc.utf8_split_whitespace(strings)
    words, offsets = split.flatten(), split.offsets.to_numpy().astype(np.int64)
    is_word = pc.not_equal(words, "").to_numpy(zero_copy_only=False)
    if is_word.all():
        return Lists(words, offsets)
    # Unlike Python, Arrow returns an empty word for leading or trailing whitespace.
    return Lists(words.filter(pa.array(is_word)), offsets_of(is_word)[offsets])


def _cased(change: Callable[..., Any]) -> Callable[[pa.Array], pa.Array]:
    def changed(strings: pa.Array) -> pa.Array:
        if not pc.all(pc.string_is_ascii(strings)).as_py():
            raise RowFallbackRequired("a string contains non-ASCII characters")
        return change(strings)

    return changed


def _stripped(whitespace: Callable[..., Any], characters: Callable[..., Any]) -> Callable[..., Any]:
    def stripped(strings: pa.Array, chars: str | None = None) -> pa.Array:
        return whitespace(strings) if chars is None else characters(strings, characters=chars)

    return stripped


def _tested(test: Callable[..., Any]) -> Callable[..., Array]:
    def tested(strings: pa.Array, part: str) -> Array:
        truth: Array = test(strings, part).to_numpy(zero_copy_only=False)
        return truth

    return tested


def _replaced(strings: pa.Array, old: str, new: str) -> pa.Array:
    if old == "":
        raise RowFallbackRequired("the substring to replace is empty")
    return pc.replace_substring(strings, old, new)


METHODS: Final[dict[str, Callable[..., Value]]] = {
    "__contains__": _tested(pc.match_substring),
    "endswith": _tested(pc.ends_with),
    "lower": _cased(pc.ascii_lower),
    "lstrip": _stripped(pc.utf8_ltrim_whitespace, pc.utf8_ltrim),
    "replace": _replaced,
    "rstrip": _stripped(pc.utf8_rtrim_whitespace, pc.utf8_rtrim),
    "split": _split,
    "startswith": _tested(pc.starts_with),
    "strip": _stripped(pc.utf8_trim_whitespace, pc.utf8_trim),
    "upper": _cased(pc.ascii_upper),
}
