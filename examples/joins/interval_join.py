"""Interval join: match each order with its payment within the next ten seconds."""

from pathlib import Path

from flowyarn.common import Time, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import ProcessJoinFunction

DATA = Path(__file__).parent.parent / "data"


class SecondField(TimestampAssigner):
    """Uses the second field of both input files as the timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return int(value[1])


class Paid(ProcessJoinFunction):
    """Combines an order, its payment and the time between them into one record."""

    def process_element(self, left, right, ctx):
        order, _, amount = left
        waited = ctx.get_right_timestamp() - ctx.get_left_timestamp()
        yield order, float(amount), right[2], f"after {waited / 1000:g} s"


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    in_order = WatermarkStrategy.for_monotonous_timestamps()

    def timed(name):
        records = env.read_text_file(str(DATA / name)).map(lambda line: line.split(","))
        return records.assign_timestamps_and_watermarks(
            in_order.with_timestamp_assigner(SecondField())
        )

    orders = timed("orders.txt").key_by(lambda order: order[0])
    payments = timed("payments.txt").key_by(lambda payment: payment[0])

    # Join if order + 0 s <= payment <= order + 10 s. Records that can no longer match are removed
    # from state.
    paid = orders.interval_join(payments).between(Time.seconds(0), Time.seconds(10))
    paid.process(Paid()).print()

    env.execute("interval join")


if __name__ == "__main__":
    main()
