"""Tests of `CollectSink`, including jobs with several sinks."""

from __future__ import annotations

from flowyarn.common import Types
from flowyarn.testing import CollectSink
from flowyarn.testing.test_case_utils import PyFlinkStreamingTestCase

PAIR = Types.ROW([Types.SHORT(), Types.STRING()])


def test_each_sink_collects_its_own_records(env) -> None:
    rows, lengths = CollectSink(), CollectSink()
    pairs = env.from_collection([(1, "a"), (-25536, None)], PAIR)
    pairs.sink_to(rows)
    pairs.map(lambda row: row[0]).add_sink(lengths)
    env.execute()
    assert sorted(rows.strings()) == ["+I[-25536, null]", "+I[1, a]"]
    assert sorted(lengths.records) == [-25536, 1]
    rows.clear()
    assert rows.records == []


class TestSuitesWrittenForPyFlink(PyFlinkStreamingTestCase):
    def test_base_class_for_user_tests_provides_an_execution_environment(self) -> None:
        sink = CollectSink()
        self.env.from_collection([3, 1, 2]).map(lambda n: -n).add_sink(sink)
        self.env.execute()
        self.assert_equals(sink.records, [-1, -2, -3])
