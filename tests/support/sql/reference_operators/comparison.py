"""Feeds the same random changes to a vectorized operator and to its row-by-row reference."""

from __future__ import annotations

import datetime as dt
import io
import math
import os
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from itertools import zip_longest
from random import Random
from typing import Any, Final, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream import operator_specs as specs
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.records.sql_types import has_arrow_form, record_type
from flowyarn.records.values import defensive_copies
from flowyarn.system.clock import ManualClock
from flowyarn.table.functions.canonical_values import canonical, is_nested
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    NestedKey,
    Record,
)
from flowyarn.table.runtime.stateful.function import BatchFunction, Input
from flowyarn.table.runtime.stateful.regular_join import RegularJoin
from flowyarn.table.runtime.stateful.timed_function import TimedFunction
from flowyarn.testing import OperatorHarness
from flowyarn.testing.harness import Snapshot, read_snapshot
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.operators.operator import CheckpointRequest
from flowyarn_engine.state.snapshot import write_snapshot

SEEDS: Final = range(int(os.environ.get("FLOWYARN_TEST_SEEDS", "6")))
_MAX_PARALLELISM: Final = 8

T: Final = DataTypes
_PAIR: Final = T.ROW([T.FIELD("a", T.INT()), T.FIELD("b", T.STRING())])
_FLOATS: Final = [0.0, 1.5, -2.25, 1024.0, 0.5, math.nan, math.inf, -math.inf]
_TIMES: Final = [dt.datetime(1969, 12, 31, 23, 59, 59, 999_999), dt.datetime.min, dt.datetime.max]
#: The values of each type. Sums of the floats are exact, so they do not depend on the order.
VALUES: Final[dict[DataType, list[Any]]] = {
    T.BOOLEAN(): [False, True],
    T.TINYINT(): [0, 1, -1, 127, -128],
    T.SMALLINT(): [0, 256, -1, 2**15 - 1, -(2**15)],
    T.INT(): [0, 1, 2, -7, 2**31 - 1, -(2**31)],
    T.BIGINT(): [0, 1, -3, 2**32, 2**63 - 1, -(2**63)],
    T.FLOAT(): _FLOATS,
    T.DOUBLE(): _FLOATS,
    T.DECIMAL(5, 2): list(map(Decimal, ["0.00", "1.50", "-0.01", "999.99", "-999.99"])),
    T.DECIMAL(38, 0): list(map(Decimal, [0, -1, 2**63, 2**64, 10**38 - 1, 1 - 10**38])),
    T.STRING(): ["", "a", "a\0", "a\0\1", "a\1", "\0", "ab", "é", "\uffff", "😀", "\ud800"],
    T.BYTES(): [b"", b"\0", b"\0\0", b"\0\1", b"\xff", b"a"],
    T.DATE(): [dt.date.min, dt.date(1969, 12, 31), dt.date(2024, 2, 29), dt.date.max],
    T.TIME(3): [dt.time(), dt.time(12, 0, 0, 1000), dt.time(23, 59, 59)],
    T.TIMESTAMP(6): _TIMES,
    T.TIMESTAMP_LTZ(6): _TIMES,
    T.INTERVAL(T.DAY(), T.SECOND()): [dt.timedelta(0), dt.timedelta(-1), dt.timedelta(0, 0, 1)],
    T.INTERVAL(T.YEAR(), T.MONTH()): [0, 14, -1],
    T.ARRAY(T.INT()): [[], [0], [0, 0], [-1, 5], [1]],
    T.ARRAY(T.STRING()): [[], [""], ["", ""], ["a", "b"], ["a\0"], ["ab"]],
    _PAIR: [(0, ""), (0, "a"), (-1, "b")],
    T.MAP(T.STRING(), T.DOUBLE()): [{}, {"a": 0.0, "b": None}, {"a": math.nan, "b": 1.0}],
}
SORTABLE: Final = [data_type for data_type in VALUES if data_type.name != "MAP"]


