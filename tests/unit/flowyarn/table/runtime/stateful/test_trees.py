"""The collections that are B+ trees, compared with lists and dicts."""

from __future__ import annotations

import math
import pickle
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import pytest
from sql.growth import shrink_collections

from flowyarn.records.data_types import DataTypes
from flowyarn.table.functions.aggregates import Percentile
from flowyarn.table.functions.canonical_values import canonical, from_canonical, order_key
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.stateful.collections import Address, opened
from flowyarn.table.runtime.stateful.paged_lists import PagedList, merge_sorted
from flowyarn.table.runtime.stateful.percentiles import running_kernel
from flowyarn.table.runtime.stateful.trees import SortedCounts, SortedList, SortedMap


class Pages:
    """`Entries` that serialize their values, or that share all of them with a snapshot."""

    def __init__(self, is_shared: bool) -> None:
        self.is_shared = self.in_memory = is_shared
        self.maps: list[dict[Any, Any]] = []
        self.writes = 0

    def create(self, key: Any) -> Address:
        self.maps.append({})
        return key, len(self.maps) - 1

    def get(self, address: Address, names: Sequence[Any]) -> list[Any]:
        values = []
        for name in names:
            value, data = self.maps[address[1]].get(name, (None, pickle.dumps(None)))
            assert value == (copy := pickle.loads(data)), "a stored value was mutated"
            values.append(value if self.is_shared else copy)
        return values

    def put(self, address: Address, entries: Mapping[Any, Any]) -> None:
        self.get(address, list(entries))
        self.writes += len(entries)
        for name, value in entries.items():
            self.maps[address[1]][name] = value, pickle.dumps(value)
            if value is None:
                del self.maps[address[1]][name]

    def chunks(self, address: Address, size: int) -> list[dict[Any, Any]]:
        return [{name: value for name, (value, _) in self.maps[address[1]].items()}]


