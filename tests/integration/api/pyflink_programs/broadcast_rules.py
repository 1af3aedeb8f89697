"""Thresholds are broadcast to all subtasks; each reading is judged when its time is over."""

from pyflink.common import Types, WatermarkStrategy
from pyflink.common.watermark_strategy import TimestampAssigner
from pyflink.datastream import StreamExecutionEnvironment
from pyflink.datastream.functions import KeyedBroadcastProcessFunction, RuntimeContext
from pyflink.datastream.state import ListStateDescriptor, MapStateDescriptor

RULES = MapStateDescriptor("rules", Types.STRING(), Types.INT())
READING = Types.TUPLE([Types.STRING(), Types.INT()])


class SecondField(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[1]


class Check(KeyedBroadcastProcessFunction):
    def open(self, runtime_context: RuntimeContext):
        self.readings = runtime_context.get_list_state(ListStateDescriptor("all", Types.INT()))

    def process_element(self, value, ctx: KeyedBroadcastProcessFunction.ReadOnlyContext):
        self.readings.add(value[1])
        ctx.timer_service().register_event_time_timer(1000)

    def process_broadcast_element(self, value, ctx: KeyedBroadcastProcessFunction.Context):
        sensor, limit = value
        ctx.get_broadcast_state(RULES).put(sensor, limit)

    def on_timer(self, timestamp, ctx: KeyedBroadcastProcessFunction.OnTimerContext):
        rules = ctx.get_broadcast_state(RULES)
        sensor = ctx.get_current_key()
        limit = rules.get(sensor) if rules.contains(sensor) else rules.get("default")
        for reading in self.readings.get():
            if reading > limit:
                yield sensor, reading
        self.readings.clear()


if __name__ == "__main__":
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    times = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(SecondField())
    readings = env.from_collection([("a", 5), ("b", 7), ("a", 50), ("b", 60), ("c", 70)], READING)
    rules = env.from_collection([("a", 10), ("default", 65), ("a", 20)], type_info=READING)

    alerts = (
        readings.assign_timestamps_and_watermarks(times)
        .key_by(lambda reading: reading[0], key_type=Types.STRING())
        .connect(rules.assign_timestamps_and_watermarks(times).broadcast(RULES))
        .process(Check(), output_type=READING)
    )
    with alerts.execute_and_collect("alerts") as results:
        for alert in results:
            print(alert)
