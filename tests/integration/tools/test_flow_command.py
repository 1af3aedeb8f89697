"""End-to-end tests of the `flow` command, embedded and against a standalone cluster."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition

pytestmark = pytest.mark.integration

FLOW = [sys.executable, "-m", "flowyarn.cli.main"]
JOB = """
import sys
from flowyarn.datastream import StreamExecutionEnvironment
env = StreamExecutionEnvironment.get_execution_environment()
{body}
"""
COUNT = JOB.format(
    body="env.from_collection([1, 2, 3]).map(lambda n: n + 1).print()\n"
    "env.execute('count')\nprint('after', sys.argv[1:])"
)
FAIL = JOB.format(
    body="def bad(n):\n    return 1 // (n - 2)\n"
    "env.from_collection([1, 2, 3]).map(bad).print()\nenv.execute('fail')"
)
COLLECT = JOB.format(
    body="from lib import inc\n"
    "with env.from_collection([1, 2]).map(inc).execute_and_collect() as results:\n"
    "    print(sorted(results))"
)
ENDLESS = JOB.format(
    body="import time\nenv.generate_sequence(1, 10**9).map(lambda n: time.sleep(0.01)).print()\n"
    "env.execute('endless')"
)


class Flow:
    """Runs `flow` in a directory with an isolated configuration."""

    def __init__(self, directory: Path, cluster: list[str]) -> None:
        self.directory = directory
        self.cluster = cluster
        conf = directory / "conf"
        self.environment = {
            **os.environ,
            "FLOW_CONF_DIR": str(conf),
            "FLOW_PID_DIR": str(directory),
            "FLOW_LOG_DIR": str(directory / "log"),
        }

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*FLOW, *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            cwd=self.directory,
            env=self.environment,
            start_new_session=True,
        )

    def __call__(self, *arguments: str) -> tuple[int, str, str]:
        process = self.start(*arguments)
        out, err = process.communicate(timeout=DEADLINE_S)
        return process.returncode, out, err

    def run(self, *arguments: str) -> tuple[int, str, str]:
        return self("run", *self.cluster, *arguments)


def wait_for(path: Path, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not path.exists():
        assert process.poll() is None, "the process exited during startup"
        assert time.monotonic() < deadline, "the process did not become ready in time"
        time.sleep(0.02)


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    directory = tmp_path_factory.mktemp("flow")
    (directory / "conf").mkdir()
    (directory / "conf" / "flow-conf.yaml").write_text(
        f"jobmanager.rpc.address: 127.0.0.1\njobmanager.rpc.port: {free_port()}\n"
        f"rest.port: {free_port()}\ntaskmanager.numberOfTaskSlots: 2\n"
        f"security.internal.secret-file: {directory}/secret\n"
    )
    for name, text in {
        "count.py": COUNT,
        "fail.py": FAIL,
        "collect.py": COLLECT,
        "endless.py": ENDLESS,
        "nothing.py": "x = 1",
        "exits.py": "import sys; sys.exit(3)",
        "raises.py": "def f():\n    raise ValueError('mine')\nf()",
        "elsewhere/lib.py": "def inc(n):\n    return n + 100\n",
        "theirs.py": COLLECT.replace("flowyarn", "pyflink"),
        "theirs/lib.py": "def inc(n):\n    from pyflink.common import Row\n"
        "    return Row(n + 100)[0]\n",
        "theirs/pyflink/__init__.py": "raise AssertionError('it is installed, and not meant')",
        "app/__init__.py": "",
        "app/lib.py": "def inc(n):\n    return n + 100\n",
        "app/__main__.py": COLLECT.replace("from lib", "from app.lib"),
        "app/jobs.py": "def main():\n    import app.__main__\n",
    }.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    with zipfile.ZipFile(directory / "app.whl", "w") as wheel:
        for path in (directory / "app").iterdir():
            if path.is_file():
                wheel.write(path, f"app/{path.name}")
    return directory


@pytest.fixture(scope="module")
def standalone(directory):
    """A JobManager and a TaskManager with two slots, as processes."""
    processes = []
    flow = Flow(directory, [])
    try:
        for name in ("job_manager", "task_manager"):
            ready = directory / f"ready-{name}"
            process = subprocess.Popen(
                [sys.executable, "-m", f"flowyarn_engine.entrypoint.{name}"]
                + ["--configDir", str(directory / "conf")],
                env={**flow.environment, "FLOW_READY_FILE": str(ready)},
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            processes.append(process)
            wait_for(ready, process)
        yield flow
    finally:
        for process in reversed(processes):
            process.terminate()
        for process in processes:
            process.wait(DEADLINE_S)


@pytest.fixture(scope="module", params=["embedded", "standalone"])
def flow(request, directory):
    """The `flow` command, parametrized by execution target."""
    if request.param == "standalone":
        return request.getfixturevalue("standalone")
    return Flow(directory, ["-t", "local"])


def submitted(out: str) -> str:
    match = re.search(r"^Job has been submitted with JobID ([0-9a-f]{32})$", out, re.M)
    assert match, out
    return match[1]


@pytest.mark.extended(except_for=["embedded"])
@pytest.mark.slow
def test_flow_run_in_attached_mode_prints_the_same_messages_as_the_flink_cli(flow):
    code, out, err = flow.run("count.py", "-p", "x")
    assert (code, err) == (0, "")
    job_id = submitted(out)
    expected = f"Program execution finished\nJob with JobID {job_id} has finished.\nJob Runtime: "
    assert expected in out
    assert out.endswith("ms\n\nafter ['-p', 'x']\n")


@pytest.mark.extended(except_for=["embedded"])
@pytest.mark.slow
def test_failed_job_prints_user_traceback(flow):
    code, _, err = flow.run("fail.py")
    assert code == 1
    assert err.startswith("Traceback (most recent call last):\n")
    assert 'fail.py", line 6, in bad' in err and "ZeroDivisionError" in err
    assert re.search(r"^error: job [0-9a-f]{32} failed in .*Map.*: ZeroDivisionError", err, re.M)
    assert "flowyarn/" not in err


@pytest.mark.extended(except_for=["embedded-nothing.py-1-error: the program "])
@pytest.mark.parametrize(
    ("program", "code", "text"),
    [
        ("nothing.py", 1, "error: the program "),
        ("exits.py", 3, ""),
        ("raises.py", 1, "ValueError: mine\n"),
    ],
)
def test_flow_run_reports_the_exit_code_and_error_of_a_program_that_submits_no_job(
    flow, program, code, text
):
    exit_code, _, err = flow.run(program)
    assert exit_code == code
    assert text in err


@pytest.mark.extended(except_for=["embedded--pyfs elsewhere/lib.py collect.py"])
@pytest.mark.parametrize(
    "line",
    [
        "-pyfs elsewhere/lib.py collect.py",
        "-pyfs elsewhere collect.py",
        "-p 2 -pyfs elsewhere -py collect.py",
        "app",
        "app.whl",
        "-c app.jobs:main app",
        "-c app.jobs app.whl",
        "-pyfs app -pym app",
    ],
)
@pytest.mark.slow
def test_flow_run_ships_the_program_together_with_its_modules(flow, line):
    code, out, err = flow.run(*line.split())
    assert (code, err) == (0, "")
    assert out.endswith("[101, 102]\n")


@pytest.mark.extended(except_for=["embedded"])
@pytest.mark.slow
def test_pyflink_program_runs_unchanged(flow):
    code, out, err = flow.run("-pyfs", "theirs", "theirs.py")
    assert (code, err) == (0, "The program imports pyflink; using flowyarn instead.\n")
    assert out.endswith("[101, 102]\n")


@pytest.mark.extended(except_for=["embedded--"])
@pytest.mark.slow
@pytest.mark.parametrize("program", ["-", "/dev/stdin", "<(cat)"])
def test_program_can_be_read_from_pipe(flow, program):
    command = f"cat count.py | {shlex.join([*FLOW, 'run', *flow.cluster])} {program} x"
    done = subprocess.run(
        ["bash", "-c", command],
        cwd=flow.directory,
        env=flow.environment,
        timeout=DEADLINE_S,
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert "after ['x']" in done.stdout


def interrupted(process: subprocess.Popen[str]) -> tuple[str, str]:
    """Send Ctrl-C once the job is submitted, and return the command's stdout and stderr."""
    assert process.stdout is not None
    first = process.stdout.readline()
    time.sleep(0.3)  # the interrupt must work at any stage of the job's startup
    os.killpg(process.pid, signal.SIGINT)
    out, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 130
    return first + out, err


