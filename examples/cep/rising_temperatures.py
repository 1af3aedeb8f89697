"""CEP: detect three rising temperatures from one sensor within 20 seconds.

A pattern names the events of a match and defines their order. Here, the name "rising" matches three
events. Readings that are not higher may occur between these events, unless you add `consecutive()`.
"""

from pathlib import Path

from flowyarn.cep import CEP, AfterMatchSkipStrategy, Pattern
from flowyarn.common import Time, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return sensor, int(timestamp), float(temperature)


class ReadingTime(TimestampAssigner):
    """Uses the reading's second field as its timestamp, in milliseconds."""

    def extract_timestamp(self, value, record_timestamp):
        return value[1]


def higher(reading, ctx):
    """Compare a reading with the previous event of the partial match, which `ctx` provides."""
    so_far = ctx.get_events_for_pattern("rising")
    return not so_far or reading[2] > so_far[-1][2]


def describe(match):
    """Format a match, which maps each pattern name to its events in order."""
    readings = match["rising"]
    seconds = (readings[-1][1] - readings[0][1]) / 1000
    temperatures = " < ".join(str(temperature) for _, _, temperature in readings)
    return f"{readings[0][0]}: {temperatures} in {seconds:g} s"


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    in_order = WatermarkStrategy.for_monotonous_timestamps()
    readings = (
        env.read_text_file(str(SENSORS))
        .map(parse)
        .assign_timestamps_and_watermarks(in_order.with_timestamp_assigner(ReadingTime()))
    )

    # Resume matching after the last event of a match, so that no reading is in two alerts.
    skip = AfterMatchSkipStrategy.skip_past_last_event()
    rising = Pattern.begin("rising", skip).where(higher).times(3).within(Time.seconds(20))

    CEP.pattern(readings.key_by(lambda r: r[0]), rising).select(describe).print()

    env.execute("rising temperatures")


if __name__ == "__main__":
    main()
