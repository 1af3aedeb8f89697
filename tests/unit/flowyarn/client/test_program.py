import json
import os
import signal
import subprocess
import sys
import zipfile

import pytest

from flowyarn.client import program
from flowyarn.client.program import Program, find_program
from flowyarn.errors import ProgramError, UsageError


@pytest.fixture
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def test_path_of_a_python_script_is_resolved_to_a_file_to_execute(here):
    job = write(here / "job.py")
    assert find_program("job.py") == Program(kind="file", target=str(job))


def test_program_can_be_read_from_pipe(here):
    assert find_program("-") == Program(kind="file", target="/dev/stdin", search_paths=(str(here),))
    read_end, write_end = os.pipe()
    path = f"/dev/fd/{read_end}"
    assert find_program(path) == Program(kind="file", target=path)
    os.close(read_end)
    os.close(write_end)


@pytest.mark.parametrize("entry", ["main", "job:main", "job.main"])
def test_entry_point_option_selects_a_function_in_the_script(here, entry):
    job = write(here / "job.py")
    resolved = find_program("job.py", entry=entry)
    assert (resolved.kind, resolved.target) == ("entry", "job:main")
    assert (resolved.search_paths, resolved.ship) == ((str(here),), (str(job),))


def test_directory_with_a_main_module_is_accepted_as_a_program(here):
    write(here / "app" / "__main__.py")
    resolved = find_program("app")
    assert (resolved.kind, resolved.target, resolved.ship) == (
        "directory",
        str(here / "app"),
        (str(here / "app"),),
    )


def test_package_directory_with_a_main_module_is_executed_as_a_module(here):
    write(here / "app" / "__main__.py")
    write(here / "app" / "__init__.py")
    resolved = find_program("app/")
    assert (resolved.kind, resolved.target, resolved.search_paths) == (
        "module",
        "app",
        (str(here),),
    )


def test_entry_point_option_selects_a_function_in_a_program_directory(here):
    write(here / "app" / "jobs.py")
    resolved = find_program("app", entry="jobs:main")
    assert (resolved.kind, resolved.target) == ("entry", "jobs:main")
    assert resolved.search_paths == resolved.ship == (str(here / "app"),)


def archive(path, *names):
    with zipfile.ZipFile(path, "w") as file:
        for name in names:
            file.writestr(name, "")
    return path


def test_zip_archives_and_wheels_are_accepted_as_programs(here):
    archive(here / "a.zip", "__main__.py", "lib.py")
    archive(here / "b.whl", "app/__init__.py", "app/__main__.py", "b.dist-info/METADATA")
    assert find_program("a.zip").kind == "directory"
    resolved = find_program("b.whl")
    assert (resolved.kind, resolved.target, resolved.search_paths) == (
        "module",
        "app",
        (str(here / "b.whl"),),
    )
    assert find_program("b.whl", entry="app:main").kind == "entry"


def test_program_can_be_specified_by_its_module_name():
    assert find_program(None, module="app.job") == Program(kind="module", target="app.job")


@pytest.mark.parametrize(
    ("arguments", "kind", "reason"),
    [
        ({"path": None}, UsageError, "no program specified"),
        ({"path": ""}, UsageError, "no program specified"),
        ({"path": "x.py", "module": "y"}, UsageError, "cannot specify both"),
        ({"path": "nope.py"}, ProgramError, "program not found: nope.py"),
        ({"path": "app"}, ProgramError, "has no entry point"),
        ({"path": "empty.zip"}, ProgramError, "has no entry point"),
        ({"path": "fake.zip"}, ProgramError, "not a zip archive"),
        ({"path": "old.jar"}, ProgramError, "Java"),
        ({"path": "text.txt", "entry": "main"}, ProgramError, "cannot use -c with"),
    ],
)
def test_invalid_program_is_rejected(here, arguments, kind, reason):
    write(here / "app" / "jobs.py")
    write(here / "fake.zip", "no zip")
    write(here / "old.jar")
    write(here / "text.txt")
    archive(here / "empty.zip", "lib/x.py")
    with pytest.raises(kind, match=reason):
        find_program(**arguments)


def test_error_for_a_directory_without_an_entry_point_lists_its_modules(here):
    write(here / "app" / "jobs.py")
    with pytest.raises(ProgramError) as caught:
        find_program("app")
    assert "jobs" in caught.value.detail and "-c" in caught.value.hint


