"""The job of the `latency` suite. Usage: job.py RATE SECONDS BUFFER_TIMEOUT_MS RESULT_FILE.

Record i is scheduled at start + i/rate. Its latency is measured from that time to the sink's
`invoke`, so that source lag is included. A running sum does not preserve timestamps, so the values
are the scheduled times, and the sink subtracts the key's previous sum.
"""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import Any

from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import SinkFunction, SourceFunction

KEYS = 1000
MIN_SLEEP_S = 0.0005
START_DELAY_S = 1.0


def execute(rate: int, seconds: float, buffer_timeout_ms: int, result: Path) -> None:
    """Run the job, and write the latency of each record in nanoseconds as a JSON list."""

    class Paced(SourceFunction):
        def run(self, ctx: Any) -> None:
            begin = time.perf_counter() + START_DELAY_S
            sent, count = 0, int(rate * seconds)
            step = 1e9 / rate
            while sent < count:
                now = time.perf_counter()
                due = min(count, int((now - begin) * rate) + 1)
                for number in range(sent, due):
                    ctx.collect((number % KEYS, int(begin * 1e9 + number * step)))
                sent = max(sent, due)
                time.sleep(max(MIN_SLEEP_S, begin + sent / rate - time.perf_counter()))

        def cancel(self) -> None:
            pass

    class Measure(SinkFunction):
        def open(self, runtime_context: Any) -> None:
            self.sums: dict[int, int] = {}
            self.latencies: list[int] = []

        def invoke(self, value: Any, context: Any) -> None:
            key, total = value
            self.latencies.append(time.perf_counter_ns() - (total - self.sums.get(key, 0)))
            self.sums[key] = total

        def close(self) -> None:
            with result.open("w") as file:
                json.dump(self.latencies, file)

    env = StreamExecutionEnvironment.create_local_environment(1)
    env.set_buffer_timeout(buffer_timeout_ms)
    pair = Types.TUPLE([Types.LONG(), Types.LONG()])
    source = env.add_source(Paced(), type_info=pair)
    mapped = source.map(lambda record: (record[0], record[1]), output_type=pair)
    # A second slot sharing group puts the sum and the sink into another slot process.
    summed = mapped.key_by(lambda record: record[0]).sum(1).slot_sharing_group("second")
    summed.add_sink(Measure()).slot_sharing_group("second")
    env.execute("latency")


if __name__ == "__main__":
    execute(int(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3]), Path(sys.argv[4]))
