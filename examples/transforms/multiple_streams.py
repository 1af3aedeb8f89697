"""Split and merge streams: split and select, side outputs, connect and union."""

from pathlib import Path

from flowyarn.datastream import OutputTag, StreamExecutionEnvironment
from flowyarn.datastream.functions import CoMapFunction, ProcessFunction

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return sensor, int(timestamp), float(temperature)


class WarnHigh(CoMapFunction):
    """Merges two streams of different types into one stream of warnings and status reports."""

    def map1(self, value):
        sensor, temperature = value
        return sensor, temperature, "high temperature"

    def map2(self, value):
        return value[0], "healthy"


COLD = OutputTag("cold")


class SplitCold(ProcessFunction):
    """Sends cold readings to a side output, as an alternative to `split`."""

    def process_element(self, value, ctx):
        if value[2] < 10:
            yield COLD, value
        else:
            yield value


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    readings = env.read_text_file(str(SENSORS)).map(parse)

    # split tags each record with one or more names, and select picks records by name
    temperatures = readings.split(lambda r: ["high"] if r[2] > 30 else ["low"])
    high = temperatures.select("high")
    low = temperatures.select("low")
    high.print("high")
    low.print("low")
    temperatures.select("high", "low").print("all")

    # connect: one function processes two streams that may have different types
    high.map(lambda r: (r[0], r[2])).connect(low).map(WarnHigh()).print("connected")

    # union: merges streams of the same type
    high.union(low).map(lambda r: r[0]).print("union")

    # side outputs
    warm = readings.process(SplitCold())
    warm.get_side_output(COLD).print("cold")

    env.execute("multiple streams")


if __name__ == "__main__":
    main()
