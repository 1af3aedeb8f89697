"""Revenue per product in windows of SQL: all tables are made by DDL."""

import sys

from pyflink.datastream import StreamExecutionEnvironment
from pyflink.table import EnvironmentSettings, StreamTableEnvironment


def main():
    bootstrap_servers, orders_topic, revenue_topic = sys.argv[1:]
    env = StreamExecutionEnvironment.get_execution_environment()
    settings = EnvironmentSettings.new_instance().in_streaming_mode().build()
    t_env = StreamTableEnvironment.create(env, environment_settings=settings)
    t_env.get_config().set("table.exec.source.idle-timeout", "1 s")
    t_env.get_config().get_configuration().set_string("parallelism.default", "1")

    t_env.execute_sql(f"""
        CREATE TABLE orders (
            order_id STRING,
            product STRING,
            price DECIMAL(10, 2),
            quantity INT,
            order_time TIMESTAMP(3),
            amount AS price * quantity,
            WATERMARK FOR order_time AS order_time - INTERVAL '5' SECOND
        ) WITH (
            'connector' = 'kafka',
            'topic' = '{orders_topic}',
            'properties.bootstrap.servers' = '{bootstrap_servers}',
            'properties.group.id' = 'revenue',
            'scan.startup.mode' = 'earliest-offset',
            'scan.bounded.mode' = 'latest-offset',
            'format' = 'json',
            'json.fail-on-missing-field' = 'false',
            'json.ignore-parse-errors' = 'true'
        )
    """)
    t_env.execute_sql(f"""
        CREATE TABLE revenue (
            window_start TIMESTAMP(3),
            product STRING,
            revenue DECIMAL(38, 2),
            orders BIGINT,
            PRIMARY KEY (window_start, product) NOT ENFORCED
        ) WITH (
            'connector' = 'upsert-kafka',
            'topic' = '{revenue_topic}',
            'properties.bootstrap.servers' = '{bootstrap_servers}',
            'key.format' = 'json',
            'value.format' = 'json'
        )
    """)
    t_env.execute_sql("""
        INSERT INTO revenue
        SELECT window_start, product, SUM(amount), COUNT(DISTINCT order_id)
        FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(order_time), INTERVAL '1' HOUR))
        GROUP BY window_start, window_end, product
    """).wait()


if __name__ == "__main__":
    main()
