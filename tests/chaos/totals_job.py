"""Chaos job that writes running counts per key to files and upserts totals into a database."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from outputs import write_rows
from records import TOTALS, Record
from source import IN_TIME, arguments

from flowyarn.common import Row, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.jdbc import (
    JdbcConnectionOptions,
    JdbcExecutionOptions,
    JdbcSink,
)
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor

_UPSERT = "INSERT INTO totals VALUES (?, ?) ON CONFLICT (k) DO UPDATE SET n = excluded.n"


class Counted(KeyedProcessFunction):
    """Emits the key, the record number and the running count of the key."""

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value: Record, ctx: Any) -> Iterator[tuple[int, int, int]]:
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        yield value.key, value.number, count


def main() -> None:
    out, source = arguments()
    env = StreamExecutionEnvironment.get_execution_environment()
    records = env.from_source(source, IN_TIME, "records")
    counted = records.key_by(lambda record: record.key).process(Counted())
    write_rows(counted, f"{out}/counted")
    kind = Types.ROW([Types.LONG(), Types.LONG()])
    url = f"jdbc:sqlite:{Path(out).parent / TOTALS}"
    database = JdbcConnectionOptions.JdbcConnectionOptionsBuilder().with_url(url).build()
    often = JdbcExecutionOptions.builder().with_batch_interval_ms(100).with_batch_size(1000).build()
    totals = counted.map(lambda row: Row(row[0], row[2]), output_type=kind)
    totals.add_sink(JdbcSink.sink(_UPSERT, kind, database, often))
    env.execute("totals")


if __name__ == "__main__":
    main()
