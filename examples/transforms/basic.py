"""Basic per-record transformations: map, flat_map, filter and project."""

from pathlib import Path

from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    lines = env.read_text_file(str(SENSORS))

    # map emits exactly one record per input record.
    lines.map(len).print("length")
    # flat_map emits zero or more records per input record.
    lines.flat_map(lambda line: line.split(",")).print("field")
    # filter keeps the records that satisfy a predicate.
    lines.filter(lambda line: line.startswith("sensor_1,")).print("sensor_1")
    # project selects fields of a tuple.
    fields = Types.TUPLE([Types.STRING(), Types.STRING(), Types.STRING()])
    lines.map(lambda line: tuple(line.split(",")), fields).project(0, 2).print("projected")

    env.execute("basic transforms")


if __name__ == "__main__":
    main()
