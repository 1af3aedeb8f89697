"""Count windows: group a fixed number of readings per sensor, regardless of time."""

from pathlib import Path

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import WindowFunction

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return sensor, int(timestamp), float(temperature)


class Mean(WindowFunction):
    """Emits the sensor, the number of readings and the mean temperature of a window."""

    def apply(self, key, window, inputs):
        temperatures = [reading[2] for reading in inputs]
        yield key, len(temperatures), round(sum(temperatures) / len(temperatures), 2)


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    readings = env.read_text_file(str(SENSORS)).map(parse).key_by(lambda r: r[0])

    # Each window has five readings. A sensor with fewer readings produces no output.
    readings.count_window(5).apply(Mean()).print("tumbling")

    # Every third reading fires a window of the last six readings. The first window has only three.
    readings.count_window(6, 3).apply(Mean()).print("sliding")

    env.execute("count windows")


if __name__ == "__main__":
    main()
