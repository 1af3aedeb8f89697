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


class PassedShare(AggregateFunction):
    """The share of credits that were earned with a grade of at least 4."""

    def create_accumulator(self):
        return [0, 0]  # the failed and the passed credits

    def accumulate(self, credits, grade, amount):
        credits[int(grade >= 4)] += amount

    def retract(self, credits, grade, amount):
        self.accumulate(credits, grade, -amount)

    def get_value(self, credits):
        return credits[1] / sum(credits) if any(credits) else None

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
    t_env.create_temporary_function("passed_share", udaf(PassedShare()))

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
                DataTypes.FIELD("credits", DataTypes.BIGINT()),
            ]
        ),
    )
    t_env.create_temporary_view("grades", grades)
    shares = Schema.new_builder().column("pupil", "STRING").column("share", "DOUBLE").build()
    best = (
        Schema.new_builder()
        .column("subject", DataTypes.STRING())
        .column("best", DataTypes.BIGINT())
        .build()
    )
    t_env.create_temporary_table("shares", sink(os.path.join(folder, "shares"), shares))
    t_env.create_temporary_table("best", sink(os.path.join(folder, "best"), best))

    statements = t_env.create_statement_set()
    statements.add_insert_sql(
        "INSERT INTO shares SELECT pupil, passed_share(grade, credits) FROM grades GROUP BY pupil"
    )
    statements.add_insert(
        "best", grades.group_by(col("subject")).select(col("subject"), col("grade").max)
    )
    statements.execute().wait()


if __name__ == "__main__":
    main(sys.argv[1])
