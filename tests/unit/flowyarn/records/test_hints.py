import datetime
import typing
from collections.abc import Iterable, Iterator
from decimal import Decimal

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.records.hints import RETURN, type_from_hint, type_from_hints


class Named(typing.NamedTuple):
    x: int


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        (int, Types.LONG()),
        (float, Types.DOUBLE()),
        (str, Types.STRING()),
        (bool, Types.BOOLEAN()),
        (bytes, Types.PRIMITIVE_ARRAY(Types.BYTE())),
        (Decimal, Types.BIG_DEC()),
        (datetime.datetime, Types.SQL_TIMESTAMP()),
        (int | None, Types.LONG()),
        (typing.Optional[str], Types.STRING()),  # noqa: UP045
        (tuple[str, int], Types.TUPLE([Types.STRING(), Types.LONG()])),
        (list[float], Types.LIST(Types.DOUBLE())),
        (dict[str, list[int]], Types.MAP(Types.STRING(), Types.LIST(Types.LONG()))),
        (Types.ROW([Types.INT()]), Types.ROW([Types.INT()])),
        (int | str, None),
        (tuple[int, ...], None),
        (tuple, None),
        (list[typing.Any], None),
        (Row, None),
        (Named, None),
        (object, None),
    ],
)
def test_type_hints_map_to_type_information(hint, expected):
    assert type_from_hint(hint) == expected


class Mapper:
    def map(self, value: int) -> tuple[str, int]:
        return str(value), value

    def __call__(self, value: float) -> bool:
        return True


def later(value: "Unknown") -> "tuple[str, int]":  # noqa: F821
    return "", 0


def words(line: str) -> Iterator[str]:
    yield line


def pairs(line: str) -> Iterable[tuple[str, int]]:
    return []


def test_type_is_inferred_from_parameter_and_return_hints():
    pair = Types.TUPLE([Types.STRING(), Types.LONG()])
    assert type_from_hints(Mapper().map) == pair
    assert type_from_hints(Mapper().map, 0) == Types.LONG()
    assert type_from_hints(Mapper(), 0) == Types.DOUBLE()
    assert type_from_hints(Mapper(), RETURN) == Types.BOOLEAN()
    assert type_from_hints(words, element=True) == Types.STRING()
    assert type_from_hints(pairs, element=True) == pair
    assert type_from_hints(words) is None
    assert type_from_hints(words, 1) is None


@pytest.mark.parametrize("function", [lambda x: x, len, str.upper, int, later, print])
def test_no_type_is_inferred_for_a_function_without_usable_type_hints(function):
    assert type_from_hints(function) is None
