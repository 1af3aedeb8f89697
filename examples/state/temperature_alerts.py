"""Timers: alert when a sensor's temperature rises and does not fall for ten seconds.

A KeyedProcessFunction has separate state and timers for each key. A rise registers a timer, and a
fall deletes it. If the timer fires, the function emits an alert.
"""

from pathlib import Path

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return sensor, int(timestamp), float(temperature)


class ReadingTime(TimestampAssigner):
    """Uses the reading's second field as its timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1]


class RisingAlert(KeyedProcessFunction):
    """Emits `(sensor, alert time)` if the temperature does not fall for `seconds` after a rise."""

    def __init__(self, seconds):
        self.millis = seconds * 1000

    def open(self, runtime_context):
        self.last = runtime_context.get_state(ValueStateDescriptor("last", Types.DOUBLE()))
        self.alarm = runtime_context.get_state(ValueStateDescriptor("alarm", Types.LONG()))

    def process_element(self, value, ctx):
        _, timestamp, temperature = value
        last, alarm = self.last.value(), self.alarm.value()
        self.last.update(temperature)
        if last is None:
            return
        if temperature > last and alarm is None:
            alarm = timestamp + self.millis
            ctx.timer_service().register_event_time_timer(alarm)
            self.alarm.update(alarm)
        elif temperature < last and alarm is not None:
            ctx.timer_service().delete_event_time_timer(alarm)
            self.alarm.clear()

    def on_timer(self, timestamp, ctx):
        self.alarm.clear()
        yield ctx.get_current_key(), timestamp


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    in_order = WatermarkStrategy.for_monotonous_timestamps()
    readings = (
        env.read_text_file(str(SENSORS))
        .map(parse)
        .assign_timestamps_and_watermarks(in_order.with_timestamp_assigner(ReadingTime()))
    )
    # At the end of the file, the final watermark fires all remaining timers.
    readings.key_by(lambda r: r[0]).process(RisingAlert(seconds=10)).print("rising")

    env.execute("temperature alerts")


if __name__ == "__main__":
    main()