def _variant(value: Any) -> Any:
    """Return an equal SQL value with a different representation, if there is one."""
    if isinstance(value, dict):
        return dict(reversed(value.items()))
    return -value if isinstance(value, float) and value == 0 else value


class Draws(Random):
    """The random choices of one comparison.

    Attributes:
        has_variants: Whether equal values can have different representations.
        varies_additions: Whether added rows have such variants, too. An operator that stores rows
            in order may then retract a different one of two equal rows than its reference.
        ttls_ms: The TTLs from which each start of the operators chooses.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.has_variants = self.varies_additions = seed % 4 == 3
        self.ttls_ms = [0, 50, 50, 120] if seed % 4 == 1 else [0]
        self.backend = "rocksdb" if seed % 5 == 2 else "hashmap"

    def chance(self, probability: float = 0.5) -> bool:
        return self.random() < probability

    def types(self, count: int, choices: Sequence[DataType] = tuple(VALUES)) -> list[DataType]:
        """Choose column types, often only those that columnar batches can have."""
        if self.chance():
            choices = [kind for kind in choices if not is_nested(kind)]
        return self.choices(choices, k=count)

    def rows(self, types: Sequence[DataType], keys: int) -> Callable[[], Record]:
        """Return a source of rows whose first `keys` fields have few distinct values."""
        pools = [[None, *VALUES[data_type]] for data_type in types]
        for index, pool in enumerate(pools):
            count = 3 if index < keys else self.choice([2, 4, 20])
            pools[index] = self.sample(pool, min(count, len(pool)))
        return lambda: tuple(map(self.choice, pools))

    def changes(
        self, row: Callable[[], Record], has_kinds: bool, unknown: float = 0.05
    ) -> Callable[[], Record]:
        """Return a source of changes. A share `unknown` retracts rows that may not exist."""
        present: list[Record] = []
        retracts = self.choice([0.2, 0.5])

        def change() -> Record:
            if has_kinds and self.chance(unknown):
                values, kinds = row(), (UPDATE_BEFORE, DELETE)
            elif has_kinds and present and self.chance(retracts):
                values, kinds = present.pop(self.randrange(len(present))), (UPDATE_BEFORE, DELETE)
            else:
                values, kinds = row(), (INSERT, UPDATE_AFTER)
                present.append(values)
            varies = self.varies_additions if INSERT in kinds else self.has_variants
            if varies and self.chance():
                values = tuple(map(_variant, values))
            return (*values, self.choice(kinds)) if has_kinds else values

        return change


@dataclass
class Time:
    """The time of a comparison, which is a multiple of `unit_ms` on the clock."""

    now_ms: int = 1_000_000
    unit_ms: int = 10


@dataclass
class Case:
    """An operator, its reference and their input.

    Attributes:
        create: Returns the reference function or spec, and the vectorized function for a TTL.
        sources: The source of each input's records.
        group: Returns a value that is equal for output rows whose order must agree.
        identity: Returns the fields by which an UPDATE_AFTER finds the row that it replaces.
        is_exact: Whether the changelogs must agree, rather than only the resulting tables.
        time_ms: For windows, returns the time from which a record is late, or None.
        reference_keys: The key fields of the reference, if they differ from the operator's.
        may_lose_watermark: Whether a restore may reset the watermark.
        timestamp: Returns the timestamp of an input's record, if the reference needs one.
            The timestamps of the output must then agree.
        converts: Whether the operator can also restore the state of the reference.
    """

    create: Callable[[int], tuple[Any, BatchFunction]]
    sources: Sequence[Callable[[], Record]]
    group: Callable[[Record], Any]
    identity: Callable[[Record], Any] | None = None
    is_exact: bool = True
    is_batch: bool = False
    time: Time = field(default_factory=Time)
    time_ms: Callable[[Record], int | None] | None = None
    reference_keys: Sequence[int] | None = None
    may_lose_watermark: bool = True
    timestamp: Callable[[Record], int] | None = None
    converts: bool = False


class _Input(NamedTuple):
    """Records and watermarks that arrive together."""

    side: int
    elements: list[Record | int]


def key_selector(source: Input) -> Callable[[Record], Any]:
    keys = tuple(source.keys)
    if any(is_nested(source.types[key]) for key in keys):
        return NestedKey(keys)
    if len(keys) == 1:
        return lambda record: normalize_key(record[keys[0]])
    return lambda record: normalize_key(tuple([record[key] for key in keys])) or 0


def _written(snapshots: Sequence[Any]) -> Snapshot:
    pieces: Snapshot = defaultdict(list)
    for snapshot in snapshots:
        file = io.BytesIO()
        list(write_snapshot(file, snapshot))
        for operator, part in read_snapshot(file).items():
            pieces[operator] += part
    return pieces


def _late_records(harness: OperatorHarness) -> int:
    (operator,) = harness.chain.operators.values()
    return int(operator.context.metrics.counter(LATE_RECORDS).get_count())


class Comparison:
    """Runs a case with random batches, watermarks, delays, restores and parallelism."""

    def __init__(self, draws: Draws, case: Case, directory: os.PathLike[str]) -> None:
        self._draws = draws
        self._case = case
        self._options = {
            "state.backend.type": draws.backend,
            "state.backend.rocksdb.localdir": str(directory),
        }
        self._latency_ms = draws.choice([0, 3, 3]) * case.time.unit_ms
        self._size = draws.choice([5, 1000, 1000])
        self._harnesses: list[OperatorHarness] = []
        self._tables: list[Counter[Record]] = [Counter(), Counter()]
        self._watermark = NO_TIMESTAMP
        self._has_lost_watermark = False

    def run(self) -> None:
        """Raise `AssertionError` if the operators disagree."""
        draws, time = self._draws, self._case.time
        try:
            self._start(None, None, None)
            side = 0
            for _ in range(25):
                arrival = self._input()
                # A regular join may reorder its buffered inputs, which changes the changelog.
                reorders = isinstance(self._function, RegularJoin) and arrival.side != side
                if draws.chance(0.3) or reorders:
                    self._compare()
                side = arrival.side
                if not self._case.is_batch and draws.chance(0.1):
                    self._restore(arrival)
                if self._has_lost_watermark:
                    arrival = self._without_late_records(arrival)
                self._feed(arrival, self._harnesses)
                if draws.chance():
                    if any(draws.ttls_ms):  # the TTL starts when a record is processed
                        self._compare()
                    delay_ms = draws.randint(1, 4) * time.unit_ms
                    time.now_ms += delay_ms
                    for harness in self._harnesses:
                        harness.advance_time(delay_ms)
            self._compare()
            for harness in self._harnesses:
                harness.advance_time(100 * time.unit_ms)
                harness.end_input()
            self._compare()
        finally:
            self._close()

    def _close(self) -> None:
        while self._harnesses:
            self._harnesses.pop().chain.close()

    def _start(self, old: Snapshot | None, new: Snapshot | None, watermark: int | None) -> None:
        """Open the reference, followed by the subtasks of the vectorized operator."""
        draws, case = self._draws, self._case
        reference, self._function = case.create(draws.choice(draws.ttls_ms))
        self._keys = list(map(key_selector, self._function.signature.inputs))

        def start(spec: specs.OperatorSpec, state: Snapshot | None, **options: Any) -> None:
            options.setdefault("keys", self._keys)
            harness = OperatorHarness(
                spec,
                clock=ManualClock(case.time.now_ms),
                batch=case.is_batch,
                max_parallelism=_MAX_PARALLELISM,
                **options,
            )
            self._harnesses.append(harness.open(state, watermark))

        if isinstance(reference, specs.OperatorSpec):
            start(reference, old)
        elif len(self._keys) == 1:
            (source,) = self._function.signature.inputs
            if case.reference_keys is not None:
                source = replace(source, keys=case.reference_keys)
            start(specs.KeyedProcessSpec(function=reference), old, keys=[key_selector(source)])
        else:
            start(specs.CoProcessSpec(function=reference, keyed=True), old)
        spec = specs.BatchFunctionSpec(
            function=self._function, latency_ms=self._latency_ms, size=self._size
        )
        parallelism = draws.randint(1, 3) if self._function.signature.inputs[0].keys else 1
        for index in range(parallelism):
            options = {"subtask_index": index, "parallelism": parallelism}
            start(spec, new, configuration=self._options, room=draws.chance, **options)

    def _restore(self, ahead: _Input) -> None:
        """Restore snapshots that are written after the operator has processed further input."""
        self._compare()
        reference, *subtasks = self._harnesses
        old = reference.snapshot()
        snapshots = [subtask.start_snapshot() for subtask in subtasks]
        self._feed(ahead, subtasks)
        self._flush()
        new = _written(snapshots)
        if self._case.converts and self._draws.chance():
            (operator,) = subtasks[0].chain.operators
            new = {operator: next(iter(old.values()), [])}
        self._close()
        self._has_lost_watermark |= self._draws.chance(0.3) and self._case.may_lose_watermark
        is_known = self._watermark != NO_TIMESTAMP and not self._has_lost_watermark
        self._start(old, new, self._watermark if is_known else None)

    def _without_late_records(self, arrival: _Input) -> _Input:
        """Remove the records that would reopen a window, because the watermark is lost."""
        time_ms = self._case.time_ms or (lambda _: None)
        elements = [
            element
            for element in arrival.elements
            if isinstance(element, int) or (time_ms(element) or math.inf) > self._watermark
        ]
        return _Input(arrival.side, elements)

    def _input(self) -> _Input:
        draws, case = self._draws, self._case
        side = draws.randrange(len(case.sources))
        elements: list[Record | int] = []
        for _ in range(draws.choice([1, 2, 5, 15])):
            elements.append(case.sources[side]())
            if not case.is_batch and draws.chance(0.1):
                unit_ms = case.time.unit_ms
                elements.append(case.time.now_ms - draws.randint(0, 6) * unit_ms - draws.chance())
        return _Input(side, elements)

    def _feed(self, arrival: _Input, harnesses: Sequence[OperatorHarness]) -> None:
        key = self._keys[arrival.side]
        for harness in harnesses:
            is_reference, task = harness is self._harnesses[0], harness.task
            rows: list[Record] = []
            watermarks = []
            watermark = NO_TIMESTAMP if self._has_lost_watermark else self._watermark
            for element in arrival.elements:
                if not isinstance(element, int):
                    group = key_group(key(element), _MAX_PARALLELISM)
                    index = subtask_for_key_group(group, _MAX_PARALLELISM, task.parallelism)
                    rows += [element] * (index == task.subtask_index)
                elif element > watermark:
                    watermark = element
                    watermarks.append((len(rows), element))
            rows = defensive_copies(rows)
            batch = RecordBatch.from_rows(rows) if is_reference else self._batch(arrival.side, rows)
            if is_reference and self._case.timestamp:
                batch = RecordBatch.from_rows(rows, array("q", map(self._case.timestamp, rows)))
            if is_reference or not rows or len(self._keys) > 1 or self._draws.chance():
                for part in batch.with_watermarks(tuple(watermarks)).split_at_watermarks():
                    if isinstance(part, int):
                        harness.process_watermark(part)
                    else:
                        harness.process_batch(part, arrival.side)
            else:
                harness.process_batch(batch.with_watermarks(tuple(watermarks)), arrival.side)
        if len(harnesses) == len(self._harnesses):
            self._watermark = max(self._watermark, watermark)
            self._has_lost_watermark &= watermark < self._watermark

    def _batch(self, side: int, rows: list[Record]) -> RecordBatch:
        """Return the rows as they are, or as a slice of longer columns."""
        source, draws = self._function.signature.inputs[side], self._draws
        # Columns return a ROW as a `Row`, which is a variant of the tuple.
        types = [kind for kind in source.types if kind != _PAIR or draws.varies_additions]
        fits = len(types) == len(source.types) and all(map(has_arrow_form, types))
        is_lossy = "\\ud800" in repr(rows) or "timedelta" in repr(rows)
        if not rows or not fits or is_lossy or draws.chance(0.3):
            return RecordBatch.from_rows(rows)
        type_info = record_type([*types, *[T.TINYINT(False)] * source.has_kinds])
        padding = rows[-1:] * draws.choice([0, 3, 9])
        columns = columns_from_rows([*padding, *rows, *padding], type_info)
        return RecordBatch.from_columns(columns.slice(len(padding), len(rows)), type_info)

    def _flush(self) -> None:
        for harness in self._harnesses[1:]:
            harness.checkpoint_id += 1
            while not harness.chain.prepare_barrier(CheckpointRequest(harness.checkpoint_id, 0)):
                harness.drain()

    def _compare(self) -> None:
        """Process the buffered records, and compare the output since the last call."""
        self._flush()
        reference, *subtasks = self._harnesses
        for subtask in subtasks:
            assert subtask.watermarks[-1:] == reference.watermarks[-1:]
            (operator,) = subtask.chain.operators.values()
            operator._function.check_invariants()
        if isinstance(self._function, TimedFunction):
            assert sum(map(_late_records, subtasks)) == _late_records(reference)
        if isinstance(self._function, RegularJoin) and not any(self._draws.ttls_ms):
            for subtask in subtasks:
                (operator,) = subtask.chain.operators.values()
                operator._function.check_invariants(may_have_expired=False)
        expected = list(self._output(reference))
        actual = [change for subtask in subtasks for change in self._output(subtask)]
        if self._case.is_exact:
            new, old = self._grouped(actual), self._grouped(expected)
            for group in {**new, **old}:
                for pair in zip_longest(new.get(group, ()), old.get(group, ())):
                    assert pair[0] == pair[1], "emitted {}, expected {}".format(*pair)
            return
        is_valid = self._apply(self._tables[0], expected)
        assert self._apply(self._tables[1], actual) or not is_valid, "a missing row is retracted"
        old_rows, new_rows = self._tables
        assert new_rows == old_rows, f"extra {new_rows - old_rows}, missing {old_rows - new_rows}"

    def _output(self, harness: OperatorHarness) -> Iterator[tuple[Record, int, int | None]]:
        """Remove and yield the row, the row kind and any window timestamp of each record."""
        has_kinds = self._function.changes.output_has_row_kind
        is_timed, watermark = self._case.time_ms and not self._case.is_batch, NO_TIMESTAMP
        for kind, value, time_ms in harness.emitted:
            if kind == "watermark":
                watermark = value
                continue
            assert not is_timed or time_ms is None or time_ms > watermark, "a result is late"
            row, row_kind = (value[:-1], value[-1]) if has_kinds else (value, INSERT)
            yield canonical(row), row_kind, time_ms if is_timed or self._case.timestamp else None
        harness.emitted.clear()

    def _grouped(self, changes: Sequence[tuple[Record, int, int | None]]) -> dict[Any, list[Any]]:
        groups: dict[Any, list[Any]] = {}
        for change in changes:
            groups.setdefault(self._case.group(change[0]), []).append(change)
        return groups

    def _apply(self, table: Counter[Record], changes: Sequence[tuple[Record, int, Any]]) -> bool:
        """Apply changes to a table, and return whether each retracted row existed."""
        is_valid, previous, identity = True, INSERT, self._case.identity
        for row, kind, _ in changes:
            assert previous != UPDATE_BEFORE or kind == UPDATE_AFTER
            if kind == UPDATE_AFTER and previous != UPDATE_BEFORE:
                upsert_key = self._function.changes.upsert_key
                assert identity is not None and upsert_key is not None
                (old,) = [other for other in +table if identity(other) == identity(row)]
                assert all(old[index] == row[index] for index in upsert_key)
                table[old] -= 1
            table[row] += -1 if kind in (UPDATE_BEFORE, DELETE) else 1
            is_valid, previous = is_valid and table[row] >= 0, kind
        return is_valid
