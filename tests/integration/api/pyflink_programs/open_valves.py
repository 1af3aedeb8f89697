"""Reports how long each valve was open, or that it was left open: state and timers."""

import logging
import sys

from pyflink.common import Row, Types, WatermarkStrategy
from pyflink.common.serialization import Encoder
from pyflink.common.watermark_strategy import TimestampAssigner
from pyflink.datastream import (
    KeyedProcessFunction,
    RuntimeContext,
    StreamExecutionEnvironment,
    TimeCharacteristic,
)
from pyflink.datastream.connectors.file_system import (
    FileSink,
    OutputFileConfig,
    RollingPolicy,
)
from pyflink.datastream.state import ValueStateDescriptor

LIMIT_MS = 30_000

MOVEMENT = Types.ROW_NAMED(["valve", "time", "angle"], [Types.LONG(), Types.LONG(), Types.DOUBLE()])
REPORT = Types.ROW([Types.LONG(), Types.DOUBLE()])


class MovementTime(TimestampAssigner):
    def extract_timestamp(self, value: Row, record_timestamp: int) -> int:
        return value.time


class ValveWatch(KeyedProcessFunction):
    def open(self, runtime_context: RuntimeContext):
        self.is_open = runtime_context.get_state(ValueStateDescriptor("open", Types.BOOLEAN()))
        self.opened_at = runtime_context.get_state(ValueStateDescriptor("since", Types.LONG()))

    def process_element(self, value, ctx: "KeyedProcessFunction.Context"):
        was_open = self.is_open.value()
        self.is_open.update(value["angle"] > 0)
        if self.is_open.value() and not was_open:
            self.opened_at.update(ctx.timestamp())
            ctx.timer_service().register_event_time_timer(ctx.timestamp() + LIMIT_MS)
        elif was_open and not self.is_open.value():
            ctx.timer_service().delete_event_time_timer(self.opened_at.value() + LIMIT_MS)
            yield Row(value["valve"], (ctx.timestamp() - self.opened_at.value()) / 1000)
            self.opened_at.clear()

    def on_timer(self, timestamp: int, ctx: "KeyedProcessFunction.OnTimerContext"):
        self.is_open.clear()
        yield Row(ctx.get_current_key(), None)


def watch_valves(output_path):
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_stream_time_characteristic(TimeCharacteristic.EventTime)
    env.set_parallelism(1)
    movements = env.from_collection(
        [
            Row(1, 1_000, 80.0),
            Row(1, 13_500, 0.0),
            Row(2, 14_000, 5.5),
            Row(3, 50_000, 0.0),  # was never open
            Row(1, 51_000, 30.0),
            Row(1, 52_000, 90.0),  # does not start a second timer
            Row(1, 55_000, 0.0),
        ],
        type_info=MOVEMENT,
    )
    sink = (
        FileSink.for_row_format(output_path, Encoder.simple_string_encoder("UTF-8"))
        .with_output_file_config(
            OutputFileConfig.builder().with_part_prefix("valves").with_part_suffix(".txt").build()
        )
        .with_rolling_policy(RollingPolicy.default_rolling_policy())
        .build()
    )
    (
        movements.assign_timestamps_and_watermarks(
            WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(MovementTime())
        )
        .key_by(lambda movement: movement.valve)
        .process(ValveWatch(), output_type=REPORT)
        .name("valve-watch")
        .map(lambda report: f"valve {report[0]}: {report[1] or 'left open'}", Types.STRING())
        .sink_to(sink)
        .name("reports")
    )
    env.execute("Open valves")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, stream=sys.stdout)
    watch_valves(sys.argv[1])
