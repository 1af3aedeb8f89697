"""Tests that the compiled `loads` and `dumps` behave like the standard library's."""

from __future__ import annotations

import collections
import dataclasses
import datetime
import decimal
import enum
import json
import sys
import traceback
import uuid
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.native.compiled import extension

native: Any = extension("stdlib_json")
pytestmark = pytest.mark.skipif(native is None, reason="needs the compiled extensions")


class Text(str):
    def startswith(self, *prefix: Any) -> bool:
        return True  # `loads` takes this for a byte order mark


class Level(enum.IntEnum):
    LOW = 1


@dataclasses.dataclass
class Point:
    x: int


class Reversed(list[Any]):
    def __iter__(self) -> Any:
        return reversed(self)


def outcome(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Return the result, or the error with its traceback. `repr` distinguishes 1, 1.0 and True."""
    try:
        return ascii(function(*arguments, **options))
    except Exception as error:
        frames = [frame[:3] for frame in map(tuple, traceback.extract_tb(error.__traceback__))]
        return type(error), str(error), frames, repr(error.__context__)


def check(name: str, *arguments: Any, **options: Any) -> bool:
    """Compare a call with the standard library, and return whether the compiled code handled it."""
    attempt, standard = getattr(native.Codec([]), name), getattr(json, name)
    fast = native.with_fallback(attempt, standard)
    assert outcome(fast, *arguments, **options) == outcome(standard, *arguments, **options)
    return attempt(*arguments, **options) is not NotImplemented


def values(scalars: st.SearchStrategy[Any], keys: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.recursive(
        scalars,
        lambda inner: st.lists(inner) | st.tuples(inner, inner) | st.dictionaries(keys, inner),
        max_leaves=8,
    )


TEXTS = st.text() | st.text('a"\\/\b\f\n\r\t\x00\x1f\x7f\x80\xff\u07ff\u0800\uffff\U00010000')
PRICES = st.builds(lambda n, d: n / 10**d, st.integers(-(10**16), 10**16), st.integers(0, 12))
FINITE = st.floats(allow_nan=False, allow_infinity=False) | PRICES
SCALARS = st.none() | st.booleans() | st.integers() | FINITE | TEXTS
UNUSUAL = [
    *(float("nan"), float("inf"), "\ud800", "\ud83d\ude00", Text("a"), Level.LOW, 1.5, None, True),
    *(datetime.date(2026, 1, 1), decimal.Decimal(1), uuid.UUID(int=1), b"a", frozenset(), (1,)),
]
OPTIONS = st.fixed_dictionaries(
    {},
    optional={
        "ensure_ascii": st.booleans(),
        "sort_keys": st.booleans(),
        "separators": st.sampled_from([(",", ":"), ("", " =\0")]),
        "default": st.just(str),
    },
)
TOKENS = [
    *'{}[]:,"\\ \t\n\r\f\0-+.eE0159é\ud800\ufeff',
    *("true", "null", "NaN", "Infinity", '"a"', "\\u", "\\ud83d", "\\uDE00", "00e9", "\\n"),
]


@settings(max_examples=50)
@given(values(SCALARS, TEXTS), OPTIONS, st.sampled_from([None, 1, "\t"]))
def test_plain_values_are_handled_by_compiled_code(
    value: Any, options: dict[str, Any], indent: Any
) -> None:
    assert check("dumps", value, **options)
    text = json.dumps(value, ensure_ascii=options.get("ensure_ascii", True), indent=indent)
    assert check("loads", text)
    assert check("loads", text.encode())


@settings(max_examples=50)
@given(values(*[SCALARS | st.sampled_from(UNUSUAL)] * 2), OPTIONS)
def test_dumps_matches_for_unusual_keys_and_values(value: Any, options: dict[str, Any]) -> None:
    check("dumps", value, **options)


@settings(max_examples=50)
@given(values(SCALARS, TEXTS), st.integers(0), st.sampled_from(["", *TOKENS]), st.integers(0, 2))
def test_loads_matches_for_damaged_documents(value: Any, at: int, token: str, cut: int) -> None:
    text = json.dumps(value)
    at %= len(text) + 1
    damaged = text[:at] + token + text[at + cut :]
    check("loads", damaged)
    check("loads", damaged.encode(errors="surrogatepass"))


def test_loads_matches_for_every_pair_of_tokens() -> None:
    for pair in (first + second for first in TOKENS for second in TOKENS):
        for text in (pair, f'"{pair}"', f"[1{pair}]"):
            attempt = native.Codec([]).loads(text)
            assert attempt is NotImplemented or ascii(attempt) == ascii(json.loads(text))


def test_loads_matches_for_boundary_cases() -> None:
    numbers = "-0 -0.0 0e0 -0E-0 1e400 -1e400 1e-400 5e-324 2.2250738585072011e-308 0.1 1E+2"
    numbers += " 9007199254740993 9007199254740993.0 999999999999999.9 0.000000000000001"
    numbers += f" {2**63} {-(2**63) - 1} {2**64} {10**18 - 1} {10**19} 1e{'9' * 30} {'7' * 400}.5"
    for text in (*numbers.split(), '{"a":1,"b":2,"a":3}', '"\x7f"', '"\\/\\u0000"', '{"":""}'):
        assert check("loads", text)
    document = '{"é": [1, "a"]}'
    for unusual in (
        *"01 -01 - +1 1. .5 1.e1 1e 1e+ 1_0 0x1 ١ NaN -Infinity nan [1,] {,} [1}".split(),  # noqa: SIM905
        *('{"a":1,}', "{1:2}", '"\\u12"', '"\\u+123"', '"\\x41"', '"\\', "", " ", "1\0", "1 2"),
        *('"\\ud83d\\u0041"', '"\\ude00\\ud83d"', b'"\xed\xa0\xbd\\ude00"', b'"\xc3\\u00a9"'),
        *(b'"\xff"', b'"\xc0\x80"', b"1\0", "9" * (sys.get_int_max_str_digits() + 1)),
        *(document.encode(name) for name in ("utf-8-sig", "utf-16", "utf-16-le", "utf-32-be")),
        *("\ufeff1", Text("1"), bytearray(b"1"), memoryview(b"1"), None),
        *("[" * 33 + "]" * 33, "[" * 200_000),
    ):
        assert not check("loads", unusual)
    assert not check("loads", "1.5", parse_float=decimal.Decimal)
    assert not check("loads", s="1")
    assert not check("loads", "1", "2")


def test_loads_distinguishes_more_keys_than_it_caches() -> None:
    text = json.dumps({f"{number:x}": number for number in range(5000)})
    assert check("loads", text)


def test_dumps_matches_for_boundary_cases() -> None:
    floats = [-0.0, 1e-4, 9.9999e-5, 1e-5, 1e9, 999999999.999999, 1e16, 0.1 + 0.2, 5e-324, 100.0]
    integers = [0, -1, 2**63 - 1, 2**63, -(2**63), -(2**63) - 1]
    characters = "".join(map(chr, range(0x900))) + "\ud800\U0010ffff"
    assert check("dumps", [floats, dict.fromkeys(integers, integers), characters, "a" * 5000])
    circular: list[Any] = []
    circular += [circular, circular]
    for unusual in (
        *(circular, {1}, Point(1), Reversed([1, 2]), collections.OrderedDict(a=1), {(1,): 2}),
        10 ** sys.get_int_max_str_digits(),
    ):
        assert not check("dumps", unusual)
    for options in (
        *({"indent": 2}, {"sort_keys": 1}, {"separators": (",",)}, {"separators": ("é", ":")}),
        *({"cls": json.JSONEncoder}, {"unknown": 1}, {"self": 1}),
    ):
        assert not check("dumps", {"b": 1, "a": 2}, **options)
    assert not check("dumps", {"a": 1, 2: 3}, sort_keys=True)
    assert not check("dumps", "\ud83d\ude00", ensure_ascii=False)
    assert not check("dumps")
