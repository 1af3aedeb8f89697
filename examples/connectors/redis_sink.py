"""Store the latest temperature of each sensor in a Redis hash.

Requires Redis and the `redis` extra. To start a local test server:

    scripts/services start redis
    eval "$(scripts/services env redis)"      # sets REDIS_PASSWORD

After running the program, print the hash:

    REDISCLI_AUTH=$REDIS_PASSWORD redis-cli -p 16379 hgetall sensor_temp
"""

import argparse
import os
from pathlib import Path

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.redis import (
    FlinkJedisPoolConfig,
    RedisCommand,
    RedisCommandDescription,
    RedisMapper,
    RedisSink,
)

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


class SensorTemperature(RedisMapper):
    """Maps a reading to the command `HSET sensor_temp <sensor> <temperature>`."""

    def get_command_description(self):
        return RedisCommandDescription(RedisCommand.HSET, "sensor_temp")

    def get_key_from_data(self, data):
        return data[0]

    def get_value_from_data(self, data):
        return data[2]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=16379)
    options = parser.parse_args()

    env = StreamExecutionEnvironment.get_execution_environment()
    # A single subtask preserves the order of the file. With a higher parallelism, key the stream by
    # sensor first, so that the same subtask writes all readings of a sensor.
    env.set_parallelism(1)

    readings = env.read_text_file(str(SENSORS)).map(reading)
    server = FlinkJedisPoolConfig.Builder().set_host(options.host).set_port(options.port)
    if "REDIS_PASSWORD" in os.environ:
        server.set_password(os.environ["REDIS_PASSWORD"])
    readings.add_sink(RedisSink(server.build(), SensorTemperature()))
    env.execute("sensors to Redis")


def reading(line):
    sensor, at, temperature = line.split(",")
    return sensor, int(at), float(temperature)


if __name__ == "__main__":
    main()