@pytest.fixture(params=[False, True], ids=["serialized", "shared"])
def pages(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Any:
    shrink_collections(monkeypatch, inline=2, page=4)
    return Pages(request.param)


def maybe_reopened(tree: Any, random: Random) -> Any:
    if random.random() < 0.2:
        tree.check_invariants()
    if random.random() < 0.7:
        return tree
    return random.choice([tree, opened(tree.entries, tree.save(7))])


def test_paged_list_agrees_with_list(pages: Any) -> None:
    random, paged, expected = Random(1), PagedList(pages), list[float]()
    for _ in range(500):
        start = random.choice([0, len(expected), random.randint(0, len(expected))])
        part = slice(start, start + random.choice([-1, 0, 1, 7, 70]))
        assert paged[part] == expected[part]
        paged[part] = expected[part] = [random.random() for _ in range(random.choice([0, 1, 40]))]
        paged = maybe_reopened(paged, random)
        assert len(paged) == len(expected)
    assert paged[:] == list(paged) == expected
    del paged[:]
    paged.save(7)
    assert not any(pages.maps)


def test_sorted_paged_list_agrees_with_bisect(pages: Any) -> None:
    random, paged, expected = Random(2), PagedList(pages), list[int]()
    for _ in range(300):
        added = sorted(random.choices(range(-200, 200), k=random.choice([1, 9])), key=abs)
        merge_sorted(paged, added, abs)
        expected = sorted(expected + added, key=abs)
        part = slice(start := random.randrange(len(expected)), start + random.choice([1, 7]))
        assert (paged[start], paged[-start]) == (expected[start], expected[-start])
        del paged[part], expected[part]
        paged, bound = maybe_reopened(paged, random), random.randint(-1, 200)
        assert paged.count_up_to(bound, abs) == bisect_right(expected, bound, key=abs)
    assert paged[:] == expected


def test_sorted_map_agrees_with_dict(pages: Any) -> None:
    random, tree, expected = Random(3), SortedMap(pages), dict[int, int]()
    for step in range(1_000):
        keys, key = sorted(expected), random.randrange(200)
        assert tree.position(key) == (position := bisect_left(keys, key))
        assert list(tree.values(position)) == [expected[other] for other in keys[position:]]
        if key in expected and random.random() < 0.7:
            assert tree.item(position) == (key, expected[key])
            assert tree.pop(key) == (position, expected.pop(key))
        else:
            assert tree.put(key, step) == position
            expected[key] = step
        tree = maybe_reopened(tree, random)
    tree.truncate(50)
    assert all(tree.pop(key) == (0, expected[key]) for key in sorted(expected)[:50])
    assert not tree
    tree.save(7)
    assert not any(pages.maps)


def test_sorted_list_agrees_with_list(pages: Any) -> None:
    def sort_key(value: int) -> bytes:
        return bytes([value // 4])

    random, values, expected = Random(6), SortedList(pages), list[int]()
    for _ in range(300):
        value, is_first = random.randrange(12), random.random() < 0.5
        if random.random() < 0.6:
            search = bisect_left if is_first else bisect_right
            expected.insert(position := search(expected, sort_key(value), key=sort_key), value)
            assert values.insert(value, sort_key(value), first=is_first) == position
        elif value in expected:
            assert values.discard(value) == (expected.index(value), value)
            expected.remove(value)
        else:
            assert values.discard(value) is None
        values = maybe_reopened(values, random)
    assert list(values) == expected


@pytest.mark.parametrize("is_nested", [False, True])
def test_sorted_counts_agree_with_dict(pages: Any, is_nested: bool) -> None:
    random, counts, expected = Random(4), SortedCounts(pages), dict[Any, int]()
    values: list[Any] = [*[math.nan] * 5, math.inf, *range(-30, 30)]
    forms = list(map(canonical, [[value] for value in [None, *values]] if is_nested else values))
    changes = [(random.choice(forms), random.randint(-1, 2)) for _ in range(500)]
    for form, count in changes + [(forms[1], 1)] + [(form, 0) for form in reversed(forms)]:
        assert counts.get(form) == expected.get(form, 0)
        counts[form] = expected[form] = count
        counts = maybe_reopened(counts, random)
        expected = {form: count for form, count in expected.items() if count}
        present = [from_canonical(form) for form in expected if expected[form] > 0]
        extremes = [choose(present, key=order_key, default=None) for choose in (min, max)]
        assert canonical([counts.least(), counts.greatest()]) == canonical(extremes)
        assert (dict(counts.items()), len(counts)) == (expected, len(expected))
    counts.save(7)
    assert not any(pages.maps)


def test_changed_count_rewrites_only_its_leaf(pages: Any) -> None:
    counts = SortedCounts(pages)
    for value in range(100):
        counts[value] = 1
    counts.save(7)
    pages.writes, counts[50], counts[50.5] = 0, 2, 1
    counts.save(7)
    assert pages.writes == 1


def test_tree_limits_its_open_pages(pages: Any) -> None:
    paged = PagedList(pages)
    paged.extend(range(1_000))
    paged.save(7)
    assert paged[:] == list(range(1_000))
    assert len(paged._pages) < 25
    for position in range(0, 1_000, 4):
        paged[position : position + 1] = [0]
        assert max(len(paged._pages), len(paged._changes)) < 25


@pytest.mark.parametrize("frequencies", [[()], [(-1,), (0,), (1,), (5,)]])
def test_stored_percentile_agrees_with_sorting(pages: Any, frequencies: list[Any]) -> None:
    random, double, reference = Random(5), DataTypes.DOUBLE(), Percentile()
    kernel = running_kernel(Aggregate("PERCENTILE", (0, 1), double), [double] * 2, True, pages)
    state = expected = None
    for _ in range(600):
        number = random.choice([math.nan, *range(40)])
        value = number, [0, 0.3, 0.5, 0.95, 1], *random.choice(frequencies)
        if random.random() < 0.6:
            state, expected = kernel.add(state, value), reference.add(expected, value)
        else:
            state, expected = kernel.retract(state, value), reference.retract(expected, value)
        if random.random() < 0.3:
            if isinstance(state, SortedCounts):
                state.check_invariants()
            state = kernel.opened(kernel.saved(state, 7))
        assert canonical(kernel.result(state)) == canonical(reference.result(expected))
    assert any(pages.maps)
