"""Late data: allowed lateness, and a side output for records that arrive even later.

The watermark tracks the progress of event time. This example emits a watermark with every record to
make the behavior easy to follow. The usual strategies emit watermarks periodically.
"""

from flowyarn.common import Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner, WatermarkGenerator
from flowyarn.datastream import OutputTag, StreamExecutionEnvironment

READING = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])

#: (sensor, timestamp in seconds, temperature), in arrival order.
ARRIVALS = [
    ("sensor_1", 1, 20.0),
    ("sensor_1", 7, 21.0),
    ("sensor_1", 10, 22.0),  # the watermark reaches 10 s: the window from 0 to 10 s fires
    ("sensor_1", 3, 25.0),  # late, but within the allowed lateness: the window fires again
    ("sensor_1", 16, 23.0),  # the watermark passes 10 s + 5 s: the first window is dropped
    ("sensor_1", 4, 30.0),  # too late: sent to the side output
    ("sensor_1", 12, 24.0),  # out of order, but its window is still open
]

TOO_LATE = OutputTag("too-late", READING)


class Seconds(TimestampAssigner):
    """Converts the second field from seconds to a timestamp in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1] * 1000


class WithEachRecord(WatermarkGenerator):
    """Emits a watermark at each record's timestamp, allowing no out-of-orderness."""

    def on_event(self, event, event_timestamp, output):
        output.emit_watermark(event_timestamp)

    def on_periodic_emit(self, output):
        pass


def higher(a, b):
    return a if a[2] >= b[2] else b


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    strategy = WatermarkStrategy.for_generator(WithEachRecord).with_timestamp_assigner(Seconds())
    highest = (
        env.from_collection(ARRIVALS, READING)
        .assign_timestamps_and_watermarks(strategy)
        .key_by(lambda r: r[0])
        .time_window(Time.seconds(10))
        .allowed_lateness(5000)
        .side_output_late_data(TOO_LATE)
        .reduce(higher)
    )
    highest.print("highest")
    highest.get_side_output(TOO_LATE).print("too late")

    env.execute("late data")


if __name__ == "__main__":
    main()
