import os
import sys

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError
from flowyarn.system.uncaught import install_excepthook, is_broken_stdout_pipe


@pytest.fixture(autouse=True)
def hook(monkeypatch):
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)
    install_excepthook()


def uncaught(source):
    try:
        exec(compile(source, "job.py", "exec"), {"FlowyarnError": FlowyarnError})
    except (Exception, KeyboardInterrupt) as error:
        sys.excepthook(type(error), error, error.__traceback__)


def test_flowyarn_error_is_shown_without_traceback(capsys):
    uncaught("raise FlowyarnError('it failed', detail='so', hint='fix it')")
    assert capsys.readouterr().err == "error: it failed\nso\nin job.py, line 1\nHint: fix it\n"


def test_get_execution_environment_installs_excepthook(monkeypatch):
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)
    monkeypatch.setenv("FLOW_CONF_DIR", "/nowhere")  # makes the call below fail
    with pytest.raises(FlowyarnError):
        StreamExecutionEnvironment.get_execution_environment()
    assert sys.excepthook is not sys.__excepthook__


def test_keyboard_interrupt_shows_only_user_frames(capsys):
    interrupt = "from flowyarn.common.completable_future import CompletableFuture as F\n"
    interrupt += "def f(_): raise KeyboardInterrupt\nF.completed(1).add_done_callback(f)"
    uncaught(interrupt)
    places = [line for line in capsys.readouterr().err.splitlines() if "File" in line]
    assert [place.split(", ", 1)[1] for place in places[1:]] == [
        "line 3, in <module>",
        "line 2, in f",
    ]


def test_invalid_argument_traceback_ends_at_user_call(capsys):
    uncaught("from flowyarn.common import Types\nTypes.ROW_NAMED(['a', 'b'], [Types.INT()])")
    lines = capsys.readouterr().err.splitlines()
    assert [line for line in lines if "File" in line][-1] == '  File "job.py", line 2, in <module>'
    assert lines[-1].startswith("ValueError: 2 field names for 1 field types")


def test_non_flowyarn_error_is_shown_with_a_regular_traceback(capsys):
    uncaught("1 / 0")
    assert "Traceback" in capsys.readouterr().err


def test_custom_excepthook_is_preserved(monkeypatch):
    hook = print
    monkeypatch.setattr(sys, "excepthook", hook)
    install_excepthook()
    assert sys.excepthook is hook


def test_broken_pipe_on_closed_stdout_is_not_a_failure(monkeypatch):
    read, write = os.pipe()
    with os.fdopen(write, "w") as output:
        monkeypatch.setattr(sys, "__stdout__", output)
        failed = FlowyarnError("job 1 failed in Sink: BrokenPipeError: [Errno 32] Broken pipe")
        assert not is_broken_stdout_pipe(failed)  # stdout is still open, so another pipe broke
        os.close(read)
        assert not is_broken_stdout_pipe(FlowyarnError("it failed"))
        assert is_broken_stdout_pipe(failed)
        output.write("what comes now goes nowhere")
