"""Benchmark of the Parquet source against pyarrow's reader, by CPU time for the same file.

    scripts/bench parquet [--millions 20] [--rounds 7]

The two readers alternate in this process, and both read all columns on one thread. The job writes
to a sink that accepts columnar batches and discards them. The fixed overhead of a job, measured on
a file of 1,000 rows, is reported separately.
"""

from __future__ import annotations

import argparse
import statistics
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import data
import pyarrow as pa
import pyarrow.parquet

from flowyarn.common import WatermarkStrategy
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.datastream.formats.parquet import ParquetColumnarRowInputFormat
from flowyarn.io.discard import DiscardingSink

READING = Types.ROW_NAMED(["id", "ts", "temp"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])


def cpu_s(read: Callable[[Path], None], path: Path) -> float:
    begin = time.process_time()
    read(path)
    return time.process_time() - begin


def by_pyarrow(path: Path) -> None:
    with pa.parquet.ParquetFile(path) as file:
        for _ in file.iter_batches(batch_size=65_536, use_threads=False):
            pass


def by_flowyarn(path: Path) -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    env.set_parallelism(1)
    source = FileSource.for_bulk_file_format(ParquetColumnarRowInputFormat(READING), str(path))
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "readings")
    stream.sink_to(DiscardingSink())
    env.execute()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--millions", type=float, default=20)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    _, path = data.readings(options.millions)
    _, small = data.readings(0.001)
    by_flowyarn(small)
    rounds = []
    for _ in range(options.rounds):
        before = cpu_s(by_pyarrow, path)
        times = cpu_s(by_flowyarn, path), cpu_s(by_flowyarn, small)
        rounds.append(((before + cpu_s(by_pyarrow, path)) / 2, *times))
    ratios = [pyarrow / flowyarn for pyarrow, flowyarn, _ in rounds]
    for index, name in enumerate(["pyarrow", "flowyarn", "a small job"]):
        print(f"{name:12} {spread([times[index] for times in rounds], 3)} CPU s")
    print(f"speed relative to pyarrow: {spread(ratios, 2)}")


def spread(values: Sequence[float], digits: int) -> str:
    middle, least, most = statistics.median(values), min(values), max(values)
    return f"{middle:.{digits}f} [{least:.{digits}f}..{most:.{digits}f}]"


if __name__ == "__main__":
    main()
