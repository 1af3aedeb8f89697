"""Tests of the lazy import of kafka-python."""

from __future__ import annotations

import subprocess
import sys

from deadline import DEADLINE_S

# Only the first import is affected, so the program runs in its own process.
PROGRAM = """
import sys, threading, warnings
from flowyarn.connectors.kafka.coordinators import _kafka

first, second = threading.Thread(target=_kafka), threading.Thread(target=_kafka)

def start_second_during_import(event, arguments):
    if event == "import" and arguments[0] == "kafka" and second.ident is None:
        second.start()

class catch_warnings(warnings.catch_warnings):
    def __exit__(self, *error):
        # Overlapping blocks leak a filter only if the second block ends last.
        if threading.current_thread() is second:
            first.join()
        super().__exit__(*error)

warnings.catch_warnings = catch_warnings
sys.addaudithook(start_second_during_import)
print(warnings.filters)
first.start()
first.join()
second.join()
print(warnings.filters)
"""


def test_concurrent_kafka_python_imports_leave_warning_filters_unchanged() -> None:
    command = [sys.executable, "-W", "error", "-c", PROGRAM]
    result = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert result.stderr == ""
    filters_before, filters_after = result.stdout.splitlines()
    assert filters_after == filters_before
