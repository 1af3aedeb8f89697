"""A small payment and then a large one within a minute are an alert: state and timers."""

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

SMALL_AMOUNT = 1.00
LARGE_AMOUNT = 500.00
ONE_MINUTE = 60 * 1000

TRANSACTION = Types.ROW_NAMED(
    ["account_id", "timestamp", "amount"], [Types.LONG(), Types.LONG(), Types.DOUBLE()]
)
ALERT = Types.ROW([Types.LONG(), Types.DOUBLE()])


class TransactionTime(TimestampAssigner):
    def extract_timestamp(self, value: Row, record_timestamp: int) -> int:
        return value.timestamp


class FraudDetector(KeyedProcessFunction):
    def __init__(self):
        self.flag_state = None
        self.timer_state = None

    def open(self, runtime_context: RuntimeContext):
        self.flag_state = runtime_context.get_state(ValueStateDescriptor("flag", Types.BOOLEAN()))
        self.timer_state = runtime_context.get_state(ValueStateDescriptor("timer", Types.LONG()))

    def process_element(self, value, ctx: "KeyedProcessFunction.Context"):
        if self.flag_state.value() is not None:
            if value["amount"] > LARGE_AMOUNT:
                yield Row(value["account_id"], value["amount"])
            self.clean_up(ctx)
        if value["amount"] < SMALL_AMOUNT:
            self.flag_state.update(True)
            timer = ctx.timestamp() + ONE_MINUTE
            ctx.timer_service().register_event_time_timer(timer)
            self.timer_state.update(timer)

    def on_timer(self, timestamp: int, ctx: "KeyedProcessFunction.OnTimerContext"):
        self.timer_state.clear()
        self.flag_state.clear()
        yield Row(ctx.get_current_key(), None)

    def clean_up(self, ctx):
        ctx.timer_service().delete_event_time_timer(self.timer_state.value())
        self.timer_state.clear()
        self.flag_state.clear()


def fraud_detection(output_path):
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_stream_time_characteristic(TimeCharacteristic.EventTime)
    env.set_parallelism(1)
    transactions = env.from_collection(
        [
            Row(1, 1_000, 0.09),
            Row(1, 30_000, 999.5),
            Row(2, 31_000, 0.5),
            Row(3, 96_000, 0.2),
            Row(3, 97_000, 20.0),  # something between the two
            Row(3, 98_000, 800.0),
            Row(1, 99_000, 0.99),
            Row(1, 99_500, 501.0),
        ],
        type_info=TRANSACTION,
    )
    sink = (
        FileSink.for_row_format(output_path, Encoder.simple_string_encoder("UTF-8"))
        .with_output_file_config(
            OutputFileConfig.builder().with_part_prefix("alerts").with_part_suffix(".txt").build()
        )
        .with_rolling_policy(RollingPolicy.default_rolling_policy())
        .build()
    )
    (
        transactions.assign_timestamps_and_watermarks(
            WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(TransactionTime())
        )
        .key_by(lambda transaction: transaction.account_id)
        .process(FraudDetector(), output_type=ALERT)
        .name("fraud-detector")
        .map(lambda alert: f"account {alert[0]}: {alert[1] or 'harmless'}", Types.STRING())
        .sink_to(sink)
        .name("send-alerts")
    )
    env.execute("Fraud Detection")


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")
    fraud_detection(sys.argv[1])
