from __future__ import annotations

import decimal
import gc
import logging
import pickle
import sys
import warnings

import pytest

from flowyarn.system.process_settings import LoggerSettings, ProcessSettings


@pytest.fixture
def untouched():
    """Restore the process settings after the test."""
    with decimal.localcontext():
        before = ProcessSettings.of_this_process()
        yield
        before.apply()


def test_pickled_settings_restore_decimal_logging_and_recursion_limit_configuration(untouched):
    decimal.getcontext().prec = 5
    sys.setrecursionlimit(4321)
    logging.addLevelName(25, "NOTICE")
    logging.disable(logging.DEBUG)
    logging.captureWarnings(True)
    pickled = pickle.dumps(ProcessSettings.of_this_process())

    decimal.setcontext(decimal.Context(prec=28))
    sys.setrecursionlimit(1234)
    logging.disable(logging.NOTSET)
    logging.captureWarnings(False)
    pickle.loads(pickled).apply()
    assert str(decimal.Decimal(1) / 3) == "0.33333"
    assert sys.getrecursionlimit() == 4321
    assert logging.getLevelName(25) == "NOTICE"
    assert logging.root.manager.disable == logging.DEBUG
    assert warnings.showwarning.__module__ == "logging"


def test_only_root_and_modified_loggers_are_captured(monkeypatch):
    monkeypatch.setattr(logging.getLogger("flow_changed"), "level", logging.DEBUG)
    logging.getLogger("flow_unchanged")
    loggers = ProcessSettings.of_this_process().loggers
    assert loggers["flow_changed"] == LoggerSettings(logging.DEBUG, True, False, False)
    assert "flow_unchanged" not in loggers and "" in loggers


def test_loggers_may_be_created_during_a_garbage_collection(monkeypatch):
    # Enough entries to exhaust the free list of tuples, whose reuse starts no collection.
    loggers = {f"logger_{index}": logging.root for index in range(5_000)}
    monkeypatch.setattr(logging.root.manager, "loggerDict", loggers)

    def create_logger(phase, info):
        logging.getLogger(f"logger_{len(loggers)}")

    thresholds = gc.get_threshold()
    gc.set_threshold(100)
    gc.callbacks.append(create_logger)
    try:
        assert "" in ProcessSettings.of_this_process().loggers
    finally:
        gc.callbacks.remove(create_logger)
        gc.set_threshold(*thresholds)
