"""Pandas functions on a table that comes from a DataFrame and becomes one again."""

import numpy as np
import pandas as pd
from pyflink.table import DataTypes, EnvironmentSettings, TableEnvironment
from pyflink.table.expressions import call, col
from pyflink.table.udf import udaf, udf

frame = pd.DataFrame(
    {
        "city": ["Bern", "Rome", "Bern", "Rome", "Bern"],
        "celsius": [10.0, 25.0, 15.0, np.nan, 10.0],
        "humidity": np.array([80, 40, 70, 50, 60], dtype=np.int32),
    }
)


@udf(result_type=DataTypes.DOUBLE(), func_type="pandas")
def fahrenheit(celsius: pd.Series) -> pd.Series:
    return celsius * 9 / 5 + 32


@udf(result_type="INT", func_type="pandas")
def dry(humidity):
    return 100 - humidity


@udaf(result_type=DataTypes.DOUBLE(), func_type="pandas")
def spread(values: pd.Series):
    return values.max() - values.min()


t_env = TableEnvironment.create(EnvironmentSettings.new_instance().in_batch_mode().build())
t_env.create_temporary_system_function("spread", spread)
t_env.create_temporary_function("dry", dry)

weather = t_env.from_pandas(frame, ["city", "celsius", "humidity"])
converted = weather.select(
    col("city"), fahrenheit(col("celsius")).alias("f"), call("dry", col("humidity")).alias("dry")
)
cities = converted.group_by(col("city")).select(
    col("city"), call("spread", col("f")).alias("spread"), col("dry").max.alias("driest")
)
result = cities.to_pandas().sort_values("city").reset_index(drop=True)
print(result.to_csv(index=False))
