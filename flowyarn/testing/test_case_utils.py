"""`pyflink.testing.test_case_utils`: what test suites written for PyFlink derive from."""

from __future__ import annotations

import shutil
import tempfile
import unittest
from typing import Any, ClassVar

from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.datastream import RuntimeExecutionMode, StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment, Table


def exec_insert_table(table: Table, table_path: str) -> JobExecutionResult:
    """Write a table to another and wait for the end of the job."""
    client = table.execute_insert(table_path).get_job_client()
    assert client is not None
    result: JobExecutionResult = client.get_job_execution_result().result()
    return result


class PyFlinkTestCase(unittest.TestCase):
    """Has a directory of its own, `tempdir`."""

    tempdir: ClassVar[str]

    @classmethod
    def setUpClass(cls) -> None:
        """Make the directory."""
        cls.tempdir = tempfile.mkdtemp()

    @classmethod
    def tearDownClass(cls) -> None:
        """Remove the directory."""
        shutil.rmtree(cls.tempdir, ignore_errors=True)

    @classmethod
    def assert_equals(cls, actual: list[Any], expected: list[Any]) -> None:
        """Compare two lists whose order does not matter."""
        actual.sort()
        expected.sort()
        assert actual == expected, f"{actual} != {expected}"


class PyFlinkITTestCase(PyFlinkTestCase):
    """Has an environment that runs jobs embedded, with parallelism 2."""

    env: ClassVar[StreamExecutionEnvironment]
    runtime_mode: ClassVar[RuntimeExecutionMode | None] = None

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.env = StreamExecutionEnvironment.create_local_environment(2)
        if cls.runtime_mode is not None:
            cls.env.set_runtime_mode(cls.runtime_mode)


class PyFlinkUTTestCase(PyFlinkTestCase):
    """Each test has environments of its own, `env` and `t_env`."""

    def setUp(self) -> None:
        """Make the environments."""
        self.env = StreamExecutionEnvironment.create_local_environment(2)
        self.env.set_runtime_mode(RuntimeExecutionMode.STREAMING)
        self.t_env = StreamTableEnvironment.create(self.env)


class PyFlinkStreamingTestCase(PyFlinkITTestCase):
    """Jobs run as streams."""

    runtime_mode = RuntimeExecutionMode.STREAMING


class PyFlinkBatchTestCase(PyFlinkITTestCase):
    """Jobs run as batches."""

    runtime_mode = RuntimeExecutionMode.BATCH


class PyFlinkStreamTableTestCase(PyFlinkITTestCase):
    """Has `t_env`, whose queries run as streams."""

    runtime_mode = RuntimeExecutionMode.STREAMING
    t_env: ClassVar[StreamTableEnvironment]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.t_env = StreamTableEnvironment.create(cls.env)


class PyFlinkBatchTableTestCase(PyFlinkStreamTableTestCase):
    """Has `t_env`, whose queries run as batches."""

    runtime_mode = RuntimeExecutionMode.BATCH
