"""Nexmark's queries q0 to q11 with plain Python functions. Usage: queries.py [print] QUERY FILE.

The `regression` suite also runs this program with an earlier flowyarn, so it imports nothing from
`benchmarks`.

    q0 unchanged bids            q4 mean closing price by category     q8 new persons who sell
    q1 currency conversion       q5 most popular auction, last 10 s    q9 winning bids
    q2 selected auctions' bids   q6 mean of a seller's last 10 sales   q10 bids to files
    q3 sellers in three states   q7 highest bid per 10 s               q11 bids per user session
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from typing import Any

from flowyarn.common import Encoder, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import (
    AggregateFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    ProcessWindowFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.file_system import FileSink, FileSource, StreamFormat
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.window import (
    EventTimeSessionWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
)
from flowyarn.io.discard import DiscardingSink

# ---------------------------------------------------------------------------------- the streams


class _Last(TimestampAssigner):
    """Uses the last field as the event timestamp."""

    def extract_timestamp(self, value: Any, record_timestamp: int) -> Any:
        return value[-1]


def timed(stream: Any) -> Any:
    """Assign timestamps and watermarks to a stream whose events are in order."""
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    return stream.assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(_Last()))


def bid(line: str) -> tuple[int, int, int, int]:
    """Parse a bid into (auction, bidder, price, ms)."""
    _, auction, bidder, price, ms = line.split(",")
    return int(auction), int(bidder), int(price), int(ms)


def auction(line: str) -> tuple[int, int, int, int, int]:
    """Parse an auction into (id, seller, category, expires, ms)."""
    _, number, seller, category, expires, ms = line.split(",")
    return int(number), int(seller), int(category), int(expires), int(ms)


def person(line: str) -> tuple[int, str, str, str, int]:
    """Parse a person into (id, name, city, state, ms)."""
    _, number, name, city, state, ms = line.split(",")
    return int(number), name, city, state, int(ms)


def bids(lines: Any) -> Any:
    """Return the stream of bids."""
    return lines.filter(lambda line: line.startswith("B")).map(bid)


def auctions(lines: Any) -> Any:
    """Return the stream of auctions."""
    return lines.filter(lambda line: line.startswith("A")).map(auction)


def persons(lines: Any) -> Any:
    """Return the stream of persons."""
    return lines.filter(lambda line: line.startswith("P")).map(person)


# ---------------------------------------------------------------------------------- the queries


def q0(lines: Any) -> Any:
    """Return all bids unchanged."""
    return bids(lines)


def q1(lines: Any) -> Any:
    """Convert bid prices to another currency."""
    return bids(lines).map(lambda b: (b[0], b[1], b[2] * 0.908, b[3]))


def q2(lines: Any) -> Any:
    """Return (auction, price) for the bids on every 123rd auction."""
    return bids(lines).filter(lambda b: b[0] % 123 == 0).map(lambda b: (b[0], b[2]))


class LocalItems(KeyedCoProcessFunction):
    """Joins sellers with their auctions, which may arrive in either order."""

    def open(self, runtime_context: Any) -> None:
        any_type = Types.PICKLED_BYTE_ARRAY()
        self.person = runtime_context.get_state(ValueStateDescriptor("person", any_type))
        self.waiting = runtime_context.get_list_state(ListStateDescriptor("waiting", any_type))

    def process_element1(self, value: Any, ctx: Any) -> Iterator[Any]:
        """Store the person and emit the buffered auctions."""
        self.person.update(value)
        for number in self.waiting.get():
            yield value[1], value[2], value[3], number
        self.waiting.clear()

    def process_element2(self, value: Any, ctx: Any) -> Iterator[Any]:
        """Emit the auction, or buffer it until its seller arrives."""
        seller = self.person.value()
        if seller is None:
            self.waiting.add(value[0])
        else:
            yield seller[1], seller[2], seller[3], value[0]


def q3(lines: Any) -> Any:
    """Return (name, city, state, auction) for category 10 auctions in OR, ID and CA."""
    near = persons(lines).filter(lambda p: p[3] in ("OR", "ID", "CA"))
    items = auctions(lines).filter(lambda a: a[2] == 10)
    joined = near.connect(items).key_by(lambda p: p[0], lambda a: a[1])
    return joined.process(LocalItems())


class WinningBids(KeyedProcessFunction):
    """Emits an auction's highest bid at expiry: (auction, seller, category, bidder, price)."""

    def open(self, runtime_context: Any) -> None:
        any_type = Types.PICKLED_BYTE_ARRAY()
        self.auction = runtime_context.get_state(ValueStateDescriptor("auction", any_type))
        self.best = runtime_context.get_state(ValueStateDescriptor("best", any_type))

    def process_element(self, value: Any, ctx: Any) -> None:
        """Register a new auction, or update its highest bid."""
        if len(value) == 5:
            self.auction.update(value)
            ctx.timer_service().register_event_time_timer(value[3])
            return
        auction = self.auction.value()
        if auction is not None and value[3] <= auction[3]:
            best = self.best.value()
            if best is None or value[2] > best[2]:
                self.best.update(value)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        """Emit the winning bid of the expired auction and clear its state."""
        auction, best = self.auction.value(), self.best.value()
        if best is not None:
            yield auction[0], auction[1], auction[2], best[1], best[2]
        self.auction.clear()
        self.best.clear()