def states(flow: Flow) -> dict[str, str]:
    code, out, _ = flow("list", "-a", "--json")
    assert code == 0
    return {job["id"]: job["state"] for job in json.loads(out)}


def wait_for_state(flow: Flow, job_id: str, state: str) -> None:
    await_condition(lambda: states(flow)[job_id] == state, pause_s=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("command", [[*FLOW, "run"], [sys.executable]])
def test_program_runs_with_closed_standard_streams(flow, command):
    (flow.directory / "job.py").write_text(COUNT)
    closed = f"{shlex.join(command)} job.py >&- 2>&- <&-"
    done = subprocess.run(
        closed, shell=True, cwd=flow.directory, env=flow.environment, timeout=DEADLINE_S
    )
    assert done.returncode == 0


@pytest.mark.extended(except_for=["next(collect())-1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", ["1", "2"])
@pytest.mark.parametrize("line", ["next(collect())", "results = collect(); next(results)"])
def test_unconsumed_results_do_not_block_program_exit(directory, parallelism, line):
    body = "collect = env.generate_sequence(1, 10**9).map(str).execute_and_collect\n"
    (directory / "leaves.py").write_text(JOB.format(body=body + line))
    code, _, err = Flow(directory, ["-t", "local"]).run("-p", parallelism, "leaves.py")
    assert (code, err) == (0, "")


@pytest.mark.slow
def test_ctrl_c_stops_embedded_job(directory):
    _, err = interrupted(Flow(directory, []).start("run", "-t", "local", "endless.py"))
    assert err == ""


def test_killing_flow_run_leaves_no_child_processes_behind(directory):
    process = Flow(directory, []).start("run", "-t", "local", "-p", "2", "endless.py")
    assert process.stdout is not None
    submitted(process.stdout.readline())
    process.kill()
    process.communicate(timeout=DEADLINE_S)  # returns once every process has closed the pipes


@pytest.mark.extended
def test_ctrl_c_leaves_cluster_job_running_until_canceled(standalone):
    out, err = interrupted(standalone.start("run", "endless.py"))
    job_id = submitted(out)
    assert f"job {job_id} is still running" in err
    assert f"flow cancel -m http://127.0.0.1:{rest_port(standalone)} {job_id}" in err
    wait_for_state(standalone, job_id, "RUNNING")
    _, out, _ = standalone("list")
    assert re.search(
        rf"^\d\d\.\d\d\.\d{{4}} [\d:]{{8}} : {job_id} : endless \(RUNNING\)$", out, re.M
    )
    code, out, _ = standalone("cancel", job_id)
    assert (code, out) == (0, f"Cancelling job {job_id}.\nCancelled job {job_id}.\n")
    wait_for_state(standalone, job_id, "CANCELED")


@pytest.mark.extended
def test_ctrl_c_cancels_a_job_submitted_with_shutdown_on_attached_exit(standalone):
    out, err = interrupted(standalone.start("run", "-sae", "endless.py"))
    job_id = submitted(out)
    assert err == f"Cancelling job {job_id}.\nCancelled job {job_id}.\n"
    wait_for_state(standalone, job_id, "CANCELED")


@pytest.mark.extended
def test_detached_job_can_be_submitted_and_canceled_via_rpc_port(standalone):
    conf = (standalone.directory / "conf" / "flow-conf.yaml").read_text()
    rpc = re.search(r"jobmanager.rpc.port: (\d+)", conf)[1]
    code, out, _ = standalone("run", "-d", "-m", f"127.0.0.1:{rpc}", "endless.py")
    assert code == 0
    job_id = submitted(out)
    assert states(standalone)[job_id] in ("CREATED", "RUNNING")
    assert standalone("cancel", "-m", f"127.0.0.1:{rpc}", job_id)[0] == 0
    wait_for_state(standalone, job_id, "CANCELED")


@pytest.mark.extended
def test_job_waiting_for_slots_prints_notice(standalone):
    process = standalone.start("run", "-sae", "-p", "5", "endless.py")
    assert process.stderr is not None
    assert process.stderr.readline().startswith("waiting: asked for 5 slots")
    os.killpg(process.pid, signal.SIGINT)
    process.communicate(timeout=DEADLINE_S)


def rest_port(flow: Flow) -> str:
    conf = (flow.directory / "conf" / "flow-conf.yaml").read_text()
    return re.search(r"rest.port: (\d+)", conf)[1]
