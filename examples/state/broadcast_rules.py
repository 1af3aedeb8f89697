"""Broadcast state: check every reading against limits that change while the job runs.

Each rule is sent to all subtasks, which store it in broadcast state. Rules and readings are read
from two files, so the two streams interleave arbitrarily. To order them by event time, each reading
is buffered until the watermark reaches its timestamp. The watermark is the minimum of both streams,
so all earlier rules have arrived by then.
"""

from pathlib import Path

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedBroadcastProcessFunction
from flowyarn.datastream.state import ListStateDescriptor, MapStateDescriptor

DATA = Path(__file__).parent.parent / "data"

#: Sensor -> [(valid from, limit), ...]
LIMITS = MapStateDescriptor("limits", Types.STRING(), Types.PICKLED_BYTE_ARRAY())


def parse(line):
    sensor, timestamp, degrees = line.split(",")
    return sensor, int(timestamp), float(degrees)


class SecondField(TimestampAssigner):
    """Uses the second field of both input files as the timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1]


class ApplyLimits(KeyedBroadcastProcessFunction):
    """Emits the readings that exceed the sensor's limit in effect at their timestamp."""

    def open(self, runtime_context):
        waiting = ListStateDescriptor("waiting", Types.PICKLED_BYTE_ARRAY())
        self.waiting = runtime_context.get_list_state(waiting)

    def process_broadcast_element(self, value, ctx):
        sensor, valid_from, limit = value
        limits = ctx.get_broadcast_state(LIMITS)
        limits.put(sensor, sorted([*(limits.get(sensor) or []), (valid_from, limit)]))

    def process_element(self, value, ctx):
        self.waiting.add(value)
        ctx.timer_service().register_event_time_timer(value[1])

    def on_timer(self, timestamp, ctx):
        readings = list(self.waiting.get())
        self.waiting.update([r for r in readings if r[1] > timestamp])
        limits = ctx.get_broadcast_state(LIMITS).get(ctx.get_current_key()) or []
        valid = [limit for valid_from, limit in limits if valid_from <= timestamp]
        for reading in readings:
            if reading[1] <= timestamp and valid and reading[2] > valid[-1]:
                yield (*reading, f"above {valid[-1]}")


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    in_order = WatermarkStrategy.for_monotonous_timestamps()

    def timed(name):
        records = env.read_text_file(str(DATA / name)).map(parse)
        return records.assign_timestamps_and_watermarks(
            in_order.with_timestamp_assigner(SecondField())
        )

    rules = timed("rules.txt").broadcast(LIMITS)
    readings = timed("sensor.txt").key_by(lambda r: r[0])
    readings.connect(rules).process(ApplyLimits()).print()

    env.execute("broadcast rules")


if __name__ == "__main__":
    main()
