"""Tests for translating a command line into the settings of the child process."""

import json

import pytest

from flowyarn.cli.main import flow
from flowyarn.datastream.context import ContextEnvironment
from flowyarn.system.run_directory import installation_directory
from flowyarn.tools import launch


@pytest.fixture
def run_cli(monkeypatch, tmp_path):
    """Return a function that runs a command line and returns the child's launch arguments."""
    monkeypatch.chdir(tmp_path)
    for name in ("job.py", "a.py", "b.zip", "c", "d.py", "x.zip", "y.zip"):
        (tmp_path / name).touch()
    calls = []

    def run_program(program, arguments, *, context_json, **options):
        calls.append(
            (program, list(arguments), ContextEnvironment.from_json(context_json), options)
        )
        return 7

    monkeypatch.setattr(launch, "run_program", run_program)
    monkeypatch.setattr(launch, "check_interpreter", lambda python: None)
    monkeypatch.setattr(
        launch, "install_requirements", lambda file, packages, interpreter: f"/{file}/{packages}"
    )

    def run_command(line):
        assert flow(line.split()) == 7
        return calls.pop()

    return run_command


def test_flow_run_uses_the_local_target_if_no_cluster_is_running(run_cli):
    program, arguments, context, options = run_cli("run job.py")
    assert program.target.endswith("job.py") and arguments == []
    assert context.target == "local" and context.attached and context.configuration_complete
    assert context.configuration["parallelism.default"] == "1"
    assert options["plan_only"] is None and options["interpreter"] is None


def test_arguments_after_program_are_passed_to_program(run_cli):
    _, arguments, context, _ = run_cli("run -p 3 job.py -p 4 --input x -m y -unknown")
    assert arguments == ["-p", "4", "--input", "x", "-m", "y", "-unknown"]
    assert context.parallelism == 3


def test_py_and_pym_options_pass_remaining_arguments_to_program(run_cli):
    program, arguments, _, _ = run_cli("run -py job.py a --b")
    assert program.target.endswith("job.py") and arguments == ["a", "--b"]
    program, arguments, _, _ = run_cli("run -pym app.job x")
    assert (program.kind, program.target, arguments) == ("module", "app.job", ["x"])


def test_flow_run_passes_values_of_the_arguments_option_to_the_program(run_cli):
    assert run_cli("run -a x -a --y job.py z")[1] == ["x", "--y", "z"]
    assert run_cli("run -py job.py --arguments x y")[1] == ["x", "y"]


def test_jar_options_are_ignored_with_warning(run_cli, capsys):
    assert run_cli("run -j a.jar -C file:///b.jar -C c --python job.py x")[1] == ["x"]
    run_cli("info --jarfile a.jar job.py")
    warnings = capsys.readouterr().err.splitlines()
    assert [warning.partition(" has no effect")[0] for warning in warnings] == [
        "warning: -j a.jar",
        "warning: -C file:///b.jar c",
        "warning: -j a.jar",
    ]


def test_jobmanager_address_selects_remote_target(run_cli):
    _, _, context, _ = run_cli("run -m master:9999 -d -sae job.py")
    assert (context.target, context.attached) == ("remote", False)
    configuration = context.configuration
    assert (configuration["rest.address"], configuration["rest.port"]) == ("master", "9999")
    assert configuration["execution.shutdown-on-attached-exit"] == "true"
    assert configuration["execution.attached"] == "false"
    assert run_cli("run -m master:9999 -Dexecution.attached=false job.py")[2].attached is False
    assert run_cli("run -m master:9999 job.py")[2].attached
    _, _, context, _ = run_cli("run -m https://gate/proxy job.py")
    assert context.configuration["rest.address"] == "https://gate:443/proxy"


def test_running_local_cluster_is_default_target(run_cli, job_manager):
    here = {"rest": "http://127.0.0.1:8081", "rpc": "127.0.0.1:6123", "pid": job_manager}
    (installation_directory() / "flowyarn-1-standalone.json").write_text(json.dumps(here))
    _, _, context, _ = run_cli("run job.py")
    assert (context.target, context.configuration["rest.port"]) == ("remote", "8081")
    assert run_cli("run -t local job.py")[2].target == "local"
    assert run_cli("run -Dexecution.target=local job.py")[2].target == "local"


def test_target_is_read_from_configuration_file(run_cli, nothing_else):
    nothing_else.write_text("execution.target: remote\n")
    assert run_cli("run job.py")[2].target == "remote"
    assert run_cli("run -e local job.py")[2].target == "local"


def test_flow_run_passes_python_dependency_options_to_the_job_submission(run_cli):
    _, _, context, options = run_cli(
        "run -m host -pyfs a.py,b.zip -pyfs c -pyarch x.zip#data,y.zip -pyreq r.txt#packages "
        "-pypath /a:/b -pyexec /opt/python -pyclientexec /usr/python -D python.files=d.py job.py"
    )
    assert context.python_files == ("a.py", "b.zip", "c", "d.py")
    assert context.python_archives == (("x.zip", "data"), ("y.zip", None))
    assert context.python_requirements == ("r.txt", "packages")
    assert context.python_executable == "/opt/python"
    assert context.configuration["python.pythonpath"] == "/a:/b"
    assert options["interpreter"] == "/usr/python"
    assert options["python_files"] == ["a.py", "b.zip", "c", "d.py", "/r.txt/packages"]


def test_requirements_of_a_locally_run_job_are_added_to_its_python_path(run_cli):
    _, _, context, options = run_cli("run -pyreq r.txt job.py")
    assert context.python_requirements is None
    assert options["python_files"] == ["/r.txt/None"]


def test_program_directory_is_shipped_with_job(run_cli, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "__main__.py").touch()
    _, _, context, options = run_cli("run -pyfs a.py app")
    assert context.python_files == ("a.py", str(tmp_path / "app"))
    assert options["python_files"] == ["a.py"]


def test_flow_info_requests_the_execution_plan_without_running_the_job(run_cli):
    assert run_cli("info -p 2 job.py --x")[3]["plan_only"] == "text"
    assert run_cli("info --json job.py")[3]["plan_only"] == "json"


def test_dynamic_properties_are_accepted_with_or_without_a_space_after_dash_d(run_cli):
    _, _, context, options = run_cli("run -Dparallelism.default=2 -D pipeline.name=x=y -v job.py")
    assert context.configuration["parallelism.default"] == "2"
    assert context.configuration["pipeline.name"] == "x=y"
    assert options["verbose"] is True


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("run", 2, "no program specified"),
        ("run nope.py", 1, "program not found: nope.py"),
        ("run -pyfs a.py,nope.whl job.py", 1, "-pyfs: nope.whl does not exist"),
        ("run -pyarch nope.zip#data job.py", 1, "-pyarch: nope.zip does not exist"),
        ("run -py a.py -pym b", 2, "-py and -pym are mutually exclusive"),
        ("run -d job.py", 2, "-d: an embedded job cannot run detached"),
        ("run -t moon job.py", 2, "unknown target 'moon'"),
        ("run -t local -m host job.py", 2, "-m cannot be combined with -t local"),
        ("run -m host:port job.py", 2, "invalid JobManager address"),
        ("run -Dparallelism.default=x job.py", 1, "parallelism.default"),
        ("run --configDir /no/dir job.py", 1, "/no/dir does not exist"),
    ],
)
def test_invalid_command_line_reports_error_and_exit_code(run_cli, capsys, line, code, message):
    assert flow(line.split()) == code
    assert message in capsys.readouterr().err.splitlines()[0]
