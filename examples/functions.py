"""User-defined functions: lambdas, plain functions, classes and rich functions."""

from pathlib import Path

from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import FilterFunction, MapFunction, RichFilterFunction
from flowyarn.datastream.state import ValueStateDescriptor

SENSORS = Path(__file__).parent / "data" / "sensor.txt"


def sensor_of(line):
    return line.split(",")[0]


class KeywordFilter(FilterFunction):
    """Keeps the lines that contain the keyword passed to the constructor."""

    def __init__(self, keyword):
        self.keyword = keyword

    def filter(self, value):
        return self.keyword in value


class EvenSubtasks(RichFilterFunction):
    """A rich function, which has `open` and `close` methods and can read its subtask index."""

    def open(self, runtime_context):
        self.index = runtime_context.get_index_of_this_subtask()
        print(f"filter opened in subtask {self.index}")

    def filter(self, value):
        return self.index % 2 == 0

    def close(self):
        print(f"filter closed in subtask {self.index}")


class Counted(MapFunction):
    """Counts the readings of each sensor in keyed state."""

    def open(self, runtime_context):
        self.seen = runtime_context.get_state(ValueStateDescriptor("seen", Types.LONG()))

    def map(self, value):
        count = (self.seen.value() or 0) + 1
        self.seen.update(count)
        return sensor_of(value), count


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    lines = env.read_text_file(str(SENSORS))

    lines.map(lambda line: line.upper()).print("lambda")
    lines.map(sensor_of).print("function")
    lines.filter(KeywordFilter(keyword="sensor_10")).print("class")
    lines.rebalance().filter(EvenSubtasks()).set_parallelism(2).print("rich")
    lines.key_by(sensor_of).map(Counted()).print("state")

    env.execute("functions")


if __name__ == "__main__":
    main()
