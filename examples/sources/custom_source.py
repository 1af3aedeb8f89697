"""Custom sources: a `run` loop emits records until it finishes or is canceled.

A parallel source runs once in every subtask. A rich source can also read its subtask index.
"""

import random

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import (
    ParallelSourceFunction,
    RichParallelSourceFunction,
    SourceFunction,
)


class SensorSource(SourceFunction):
    """Emits randomly drifting temperatures for ten sensors, `rounds` times."""

    def __init__(self, rounds):
        self.rounds = rounds
        self.running = True

    def run(self, ctx):
        rng = random.Random(7)
        temperatures = {f"sensor_{n}": 60 + rng.gauss(0, 20) for n in range(1, 11)}
        for _ in range(self.rounds):
            if not self.running:
                return
            for sensor in temperatures:
                temperatures[sensor] += rng.gauss(0, 1)
                ctx.collect((sensor, round(temperatures[sensor], 2)))

    def cancel(self):
        self.running = False


class Countdown(ParallelSourceFunction):
    """Emits the same numbers from every subtask."""

    def run(self, ctx):
        for number in (3, 2, 1):
            ctx.collect(number)

    def cancel(self):
        """Do nothing, because `run` returns without being canceled."""


class Greeter(RichParallelSourceFunction):
    """Emits a greeting that contains the subtask index."""

    def open(self, runtime_context):
        self.index = runtime_context.get_index_of_this_subtask()

    def run(self, ctx):
        ctx.collect(f"hello from subtask {self.index}")

    def cancel(self):
        """Do nothing, because `run` returns without being canceled."""


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    env.add_source(SensorSource(rounds=2), "sensors").print()
    env.add_source(Countdown(), "countdown").set_parallelism(2).print()
    env.add_source(Greeter(), "greeter").set_parallelism(2).print()
    env.execute("custom sources")


if __name__ == "__main__":
    main()
