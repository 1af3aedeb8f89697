"""The sink imports pyiceberg under a lock, because a source's thread may import it meanwhile."""

from __future__ import annotations

import subprocess
import sys

import pytest
from deadline import DEADLINE_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]

#: Prints whether the lock is held when a method of the sink first imports pyiceberg.
PROGRAM = """
import os, sys
from flowyarn.connectors.iceberg import catalog
from flowyarn.connectors.iceberg.catalog import TableLoader
from flowyarn.connectors.iceberg.sink import IcebergSink

class Probe:
    def find_spec(self, name, *_):
        if name == "pyiceberg":
            print(catalog._IMPORTS.locked(), flush=True)
            os._exit(0)

# As in a coordinator process, which unpickles the sink without calling its constructor.
sink = IcebergSink.__new__(IcebergSink)
sink.loader, sink.branch, sink.properties = TableLoader.from_hadoop_table("/w/d/t"), "main", {}
sys.meta_path.insert(0, Probe())
eval("sink." + sys.argv[1])
"""


@pytest.mark.extended(except_for=["create_committer()"])
@pytest.mark.parametrize(
    "call",
    [
        "create_committer()",
        "clean_up('id', [], bool)",
        "check_empty('id')",
        "replace_contents(None, [])",
    ],
)
def test_sink_imports_pyiceberg_under_the_lock(call: str) -> None:
    command = [sys.executable, "-c", PROGRAM, call]
    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "True\n"
