"""A stream becomes a table, SQL counts, and its changes become a stream again."""

import datetime

from pyflink.common import Row, RowKind, Types
from pyflink.datastream import StreamExecutionEnvironment
from pyflink.table import DataTypes, Schema, StreamTableEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
t_env = StreamTableEnvironment.create(stream_execution_environment=env)

purchases = env.from_collection(
    [
        Row("Alice", 37, datetime.datetime(2024, 5, 1, 10, 0, 0)),
        Row("Bob", 8, datetime.datetime(2024, 5, 1, 10, 0, 30)),
        Row("Alice", 45, datetime.datetime(2024, 5, 1, 10, 2, 0)),
    ],
    type_info=Types.ROW_NAMED(
        ["name", "score", "at"], [Types.STRING(), Types.INT(), Types.SQL_TIMESTAMP()]
    ),
)
table = t_env.from_data_stream(
    purchases,
    Schema.new_builder()
    .column("name", DataTypes.STRING())
    .column("score", DataTypes.INT())
    .column("at", DataTypes.TIMESTAMP(3))
    .column_by_expression("day", "DATE_FORMAT(`at`, 'yyyy-MM-dd')")
    .watermark("at", "`at` - INTERVAL '1' SECOND")
    .build(),
)
t_env.create_temporary_view("purchases", table)
table.print_schema()

totals = t_env.sql_query(
    "SELECT name, SUM(score) AS score, MAX(`day`) FROM purchases GROUP BY name"
)
changes = t_env.to_changelog_stream(totals)


def describe(row: Row) -> str:
    updated = row.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER)
    return f"{'now' if updated else 'was'} {row[0]} {row[1]} {row[2]}"


per_minute = t_env.sql_query("""
    SELECT window_start, COUNT(*) AS purchases
    FROM TABLE(TUMBLE(TABLE purchases, DESCRIPTOR(`at`), INTERVAL '1' MINUTE))
    GROUP BY window_start, window_end
""")
minutes = t_env.to_data_stream(per_minute).map(
    lambda row: f"{row['window_start']:%H:%M} {row['purchases']}", output_type=Types.STRING()
)
described = changes.map(describe, output_type=Types.STRING()).union(minutes)
with described.execute_and_collect(job_execution_name="scores") as results:
    for result in results:
        print(result)
