"""Rolling aggregations: emit a key's updated aggregate for every input record."""

from pathlib import Path
from typing import NamedTuple

from flowyarn.datastream import StreamExecutionEnvironment

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


class Reading(NamedTuple):
    """A measurement with a sensor ID, a timestamp in milliseconds and a temperature."""

    id: str
    timestamp: int
    temperature: float


def parse(line):
    sensor, timestamp, temperature = line.split(",")
    return Reading(sensor, int(timestamp), float(temperature))


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    readings = env.read_text_file(str(SENSORS)).map(parse)

    # max updates only the aggregated field and keeps the other fields of the key's first record.
    # max_by emits the entire record that has the maximum.
    readings.key_by("id").max("temperature").print("max")
    readings.key_by("id").max_by("temperature").print("max_by")

    # reduce handles custom logic. Here it pairs the highest temperature with the latest timestamp.
    readings.key_by(lambda r: r.id).reduce(
        lambda old, new: Reading(old.id, new.timestamp, max(old.temperature, new.temperature))
    ).print("reduce")

    env.execute("rolling aggregation")


if __name__ == "__main__":
    main()
