"""Harnesses to test your own functions and operators with: no cluster, no threads, no waiting.

from flowyarn.testing import OperatorHarness

with OperatorHarness.keyed_process(MyFunction(), key=lambda r: r[0]) as harness:
    harness.process_element(("a", 1), timestamp=1000)
    harness.process_watermark(5000)
    assert harness.records == [...]

Whole programs are tested embedded: `execute_and_collect`, or a `CollectSink` at each end. Sources
and sinks of your own are proved by `check_source` and `check_sink`. A `FailedCall` is what `flow
debug --test` writes of a record on which a function has failed.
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
