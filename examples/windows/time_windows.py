"""Tumbling and sliding time windows: each sensor's highest temperature per 15 seconds.

The windows use event time, so a reading is assigned by its timestamp rather than by its arrival
time.
"""

from pathlib import Path

from flowyarn.common import Duration, Time, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import ProcessWindowFunction

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return sensor, int(timestamp), float(temperature)


class ReadingTime(TimestampAssigner):
    """Uses the reading's second field as its timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1]


def higher(a, b):
    return a if a[2] >= b[2] else b


class WithWindow(ProcessWindowFunction):
    """Adds the window's start and end to the single record produced by `reduce`."""

    def process(self, key, context, elements):
        (highest,) = elements
        yield key, context.window().start, context.window().end, highest[2]


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    # Readings may be up to two seconds out of order, so the watermark lags by two seconds.
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    readings = (
        env.read_text_file(str(SENSORS))
        .map(parse)
        .assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(ReadingTime()))
        .key_by(lambda r: r[0])
    )

    # The window stores only the running result of `reduce`, not the individual records.
    tumbling = readings.time_window(Time.seconds(15))
    tumbling.reduce(higher, WithWindow()).print("tumbling")

    # A 15-second window starts every 5 seconds, so each reading belongs to three windows.
    readings.time_window(Time.seconds(15), Time.seconds(5)).reduce(higher).print("sliding")

    env.execute("time windows")


if __name__ == "__main__":
    main()
