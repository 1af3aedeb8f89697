"""Async I/O: look up each sensor's location in an external service.

A plain `map` would block the stream during each slow lookup. Here, up to 20 lookups run
concurrently, and the results are emitted in input order.
"""

import asyncio
from pathlib import Path

from flowyarn.common import Time
from flowyarn.datastream import (
    AsyncDataStream,
    AsyncFunction,
    AsyncRetryStrategy,
    StreamExecutionEnvironment,
)

SENSORS = Path(__file__).parent / "data" / "sensor.txt"


class Directory:
    """A slow fake service whose first call fails."""

    places = {"sensor_1": "roof", "sensor_6": "cellar", "sensor_10": "kitchen"}
    calls = 0

    async def place_of(self, sensor):
        self.calls += 1
        await asyncio.sleep(0.02)
        if self.calls == 1:
            raise ConnectionError("not yet")
        return self.places.get(sensor)


class Locate(AsyncFunction):
    """Adds the sensor's location to a reading, and drops readings of unknown sensors."""

    def open(self, runtime_context):
        self.directory = Directory()  # connect in open(): connections cannot be pickled

    async def async_invoke(self, value):
        sensor, _, temperature = value.split(",")
        place = await self.directory.place_of(sensor)
        return [f"{temperature} in the {place}"] if place else []

    def timeout(self, value):
        return [f"no answer in time for {value}"]


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    lines = env.read_text_file(str(SENSORS))

    retry = AsyncRetryStrategy.fixed_delay(
        max_attempts=3,
        backoff_time_millis=10,
        exception_predicate=lambda error: isinstance(error, ConnectionError),
    )
    AsyncDataStream.ordered_wait_with_retry(
        lines, Locate(), Time.seconds(10), retry, capacity=20
    ).print()

    env.execute("async lookups")


if __name__ == "__main__":
    main()