def offer(line: str) -> tuple[int, ...]:
    """Parse an auction or a bid."""
    return auction(line) if line.startswith("A") else bid(line)


def winning(lines: Any) -> Any:
    """Return the winning bids of all auctions."""
    offers = lines.filter(lambda line: not line.startswith("P")).map(offer)
    return timed(offers).key_by(lambda event: event[0]).process(WinningBids())


def q4(lines: Any) -> Any:
    """Return the running (category, sum, count) of closing prices."""
    prices = winning(lines).map(lambda w: (w[2], w[4], 1))
    return prices.key_by(lambda p: p[0]).reduce(lambda a, b: (a[0], a[1] + b[1], a[2] + b[2]))


class Count(AggregateFunction):
    """Counts the records in a window."""

    def create_accumulator(self) -> int:
        return 0

    def add(self, value: Any, accumulator: int) -> int:
        return accumulator + 1

    def get_result(self, accumulator: int) -> int:
        return accumulator

    def merge(self, acc_a: int, acc_b: int) -> int:
        return acc_a + acc_b


class WithKey(ProcessWindowFunction[Any, Any, Any, Any]):
    """Emits (key, count) for each window."""

    def process(self, key: Any, context: Any, elements: Any) -> Iterator[Any]:
        for count in elements:
            yield key, count


def q5(lines: Any) -> Any:
    """Every 2 s, emit the auction with the most bids in the last 10 s and its bid count."""
    windows = SlidingEventTimeWindows.of(Time.seconds(10), Time.seconds(2))
    counts = timed(bids(lines)).key_by(lambda b: b[0]).window(windows).aggregate(Count(), WithKey())
    same_end = counts.window_all(TumblingEventTimeWindows.of(Time.seconds(2)))
    return same_end.reduce(lambda a, b: a if (a[1], -a[0]) > (b[1], -b[0]) else b)


class LastTen(KeyedProcessFunction):
    """Emits (seller, mean of the last ten prices) for each sale."""

    def open(self, runtime_context: Any) -> None:
        descriptor = ValueStateDescriptor("prices", Types.PICKLED_BYTE_ARRAY())
        self.prices = runtime_context.get_state(descriptor)

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        prices = [*(self.prices.value() or ()), value[4]][-10:]
        self.prices.update(prices)
        yield value[1], sum(prices) / len(prices)


def q6(lines: Any) -> Any:
    """Return the mean price of each seller's last ten sales."""
    return winning(lines).key_by(lambda w: w[1]).process(LastTen())


def q7(lines: Any) -> Any:
    """Return the highest bid of each 10 s window."""
    windows = timed(bids(lines)).window_all(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.reduce(lambda a, b: a if a[2] >= b[2] else b)


def q8(lines: Any) -> Any:
    """Return (person, name, auction) for persons who register and sell in one 10 s window."""
    joined = timed(persons(lines)).join(timed(auctions(lines)))
    windows = joined.where(lambda p: p[0]).equal_to(lambda a: a[1])
    windowed = windows.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windowed.apply(lambda p, a: (p[0], p[1], a[0]))


def q9(lines: Any) -> Any:
    """Return the winning bids."""
    return winning(lines)


def q10(lines: Any) -> Any:
    """Format all bids as CSV lines for the file sink."""
    return bids(lines).map(lambda b: f"{b[0]},{b[1]},{b[2]},{b[3]}")


def q11(lines: Any) -> Any:
    """Return (bidder, count) for each session window with a gap of 10 s."""
    sessions = EventTimeSessionWindows.with_gap(Time.seconds(10))
    return timed(bids(lines)).key_by(lambda b: b[1]).window(sessions).aggregate(Count(), WithKey())


QUERIES = {query.__name__: query for query in (q0, q1, q2, q3, q4, q5, q6, q7, q8, q9, q10, q11)}


def execute(name: str, path: str, *, show: bool = False) -> None:
    """Run a query on a file of events, and print its results if `show` is true."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    text = StreamFormat.text_line_format()
    source = FileSource.for_record_stream_format(text, path).build()
    lines = env.from_source(source, WatermarkStrategy.no_watermarks(), "events")
    results = QUERIES[name](lines)
    if show:
        results.print()
        env.execute(name)
    elif name == "q10":
        with tempfile.TemporaryDirectory() as directory:
            encoder = Encoder.simple_string_encoder()
            results.sink_to(FileSink.for_row_format(directory, encoder).build())
            env.execute(name)
    else:
        results.sink_to(DiscardingSink())
        env.execute(name)


if __name__ == "__main__":
    execute(sys.argv[-2], sys.argv[-1], show=sys.argv[1] == "print")
