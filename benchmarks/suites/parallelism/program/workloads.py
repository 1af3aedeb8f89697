"""The jobs, which generate their input in memory. `Parallelism.java` has their Flink versions."""

from __future__ import annotations

import json
import os
import threading
import time
from array import array
from collections.abc import Callable, Iterator
from functools import cache
from math import inf
from typing import Any

from counters import Run, counters, current_run

from flowyarn.common import Duration, Types, WatermarkStrategy
from flowyarn.datastream import DataStream, KeyedProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io import base
from flowyarn.io.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch

#: At a steady rate, records become available at this interval.
_FETCH_INTERVAL_S = 0.1
#: The size of a columnar batch on a backlog, which is that of the Kafka source.
_COLUMN_ROWS_MAX = 10_000
#: A prime that scatters consecutive numbers over the keys.
_SCATTER = 1_000_003
_ORDERS_PER_CUSTOMER = 5
_SLOW_CALL_S = 0.01
_CHANNELS = ("web", "shop", "phone")
_LONG, _STRING = Types.LONG(), Types.STRING()
_TYPES = {
    "payments": _STRING,
    "sales": Types.ROW_NAMED(
        ["product", "channel", "cents", "sold"], [_LONG, _STRING, _LONG, Types.SQL_TIMESTAMP()]
    ),
    "orders": Types.ROW_NAMED(["id", "buyer", "channel", "cents"], [_LONG, _LONG, _STRING, _LONG]),
    "buyers": Types.ROW_NAMED(["id", "district"], [_LONG, _LONG]),
}
_QUERIES = {
    "window": """
        SELECT product, channel, SUM(cents), COUNT(*)
        FROM TABLE(TUMBLE(TABLE sales_{copy}, DESCRIPTOR(sold), INTERVAL '5' SECOND))
        GROUP BY window_start, window_end, product, channel""",
    "join": """
        WITH versions AS (
            SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY arrival DESC) AS age FROM orders)
        SELECT district, channel, SUM(cents), COUNT(*)
        FROM buyers JOIN versions ON buyers.id = buyer AND age = 1
        GROUP BY district, channel""",
}


@cache
def _sleepers() -> list[Callable[[], None]]:
    """Return a list of callbacks that a thread calls just before each fetch interval ends."""
    callbacks: list[Callable[[], None]] = []

    def wake_forever() -> None:
        while True:
            time.sleep(_FETCH_INTERVAL_S - time.time() % _FETCH_INTERVAL_S)
            for wake in callbacks:
                wake()

    threading.Thread(target=wake_forever, daemon=True).start()
    return callbacks


@cache
def _channels() -> Any:
    import pyarrow as pa

    return pa.array(_CHANNELS * _COLUMN_ROWS_MAX)


@cache
def _schema(table: str) -> tuple[Any, list[Any]]:
    """Return the Arrow schema of a table, and the types of its columns."""
    from flowyarn.records.arrow import arrow_schema

    schema = arrow_schema(_TYPES[table])
    return schema, schema.types


class Generator(base.Source):
    """A source of one of the tables in `_TYPES`, at the rate that the driver sets."""

    boundedness = base.Boundedness.CONTINUOUS_UNBOUNDED
    may_block = False

    def __init__(self, table: str) -> None:
        self.table = table

    def create_enumerator(self, context: Any, restored: Any = None) -> Any:
        return FixedSplitEnumerator(context, list, restored)

    def create_reader(self, context: base.SourceReaderContext) -> _Reader:
        return _Reader(self.table, context)

    def get_produced_type(self) -> Any:
        return _TYPES[self.table]


