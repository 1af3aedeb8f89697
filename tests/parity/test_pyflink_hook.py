"""Tests the hook that runs PyFlink's tests, using a test written in PyFlink's style."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

TEST = """
from pyflink.common import Row, Types
from pyflink.datastream.functions import KeyedProcessFunction
from pyflink.datastream.state import ValueStateDescriptor
from pyflink.datastream.tests.test_util import DataStreamTestSinkFunction
from pyflink.java_gateway import get_gateway
from pyflink.testing.test_case_utils import PyFlinkStreamingTestCase
from pyflink.util.java_utils import get_j_env_configuration


class Count(KeyedProcessFunction):
    def open(self, runtime_context):
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value, ctx):
        self.count.update((self.count.value() or 0) + 1)
        yield Row(ctx.get_current_key(), self.count.value())


class StateTests(PyFlinkStreamingTestCase):
    def setUp(self):
        config = get_j_env_configuration(self.env._j_stream_execution_environment)
        config.setString("pekko.ask.timeout", "20 s")

    def test_count(self):
        sink = DataStreamTestSinkFunction()
        words = self.env.from_collection(["a", "b", "a"], type_info=Types.STRING())
        words.key_by(lambda word: word).process(
            Count(), output_type=Types.ROW([Types.STRING(), Types.LONG()])
        ).add_sink(sink)
        self.env.execute()
        self.assertEqual(["+I[a, 1]", "+I[a, 2]", "+I[b, 1]"], sorted(sink.get_results()))

    def test_java(self):
        get_gateway().jvm.java.lang.Object()
"""


@pytest.mark.integration
def test_pyflink_test_runs_unchanged(tmp_path: Path) -> None:
    tests = tmp_path / "pyflink" / "datastream" / "tests"
    tests.mkdir(parents=True)
    (tests / "__init__.py").touch()
    (tests / "test_state.py").write_text(TEST)
    hook = Path(__file__).with_name("pyflink_hook.py")
    done = subprocess.run(
        [sys.executable, str(hook), str(tmp_path)], capture_output=True, text=True, check=False
    )
    assert done.stdout.splitlines() == [
        "pyflink.datastream.tests.test_state: 1 passed, 0 failed, 1 skipped",
        "1 passed, 0 failed, 1 skipped",
    ], done.stderr
