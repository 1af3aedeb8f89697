"""Chaos job with windows, an interval join and a CEP pattern. Late data is written too.

See times_answers.py for the expected output.
"""

from __future__ import annotations

from typing import Any

from outputs import write_parquet, write_rows
from records import GAP_MS, NEAR_MS, WINDOW_MS, Record
from source import IN_TIME, arguments

from flowyarn.cep import CEP, Pattern
from flowyarn.common import Time, Types
from flowyarn.datastream import DataStream, OutputTag, StreamExecutionEnvironment
from flowyarn.datastream.functions import AggregateFunction, ProcessWindowFunction
from flowyarn.datastream.window import EventTimeSessionWindows, TumblingEventTimeWindows

SLOT = Types.TUPLE([Types.LONG()] * 4)
TOO_LATE_FOR_WINDOW = OutputTag("too-late-for-window", SLOT)
TOO_LATE_FOR_SESSION = OutputTag("too-late-for-session")


class CountAndSum(AggregateFunction):
    def create_accumulator(self) -> tuple[int, int]:
        return 0, 0

    def add(self, value: Record, accumulator: tuple[int, int]) -> tuple[int, int]:
        return accumulator[0] + 1, accumulator[1] + value.value

    def get_result(self, accumulator: tuple[int, int]) -> tuple[int, int]:
        return accumulator

    def merge(self, acc_a: tuple[int, int], acc_b: tuple[int, int]) -> tuple[int, int]:
        return acc_a[0] + acc_b[0], acc_a[1] + acc_b[1]


class Session(ProcessWindowFunction):
    def process(self, key: int, context: Any, elements: Any) -> Any:
        [(count, total)] = elements
        yield key, context.window().start, context.window().end, count, total


def running_sums(records: DataStream, out: str) -> None:
    """For each record, write its key, the key's running count and sum, and its number."""
    sums = (
        records.map(lambda record: (record.key, 1, record.value, record.number))
        .key_by(lambda record: record[0])
        .reduce(lambda a, b: (a[0], a[1] + b[1], a[2] + b[2], b[3]))
    )
    write_rows(sums, f"{out}/sums")


def windows(records: DataStream, out: str) -> None:
    """Write the sum per key and tumbling window."""
    sums = (
        records.map(lambda r: (r.key, r.time // WINDOW_MS, r.value, r.number), output_type=SLOT)
        .key_by(lambda record: record[0])
        .window(TumblingEventTimeWindows.of(Time.milliseconds(WINDOW_MS)))
        .side_output_late_data(TOO_LATE_FOR_WINDOW)
        .sum(2)
    )
    write_parquet(sums, f"{out}/windows", "key", "slot", "total", "number")
    write_rows(sums.get_side_output(TOO_LATE_FOR_WINDOW), f"{out}/windows-late")


def sessions(records: DataStream, out: str) -> None:
    """Write the session windows of each visitor."""
    session_rows = (
        records.key_by(lambda record: record.visitor)
        .window(EventTimeSessionWindows.with_gap(Time.milliseconds(GAP_MS)))
        .side_output_late_data(TOO_LATE_FOR_SESSION)
        .aggregate(CountAndSum(), Session())
    )
    write_rows(session_rows, f"{out}/sessions")
    late = session_rows.get_side_output(TOO_LATE_FOR_SESSION)
    late.map(lambda record: str(record.number), output_type=Types.STRING()).write_as_text(
        f"{out}/sessions-late"
    )


def pairs(records: DataStream, others: DataStream, out: str) -> None:
    """Interval-join even-numbered `records` with odd-numbered `others`."""
    even = records.filter(lambda record: not record.tardy and record.number % 2 == 0)
    odd = others.filter(lambda record: not record.tardy and record.number % 2 == 1)
    joined = (
        even.key_by(lambda record: record.key)
        .interval_join(odd.key_by(lambda record: record.key))
        .between(Time.milliseconds(-NEAR_MS), Time.milliseconds(NEAR_MS))
        .process(lambda left, right: (left.number, right.number))
    )
    write_parquet(joined, f"{out}/pairs", "left", "right")


def matches(records: DataStream, out: str) -> None:
    """Match consecutive records of a key where only the first value is divisible by 3."""
    pattern = (
        Pattern.begin("first")
        .where(lambda record: record.value % 3 == 0)
        .next("then")
        .where(lambda record: record.value % 3 != 0)
    )
    keyed = records.filter(lambda record: not record.tardy).key_by(lambda record: record.key)
    match_rows = CEP.pattern(keyed, pattern).select(
        lambda match: (match["first"][0].number, match["then"][0].number)
    )
    write_rows(match_rows, f"{out}/matches")


def main() -> None:
    out, source = arguments()
    env = StreamExecutionEnvironment.get_execution_environment()
    records = env.from_source(source, IN_TIME, "records")
    running_sums(records, out)
    windows(records, out)
    sessions(records, out)
    pairs(records, env.from_source(source, IN_TIME, "others"), out)
    matches(records, out)
    env.execute("chaos with times")


if __name__ == "__main__":
    main()