class _Reader(base.SourceReader[Any]):
    """Emits the records that are due, and times the checkpoints."""

    def __init__(self, table: str, context: base.SourceReaderContext) -> None:
        self._table, self._run, self._index = table, current_run(), context.subtask_index
        self._keys = self._run.keys * self._run.slots // self._run.copies
        self._counters = counters()[self._index]
        self._counters.pid = os.getpid()
        self._emitted = self._checkpointed = self._interval = 0
        self._due = self._rate = 0.0
        self._snapshots: dict[int, tuple[float, int]] = {}
        pool = range((1 << 14) // self._run.copies if table == "payments" else 0)
        self._payments = list(map(self._payment, pool))
        _sleepers().append(context.wake)

    def poll_next(self, max_rows: int) -> base.SplitBatch | base.InputStatus:
        now_s = time.time()
        self._update_due(int(now_s / _FETCH_INTERVAL_S))
        if self.has_caught_up():
            return base.InputStatus.NOTHING_AVAILABLE
        if self._payments:
            start = self._emitted % len(self._payments)
            lines = self._payments[start : start + int(min(self._due, max_rows))]
            times_ms = array("q", [int(1000 * now_s)]) * len(lines)
            batch = RecordBatch.from_rows(lines, times_ms, type_info=_STRING, private=True)
        else:
            batch = self._columns(int(min(self._due, 64 * max_rows, _COLUMN_ROWS_MAX)), now_s)
        self._due -= len(batch)
        self._emitted += len(batch)
        self._counters.records += len(batch)
        return base.SplitBatch("generated", batch)

    def _update_due(self, interval: int) -> None:
        rate = self._counters.rate / self._run.copies
        if self._table == "buyers":
            self._due = self._run.keys - self._emitted
        elif rate == inf or rate != self._rate:
            self._due = inf if rate == inf else 0.0
        else:
            self._due += (interval - self._interval) * _FETCH_INTERVAL_S * rate
        self._rate, self._interval = rate, interval

    def _payment(self, number: int) -> str:
        account = (number * self._run.slots + self._index) * _SCATTER % self._keys
        return json.dumps(
            {
                "reference": f"{number:024d}",
                "payer": {"account": account, "bank": "Example Savings", "country": "NL"},
                "payee": {"name": f"Merchant {number % 500}", "site": "https://pay.example.org/"},
                "amount": {"cents": number % 9_000, "currency": "EUR", "installments": 1},
            }
        )

    def _columns(self, count: int, now_s: float) -> RecordBatch:
        import numpy as np
        import pyarrow as pa

        numbers = np.arange(self._emitted, self._emitted + count)
        if self._table == "orders" and self._rate != inf:
            # Only a steady rate updates old orders. Longer queues would merge more of the updates.
            numbers %= _ORDERS_PER_CUSTOMER * self._run.keys
        ids = numbers * self._run.slots + self._index
        if self._table == "buyers":
            columns = [ids, ids // 10]
        else:
            channels = _channels().slice(int(numbers[0]) % len(_CHANNELS), count)
            columns = [ids, ids * _SCATTER % self._keys, channels, numbers % 1_000]
            if self._table == "sales":
                columns = [*columns[1:], 0 * numbers + int(1e6 * now_s)]
        schema, types = _schema(self._table)
        # With `pa.array`, a small batch would cost more to generate than to process.
        arrays = [
            pa.Array.from_buffers(kind, count, [None, pa.py_buffer(values)])
            if isinstance(values, np.ndarray)
            else values
            for values, kind in zip(columns, types, strict=True)
        ]
        batch = pa.RecordBatch.from_arrays(arrays, schema=schema)
        return RecordBatch.from_columns(batch, _TYPES[self._table])

    def has_caught_up(self) -> bool:
        return self._due < 1

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        self._snapshots[checkpoint_id] = time.monotonic(), self._emitted
        if self._counters.stops_at_barrier:
            self._counters.rate = 0
        return []

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        start_s, emitted = self._snapshots.pop(checkpoint_id)
        shared = self._counters
        shared.longest_checkpoint_s = max(shared.longest_checkpoint_s, time.monotonic() - start_s)
        shared.checkpointed += emitted - self._checkpointed
        self._checkpointed = emitted

    def add_splits(self, splits: Any) -> None:
        """Do nothing, because the source has no splits."""

    def notify_no_more_splits(self) -> None:
        """Do nothing, because the source is unbounded."""


class Balance(KeyedProcessFunction):
    """Sums the payments of each account."""

    def open(self, runtime_context: Any) -> None:
        self._cents = runtime_context.get_state(ValueStateDescriptor("cents", _LONG))

    def process_element(self, payment: Any, ctx: Any) -> Iterator[dict[str, Any]]:
        amount = payment["amount"]
        cents = (self._cents.value() or 0) + amount["cents"] * amount["installments"]
        self._cents.update(cents)
        yield {"reference": payment["reference"], "account": ctx.get_current_key(), "sum": cents}


def _wait(payment: Any) -> Any:
    time.sleep(_SLOW_CALL_S)
    return payment


class Stopwatch(base.Sink):
    """A sink that counts the results and sums their latencies."""

    supports_object_reuse = True

    def create_writer(self, context: Any, recovered: Any = ()) -> base.SinkWriter:
        return _StopwatchWriter(context.subtask_index)


class _StopwatchWriter(base.SinkWriter):
    def __init__(self, index: int) -> None:
        self._counters = counters()[index]

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        assert batch.timestamps is not None
        self._counters.results += len(batch)
        self._counters.latency_sum_ms += 1000 * time.time() * len(batch) - sum(batch.timestamps)


def initial_records(run: Run) -> int:
    """Return the records per slot after which the work per record no longer changes."""
    return run.keys * {"keyed": 1, "join": 1 + _ORDERS_PER_CUSTOMER}.get(run.job, 0)


def submit(env: StreamExecutionEnvironment, run: Run) -> Any:
    """Start the job, and return its client."""

    def read(table: str, watermarks: WatermarkStrategy | None = None) -> DataStream:
        watermarks = watermarks or WatermarkStrategy.no_watermarks()
        return env.from_source(Generator(table), watermarks, table)

    if run.job in ("keyed", "slow"):
        watermarks = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(1))
        for _ in range(run.copies):
            payments = read("payments", watermarks).map(lambda line: json.loads(line))
            by_account = payments.key_by(lambda payment: payment["payer"]["account"])
            results = by_account.map(_wait) if run.job == "slow" else by_account.process(Balance())
            results.map(lambda result: json.dumps(result), _STRING).sink_to(Stopwatch())
        return env.execute_async(run.job)

    from flowyarn.table import Schema, StreamTableEnvironment

    t_env = StreamTableEnvironment.create(env)
    if run.job == "join":
        with_arrival = Schema.new_builder().column_by_expression("arrival", "PROCTIME()").build()
        t_env.create_temporary_view("orders", t_env.from_data_stream(read("orders"), with_arrival))
        t_env.create_temporary_view("buyers", t_env.from_data_stream(read("buyers")))
    statements = t_env.create_statement_set()
    for copy in range(run.copies):
        if run.job == "window":
            schema = Schema.new_builder().column("product", "BIGINT").column("channel", "STRING")
            schema = schema.column("cents", "BIGINT").column("sold", "TIMESTAMP(3)")
            schema = schema.watermark("sold", "sold - INTERVAL '1' SECOND")
            sales = t_env.from_data_stream(read("sales"), schema.build())
            t_env.create_temporary_view(f"sales_{copy}", sales)
        sink = f"totals_{copy}"
        files = f"'filesystem', 'format' = 'parquet', 'path' = '{run.directory}/{sink}'"
        connector = files if run.writes_files else "'blackhole'"
        t_env.execute_sql(
            f"CREATE TABLE {sink} (id BIGINT, channel STRING, cents BIGINT, items BIGINT) "
            f"WITH ('connector' = {connector})"
        )
        statements.add_insert_sql(f"INSERT INTO {sink} {_QUERIES[run.job].format(copy=copy)}")
    return statements.execute().get_job_client()
