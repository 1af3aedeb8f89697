import importlib.util
from pathlib import Path

import pytest

import flowyarn
from flowyarn.errors import FlowyarnError, JobFailedError
from flowyarn.system.error_text import describe, program_line, program_traceback


def test_formatted_error_contains_the_message_the_detail_and_the_hint():
    error = FlowyarnError("it failed", detail="one\ntwo", hint="fix it")
    assert describe(error) == "error: it failed\none\ntwo\nHint: fix it"


def test_job_failure_shows_user_traceback_once():
    trace = 'Traceback (most recent call last):\n  File "job.py"\nValueError: x'
    error = JobFailedError("job failed", detail=f"in Map\n{trace}", cause_traceback=trace + "\n")
    assert describe(error) == f"{trace}\nerror: job failed\nin Map"


def test_internal_traceback_is_shown_only_if_verbose():
    try:
        raise FlowyarnError("it failed")
    except FlowyarnError as caught:
        error = caught
    assert "Traceback" not in describe(error)
    assert describe(error, verbose=True).startswith("Traceback")
    assert describe(KeyError("k")) == "error: KeyError: 'k'"


def raised(source):
    try:
        exec(compile(source, "job.py", "exec"), {})
    except Exception as error:
        return error
    raise AssertionError("it must raise")


def test_program_traceback_starts_with_user_code():
    text = program_traceback(raised("def f():\n    1 / 0\nf()"))
    lines = text.splitlines()
    assert lines[0].startswith("Traceback")
    assert lines[-1] == "ZeroDivisionError: division by zero"
    assert 'File "job.py", line 2, in f' in text


def test_internal_frames_are_omitted_when_imported_through_symlink(tmp_path):
    """On YARN, flowyarn is imported through a symlink to the node's cache."""
    link = tmp_path / "flowyarn"
    link.symlink_to(Path(flowyarn.__file__).parent)
    spec = importlib.util.spec_from_file_location("linked", link / "system" / "error_text.py")
    linked = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(linked)
    ours = {}
    exec(compile("def call(f): f()", link / "deployment" / "driver.py", "exec"), ours)
    with pytest.raises(ZeroDivisionError) as raised:
        ours["call"](lambda: 1 / 0)
    raised.value.__traceback__ = raised.value.__traceback__.tb_next  # skip this test's frame
    text = linked.program_traceback(raised.value)
    assert "driver.py" not in text and "1 / 0" in text


def test_error_location_is_the_line_of_user_code_that_called_flowyarn():
    error = raised("from flowyarn.client.rest_client import parse_address\n\nparse_address('')")
    assert program_line(error) == "job.py, line 3"


def test_error_location_skips_stack_frames_of_third_party_libraries():
    names = {}
    exec(compile("def connect(): raise OSError", "/x/site-packages/hdfs.py", "exec"), names)
    with pytest.raises(OSError) as caught:
        exec(compile("\n\nconnect()", "job.py", "exec"), names)
    trace = caught.tb.tb_next  # skip this test's frame
    assert program_line(caught.value.with_traceback(trace)) == "job.py, line 3"
