"""Parses lines of a log with a table function and a scalar function, and counts in a sink table."""

import argparse
import re

from pyflink.common import Row
from pyflink.table import DataTypes, EnvironmentSettings, TableEnvironment
from pyflink.table.expressions import col, lit
from pyflink.table.udf import ScalarFunction, TableFunction, udf, udtf


class Mask(ScalarFunction):
    """Hides the last part of an address."""

    def open(self, function_context):
        self.last_part = re.compile(r"\.\d+$")

    def eval(self, address):
        return self.last_part.sub(".x", address)


mask = udf(Mask(), result_type=DataTypes.STRING())


class Split(TableFunction):
    def eval(self, line):
        address, level, message = line.split(" ", 2)
        for word in message.split():
            yield address, level, word


split = udtf(Split(), result_types=[DataTypes.STRING(), DataTypes.STRING(), DataTypes.STRING()])


@udf(
    result_type=DataTypes.ROW(
        [DataTypes.FIELD("level", DataTypes.STRING()), DataTypes.FIELD("size", DataTypes.INT())]
    )
)
def describe(level: str, word: str) -> Row:
    return Row(level.lower(), len(word))


def main(input_path, output_path):
    t_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    t_env.get_config().set("parallelism.default", "1")
    t_env.execute_sql(f"""
        CREATE TABLE lines (line STRING)
        WITH ('connector' = 'filesystem', 'path' = '{input_path}', 'format' = 'raw')
    """)
    t_env.execute_sql(f"""
        CREATE TABLE totals (address STRING, level STRING, letters BIGINT, words BIGINT)
        WITH ('connector' = 'filesystem', 'path' = '{output_path}', 'format' = 'csv')
    """)
    t_env.create_temporary_function("mask", mask)

    table = t_env.from_path("lines").join_lateral(
        split(col("line")).alias("address", "lvl", "word")
    )
    described = table.select(col("address"), describe(col("lvl"), col("word")).alias("d"))
    flat = described.select(
        col("address"), col("d").get("level").alias("level"), col("d").get("size").alias("size")
    )
    counts = (
        flat.where(col("size") > lit(2))
        .group_by(col("address"), col("level"))
        .select(
            col("address"),
            col("level"),
            col("size").sum.alias("letters"),
            lit(1).count.alias("words"),
        )
    )
    t_env.create_temporary_view("counts", counts)
    t_env.execute_sql("""
        INSERT INTO totals SELECT mask(address), level, CAST(letters AS BIGINT), words FROM counts
    """).wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--input", dest="input", required=True)
    parser.add_argument("--output", dest="output", required=True)
    args, _ = parser.parse_known_args()
    main(args.input, args.output)
