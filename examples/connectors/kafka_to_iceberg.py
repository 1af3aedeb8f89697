"""Copy readings from Kafka to an Iceberg table exactly once, then query it with DuckDB.

Requires a Kafka broker. To start a local broker (requires Java and Maven):

    scripts/services start kafka

Install the dependencies with `pip install '.[kafka,iceberg]' duckdb` in the checkout.

This example stores the catalog in an SQLite file. On a Hadoop cluster, use `'catalog-type' =
'hive'`. Without `scan.bounded.mode`, the job runs indefinitely.
"""

import argparse
import tempfile
import uuid
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from pyiceberg.catalog import load_catalog

from flowyarn.table import EnvironmentSettings, TableEnvironment

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--servers", default="127.0.0.1:19092", help="Kafka bootstrap servers")
    servers = parser.parse_args().servers
    topic = f"readings-{uuid.uuid4().hex[:8]}"
    fill(servers, topic)
    with tempfile.TemporaryDirectory() as directory:
        copy(servers, topic, directory)
        query(directory)


def fill(servers, topic):
    """Create the topic and write one message for each line of sensor.txt."""
    options = {"bootstrap.servers": servers, "log_level": 4}  # warnings and errors
    admin = AdminClient(options)
    admin.create_topics([NewTopic(topic, num_partitions=1)])[topic].result()
    producer = Producer(options)
    for line in SENSORS.read_text().split():
        producer.produce(topic, line)
    producer.flush()


def copy(servers, topic, directory):
    """Run the copy job, which adds an Iceberg snapshot at each checkpoint."""
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    tables.get_config().set("execution.checkpointing.interval", "1 min")
    tables.execute_sql(f"""
        CREATE TABLE messages (sensor STRING, at_ms BIGINT, temperature DOUBLE) WITH (
            'connector' = 'kafka', 'properties.bootstrap.servers' = '{servers}',
            'topic' = '{topic}', 'format' = 'csv',
            'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset')""")
    tables.execute_sql(f"""
        CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'jdbc',
            'uri' = 'jdbc:sqlite:{directory}/catalog.db', 'warehouse' = '{directory}')""")
    tables.execute_sql("CREATE DATABASE lake.plant")
    tables.execute_sql("""
        CREATE TABLE lake.plant.readings (sensor STRING, at_ms BIGINT, temperature DOUBLE)
        PARTITIONED BY (sensor)""")
    tables.execute_sql("INSERT INTO lake.plant.readings SELECT * FROM messages").wait()


def query(directory):
    """Query the table without flowyarn, using PyIceberg and DuckDB."""
    with load_catalog("lake", uri=f"sqlite:///{directory}/catalog.db") as catalog:
        duckdb = catalog.load_table("plant.readings").scan().to_duckdb("readings")
    result = duckdb.sql("SELECT sensor, count(*), max(temperature) FROM readings GROUP BY 1")
    for sensor, count, highest in sorted(result.fetchall()):
        print(f"{sensor}: {count} readings, up to {highest}")


if __name__ == "__main__":
    main()
