"""Helpers that run `flow` as a subprocess, and programs and files for its tests."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from flowyarn.io.filesystems import list_files


def flow(*arguments: object, code: int = 0, stdin: str = "") -> str:
    """Run `flow` with `stdin` as its input, assert its exit code, and return stdout plus stderr."""
    command = [sys.executable, "-m", "flowyarn.cli.main", *map(str, arguments)]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def write(directory: Path, name: str, records: Iterable[Any]) -> None:
    """Atomically write a file with one JSON record per line."""
    directory.mkdir(exist_ok=True)
    hidden = directory / f".{name}"
    hidden.write_text("".join(json.dumps(record) + "\n" for record in records))
    hidden.rename(directory / name)


def committed(sink: Path) -> list[str]:
    """Return the lines that a job has committed to a directory."""
    files = [Path(file.path) for file in list_files(str(sink))] if sink.exists() else []
    return [line for file in files for line in file.read_text().splitlines()]


#: A program that sums each shop's revenue per minute. Its arguments are the input and output
#: directories.
TAKINGS = """
import json, sys
from flowyarn.common import Duration, Encoder, Time, WatermarkStrategy
from flowyarn.datastream import ProcessWindowFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    FileSink, FileSource, RollingPolicy, StreamFormat
)
from flowyarn.datastream.window import TumblingEventTimeWindows

class Takings(ProcessWindowFunction):
    def process(self, key, context, elements):
        total = sum(sale["amount"] for sale in elements)
        yield json.dumps({"shop": key, "minute": context.window().start // 60_000, "total": total})

lines = FileSource.for_record_stream_format(StreamFormat.text_line_format(), sys.argv[1])
source = lines.monitor_continuously(Duration.of_millis(100)).build()
sink = FileSink.for_row_format(sys.argv[2], Encoder.simple_string_encoder())
sink = sink.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy()).build()
timed = WatermarkStrategy.for_monotonous_timestamps()
timed = timed.with_timestamp_assigner(lambda line, _: json.loads(line)["at"])
env = StreamExecutionEnvironment.get_execution_environment()
sales = env.from_source(source, timed, "sales").set_parallelism(1).uid("sales")
sales = sales.map(json.loads).set_parallelism(1).uid("parsed")
minutes = sales.key_by(lambda row: row["shop"]).window(TumblingEventTimeWindows.of(Time.minutes(1)))
minutes.process(Takings()).uid("minutes").sink_to(sink).name("takings").uid("sink")
env.execute("takings")
"""


def sales(start: int, end: int) -> list[dict[str, int]]:
    """Return input records for `TAKINGS`: one per second, spread over five shops."""
    return [{"shop": n % 5, "amount": n, "at": n * 1000} for n in range(start, end)]
