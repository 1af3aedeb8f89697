import os
import resource
import subprocess
import sys

import click
import pytest
from time_limits import TimeLimit

from flowyarn.cli.kubernetes_session import kubernetes_session
from flowyarn.cli.main import COMMANDS, cli, flow
from flowyarn.cli.options import configuration_options
from flowyarn.cli.yarn_session import yarn_session
from flowyarn.config.file import find_config_dir
from flowyarn.version import __version__

#: CPU time limit for `flow --help`, as a multiple of the time that Python needs to import only
#: click. The ratio is close to 2, and varies under load.
HELP_TIMES_CLICK = 3


def captured_output(capsys):
    captured = capsys.readouterr()
    return captured.out, captured.err


def cpu_s(program: str) -> tuple[float, subprocess.CompletedProcess[str]]:
    """Run a Python program and return its CPU time in seconds and the completed process."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, done


@pytest.mark.slow
def test_help_imports_no_heavy_modules(time_limit: TimeLimit):
    program = (
        "import sys; from flowyarn.cli.main import flow; code = flow(['--help']); "
        "heavy = {'flowyarn_engine', 'pyarrow', 'grpc', 'skein', 'numpy', 'google', 'yaml'}; "
        "sys.exit(code or ', '.join(sorted(heavy & set(sys.modules))) or 0)"
    )
    taken_s, bare_s = [], []
    for _ in range(10):  # use the minimum: other processes compete for cache and cores
        used_s, done = cpu_s(program)
        assert done.returncode == 0, done.stderr
        assert "Run jobs:" in done.stdout
        taken_s.append(used_s)
        bare_s.append(cpu_s("import click")[0])
    time_limit.record("CPU time", min(taken_s), HELP_TIMES_CLICK * min(bare_s))


def test_version_option_prints_version(capsys):
    for option in ("-v", "--version"):
        assert flow([option]) == 0
        assert captured_output(capsys)[0] == f"Version: {__version__}\n"


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_command_and_every_option_has_help(name, capsys):
    assert flow([name, "--help"]) == 0
    assert captured_output(capsys)[0].startswith(f"Usage: flow {name} ")
    command = cli.get_command(click.Context(cli), name)
    assert command.name == name
    assert command.help
    for option in command.params:
        if option.param_type_name == "option" and not option.hidden:
            assert option.help, option.name


def test_help_is_shown_when_no_command_is_given(capsys):
    assert flow([]) == 2
    assert "Usage: flow" in "".join(captured_output(capsys))


@pytest.mark.parametrize(
    ("line", "message", "hint"),
    [
        ("lits", "unknown command 'lits'", "did you mean `flow list`?"),
        (
            "x",
            "unknown command 'x'",
            "available commands: apply, cancel, checkpoint, cluster, debug, history-server, info",
        ),
        ("run -paralelism 3 x.py", "unknown option -paralelism", "did you mean --parallelism?"),
        ("run --detach x.py", "unknown option --detach", "did you mean --detached?"),
        ("list -al", "unknown option -al", "did you mean"),
        ("run -p 0 x.py", "invalid value for '-p'", "flow run --help"),
        ("run -p", "requires an argument", "flow run --help"),
        ("list -D nothing", "-D nothing: not a key-value pair", "key=value"),
        ("list more", "unexpected extra argument", "flow list --help"),
    ],
)
def test_usage_error_prints_message_and_hint_and_exits_with_2(capsys, line, message, hint):
    assert flow(line.split()) == 2
    out, err = captured_output(capsys)
    first, *rest = err.splitlines()
    assert out == "" and first.startswith("error: ") and message in first
    assert rest[-1].startswith("Hint: ") and hint in rest[-1]


def test_kubernetes_session_requires_valid_cluster_id_and_kubeconfig(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    assert flow(["list", "-t", "kubernetes-session"]) == 1
    assert "no Kubernetes cluster ID is configured" in captured_output(capsys)[1]
    assert flow(["list", "-t", "kubernetes-session", "-Dkubernetes.cluster-id=x"]) == 1
    assert "no Kubernetes cluster is configured" in captured_output(capsys)[1]
    assert kubernetes_session(["-Dkubernetes.cluster-id=Not_A_Name"]) == 1
    assert "invalid cluster ID 'Not_A_Name'" in captured_output(capsys)[1]


def test_yarn_session_command_fails_when_no_hadoop_cluster_is_configured(capsys):
    assert yarn_session(["--help"]) == 0
    assert "YARN" in captured_output(capsys)[0]
    assert yarn_session(["-n", "2", "-jm", "1024"]) == 1
    assert captured_output(capsys)[1].startswith("error: no Hadoop cluster is configured:")


def test_closed_stdout_pipe_prints_no_error():
    command = f"{sys.executable} -m flowyarn.cli.main --help | true"
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert done.stderr == ""


def test_deleted_working_directory_is_reported(tmp_path, monkeypatch, capsys):
    (deleted := tmp_path / "gone").mkdir()
    monkeypatch.chdir(deleted)
    deleted.rmdir()
    assert flow(["run", "job.py"]) == 1
    assert capsys.readouterr().err.startswith("error: the working directory no longer exists")


def test_full_disk_is_reported():
    command = [sys.executable, "-m", "flowyarn.cli.main", "--help"]
    with open("/dev/full", "w") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("error: the output, or a temporary file, cannot be written")
    assert "Traceback" not in done.stderr


def test_config_dir_option_applies_for_duration_of_command(tmp_path):
    seen = []

    @click.command()
    @configuration_options
    def command(**_):
        seen.append(find_config_dir(None))

    before = os.environ["FLOW_CONF_DIR"]
    command.main(["--configDir", str(tmp_path)], standalone_mode=False)
    assert seen == [tmp_path]
    assert os.environ["FLOW_CONF_DIR"] == before
