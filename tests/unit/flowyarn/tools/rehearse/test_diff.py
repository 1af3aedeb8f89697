"""Tests for diffing the output of two job versions while ignoring nondeterministic rows."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest

from flowyarn.common import Row
from flowyarn.records.literals import plain
from flowyarn.tools.rehearse.diff import Differences


def lines(*rows: Any) -> list[str]:
    return [repr(plain(row)) for row in rows]


def describe_diff(old: list[str], rerun: list[str], new: list[str], *by: str) -> str:
    return "\n".join(Differences([old, rerun, new], by).describe("sink"))


def test_old_and_new_rows_with_the_same_key_are_shown_as_one_changed_row() -> None:
    old = lines({"shop": "a", "sales": 1}, {"shop": "b", "sales": 2}, {"shop": "c", "sales": 3})
    new = lines({"shop": "a", "sales": 1}, {"shop": "b", "sales": 5}, {"shop": "d", "sales": 3})
    text = describe_diff(old, old, new, "shop")
    assert text.startswith("sink: 1 rows unchanged, 1 changed, 1 removed, 1 new")
    assert "  shop 'b'\n    - {'sales': 2, 'shop': 'b'}\n    + {'sales': 5, 'shop': 'b'}" in text
    assert describe_diff(old, old, new).startswith(
        "sink: 1 rows unchanged, 0 changed, 2 removed, 2 new"
    )


@pytest.mark.parametrize(
    "row",
    [{"at": 7, "n": 1}, Row(at=7, n=1), '{"at": 7, "n": 1}', b'{"at": 7, "n": 1}'],
    ids=["dict", "Row", "text", "bytes"],
)
def test_key_fields_are_read_from_dicts_row_objects_and_json_strings(row: Any) -> None:
    assert "  at 7" in describe_diff(lines(row), lines(row), [], "at")


def test_key_field_of_a_row_without_field_names_is_selected_by_position() -> None:
    for row in ((7, 1), [7, 1], Row(7, 1)):
        assert "  0 7" in describe_diff(lines(row), lines(row), [], "0")


def test_diff_ignores_rows_that_differ_between_two_runs_of_the_old_job_version() -> None:
    old, rerun, new = (lines(("a", 1), ("now", time)) for time in (1, 2, 3))
    assert not Differences([old, rerun, new], ["0"])
    text = describe_diff(old, rerun, new)
    assert "2 rows differ between two runs of the old version: use --key FIELDS" in text


def test_diff_records_which_of_the_requested_key_fields_occur_in_the_rows() -> None:
    assert Differences([lines({"a": 1}), lines({"a": 1}), []], ["a", "b"]).seen_fields == {"a"}


@pytest.mark.parametrize("seed", range(20))
def test_diff_counts_each_row_once_as_unchanged_removed_or_added(seed: int) -> None:
    rng = random.Random(seed)
    old, new = ([(rng.randrange(5), rng.randrange(3)) for _ in range(20)] for _ in range(2))
    differences = Differences([lines(*old), lines(*old), lines(*new)], ["0"])
    removed, came = (
        sum(map(len, rows.values())) for rows in (differences.removed, differences.added)
    )
    assert differences.same == (Counter(old) & Counter(new)).total()
    assert differences.same + removed == differences.same + came == 20
