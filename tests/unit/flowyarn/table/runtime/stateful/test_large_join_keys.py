"""The work and the memory of a regular join do not grow with the rows of a key."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

import pytest
from sql.growth import BATCH_ROWS, Step, assert_linear, feed, harness_of, in_batches

from flowyarn.records.data_types import DataTypes
from flowyarn.system.clock import ManualClock
from flowyarn.table.plan.expressions import Apply, Expression, Reference
from flowyarn.table.runtime.operators.changelog import DELETE, INSERT, ChangelogSpec, Record
from flowyarn.table.runtime.stateful import layout
from flowyarn.table.runtime.stateful.function import Input, Signature
from flowyarn.table.runtime.stateful.regular_join import RegularJoin
from flowyarn_engine.state import batch_state

T: Final = DataTypes
_TYPES: Final = [T.INT(), T.DOUBLE()]
_BACKENDS: Final = ["hashmap", pytest.param("rocksdb", marks=pytest.mark.extended)]
_TTL_MS: Final = 1_000


def _join(kind: str, ttl_ms: int = 0, condition: Expression | None = None) -> RegularJoin:
    """Return a join in which only the right rows can expire."""
    inputs = [Input([*_TYPES, T.INT()], [2], True)] * 2
    output = _TYPES * (1 if kind in ("SEMI", "ANTI") else 2)
    signature = Signature(inputs, output, ChangelogSpec(True, True))
    return RegularJoin(signature, kind, condition, "UTC", (0, ttl_ms))


def _rows(
    ids: Iterable[int], kind: int = INSERT, key: int | None = 1, zero: float = 0.0
) -> list[Record]:
    return [(number, zero, key, kind) for number in ids]


def _both_sides(count: int, key: int | None = 1) -> Iterator[Step]:
    for kind in (INSERT, DELETE):
        for start in range(0, count, BATCH_ROWS):
            rows = _rows(range(start, start + BATCH_ROWS), kind, key)
            yield from [(0, rows), (1, rows)]


def _one_to_many(count: int, first_retracted: int = 0, zero: float = 0.0) -> list[Step]:
    retracted = range(first_retracted, first_retracted + count)
    rights = _rows(range(count)) + _rows(retracted, DELETE, zero=zero)
    return [(0, _rows([0])), *in_batches(rights, 1)]


CASES: Final[dict[str, Callable[[int], tuple[RegularJoin, Iterable[Step]]]]] = {
    "one to many": lambda count: (_join("FULL"), _one_to_many(count)),
    "null keys": lambda count: (_join("FULL"), _both_sides(count, None)),
    "semi": lambda count: (_join("SEMI"), _both_sides(count)),
    "anti": lambda count: (_join("ANTI"), _both_sides(count)),
    "other bytes": lambda count: (_join("INNER"), _one_to_many(count, zero=-0.0)),
    "unknown rows": lambda count: (_join("LEFT", _TTL_MS), _one_to_many(count, count)),
}


@pytest.mark.extended(except_for=["one to many-hashmap"])
@pytest.mark.slow
@pytest.mark.parametrize("backend", _BACKENDS)
@pytest.mark.parametrize("name", CASES)
def test_join_work_is_linear(name: str, backend: str, tmp_path: Path) -> None:
    assert_linear(CASES[name], backend, tmp_path, rows=300)


@pytest.mark.extended
@pytest.mark.parametrize("backend", _BACKENDS)
def test_join_work_is_linear_while_rows_expire(
    backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = ManualClock(1_000_000)
    monkeypatch.setattr("sql.growth.ManualClock", lambda _: clock)

    def steps(count: int) -> Iterator[Step]:
        """Add one row per millisecond, and retract each row after twice its TTL."""
        yield 0, _rows([0])
        for start in range(0, count, BATCH_ROWS):
            ids = range(start, start + BATCH_ROWS)
            yield 1, _rows(ids) + _rows([n - count // 2 for n in ids if n >= count // 2], DELETE)
            clock.advance(BATCH_ROWS)
        clock.advance(count)
        yield from in_batches(_rows(range(count)))

    assert_linear(lambda count: (_join("LEFT", count // 4), steps(count)), backend, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
def test_join_keeps_updates_in_order_on_a_key_that_exceeds_a_column(
    backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layout, "_COLUMN_BYTES_MAX", 2_000)
    monkeypatch.setattr(batch_state, "_CHUNK_BYTES_MAX", 2_000)
    monkeypatch.setattr("flowyarn_engine.state.rocks.rows._ENTRIES_MAX", 256)
    condition = Apply(T.BOOLEAN(), "=", (Reference(T.INT(), 0), Reference(T.INT(), 2)))
    changes = [(n, kind) for n in (999, -1, 0, 500, 255, 256) for kind in (INSERT, DELETE)]
    with harness_of(_join("LEFT", condition=condition), backend, tmp_path) as harness:
        feed(harness, in_batches(_rows(range(1_000)), 1))
        feed(harness, [(0, [(n, 0.0, 1, kind) for n, kind in changes])])
        output = [(row[0], row[2], row[-1]) for _, row, _ in harness.emitted]
    assert output == [(n, n if n >= 0 else None, kind) for n, kind in changes]
