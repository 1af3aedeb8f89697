"""Fault tolerance: kill a process and watch the counts continue correctly.

In one terminal:    scripts/flow run -p 2 examples/state/survivor.py
In another:         kill -9 <a process ID from the output>

The job distributes consecutive numbers over five keys and counts them per key, so the correct count
can be computed from each number. A lost or duplicated update would be printed as WRONG. The counts
also stay correct if the job is stopped and resumed, or migrated with a savepoint.
"""

import os
import time

from flowyarn.common import ParameterTool, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor

KEYS = 5


def slowly(number):
    time.sleep(0.05)
    return number


class Count(KeyedProcessFunction):
    """Counts the numbers of each key."""

    def open(self, runtime_context):
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, number, ctx):
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        verdict = "right" if count == number // KEYS + 1 else "WRONG"
        yield f"{number} is number {count} of its key: {verdict} (process {os.getpid()})"


def main():
    parameters = ParameterTool.from_args()
    env = StreamExecutionEnvironment.get_execution_environment()
    env.enable_checkpointing(1000)
    (
        env.generate_sequence(0, parameters.get_int("last", 1_000_000))
        .set_parallelism(1)  # keeps each key's numbers in order
        .map(slowly)
        .set_parallelism(1)
        .key_by(lambda number: number % KEYS)
        .process(Count())
        .uid("counts")  # identifies the operator's state in savepoints
        .print()
    )
    env.execute("survivor")


if __name__ == "__main__":
    main()
