"""Change data capture: maintain order totals per customer from a PostgreSQL table.

Requires PostgreSQL. To start a local test server:

    scripts/services start postgresql
    eval "$(scripts/services env postgresql)"      # sets POSTGRESQL_PASSWORD

Modify the `orders` table while the job runs to see the totals update. Press Ctrl-C to stop. With
--once, the program prints the current totals and exits.
"""

import argparse
import os

import psycopg

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment

TABLE = """
    CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, customer text, amount numeric(10, 2));
    ALTER TABLE orders REPLICA IDENTITY FULL;  -- the log has the old rows then, too
    INSERT INTO orders VALUES (1, 'Ada', 12.50), (2, 'Bob', 3.00), (3, 'Ada', 7.50)
    ON CONFLICT DO NOTHING;
"""


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=15432)
    parser.add_argument("--once", action="store_true", help="print the totals and exit")
    options = parser.parse_args()
    password = os.environ.get("POSTGRESQL_PASSWORD", "")
    with psycopg.connect(
        host=options.host, port=options.port, user="flow", password=password, dbname="flow"
    ) as connection:
        connection.execute(TABLE)

    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.get_execution_environment())
    tables.execute_sql(f"""
        CREATE TABLE orders (
            id BIGINT, customer STRING, amount DECIMAL(10, 2), PRIMARY KEY (id) NOT ENFORCED
        ) WITH (
            'connector' = 'postgres-cdc',
            'hostname' = '{options.host}', 'port' = '{options.port}',
            'username' = 'flow', 'password' = '{password}',
            'database-name' = 'flow', 'schema-name' = 'public', 'table-name' = 'orders',
            'slot.name' = 'example_orders',
            'scan.startup.mode' = '{"snapshot" if options.once else "initial"}'
        )""")
    tables.execute_sql(
        "SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer"
    ).print()


if __name__ == "__main__":
    main()
