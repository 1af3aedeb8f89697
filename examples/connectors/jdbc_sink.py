"""Upsert the latest temperature of each sensor into a database, one row per sensor.

Requires MariaDB. To start a local test server:

    scripts/services start mariadb
    eval "$(scripts/services env mariadb)"      # sets MARIADB_PASSWORD

The statement inserts a row or updates the existing row. Because it is idempotent, writing a reading
twice after a failure does not affect the result.
"""

import argparse
import os
from pathlib import Path

import pymysql

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.connectors.jdbc import (
    JdbcConnectionOptions,
    JdbcExecutionOptions,
    JdbcSink,
)

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"

UPSERT = """
    INSERT INTO sensor_temp (id, at, temperature) VALUES (?, ?, ?)
    ON DUPLICATE KEY UPDATE at = VALUES(at), temperature = VALUES(temperature)
"""
READING = Types.ROW([Types.STRING(), Types.LONG(), Types.DOUBLE()])  # one type per placeholder


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=13306)
    options = parser.parse_args()
    password = os.environ.get("MARIADB_PASSWORD", "")
    make_table(options.host, options.port, password)
    connection = (
        JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        .with_url(f"jdbc:mysql://{options.host}:{options.port}/flow")
        .with_user_name("flow")
        .with_password(password)
        .build()
    )

    env = StreamExecutionEnvironment.get_execution_environment()
    env.enable_checkpointing(1000)  # each checkpoint flushes all earlier readings to the table

    lines = env.from_source(
        FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(SENSORS)).build(),
        WatermarkStrategy.no_watermarks(),
        "sensor.txt",
    )
    readings = lines.map(reading, output_type=READING)
    # Key by sensor so that one subtask writes all readings of a sensor in order.
    readings.key_by(lambda row: row[0]).add_sink(
        JdbcSink.sink(
            UPSERT,
            READING,
            connection,
            JdbcExecutionOptions.builder()
            .with_batch_size(1000)  # flush after 1000 rows
            .with_batch_interval_ms(200)  # or after 200 ms
            .with_max_retries(5)
            .build(),
        )
    )
    env.execute("last temperatures")


def reading(line):
    sensor, at, temperature = line.split(",")
    return sensor, int(at), float(temperature)


def make_table(host, port, password):
    connection = pymysql.connect(
        host=host, port=port, user="flow", password=password, database="flow"
    )
    connection.cursor().execute(
        "CREATE TABLE IF NOT EXISTS sensor_temp "
        "(id VARCHAR(20) PRIMARY KEY, at BIGINT, temperature DOUBLE)"
    )
    connection.close()


if __name__ == "__main__":
    main()
