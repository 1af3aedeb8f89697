"""Custom sink: write sensor readings to MySQL directly with the PyMySQL driver.

Use this approach for systems that have no connector. `open` connects, `invoke` receives each
record, and `close` cleans up. For databases, the JDBC connector writes records in batches (see
jdbc_sink.py).

Requires MySQL or MariaDB. To start a local test server:

    scripts/services start mariadb
    eval "$(scripts/services env mariadb)"      # sets MARIADB_PASSWORD
"""

import argparse
import os
from pathlib import Path

import pymysql

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import RichSinkFunction

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


class SensorTable(RichSinkFunction):
    """Stores the latest temperature of each sensor in a table."""

    def __init__(self, **server):
        # This object is pickled and shipped to the tasks. Create anything that cannot be pickled,
        # such as a connection, in `open`.
        self.server = server

    def open(self, runtime_context):
        self.connection = pymysql.connect(**self.server)
        self.cursor = self.connection.cursor()

    def invoke(self, value, context):
        sensor, temperature = value
        changed = self.cursor.execute(
            "UPDATE sensor_temp SET temperature = %s WHERE id = %s", (temperature, sensor)
        )
        if not changed:  # the sensor is new, or its temperature is unchanged
            self.cursor.execute(
                "INSERT IGNORE INTO sensor_temp (id, temperature) VALUES (%s, %s)",
                (sensor, temperature),
            )
        self.connection.commit()

    def close(self):
        self.cursor.close()
        self.connection.close()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=13306)
    options = parser.parse_args()
    server = {
        "host": options.host,
        "port": options.port,
        "user": "flow",
        "password": os.environ.get("MARIADB_PASSWORD", ""),
        "database": "flow",
    }
    make_table(server)

    env = StreamExecutionEnvironment.get_execution_environment()
    readings = env.read_text_file(str(SENSORS)).map(reading)
    readings.key_by(lambda record: record[0]).add_sink(SensorTable(**server))
    env.execute("sensors by hand")


def reading(line):
    sensor, _, temperature = line.split(",")
    return sensor, float(temperature)


def make_table(server):
    connection = pymysql.connect(**server)
    connection.cursor().execute(
        "CREATE TABLE IF NOT EXISTS sensor_temp "
        "(id VARCHAR(20) PRIMARY KEY, at BIGINT, temperature DOUBLE)"
    )
    connection.close()


if __name__ == "__main__":
    main()
