"""`flow apply` on a real cluster: neither successful nor failed upgrades lose records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from processes import await_condition

from flowyarn.cli.main import flow

pytestmark = pytest.mark.integration

#: Writes each number of a sequence with the program's version, exactly once.
PROGRAM = """
import sys, time
from versions import text_of
from flowyarn.common import Encoder, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink, RollingPolicy
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(200)
source = NumberSequenceSource(0, 1 << 40)
numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers").uid("numbers")
lines = numbers.map(lambda n: time.sleep(0.002) or text_of(n), Types.STRING()).uid("lines")
sink = FileSink.for_row_format(sys.argv[1], Encoder.simple_string_encoder())
sink = sink.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
lines.sink_to(sink.build()).uid("files")
env.execute()
"""


def lines_in(directory: Path) -> list[str]:
    files = [
        path for path in directory.rglob("*") if path.is_file() and not path.name.startswith(".")
    ]
    return [line for file in files for line in file.read_text().splitlines()]


@pytest.mark.slow
@pytest.mark.parametrize("parallelism", [pytest.param(1, marks=pytest.mark.extended), 2])
def test_successful_and_failed_upgrades_lose_no_records(
    tmp_path: Path,
    start_cluster: Callable[..., Any],
    capfd: pytest.CaptureFixture[str],
    parallelism: int,
) -> None:
    cluster = start_cluster(task_managers=1, slots=2 * parallelism)
    jobs, out = tmp_path / "jobs", tmp_path / "out"
    jobs.mkdir()
    (jobs / "copy.py").write_text(PROGRAM)
    (jobs / "jobs.yaml").write_text(
        f"configuration:\n  execution.checkpointing.savepoint-dir: {tmp_path}/savepoints\n"
        f"jobs:\n  copy: {{program: copy.py, args: ['{out}'], parallelism: {parallelism}}}\n"
    )

    def apply(*options: str, text_of: str) -> tuple[int, str]:
        (jobs / "versions.py").write_text(f"def text_of(n): return {text_of}\n")
        code = flow(["apply", "-m", f"localhost:{cluster.rest_port}", *options, str(jobs)])
        captured = capfd.readouterr()
        return code, captured.out + captured.err

    def written(version: str) -> bool:
        return any(line.startswith(version) for line in lines_in(out))

    assert apply("--dry-run", text_of="f'one {n}'")[0] == 0
    assert not out.exists()
    assert apply(text_of="f'one {n}'")[0] == 0
    await_condition(lambda: written("one"))
    code, output = apply(text_of="f'one {n}'")
    assert code == 0 and "unchanged" in output
    # This version processes some records before it fails. Its output must not be committed.
    code, output = apply(text_of="f'bad {n}' if n % 50 else 1 // 0")
    assert code == 1, output
    assert "ZeroDivisionError" in output and "the old version" in output
    code, output = apply(text_of="f'two {n}'")
    assert code == 0, output
    await_condition(lambda: written("two"))
    (jobs / "jobs.yaml").write_text("jobs: {}\n")
    code, output = apply("--prune", text_of="None")
    assert code == 0 and "stopped job" in output
    lines = lines_in(out)
    assert not any(line.startswith("bad") for line in lines)
    numbers = Counter(int(line.split()[1]) for line in lines)
    assert set(numbers.values()) == {1}
    # Each reader has one range of the sequence, and no range has a gap.
    assert len([number for number in numbers if number + 1 not in numbers]) == parallelism