@pytest.fixture
def driver(here, monkeypatch):
    """Return a fake interpreter that records its inputs and exits with the code in file `code`."""
    interpreter = write(
        here / "python",
        "#!/bin/sh\n"
        'printf "%s\\n%s\\n" "$FLOWYARN_CONTEXT" "$FLOWYARN_PROGRAM" > told\n'
        'shift 3; printf "%s\\n" "$@" > arguments\n'
        "if [ -f kill ]; then kill -TERM $$; fi\n"
        "exit $(cat code)\n",
    )
    interpreter.chmod(0o755)
    return str(interpreter)


def test_child_process_receives_the_execution_settings_and_program_arguments(here, driver):
    write(here / "code", "3")
    lib = write(here / "lib.py")
    job = write(here / "job.py")
    code = program.run_program(
        find_program(str(job)),
        ["--input", "x y"],
        context_json='{"target": "local"}',
        interpreter=driver,
        python_files=[str(lib), "other.zip"],
        plan_only="text",
    )
    assert code == 3
    context, run_json = (here / "told").read_text().splitlines()
    run_fields = json.loads(run_json)
    assert context == '{"target": "local"}'
    assert (run_fields["kind"], run_fields["target"]) == ("file", str(job))
    assert run_fields["plan_only"] == "text"
    assert (here / "arguments").read_text() == "--input\nx y\n"
    unpacked, archive = run_fields["search_paths"]
    assert archive == str(here / "other.zip")
    assert "flowyarn-pyfs-" in unpacked and not os.path.exists(unpacked)


def test_long_argument_list_is_passed_to_program(here, driver):
    write(here / "code", "0")
    job = find_program(str(write(here / "job.py")))
    files = [f"{number:050}" for number in range(5000)]
    assert program.run_program(job, files, context_json="{}", interpreter=driver) == 0
    assert (here / "arguments").read_text().split() == files


def test_child_killed_by_signal_returns_128_plus_signal(here, driver):
    write(here / "code", "0")
    write(here / "kill")
    job = write(here / "job.py")
    code = program.run_program(find_program(str(job)), [], context_json="{}", interpreter=driver)
    assert code == 128 + 15


def test_sigint_is_blocked_during_child_startup(here):
    interpreter = write(here / "python", "#!/bin/sh\nkill -INT $$\nexit 3\n")
    interpreter.chmod(0o755)
    job = find_program(str(write(here / "job.py")))
    assert program.run_program(job, [], context_json="{}", interpreter=str(interpreter)) == 3
    assert signal.SIGINT not in signal.pthread_sigmask(signal.SIG_BLOCK, ())


def test_nonexistent_interpreter_is_reported(here):
    job = find_program(str(write(here / "job.py")))
    with pytest.raises(ProgramError, match="cannot start the interpreter .*/no/python"):
        program.run_program(job, [], context_json="{}", interpreter="/no/python")
    with pytest.raises(ProgramError, match="cannot start the interpreter .*/no/python"):
        program.check_interpreter("/no/python")


def test_interpreter_without_flowyarn_is_reported(here):
    fake = write(here / "python", "#!/bin/sh\necho ModuleNotFoundError: nope >&2\nexit 1\n")
    fake.chmod(0o755)
    with pytest.raises(ProgramError, match="cannot import flowyarn") as caught:
        program.check_interpreter(str(fake))
    assert caught.value.detail == "ModuleNotFoundError: nope"


def test_child_terminates_when_parent_has_exited():
    exited = subprocess.Popen(["true"])
    exited.wait()
    for parent, code in ((exited.pid, -signal.SIGTERM), (os.getpid(), 0)):
        done = subprocess.run(
            [sys.executable, "-c", "from flowyarn.client import program as p; p.end_with_parent()"],
            env={**os.environ, program.PARENT_VARIABLE: str(parent)},
        )
        assert done.returncode == code


def test_suspending_and_resuming_parent_does_not_signal_child(monkeypatch):
    never_filled_in = signal.struct_siginfo((-1409847560, -1417581760, 0, 0, 0, 0, 0))
    wait = signal.sigtimedwait
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:

        def continued(signals, timeout_s):
            if child.stdin.closed:
                return wait(signals, timeout_s)
            child.stdin.close()  # lets the child exit
            return never_filled_in

        monkeypatch.setattr(signal, "sigtimedwait", continued)
        assert program._wait(child) == 0
