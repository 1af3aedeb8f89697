"""Tests of `ColumnIndex`, which assigns an ID to each distinct value of a column."""

from __future__ import annotations

import random

import numpy as np
import pyarrow as pa
import pytest

from flowyarn_engine.keys.column_index import ColumnIndex
from flowyarn_engine.keys.number_table import NumberTable

#: Prefixes that produce short and long strings, including multibyte and NUL characters.
PREFIXES = ["", "w", "sensor_", "seven77", "a rather long value ", "ä\0", "\0", "\0\0"]


@pytest.mark.extended(except_for=["10-*"])
@pytest.mark.parametrize("kind", [pa.string(), pa.large_string(), pa.int64(), pa.int32()])
@pytest.mark.parametrize("distinct", [10, 60, 20_000])
def test_dictionary_encoding_gives_a_value_the_same_code_in_every_batch(
    kind: pa.DataType, distinct: int
) -> None:
    rng = random.Random(distinct)
    index = ColumnIndex(kind)
    numbers: dict[object, int] = {}
    for length in (1, 5, 40, 3, 0, 100, 2, 30_000, 10_000):
        raw = [rng.randrange(-distinct // 2, distinct // 2) for _ in range(length)]
        values = [f"{rng.choice(PREFIXES)}{n}" for n in raw] if "string" in str(kind) else raw
        # Use a slice so that the offsets do not start at 0.
        column = pa.array([*values[:3], *values], kind).slice(min(len(values), 3))
        assigned = index.number(column).tolist()
        for value, number in zip(values, assigned, strict=True):
            assert numbers.setdefault(value, number) == number
        assert len(index) == len(numbers) == len(set(numbers.values()))
    assert index.values == sorted(numbers, key=numbers.__getitem__)


def test_strings_differing_only_in_the_last_byte_or_nul_bytes_get_distinct_dictionary_codes() -> (
    None
):
    texts = ["", "\0", "\0" * 2, "\0" * 7, "\0" * 8, "\0" * 9, "\0" * 15, "\0" * 16, "\0" * 17]
    texts += ["a" * count for count in range(1, 20)] + ["a" * 14 + "b", "a" * 15 + "b"]
    index = ColumnIndex(pa.string())
    assert len(set(index.number(pa.array(texts)).tolist())) == len(texts)
    assert sorted(index.values) == sorted(texts)


def test_dictionary_encoding_assigns_consecutive_codes_to_distinct_values() -> None:
    index = ColumnIndex(pa.int64())
    assert index.number(pa.array([7, 7, -1, 2**63 - 1, 7, -(2**63)])).max() == 3
    assert index.values[0] in (7, -1)
    extremes = index.number(pa.array([-(2**63), 5])).tolist()
    assert index.values[extremes[0]] == -(2**63) and index.values[extremes[1]] == 5


def test_hash_table_assigns_distinct_codes_even_if_all_keys_collide(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def same(self: NumberTable, low: np.ndarray, high: np.ndarray) -> np.ndarray:
        return np.full(len(low), 4094)

    monkeypatch.setattr(NumberTable, "_initial_buckets", same)
    table = NumberTable()
    low = np.arange(50, dtype=np.uint64)
    high = np.ones(50, np.uint64)
    numbers, new = table.number(low, high)
    assert sorted(numbers.tolist()) == list(range(50)) and low[new].tolist() == new.tolist()
    repeated, new = table.number(low[::-1].copy(), high)
    assert repeated.tolist() == numbers.tolist()[::-1] and not len(new)


def test_index_accepts_only_non_null_string_integer_and_boolean_columns() -> None:
    assert ColumnIndex.takes(pa.array(["a"]))
    assert ColumnIndex.takes(pa.array([1], pa.int16()))
    assert ColumnIndex.takes(pa.array([True]))
    assert not ColumnIndex.takes(pa.array(["a", None]))
    assert not ColumnIndex.takes(pa.array([1.0]))
    assert not ColumnIndex.takes(pa.array(["a"]).dictionary_encode())
