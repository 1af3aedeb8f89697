"""Test harnesses that run functions and operators without a cluster.

Test a single function with `OperatorHarness`:

    with OperatorHarness.keyed_process(MyFunction(), key=lambda r: r[0]) as harness:
        harness.process_element(("a", 1), timestamp=1000)
        harness.process_watermark(5000)
        assert harness.records == [...]

Test a whole program in embedded mode, with `execute_and_collect` or one `CollectSink` per output.
Verify custom sources and sinks with `check_source` and `check_sink`. A `FailedCall` describes a
record on which a function failed, and is written by `flow debug --test`.
"""

from flowyarn.records.failed_call import FailedCall
from flowyarn.system.clock import ManualClock
from flowyarn.testing.batching_check import Script, check_operator
from flowyarn.testing.collect_sink import CollectSink
from flowyarn.testing.harness import OperatorHarness
from flowyarn.testing.output import CollectingOutput, Emitted
from flowyarn.testing.sinks import check_sink
from flowyarn.testing.sources import check_source

__all__ = [
    "CollectSink",
    "CollectingOutput",
    "Emitted",
    "FailedCall",
    "ManualClock",
    "OperatorHarness",
    "Script",
    "check_operator",
    "check_sink",
    "check_source",
]
