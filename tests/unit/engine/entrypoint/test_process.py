from __future__ import annotations

import asyncio
import logging
import logging.handlers
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn_engine.entrypoint import process
from flowyarn_engine.taskmanager.diagnostics import log_handlers


@pytest.fixture(autouse=True)
def isolated_process(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Isolate the test from the user's environment variables and restore logging afterward."""
    for name in ("FLOW_LOG_FILE", "FLOW_READY_FILE", "FLOW_PID_DIR"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "flow-conf.yaml").write_text("heartbeat.interval: 7 s\n")
    root = logging.getLogger()
    before = root.handlers[:], root.level
    yield
    for handler in set(root.handlers) - set(before[0]):
        handler.close()
    root.handlers[:], root.level = before
    process.cancel_exit_deadline()  # cancel the exit watchdog, which would kill pytest


def test_main_receives_options_from_file_and_command_line(tmp_path: Path) -> None:
    seen: list[object] = []

    async def main(configuration: Configuration, stop: asyncio.Event) -> None:
        seen.append(configuration.get(options.HEARTBEAT_INTERVAL).to_millis())
        seen.append(configuration.get(options.JOBMANAGER_PORT))

    arguments = ["--configDir", str(tmp_path), "-D", "jobmanager.rpc.port=1234"]
    assert process.run_process("jobmanager", main, arguments) == 0
    assert seen == [7_000, 1234]


def test_error_is_printed_with_message_and_hint(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def main(configuration: Configuration, stop: asyncio.Event) -> None:
        raise ClusterError("the port is in use", hint="take another one")

    assert process.run_process("jobmanager", main, ["--configDir", str(tmp_path)]) == 1
    assert "error: the port is in use\nHint: take another one\n" in capsys.readouterr().err


def test_sigterm_stops_process_gracefully(tmp_path: Path) -> None:
    async def main(configuration: Configuration, stop: asyncio.Event) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        await asyncio.wait_for(stop.wait(), DEADLINE_S)

    assert process.run_process("jobmanager", main, ["--configDir", str(tmp_path)]) == 0


HANGS = """
import asyncio, sys, threading
from flowyarn_engine.entrypoint import process

async def main(configuration, stop):
    asyncio.ensure_future(asyncio.to_thread(threading.Event().wait))
    await asyncio.sleep(0)
    if sys.argv[1] == "told":
        process.announce_ready()
        await asyncio.Event().wait()

process.THREADS_S = 0.1
sys.exit(process.run_process("jobmanager", main, [], end_s=0.1))
"""


@pytest.mark.parametrize("when", ["done", "told"])
def test_process_exits_despite_hung_threads(tmp_path: Path, when: str) -> None:
    ready = tmp_path / "ready"
    environ = {**os.environ, "FLOW_READY_FILE": str(ready), "PYTHONPATH": ":".join(sys.path)}
    command = [sys.executable, "-c", HANGS, when]
    with subprocess.Popen(command, env=environ, stderr=subprocess.PIPE, text=True) as hung:
        while when == "told" and not ready.exists():
            assert hung.poll() is None
        hung.terminate() if when == "told" else None
        stderr = hung.communicate(timeout=DEADLINE_S)[1]
    assert hung.returncode == 1
    assert "threading.py" in stderr and "in wait" in stderr, (
        "stderr must show the stack of the hung thread"
    )


def test_invalid_command_line_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    async def main(configuration: Configuration, stop: asyncio.Event) -> None:
        raise AssertionError("not called")

    with pytest.raises(SystemExit) as ended:
        process.run_process("jobmanager", main, ["-D", "no-value"])
    assert ended.value.code == 2
    assert "expected key=value" in capsys.readouterr().err


def test_logging_uses_configured_file_and_level(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = tmp_path / "logs" / "jobmanager.log"
    monkeypatch.setenv("FLOW_LOG_FILE", str(log))
    (tmp_path / "logging.yaml").write_text(
        'version: 1\nhandlers: {file: {class: logging.FileHandler, filename: "{log_file}"}}\n'
        "root: {handlers: [file]}\n"
    )
    configuration = Configuration({"env.log.level": "WARN"})
    process.configure_logging(configuration, "jobmanager", str(tmp_path))
    logging.getLogger("flowyarn_engine.x").warning("hello\nthere")
    logging.getLogger("flowyarn_engine.x").info("not this")
    assert log.read_text() == "hello\n    there\n"
    assert (log.stat().st_mode & 0o777, log.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.parametrize("with_settings", [True, False])
def test_rotated_log_files_are_limited_by_env_log_max(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, with_settings: bool
) -> None:
    monkeypatch.setenv("FLOW_LOG_FILE", str(tmp_path / "x.log"))
    logging.getLogger().handlers.clear()  # remove pytest's handlers; a new process has none
    directory = Path(__file__).parents[4] / "conf" if with_settings else tmp_path
    process.configure_logging(Configuration({"env.log.max": "2"}), "jobmanager", str(directory))
    (handler,) = logging.getLogger().handlers
    assert isinstance(handler, log_handlers.RotatingFileHandler)
    assert (handler.file.bytes_max, handler.file.backups) == (log_handlers.LOG_BYTES_MAX, 2)


def test_invalid_logging_config_is_named_in_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLOW_LOG_FILE", str(tmp_path / "x.log"))
    (tmp_path / "logging.yaml").write_text("version: 1\nhandlers: {file: {class: no.Handler}}\n")
    with pytest.raises(
        ConfigurationError, match="invalid logging configuration in .*logging.yaml"
    ) as raised:
        process.configure_logging(Configuration(), "jobmanager", str(tmp_path))
    assert "No module named 'no'" in str(raised.value)


@pytest.mark.parametrize("with_settings", [True, False])
def test_log_records_escape_control_characters_and_indent_newlines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, with_settings: bool
) -> None:
    monkeypatch.setenv("FLOW_LOG_FILE", str(tmp_path / "x.log"))
    logging.getLogger().handlers.clear()  # remove pytest's handlers; a new process has none
    directory = Path(__file__).parents[4] / "conf" if with_settings else tmp_path
    process.configure_logging(Configuration(), "jobmanager", str(directory))
    logging.getLogger("x").warning("a\x1b[2J\nb")
    assert (tmp_path / "x.log").read_text().endswith("- a\\x1b[2J\n    b\n")


def test_log_directory_has_one_file_per_process(tmp_path: Path) -> None:
    path = process.log_file(Configuration({"env.log.dir": str(tmp_path)}), "taskmanager")
    assert path is not None
    assert path.parent == tmp_path
    assert f"taskmanager-{os.getpid()}" in path.name
    assert process.log_file(Configuration(), "taskmanager") is None


def test_secret_file_is_under_the_home_directory_by_default(tmp_path: Path) -> None:
    assert process.secret_file(Configuration()) == Path.home() / ".flowyarn" / "secret"
    configured = Configuration({"security.internal.secret-file": str(tmp_path / "s")})
    assert process.secret_file(configured) == tmp_path / "s"


def test_process_announces_readiness_by_creating_the_configured_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    process.announce_ready()
    monkeypatch.setenv("FLOW_READY_FILE", str(tmp_path / "ready"))
    process.announce_ready()
    assert (tmp_path / "ready").exists()
