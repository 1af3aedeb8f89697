"""Tests of how user errors are reported: one primary line, details, a hint and an exit code."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest
from deadline import DEADLINE_S
from ports import free_port

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[3]
FLOW = [sys.executable, "-m", "flowyarn.cli.main"]
MARK = "FLOWYARN_TEST_RUN"
BEGIN = """
import sys
from flowyarn.common import Row, Types, WatermarkStrategy
from flowyarn.datastream import *
env = StreamExecutionEnvironment.get_execution_environment()
"""


@dataclass
class Ended:
    """The exit code and output of a finished command."""

    code: int
    out: str
    err: str

    def assert_error(self, *parts: str, code: int = 1) -> str:
        """Assert that the command failed with `code` and printed `parts`. Return the primary
        line.
        """
        assert self.code == code, self
        [primary] = [line for line in self.err.splitlines() if line.startswith("error: ")]
        for part in parts:
            assert part in self.err, f"{part!r} is not in\n{self.err}"
        assert "flowyarn_engine" not in self.err and "/flowyarn/" not in self.err
        return primary


class Commands:
    """A runner that executes commands in a separate directory and checks that they clean up."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        for name in ("conf", "pids", "log", "tmp"):
            (directory / name).mkdir(parents=True)
        self.rpc_port, self.rest_port = free_port(), free_port()
        (directory / "conf" / "flow-conf.yaml").write_text(
            f"jobmanager.rpc.port: {self.rpc_port}\nrest.port: {self.rest_port}\n"
            f"security.internal.secret-file: {directory}/secret\nslot.request.timeout: 1 s\n"
        )
        self.environ = {
            **os.environ,
            "FLOW_CONF_DIR": str(directory / "conf"),
            "FLOW_PID_DIR": str(directory / "pids"),
            "FLOW_LOG_DIR": str(directory / "log"),
            "TMPDIR": str(directory / "tmp"),
        }

    def __call__(self, *command: str) -> Ended:
        run = uuid.uuid4().hex
        done = subprocess.run(
            command,
            cwd=self.directory,
            env={**self.environ, MARK: run},
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        assert processes_of(run) == []
        assert list((self.directory / "tmp").iterdir()) == []
        return Ended(done.returncode, done.stdout, done.stderr)

    def flow(self, *arguments: str) -> Ended:
        return self(*FLOW, *arguments)

    def write(self, name: str, text: str) -> str:
        (self.directory / name).parent.mkdir(exist_ok=True)
        (self.directory / name).write_text(text)
        return name

    def job(self, text: str, *options: str) -> Ended:
        """Run a program that consists of the common preamble `BEGIN` followed by `text`."""
        return self.flow("run", *options, self.write("job.py", BEGIN + textwrap.dedent(text)))

    def script(self, name: str, *arguments: str) -> Ended:
        environ = {**self.environ, "TMPDIR": str(self.directory)}
        done = subprocess.run(
            [str(HOME / "scripts" / f"{name}.sh"), *arguments],
            env=environ,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        return Ended(done.returncode, done.stdout, done.stderr)


def processes_of(run: str) -> list[psutil.Process]:
    """Return the live processes that a command started, including detached processes."""
    processes = []
    for process in psutil.process_iter():
        try:
            if process.environ().get(MARK) == run and process.status() != psutil.STATUS_ZOMBIE:
                processes.append(process)
        except psutil.Error:
            continue
    return processes


@pytest.fixture
def run(tmp_path: Path) -> Commands:
    return Commands(tmp_path)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Commands]:
    """A standalone cluster with two slots, started by the scripts."""
    commands = Commands(Path(tmp_path_factory.mktemp("bad")))
    try:
        started = commands.script("jobmanager", "start")
        assert started.code == 0, started
        slots = ("-D", "taskmanager.numberOfTaskSlots=2")
        started = commands.script("taskmanager", "start", *slots)
        assert started.code == 0, started
        yield commands
    finally:
        commands.script("taskmanager", "stop-all")
        commands.script("jobmanager", "stop-all")


# ------------------------------------------------------------------------- the command line


def test_missing_program_is_reported(run: Commands) -> None:
    assert run.flow("run", "nope.py").assert_error("Hint: ") == "error: program not found: nope.py"


@pytest.mark.extended
def test_missing_or_invalid_entry_point_is_reported(run: Commands) -> None:
    run.write("app/jobs.py", "def main(): pass\nclass Job: pass\n")
    run.flow("run", "app").assert_error("has no entry point", "contains: jobs", "Hint: ")
    run.flow("run", "-c", "nope:main", "app").assert_error(
        "no module named nope", "modules: jobs", "Hint: "
    )
    run.flow("run", "-c", "jobs:nope", "app").assert_error(
        "has no attribute nope", "it defines: Job, main", "Hint: "
    )
    run.flow("run", "-c", "jobs:Job", "app").assert_error("Job has no method main", "Hint: ")


@pytest.mark.extended(except_for=["run --paralelism 2 job.py-*"])
@pytest.mark.parametrize(
    ("line", "parts"),
    [
        (
            "run --paralelism 2 job.py",
            ["unknown option --paralelism", "did you mean --parallelism"],
        ),
        ("run -paralelism 2 job.py", ["unknown option -paralelism", "did you mean --parallelism"]),
        ("rnu job.py", ["unknown command 'rnu'", "did you mean `flow run`"]),
        ("run -p 0 job.py", ["'-p'", "Hint: "]),
        ("run -D key job.py", ["-D key", "Hint: use -D key=value"]),
        ("run", ["no program specified"]),
        ("cancel xyz", ["xyz", "Hint: `flow list`"]),
    ],
)
def test_usage_errors_exit_with_code_2(run: Commands, line: str, parts: list[str]) -> None:
    run.flow(*line.split()).assert_error(*parts, code=2)


@pytest.mark.extended
def test_unknown_unsupported_and_invalid_config_options_are_reported(run: Commands) -> None:
    text = "env.from_collection([1]).print()\nenv.execute()"
    done = run.job(text, "-t", "local", "-D", "taskmanager.numberOfTaskSlot=3")
    assert done.code == 0
    assert done.err == (
        "warning: -D: unknown configuration key taskmanager.numberOfTaskSlot; "
        "did you mean taskmanager.numberOfTaskSlots?\n"
    )
    flink_option = "security.ssl.verify-hostname"
    done = run.job(text, "-t", "local", "-D", f"{flink_option}=false")
    done.assert_error(f"{flink_option} is a Flink option", "Hint: ")
    run.job(text, "-t", "local", "-D", "parallelism.default=many").assert_error("'many'", "Hint: ")


@pytest.mark.extended
def test_unreachable_job_manager_is_reported(run: Commands) -> None:
    where = f"127.0.0.1:{free_port()}"
    done = run.job("env.from_collection([1]).print()\nenv.execute()", "-m", where)
    done.assert_error(
        f"the JobManager at {where} cannot be reached", "connection refused", "Hint: "
    )
    run.flow("list", "-m", where).assert_error("cannot be reached")
    run.flow("list").assert_error("no cluster is specified, and none is running", "Hint: ")


@pytest.mark.extended
def test_ports_in_use_are_reported(cluster: Commands, run: Commands) -> None:
    second = ("start-foreground", "-D", f"rest.port={cluster.rest_port}")
    done = run.script("jobmanager", *second)
    assert done.code == 1
    listen = f"\nerror: the REST server cannot listen on 127.0.0.1:{cluster.rest_port}\n"
    assert listen in done.err and "Hint: " in done.err and "Traceback" not in done.err
    second = ("start", "-D", f"jobmanager.rpc.port={cluster.rpc_port}")
    done = run.script("jobmanager", *second)
    assert done.code == 1
    assert f"the JobManager cannot listen on 127.0.0.1:{cluster.rpc_port}" in done.err
    assert "standalonesession did not start" in done.err
    assert "Traceback" not in done.err and "add_port" not in done.err  # no raw gRPC error
    assert list((run.directory / "pids").iterdir()) == []


@pytest.mark.extended
def test_parallelism_exceeding_slots_is_reported(cluster: Commands) -> None:
    text = "env.from_collection([1]).rebalance().map(lambda n: n).print()\nenv.execute()"
    done = cluster.job(text, "-p", "5")
    done.assert_error("asked for 5 slots, 2 free", "waited 1 s (slot.request.timeout)", "Hint: ")


# ------------------------------------------------------------------------------ the program


@pytest.mark.extended
def test_flow_run_reports_why_a_program_exited_without_submitting_a_job(run: Commands) -> None:
    run.write("nothing.py", "x = 1\n")
    run.flow("run", "nothing.py").assert_error("never called execute()", "Hint: ")
    run.write("exits.py", "import sys\nsys.exit(3)\n")
    done = run.flow("run", "exits.py")
    assert (done.code, done.err) == (3, "")
    run.write("raises.py", "def f():\n    raise ValueError('mine')\nf()\n")
    done = run.flow("run", "raises.py")
    assert done.code == 1
    assert done.err.splitlines()[0] == "Traceback (most recent call last):"
    assert done.err.splitlines()[1].endswith('raises.py", line 3, in <module>')
    assert done.err.endswith("ValueError: mine\n")
    run.write("wrong.py", "x = (\n")
    done = run.flow("run", "wrong.py")
    assert done.code == 1
    assert done.err.startswith(f'  File "{run.directory}/wrong.py", line 1\n')
    assert done.err.endswith("SyntaxError: '(' was never closed\n")


CAPTURED = {
    "a lock in a closure": (
        """
        import threading
        def create_work():
            lock = threading.Lock()
            def work(value):
                with lock:
                    return value
            return work
        env.from_collection([1]).map(create_work()).name("Guarded").print()
        """,
        ["Guarded", "_thread.lock", "variable 'lock' in create_work.<locals>.work()", "job.py:"],
    ),
    "a file in an attribute": (
        """
        class Logs(MapFunction):
            def __init__(self):
                self.log = open("log.txt", "w")
            def map(self, value):
                self.log.write(str(value))
                return value
        env.from_collection([1]).map(Logs()).print()
        """,
        ["Map", "TextIOWrapper", "attribute 'log' of Logs"],
    ),
    "a socket among the globals": (
        """
        import socket
        connection = socket.socket()
        env.from_collection([1]).map(lambda value: connection.send(value)).print()
        """,
        ["Map", "socket", "global 'connection' in <lambda>()"],
    ),
}


@pytest.mark.extended
@pytest.mark.parametrize("case", CAPTURED)
def test_unpicklable_function_error_names_captured_object(run: Commands, case: str) -> None:
    text, parts = CAPTURED[case]
    text = textwrap.dedent(text) + "env.execute()\n"
    done = run.job(text, "-t", "local")
    assert "cannot be pickled" in done.assert_error(*parts, "Hint: create objects such as")
    by_itself = run(sys.executable, "job.py")
    by_itself.assert_error(*parts)
    assert by_itself.out == ""


@pytest.mark.extended(except_for=["1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", ["1", "2"])
def test_record_not_matching_declared_type_is_reported(run: Commands, parallelism: str) -> None:
    text = """
    words = env.from_collection([1]).map(lambda n: f"n{n}", output_type=Types.INT()).name("Names")
    words.write_as_text("out.txt")
    env.execute()
    """
    done = run.job(text, "-t", "local", "-p", parallelism)
    done.assert_error("operator 'Names'", "'n1' (str) is not of type Integer", "Hint: ")
    assert not (run.directory / "out.txt").is_file()


CSV = """
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
schema = CsvSchema.builder().add_string_column("k").add_number_column("v").build()
format = CsvReaderFormat.for_schema(schema)
source = FileSource.for_record_stream_format(format, "bad.csv").build()
env.from_source(source, WatermarkStrategy.no_watermarks(), "csv").print()
env.execute()
"""


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", ["1", "2"])
def test_corrupt_csv_line_is_reported(run: Commands, parallelism: str) -> None:
    run.write("bad.csv", "a,1\nb,2\nc,x\nd,4\n")
    done = run.job(CSV, "-t", "local", "-p", parallelism)
    primary = done.assert_error("line: c,x", "expected: k: String, v: Long", "Hint: ")
    assert "bad.csv: line 3" in primary
    assert "Traceback" not in done.err


@pytest.mark.extended
@pytest.mark.parametrize("path", ["file.txt", "directory/"])
def test_missing_input_path_is_reported(run: Commands, path: str) -> None:
    done = run.job(f"env.read_text_file({path!r}).print()\nenv.execute()", "-t", "local")
    primary = done.assert_error("Hint: ")
    assert path.rstrip("/") in primary and "does not exist" in primary
    assert "Traceback" not in done.err


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", ["1", "2"])
def test_unwritable_output_path_is_reported(run: Commands, parallelism: str) -> None:
    text = "env.from_collection([1, 2]).write_as_text('/proc/nope/out')\nenv.execute()"
    done = run.job(text, "-t", "local", "-p", parallelism)
    assert "/proc/nope" in done.assert_error("Hint: ") and "inprogress" not in done.err
    assert "Traceback" not in done.err


# ----------------------------------------------------------------------- functions that raise

RAISING = """
where = sys.argv[1]

def boom(*anything):
    raise ValueError("boom in " + where)

class Source(SourceFunction):
    def run(self, ctx):
        ctx.collect((1, 2))
        boom()
    def cancel(self):
        pass

class Sink(SinkFunction):
    def invoke(self, value, context=None):
        boom()

class Opened(MapFunction):
    def open(self, context):
        boom()
    def map(self, value):
        return value

def at_its_end(value):
    yield value
    boom()

stream = env.from_collection([(n % 3, n) for n in range(20)])
stream = {
    "map": lambda: stream.map(boom),
    "filter": lambda: stream.filter(boom),
    "flat_map": lambda: stream.flat_map(at_its_end),
    "reduce": lambda: stream.key_by(lambda pair: pair[0]).reduce(boom),
    "key": lambda: stream.key_by(boom).reduce(lambda a, b: a),
    "source": lambda: env.add_source(Source()).map(lambda value: value),
    "open": lambda: stream.map(Opened()),
    "sink": lambda: stream,
    "stop": lambda: stream.map(lambda pair: next(iter(()))),
}[where]()
if where == "sink":
    stream.add_sink(Sink())
else:
    stream.write_as_text("out")
env.execute()
"""
LINE = RAISING.splitlines().index('    raise ValueError("boom in " + where)') + 1
LINE += BEGIN.count("\n")
PLACES = ["map", "filter", "flat_map", "reduce", "key", "source", "open", "sink"]


def check_raised(run: Commands, place: str, *options: str) -> None:
    run.write("job.py", BEGIN + RAISING)
    done = run.flow("run", *options, "job.py", place)
    primary = done.assert_error(f'job.py", line {LINE}, in boom', "in operator ")
    assert done.err.startswith("Traceback (most recent call last):\n")
    assert primary.endswith(f": ValueError: boom in {place}")
    out = run.directory / "out"
    visible = [out] if out.is_file() else [f for f in out.glob("*") if f.name[0] != "."]
    # A source function may be unbounded, so its output is visible as soon as it is written.
    assert bool(visible) == (place == "source"), visible
    for file in visible:
        file.unlink()


@pytest.mark.extended
@pytest.mark.parametrize("place", PLACES)
def test_user_function_error_is_reported_when_job_runs_in_the_client_process(
    run: Commands, place: str
) -> None:
    check_raised(run, place, "-t", "local")


@pytest.mark.extended
@pytest.mark.parametrize("place", PLACES)
def test_user_function_error_is_reported_when_job_runs_on_a_cluster(
    cluster: Commands, place: str
) -> None:
    check_raised(cluster, place, "-p", "2")


@pytest.mark.extended
@pytest.mark.parametrize("place", ["map", "key", "source", "sink"])
def test_user_function_error_is_reported_when_job_runs_locally_in_parallel(
    run: Commands, place: str
) -> None:
    check_raised(run, place, "-t", "local", "-p", "2")


@pytest.mark.extended
def test_stop_iteration_in_user_function_fails_job(run: Commands) -> None:
    run.write("job.py", BEGIN + RAISING)
    primary = run.flow("run", "-t", "local", "job.py", "stop").assert_error("in operator Map")
    assert primary.endswith("StopIteration")


@pytest.mark.slow
def test_error_in_open_is_reported_although_a_chained_window_is_not_open(run: Commands) -> None:
    program = """
    from flowyarn.common import Time
    from flowyarn.datastream.window import TumblingEventTimeWindows

    class Broken(MapFunction):
        def open(self, runtime_context):
            raise ValueError("boom in open")

        def map(self, value):
            return value

    keyed = env.from_collection([("a", 1)]).key_by(lambda pair: pair[0])
    windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(1)))
    windows.reduce(lambda first, second: first).map(Broken()).print()
    env.execute()
    """
    primary = run.job(program, "-t", "local").assert_error("in operator Map")
    assert primary.endswith("ValueError: boom in open")


def test_user_function_error_is_reported_when_program_is_started_with_python(run: Commands) -> None:
    run.write("job.py", BEGIN + RAISING)
    done = run(sys.executable, "job.py", "map")
    assert done.assert_error(f'job.py", line {LINE}, in boom').endswith("ValueError: boom in map")


@pytest.mark.extended
def test_verbose_flag_includes_internal_frames_in_traceback(run: Commands) -> None:
    run.write("job.py", BEGIN + RAISING)
    done = run.flow("run", "-v", "-t", "local", "job.py", "map")
    assert done.code == 1
    assert "flowyarn_engine" in done.err


# ------------------------------------------------------------------------------------ shipping


@pytest.mark.extended
def test_same_named_modules_are_isolated_between_jobs(cluster: Commands) -> None:
    program = """
    import lib
    with env.from_collection([10]).map(lib.add).execute_and_collect() as results:
        print("result", list(results))
    """
    for name, value in (("one", 1), ("two", 2)):
        cluster.write(f"{name}/lib.py", f"def add(n):\n    return n + {value}\n")
        cluster.write(f"{name}/__main__.py", BEGIN + textwrap.dedent(program))
        done = cluster.flow("run", name)
        assert f"result [{10 + value}]" in done.out, done


@pytest.mark.extended
def test_unshipped_module_is_named_in_error(cluster: Commands) -> None:
    cluster.write("elsewhere/unshipped.py", "def inc(n):\n    return n + 1\n")
    text = """
    sys.path.insert(0, "elsewhere")
    import importlib
    env.from_collection([1]).map(lambda n: importlib.import_module("unshipped").inc(n)).print()
    env.execute()
    """
    done = cluster.job(text)
    primary = done.assert_error("Hint: ", "-pyfs")
    assert primary.endswith("ModuleNotFoundError: No module named 'unshipped'")
