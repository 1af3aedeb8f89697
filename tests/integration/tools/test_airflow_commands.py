"""The Airflow plug-in understands the output of `flow`. test_airflow.py runs a real Airflow."""

from __future__ import annotations

import runpy
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from processes import await_condition
from standalone import StandaloneCluster

pytestmark = [pytest.mark.integration, pytest.mark.slow]

COMMANDS = Path(__file__).parents[3] / "plugins/flowyarn-airflow/flowyarn_airflow/commands.py"
PROGRAM = """
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.generate_sequence(1, 10).map(lambda number: number // 0).print()
env.execute("divide")
"""


def test_plugin_follows_a_submitted_job_until_it_fails(
    tmp_path: Path, start_cluster: Callable[..., StandaloneCluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    exceptions = SimpleNamespace(AirflowException=RuntimeError)
    monkeypatch.setitem(sys.modules, "airflow.exceptions", exceptions)
    commands = SimpleNamespace(**runpy.run_path(str(COMMANDS)))
    cluster, program = start_cluster(task_managers=1, slots=1), tmp_path / "divide.py"
    program.write_text(PROGRAM)
    flow = str(Path(sys.executable).with_name("flow"))

    command = [flow, "run", "-d", "-m", f"localhost:{cluster.rest_port}", str(program)]
    job = commands.submitted(flow, commands.call(command, {}), {})

    await_condition(lambda: job.state() in commands.TERMINAL_STATES)
    assert job.state() == "FAILED"
    assert "ZeroDivisionError" in job.describe()
    with pytest.raises(RuntimeError, match="exited with code"):
        job.stop()
