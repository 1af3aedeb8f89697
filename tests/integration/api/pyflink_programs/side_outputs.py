"""Side outputs: lines that cannot be parsed, and readings that alarm or come late."""

from pyflink.common import Types, WatermarkStrategy
from pyflink.common.time import Time
from pyflink.common.watermark_strategy import TimestampAssigner
from pyflink.datastream import OutputTag, ProcessFunction, StreamExecutionEnvironment
from pyflink.datastream.functions import ReduceFunction
from pyflink.datastream.window import EventTimeSessionWindows

LINES = ["a,1000,1.5", "b,1500,7", "a,2000,2.5", "?", "a,20000,4", "b,21000,x", "b,22000,99.5"]
READING = Types.TUPLE([Types.STRING(), Types.LONG(), Types.FLOAT()])

broken_tag = OutputTag("broken", Types.STRING())
alarm_tag = OutputTag("alarm", Types.ROW([Types.STRING(), Types.FLOAT()]))
late_tag = OutputTag("late", READING)


class Parse(ProcessFunction):
    def process_element(self, value, ctx: ProcessFunction.Context):
        try:
            name, time, reading = value.split(",")
            reading = float(reading)
        except ValueError:
            yield broken_tag, value
            return
        if reading > 50:
            yield alarm_tag, (name, reading)
        yield name, int(time), reading


class EventTime(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp) -> int:
        return value[1]


class Highest(ReduceFunction):
    def reduce(self, value1, value2):
        return max(value1, value2, key=lambda reading: reading[2])


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)

    readings = env.from_collection(LINES, type_info=Types.STRING()).process(Parse(), READING)
    highest = (
        readings.assign_timestamps_and_watermarks(
            WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(EventTime())
        )
        .key_by(lambda reading: reading[0])
        .window(EventTimeSessionWindows.with_gap(Time.seconds(5)))
        .side_output_late_data(late_tag)
        .reduce(Highest())
    )
    lines = highest.map(lambda r: f"highest of {r[0]}: {r[2]}", Types.STRING()).union(
        highest.get_side_output(late_tag).map(lambda r: f"late: {r}", output_type=Types.STRING()),
        readings.get_side_output(alarm_tag).map(lambda r: f"alarm: {r[0]}", Types.STRING()),
        readings.get_side_output(broken_tag).map(lambda s: f"broken: {s}", Types.STRING()),
    )
    with lines.execute_and_collect() as results:
        for line in results:
            print(line)


if __name__ == "__main__":
    main()
