import os
import signal
import sys
import threading

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.context import ContextEnvironment, set_context
from flowyarn.deployment.program import driver
from flowyarn.deployment.program.runner import PlanCaptured, ProgramRun
from flowyarn.errors import JobFailedError, ProgramError


@pytest.fixture
def ended(monkeypatch):
    """Return a function that runs a program under `driver.main` and returns the exit code."""
    run = ProgramRun(
        context=ContextEnvironment(), kind="file", target="job.py", search_paths=(), arguments=()
    )
    monkeypatch.setattr(ProgramRun, "from_environment", classmethod(lambda cls, context: run))
    monkeypatch.setattr(driver.Interrupts, "install", lambda self: None)
    monkeypatch.setattr(driver, "set_listener", lambda listener: None)

    def ended(program, job_ids=()):
        run.job_ids = list(job_ids)
        monkeypatch.setattr(driver, "start_program", lambda run: program())
        return driver.main()

    ended.run = run
    return ended


def raising(error):
    def program():
        raise error

    return program


def test_driver_succeeds_if_program_ran_a_job(ended, capsys):
    assert ended(lambda: None, ["id"]) == 0
    assert capsys.readouterr().err == ""


def test_driver_fails_if_program_never_calls_execute(ended, capsys):
    assert ended(lambda: None) == 1
    assert "error: the program job.py never called execute()" in capsys.readouterr().err
    assert ended(raising(SystemExit(None))) == 1


def test_driver_reports_an_error_from_execute_even_if_the_program_caught_it(ended, capsys):
    set_context(ended.run.context)

    def program():
        env = StreamExecutionEnvironment.get_execution_environment()
        env.from_collection([1]).map(threading.Lock().__enter__).print()
        try:
            env.execute()
        except Exception as error:
            print("something went wrong", type(error))

    try:
        assert ended(program) == 1
    finally:
        set_context(None)
    stderr = capsys.readouterr().err
    assert "started no job: it caught the error raised by execute()" in stderr and "lock" in stderr
    assert "never called execute()" not in stderr


@pytest.mark.parametrize(("code", "expected"), [(0, 0), (3, 3), ("sorry", 1)])
def test_driver_returns_exit_code_of_program(ended, capsys, code, expected):
    assert ended(raising(SystemExit(code))) == expected
    assert ("sorry" in capsys.readouterr().err) == (code == "sorry")


def test_program_exception_prints_traceback_without_driver_frames(ended, capsys):
    code = compile("1 / 0", "job.py", "exec")
    assert ended(lambda: exec(code)) == 1
    stderr = capsys.readouterr().err
    assert stderr.startswith("Traceback") and stderr.endswith(
        "ZeroDivisionError: division by zero\n"
    )
    assert "deployment/driver" not in stderr


def test_flowyarn_error_is_printed_with_the_user_program_line_that_caused_it(ended, capsys):
    source = "from flowyarn.client.rest_client import parse_address\nparse_address('')"
    assert ended(lambda: exec(compile(source, "job.py", "exec"))) == 2
    assert "\nin job.py, line 2\n" in capsys.readouterr().err


def test_job_failure_prints_the_task_traceback_but_no_location_in_the_user_program(ended, capsys):
    error = JobFailedError("job failed", cause_traceback="Traceback\nValueError: x")
    assert ended(raising(error), ["id"]) == 1
    assert capsys.readouterr().err == "Traceback\nValueError: x\nerror: job failed\n"


def test_driver_exits_with_zero_when_only_the_execution_plan_was_requested(ended):
    assert ended(raising(PlanCaptured())) == 0


def test_pending_sigint_prevents_program_start(ended):
    calls = []
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})  # as `run_program` does
    signal.raise_signal(signal.SIGINT)
    assert ended(lambda: calls.append(1)) == 130
    assert not calls


def test_ctrl_c_calls_the_interrupt_handler_and_exits_with_code_130(ended, monkeypatch):
    calls = []
    monkeypatch.setattr(ProgramRun, "interrupted", lambda self: calls.append(True))
    assert ended(raising(KeyboardInterrupt())) == 130
    assert calls == [True]


def test_verbose_mode_prints_the_traceback_of_a_flowyarn_error(ended, capsys):
    ended.run.verbose = True
    ended(raising(ProgramError("no")))
    assert capsys.readouterr().err.startswith("Traceback")


def test_broken_pipe_error_is_silenced_only_if_the_reader_of_stdout_has_closed_the_pipe(
    ended, capsys, monkeypatch
):
    """Simulate `flow run job.py | head`."""
    reading, writing = os.pipe()
    with os.fdopen(writing, "w") as output:
        monkeypatch.setattr(sys, "__stdout__", output)
        assert ended(raising(BrokenPipeError("another pipe, of the program's own"))) == 1
        assert "BrokenPipeError: another pipe" in capsys.readouterr().err
        os.close(reading)
        assert ended(raising(BrokenPipeError())) == 1
        assert capsys.readouterr().err == ""
