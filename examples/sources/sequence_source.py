"""Read a number sequence with several parallel subtasks."""

from flowyarn.common import WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    numbers = env.from_source(
        NumberSequenceSource(1, 10), WatermarkStrategy.no_watermarks(), "numbers"
    )
    # Two readers share the range. Each number is emitted exactly once, in no guaranteed order.
    numbers.set_parallelism(2).map(lambda n: n * n).set_parallelism(2).print().set_parallelism(1)
    env.execute("sequence source")


if __name__ == "__main__":
    main()
