"""Calls a user-defined aggregate function from SQL and writes to two sinks in one job."""

import os
import sys

from pyflink.table import (
    AggregateFunction,
    DataTypes,
    EnvironmentSettings,
    Schema,
    TableDescriptor,
    TableEnvironment,
)
from pyflink.table.expressions import col
from pyflink.table.udf import udaf


class WeightedAvg(AggregateFunction):
    def create_accumulator(self):
        # Row(sum, count)
        return [0, 0]

    def get_value(self, accumulator):
        if accumulator[1] == 0:
            return None
        return accumulator[0] / accumulator[1]

    def accumulate(self, accumulator, value, weight):
        accumulator[0] += value * weight
        accumulator[1] += weight

    def retract(self, accumulator, value, weight):
        accumulator[0] -= value * weight
        accumulator[1] -= weight

    def get_result_type(self):
        return DataTypes.DOUBLE()

    def get_accumulator_type(self):
        return DataTypes.ARRAY(DataTypes.BIGINT())


def sink(folder, schema):
    return (
        TableDescriptor.for_connector("filesystem")
        .schema(schema)
        .option("path", folder)
        .format("json")
        .build()
    )


def main(folder):
    t_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    t_env.get_config().set("parallelism.default", "1")
    t_env.create_temporary_function("weighted_avg", udaf(WeightedAvg()))

    grades = t_env.from_elements(
        [
            ("Ann", "maths", 5, 3),
            ("Ann", "art", 2, 1),
            ("Ben", "maths", 4, 3),
            ("Ben", "art", 4, 1),
        ],
        DataTypes.ROW(
            [
                DataTypes.FIELD("pupil", DataTypes.STRING()),
                DataTypes.FIELD("subject", DataTypes.STRING()),
                DataTypes.FIELD("grade", DataTypes.BIGINT()),
                DataTypes.FIELD("weight", DataTypes.BIGINT()),
            ]
        ),
    )
    t_env.create_temporary_view("grades", grades)
    averages = Schema.new_builder().column("pupil", "STRING").column("average", "DOUBLE").build()
    best = (
        Schema.new_builder()
        .column("subject", DataTypes.STRING())
        .column("best", DataTypes.BIGINT())
        .build()
    )
    t_env.create_temporary_table("averages", sink(os.path.join(folder, "averages"), averages))
    t_env.create_temporary_table("best", sink(os.path.join(folder, "best"), best))

    statements = t_env.create_statement_set()
    statements.add_insert_sql(
        "INSERT INTO averages SELECT pupil, weighted_avg(grade, weight) FROM grades GROUP BY pupil"
    )
    statements.add_insert(
        "best", grades.group_by(col("subject")).select(col("subject"), col("grade").max)
    )
    statements.execute().wait()


if __name__ == "__main__":
    main(sys.argv[1])
