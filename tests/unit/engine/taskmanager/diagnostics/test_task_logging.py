"""Tests that task log records are tagged and written atomically to the TaskManager's log file."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowyarn.system.process_settings import LoggerSettings
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics import task_logging
from flowyarn_engine.taskmanager.diagnostics.task_logging import SendingHandler, TaskLogHandler

JOB_ID = "6607b5748b4289a25b25a1e1f4fed6fd"
INFO = TaskInfo(
    job_id=JOB_ID,
    job_name="count",
    vertex_id="v",
    vertex_name="Map",
    subtask_index=1,
    parallelism=2,
    max_parallelism=128,
    attempt_number=0,
    attempt_id="a",
)


@pytest.fixture
def log(tmp_path: Path) -> Iterator[logging.Logger]:
    logger = logging.Logger("counter")
    handler = TaskLogHandler(str(tmp_path / "taskmanager.log"), "count", JOB_ID)
    logger.addHandler(handler)
    yield logger
    handler.close()
    current.task = None


def lines(tmp_path: Path) -> list[str]:
    return (tmp_path / "taskmanager.log").read_text().splitlines()


def test_record_is_tagged_with_job_and_subtask(log: logging.Logger, tmp_path: Path) -> None:
    current.task = INFO
    log.info("first %d", 1)
    (line,) = lines(tmp_path)
    assert line[24:].split(" - ") == [
        f"INFO  {'counter':48}",
        "[count 6607b574 Map (2/2)#0] first 1",
    ]


def test_record_from_non_task_thread_is_tagged_with_job_only(
    log: logging.Logger, tmp_path: Path
) -> None:
    current.task = INFO
    thread = threading.Thread(target=log.warning, args=("aside",))
    thread.start()
    thread.join()
    assert lines(tmp_path)[0].endswith("- [count 6607b574] aside")


def test_job_name_is_truncated_and_escaped(tmp_path: Path) -> None:
    handler = TaskLogHandler(str(tmp_path / "taskmanager.log"), "a\nb" + "x" * 1000, JOB_ID)
    handler.emit(logging.LogRecord("n", logging.INFO, "", 0, "said", (), None))
    handler.close()
    (line,) = lines(tmp_path)
    assert line.split(" - ")[1] == rf"[a\nb{'x' * 43}... 6607b574] said"
    assert (tmp_path / "taskmanager.log").stat().st_mode & 0o777 == 0o600


def test_concurrent_records_are_not_interleaved(log: logging.Logger, tmp_path: Path) -> None:
    handlers = [
        TaskLogHandler(str(tmp_path / "taskmanager.log"), f"job{n}", JOB_ID) for n in range(4)
    ]
    record = logging.LogRecord("n", logging.INFO, "", 0, "x" * 20_000, (), None)
    threads = [
        threading.Thread(target=lambda h=h: [h.emit(record) for _ in range(50)]) for h in handlers
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for handler in handlers:
        handler.close()
    written = lines(tmp_path)
    assert len(written) == 200
    assert all(line.count("x" * 20_000) == 1 and line.endswith("x") for line in written)


def test_moved_log_file_is_recreated(log: logging.Logger, tmp_path: Path) -> None:
    log.info("one")
    (tmp_path / "taskmanager.log").rename(tmp_path / "taskmanager.log.1")
    log.info("two")
    assert [line[-3:] for line in lines(tmp_path)] == ["two"]


def test_logging_setup_leaves_handlers_unchanged_if_no_log_file_is_configured(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv(task_logging.FILE_VARIABLE, raising=False)
    before = list(logging.getLogger().handlers)
    task_logging.install(pb.StartSlot())
    assert logging.getLogger().handlers == before


class Seen(logging.Handler):
    """A handler in the user's program that cannot be shipped to a slot."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []
        self.setFormatter(logging.Formatter("%(levelname)s|%(name)s|%(message)s|%(order)s"))

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(self.format(record))


@pytest.fixture
def seen() -> Iterator[Seen]:
    """A handler attached to the program's "flow_shop" logger."""
    handler, logger = Seen(), logging.getLogger("flow_shop")
    logger.addHandler(handler)
    yield handler
    logger.removeHandler(handler)


def test_log_records_from_a_slot_process_reach_the_handlers_of_the_client_program(
    seen: Seen,
) -> None:
    sent: list[pb.FromSlot] = []
    logger = logging.Logger("flow_shop.cart")  # the slot's logger and its parent
    logger.parent = logging.Logger("flow_shop")
    for target in (logger, logger.parent):
        target.addHandler(SendingHandler(sent.append))
    logger.warning("dropped %d", 7, extra={"order": 12})
    try:
        raise ValueError("of the function")
    except ValueError:
        logger.exception("failed", extra={"order": threading.Lock()})  # cannot be pickled
    assert len(sent) == 2  # not once for each handler
    for message in sent:
        task_logging.handle_sent_record(message.log_record)
    assert seen.lines[0] == "WARNING|flow_shop.cart|dropped 7|12"
    assert seen.lines[1].startswith("ERROR|flow_shop.cart|failed|<unlocked _thread.lock")
    assert seen.lines[1].endswith("\nValueError: of the function")


def test_exception_in_a_logging_filter_is_printed_to_stderr_instead_of_raised(
    seen: Seen, capsys: pytest.CaptureFixture[str]
) -> None:
    sent: list[pb.FromSlot] = []
    logger = logging.Logger("flow_shop")
    logger.addHandler(SendingHandler(sent.append))
    logger.warning("x")
    seen.addFilter(lambda record: record.missing)  # type: ignore[attr-defined]
    task_logging.handle_sent_record(sent[0].log_record)
    assert "no attribute 'missing'" in capsys.readouterr().err


@pytest.fixture
def fresh(monkeypatch: pytest.MonkeyPatch) -> logging.RootLogger:
    """The root logger of a newly started process."""
    root = logging.RootLogger(logging.WARNING)
    manager = logging.Manager(root)
    monkeypatch.setattr(logging, "root", root)
    monkeypatch.setattr(logging.Logger, "root", root)
    monkeypatch.setattr(logging.Logger, "manager", manager)
    return root


def test_slot_process_copies_the_logger_settings_of_the_client_program(
    fresh: logging.RootLogger,
) -> None:
    loggers = {
        "": LoggerSettings(logging.INFO, propagate=True, disabled=False, handled=True),
        "flow_shop": LoggerSettings(logging.DEBUG, propagate=False, disabled=False, handled=False),
    }
    task_logging.follow(loggers, [].append)
    shop = logging.getLogger("flow_shop")
    assert (fresh.level, len(fresh.handlers)) == (logging.INFO, 1)
    assert (shop.level, shop.handlers, shop.propagate) == (logging.DEBUG, [], False)


@pytest.mark.parametrize(
    ("client_level", "level"), [(logging.ERROR,) * 2, (logging.WARNING, logging.INFO)]
)
def test_log_levels_set_in_the_client_program_apply_on_the_cluster(
    fresh: logging.RootLogger, client_level: int, level: int
) -> None:
    shop = LoggerSettings(logging.DEBUG, propagate=False, disabled=False, handled=True)
    root = LoggerSettings(client_level, propagate=True, disabled=False, handled=True)
    fresh.setLevel(logging.INFO)  # the cluster's log level
    task_logging.follow({"": root, "flow_shop": shop, "flowyarn_engine": shop}, None)
    logger = logging.getLogger("flow_shop")
    assert (logger.level, logger.propagate, logger.handlers) == (logging.DEBUG, True, [])
    assert logging.getLogger("flowyarn_engine").level == logging.NOTSET
    assert fresh.level == level
