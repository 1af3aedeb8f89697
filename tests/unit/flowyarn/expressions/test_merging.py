from __future__ import annotations

import pytest

from flowyarn.datastream import AggregateFunction
from flowyarn.expressions.merging import merges


class Mean(AggregateFunction):
    def create_accumulator(self):
        return "", 0.0, 0

    def add(self, value, accumulator):
        return value[0], accumulator[1] + value[2], accumulator[2] + 1

    def get_result(self, accumulator):
        return accumulator[1] / accumulator[2]

    def merge(self, acc_a, acc_b):
        return acc_a[0] or acc_b[0], acc_a[1] + acc_b[1], acc_b[2] + acc_a[2]


class Unpacking(Mean):
    def add(self, value, accumulator):
        _, total, count = accumulator
        return value[0], total + value[2] * 2, count + 1


class Greatest(Mean):
    def create_accumulator(self):
        return -1

    def add(self, value, accumulator):
        return max(accumulator, value[2])

    def merge(self, acc_a, acc_b):
        return max(acc_a, acc_b)


class MergesCountWrongly(Mean):
    def merge(self, acc_a, acc_b):
        return acc_a[0], acc_a[1] + acc_b[1], acc_a[2] + 1


class CannotMerge(Mean):
    def merge(self, acc_a, acc_b):
        raise NotImplementedError


class BeginsWithOne(Mean):
    def create_accumulator(self):
        return "", 0.0, 1


class Grows(Mean):
    def add(self, value, accumulator):
        return value[0], accumulator[1] + accumulator[1], accumulator[2] + 1


class Last(Greatest):
    def add(self, value, accumulator):
        return value[2]


class Keeps(Mean):
    def create_accumulator(self):
        return []

    def add(self, value, accumulator):
        accumulator.append(value)
        return accumulator

    def merge(self, acc_a, acc_b):
        return acc_a + acc_b


@pytest.mark.parametrize("kind", [Mean, Unpacking, Greatest])
def test_aggregate_function_with_a_provably_correct_merge_method_is_mergeable(kind) -> None:
    assert merges(kind(), key_field=0)


@pytest.mark.parametrize(
    "kind",
    [MergesCountWrongly, CannotMerge, BeginsWithOne, Grows, Last, Keeps],
    ids=lambda k: k.__name__,
)
def test_aggregate_function_with_a_possibly_incorrect_merge_method_is_not_mergeable(kind) -> None:
    assert not merges(kind(), key_field=0)


def test_accumulator_that_copies_a_non_key_record_field_is_not_mergeable() -> None:
    assert not merges(Mean(), key_field=1) and not merges(Mean(), key_field=None)
