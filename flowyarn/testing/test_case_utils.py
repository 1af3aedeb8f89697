"""Base classes for PyFlink test suites, as in `pyflink.testing.test_case_utils`."""

from __future__ import annotations

import shutil
import tempfile
import unittest
from typing import Any, ClassVar

from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.datastream import RuntimeExecutionMode, StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment, Table


def exec_insert_table(table: Table, table_path: str) -> JobExecutionResult:
    """Insert `table` into the table at `table_path` and wait for the job to finish."""
    client = table.execute_insert(table_path).get_job_client()
    assert client is not None
    result: JobExecutionResult = client.get_job_execution_result().result()
    return result


class PyFlinkTestCase(unittest.TestCase):
    """A test case with a temporary directory, `tempdir`, for each test class."""

    tempdir: ClassVar[str]

    @classmethod
    def setUpClass(cls) -> None:
        """Create the temporary directory."""
        cls.tempdir = tempfile.mkdtemp()

    @classmethod
    def tearDownClass(cls) -> None:
        """Remove the temporary directory."""
        shutil.rmtree(cls.tempdir, ignore_errors=True)

    @classmethod
    def assert_equals(cls, actual: list[Any], expected: list[Any]) -> None:
        """Sort two lists in place and assert that they are equal."""
        actual.sort()
        expected.sort()
        assert actual == expected, f"{actual} != {expected}"


class PyFlinkITTestCase(PyFlinkTestCase):
    """A test case whose `env` runs embedded jobs with parallelism 2."""

    env: ClassVar[StreamExecutionEnvironment]
    runtime_mode: ClassVar[RuntimeExecutionMode | None] = None

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.env = StreamExecutionEnvironment.create_local_environment(2)
        if cls.runtime_mode is not None:
            cls.env.set_runtime_mode(cls.runtime_mode)


class PyFlinkUTTestCase(PyFlinkTestCase):
    """A test case that creates a new `env` and `t_env` for each test."""

    def setUp(self) -> None:
        """Create the stream and table environments."""
        self.env = StreamExecutionEnvironment.create_local_environment(2)
        self.env.set_runtime_mode(RuntimeExecutionMode.STREAMING)
        self.t_env = StreamTableEnvironment.create(self.env)


class PyFlinkStreamingTestCase(PyFlinkITTestCase):
    """A test case that runs jobs in streaming mode."""

    runtime_mode = RuntimeExecutionMode.STREAMING


class PyFlinkBatchTestCase(PyFlinkITTestCase):
    """A test case that runs jobs in batch mode."""

    runtime_mode = RuntimeExecutionMode.BATCH


class PyFlinkStreamTableTestCase(PyFlinkITTestCase):
    """A test case whose `t_env` runs queries in streaming mode."""

    runtime_mode = RuntimeExecutionMode.STREAMING
    t_env: ClassVar[StreamTableEnvironment]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.t_env = StreamTableEnvironment.create(cls.env)


class PyFlinkBatchTableTestCase(PyFlinkStreamTableTestCase):
    """A test case whose `t_env` runs queries in batch mode."""

    runtime_mode = RuntimeExecutionMode.BATCH
