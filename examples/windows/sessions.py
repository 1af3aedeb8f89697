"""Session windows: group a user's clicks until there is a gap of ten seconds."""

from pathlib import Path

from flowyarn.common import Duration, Time, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import ProcessWindowFunction
from flowyarn.datastream.window import EventTimeSessionWindows

CLICKS = Path(__file__).parent.parent / "data" / "clicks.txt"


def parse(line):
    user, timestamp, page = line.split(",")
    return user, int(timestamp), page


class ClickTime(TimestampAssigner):
    """Uses the click's second field as its timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1]


class Visit(ProcessWindowFunction):
    """Formats a session as one line with the visited pages in order and the duration."""

    def process(self, key, context, elements):
        clicks = sorted(elements, key=lambda click: click[1])
        seconds = (clicks[-1][1] - clicks[0][1]) / 1000
        yield f"{key}: {' '.join(page for _, _, page in clicks)} ({seconds:g} s)"


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    # Clicks in the file may be up to 30 seconds out of order.
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(30))
    (
        env.read_text_file(str(CLICKS))
        .map(parse)
        .assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(ClickTime()))
        .key_by(lambda click: click[0])
        .window(EventTimeSessionWindows.with_gap(Time.seconds(10)))
        .process(Visit())
        .print()
    )
    env.execute("sessions")


if __name__ == "__main__":
    main()
