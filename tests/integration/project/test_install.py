"""`scripts/install` on a terminal, with a fake Python that installs nothing."""

from __future__ import annotations

import os
import pty
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from packaging.requirements import Requirement
from processes import await_condition

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[3]

#: A fake `.venv/bin/python`. Its `pip install` prints a line and waits for the file `finish`.
#: Without the trap, bash ignores a SIGINT that arrives while `sleep` is exiting normally.
PYTHON = f"""#!/bin/bash
trap 'exit 1' INT
case "$*" in
    *tomllib*) exec {shlex.quote(sys.executable)} "$@" ;;
    *"pip install"*)
        echo "$*" >> pip.calls
        echo $$ > pip.pid
        sleep 0.5
        echo "Collecting something"
        while [ -e pip.pid ] && [ ! -e finish ]; do sleep 0.05; done ;;
esac
"""


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("FLOW_LOCKED", raising=False)
    names = (
        ".ci/requirements.txt",
        "scripts/install",
        "pyproject.toml",
        "setup.py",
        "flowyarn/version.py",
        "flowyarn/native/kernel.pyx",
    )
    for name in names:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(HOME / name, tmp_path / name)
    python = tmp_path / ".venv" / "bin" / "python"
    python.parent.mkdir(parents=True)
    python.write_text(PYTHON)
    python.chmod(0o755)
    return tmp_path


def install(directory: Path) -> tuple[subprocess.Popen[bytes], int]:
    """Start the script, and return its process and the terminal that it writes to."""
    terminal, its_end = pty.openpty()
    script = subprocess.Popen(
        ["scripts/install"], cwd=directory, stderr=its_end, start_new_session=True
    )
    os.close(its_end)
    return script, terminal


def read_until(terminal: int, text: str) -> str:
    output = b""
    while text.encode() not in output:
        try:
            output += os.read(terminal, 1024)
        except OSError:  # the script has ended
            pytest.fail(f"{text!r} is not in {output!r}")
    return output.decode()


@pytest.mark.slow
def test_install_shows_progress_on_terminal(checkout: Path) -> None:
    script, terminal = install(checkout)
    read_until(terminal, "Collecting something")
    (checkout / "finish").touch()
    read_until(terminal, "flowyarn: ready")
    assert script.wait(DEADLINE_S) == 0
    os.close(terminal)
    assert subprocess.run(["scripts/install"], cwd=checkout, timeout=DEADLINE_S).returncode == 0


def test_ctrl_c_terminates_pip(checkout: Path) -> None:
    script, terminal = install(checkout)
    read_until(terminal, "Collecting something")
    os.killpg(script.pid, signal.SIGINT)
    assert script.wait(DEADLINE_S) == 130
    os.close(terminal)
    pip = Path("/proc", (checkout / "pip.pid").read_text().strip())
    await_condition(lambda: not pip.exists())


def pip_calls(checkout: Path, *options: str) -> str:
    """Run the script, and return the arguments of its `pip install` calls, one call per line."""
    (checkout / "finish").touch()
    (checkout / "pip.calls").write_text("")
    subprocess.run(["scripts/install", *options], cwd=checkout, timeout=DEADLINE_S, check=True)
    return (checkout / "pip.calls").read_text()


def test_extensions_are_built_again_only_after_a_change(checkout: Path) -> None:
    assert pip_calls(checkout).endswith(" -e .\n")

    [call] = pip_calls(checkout, "--dev").splitlines()
    assert " -e " not in call
    requirements = (checkout / call.split(" -r ")[1]).read_text().splitlines()
    assert {"pytest", "skein==0.8.2"} <= set(requirements)
    assert pip_calls(checkout, "--dev") == pip_calls(checkout) == ""

    (checkout / "flowyarn/native/kernel.pyx").write_text("changed")
    assert pip_calls(checkout, "--dev").endswith(" -e .[dev]\n")


def test_only_the_development_environment_is_pinned(checkout: Path) -> None:
    assert "-c" not in pip_calls(checkout).split()

    arguments = pip_calls(checkout, "--dev").split()
    constraints = (checkout / arguments[arguments.index("-c") + 1]).read_text().splitlines()
    pins = {pin.name: str(pin.specifier) for pin in map(Requirement, constraints)}
    assert pins["skein"] == "==0.8.2"
    assert {"boto3", "botocore", "numpy"} <= set(pins)  # indirect, or with a marker

    (checkout / ".ci/requirements.txt").write_text("skein==1.0 \\\n")
    assert pip_calls(checkout) == ""
    assert " -r " in pip_calls(checkout, "--dev")
