"""Bootstrap state from a table, and read state back as a table.

A job takes over the customer points of a legacy system from a Parquet file. The file is converted
to a *savepoint*, and the job starts from that savepoint as if it had counted the points itself.
After the job is stopped, its final state is read as a table. These commands do the same on a
cluster (see docs/datastream/state-processor-api.md):

    flow run -s SAVEPOINT job.py
    flow savepoint inspect SAVEPOINT --operator points --state total -o points.parquet
"""

import tempfile
import time
from pathlib import Path

import pyarrow as pa
from pyarrow import parquet

from flowyarn.common import Configuration, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction, SourceFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.state import SavepointReader, SavepointWriter

PURCHASES = [("ann", 5), ("eve", 20), ("ann", 10)]
TOTAL = ValueStateDescriptor("total", Types.LONG())


class Purchases(SourceFunction):
    """Emits the new purchases, then idles until the job is stopped."""

    def __init__(self):
        self.running = True

    def run(self, ctx):
        for purchase in PURCHASES:
            ctx.collect(purchase)
        while self.running:
            time.sleep(0.1)

    def cancel(self):
        self.running = False


class Points(KeyedProcessFunction):
    """Adds up the points of each customer."""

    def open(self, runtime_context):
        self.total = runtime_context.get_state(TOTAL)

    def process_element(self, purchase, ctx):
        customer, points = purchase
        self.total.update((self.total.value() or 0) + points)
        yield f"{customer} has {self.total.value()} points"


def savepoint_of(file, path):
    """Write a savepoint in which the "points" operator has the totals from a Parquet file."""
    customers = parquet.read_table(file)
    writer = SavepointWriter.new_savepoint()
    writer.with_state("points", TOTAL, customers, key="customer", value="points")
    return writer.write(path)


def run(savepoint, directory):
    """Start the job from a savepoint, stop it with a new savepoint, and return the new path."""
    start = Configuration().set_string("execution.state-recovery.path", savepoint)  # flow run -s
    env = StreamExecutionEnvironment.get_execution_environment(start)
    env.set_parallelism(1)
    env.enable_checkpointing(200)
    purchases = env.add_source(Purchases())
    points = purchases.key_by(lambda purchase: purchase[0]).process(Points()).uid("points")
    with points.execute_and_collect("points") as lines:
        for _ in PURCHASES:
            print(next(lines))
        return lines.get_job_client().stop_with_savepoint(False, directory).result()


def main():
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "customers.parquet")
        parquet.write_table(pa.table({"customer": ["ann", "bob"], "points": [100, 50]}), file)
        savepoint = run(savepoint_of(file, f"{directory}/begin"), directory)
        table = SavepointReader.read(savepoint).state("points", "total").to_table()
        for row in table.sort_by("key").to_pylist():
            print(f"in the savepoint: {row['key']} {row['value']}")


if __name__ == "__main__":
    main()
