"""Combine SQL, the Table API, a user-defined function and a DataStream in one program."""

from pathlib import Path

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.expressions import col, lit
from flowyarn.table.udf import udf
from flowyarn.table.window import Tumble

DATA = Path(__file__).parent.parent / "data"


@udf(result_type=DataTypes.DOUBLE())
def fahrenheit(celsius):
    return celsius * 1.8 + 32


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    tables = StreamTableEnvironment.create(env)
    tables.create_temporary_function("fahrenheit", fahrenheit)
    tables.execute_sql(f"""
        CREATE TABLE readings (
            sensor STRING, millis BIGINT, celsius DOUBLE,
            ts AS TO_TIMESTAMP_LTZ(millis, 3),
            WATERMARK FOR ts AS ts - INTERVAL '1' SECOND
        ) WITH ('connector' = 'filesystem', 'path' = '{DATA}/sensor.txt', 'format' = 'csv')""")

    # A SQL query returns a table, which the Table API can transform further.
    warm = tables.sql_query("SELECT *, fahrenheit(celsius) AS f FROM readings WHERE celsius > 10")
    by_window = (
        warm.window(Tumble.over(lit(10).seconds).on(col("ts")).alias("w"))
        .group_by(col("w"), col("sensor"))
        .select(col("sensor"), col("f").max.alias("hottest"), col("f").count.alias("count"))
    )

    # Convert the table to a DataStream.
    tables.to_data_stream(by_window).map(
        lambda row: f"{row.sensor}: {row.hottest:.1f} F, of {row['count']}"
    ).print()
    env.execute("warm sensors")


if __name__ == "__main__":
    main()
