"""Runs PyFlink's own tests on flowyarn.

    python tests/parity/pyflink_hook.py /path/to/flink/flink-python [file or file::test ...]

`import pyflink.X` resolves to the unmodified `flowyarn.X`. Stubs replace the imports that only
PyFlink's tests need: their collecting sink, py4j, and names that flowyarn lacks. A test that needs
Java or one of these names counts as skipped. The Table API tests need `pytz`. The tests belong to
Apache Flink and are not in this repository.
"""

from __future__ import annotations

import importlib
import importlib.abc
import importlib.util
import os
import re
import signal
import sys
import types
import unittest
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from importlib.machinery import ModuleSpec
from pathlib import Path
from typing import Any

import flowyarn.testing.test_case_utils
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError
from flowyarn.table import (
    EnvironmentSettings,
    Schema,
    StreamTableEnvironment,
    TableDescriptor,
    TableEnvironment,
    TableSink,
    connectors,
)
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.testing import CollectSink
from flowyarn.util.java_names import no_jvm

#: The PyFlink packages that contain tests.
PACKAGES = ("common", "datastream", "datastream/formats", "datastream/connectors", "table")
TEST_SECONDS_MAX = 60
TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d) (\d\d:\d\d)(:\d\d)\.(\d+)")

#: Modules from which a missing name can be imported. Only using the name fails.
INCOMPLETE = (
    "pyflink.datastream.connectors.",
    "pyflink.datastream.formats.",
    "pyflink.find_flink_home",
    "pyflink.fn_execution",
    "pyflink.table",
    "pyflink.serializers",
    "pyflink.shell",
    "pyflink.testing.test_case_utils",
    "pyflink.util.exceptions",
)


class DataStreamTestSinkFunction(CollectSink):
    """A test sink that returns the records received since the last call, as strings by default."""

    def get_results(self, is_python_object: bool = False, stringify: bool = True) -> list[Any]:
        if is_python_object:
            records = [str(record) if stringify else record for record in self.records]
        else:
            records = self.strings()
        self.clear()
        return records


class SecondColumnTimestampAssigner(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        return int(value[1])


class TestSink(Connector):
    """The `test-sink` connector. `results` returns its rows."""

    name = "test-sink"
    sink = CollectSink()

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        return rows.sink_to(self.sink)


class TestTableSink(TableSink):
    """A `test-sink` table, constructed as in the tests up to PyFlink 1.13."""

    def __init__(self, names: list[str], types: list[Any], *_: Any) -> None:
        schema = Schema.new_builder().from_fields(names, types).build()
        super().__init__(TableDescriptor.for_connector("test-sink").schema(schema).build())


class StreamTables(flowyarn.testing.test_case_utils.PyFlinkTestCase):
    """A test case with a new environment for each test, as up to PyFlink 1.13."""

    def setUp(self) -> None:
        self.env = StreamExecutionEnvironment.create_local_environment(1)
        self.t_env = StreamTableEnvironment.create(self.env)


class BatchTables(flowyarn.testing.test_case_utils.PyFlinkTestCase):
    def setUp(self) -> None:
        self.t_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())

    def collect(self, table: Any) -> list[str]:
        rows = [str(row).removeprefix("+I")[1:-1] for row in table.execute().collect()]
        return [row.replace(", ", ",") for row in rows]


def as_local_time(match: re.Match[str]) -> str:
    """Reformat a java.sql.Timestamp string as Java prints a LocalDateTime."""
    day, minute, second, fraction = match.groups()
    if int(fraction):
        return f"{day}T{minute}{second}.{fraction:0<3}"
    return f"{day}T{minute}{second.removeprefix(':00')}"


def results(minor: int) -> list[str]:
    """Return the materialized rows, formatted as "+I[1, a]", or as "1,a" before PyFlink 1.13."""
    rows: Counter[str] = Counter()
    for text in TestSink.sink.strings():
        rows[text[2:]] += 1 if text.startswith("+") else -1
    TestSink.sink.clear()
    strings = list((+rows).elements())
    if minor >= 16:
        strings = [TIMESTAMP.sub(as_local_time, string) for string in strings]
    return [string[1:-1].replace(", ", ",") if minor < 13 else f"+I{string}" for string in strings]


class Refusing(type):
    """A metaclass whose classes raise `NoJvmError` for every undefined attribute."""

    def __getattr__(cls, name: str) -> Any:
        raise no_jvm("this test")


class Missing(unittest.TestCase, metaclass=Refusing):
    """A placeholder for a name that flowyarn lacks. A test that uses it counts as skipped."""

    def __init__(self, *arguments: Any, **_: Any) -> None:
        if type(self) is Missing:
            raise no_jvm("this test")
        super().__init__(*arguments)

    def setUp(self) -> None:
        raise no_jvm("this test")


def incomplete(name: str) -> types.ModuleType:
    """Return a copy of flowyarn's module in which undefined names resolve to `Missing`."""
    module = types.ModuleType(name)
    try:
        replacement = importlib.import_module(name.replace("pyflink", "flowyarn", 1))
        module.__dict__.update(vars(replacement))
    except ModuleNotFoundError:
        pass
    module.__dict__["__getattr__"] = lambda name: Missing
    return module


def tables_of_tests(minor: int) -> types.ModuleType:
    """Create the `source_sink_utils` stub, and register the connector and test cases it needs."""
    utils = types.ModuleType("source_sink_utils")
    utils.results = partial(results, minor)
    utils.TestAppendSink = utils.TestRetractSink = TestTableSink
    flowyarn.testing.source_sink_utils = utils
    if minor < 13:  # these versions had two planners
        cases = flowyarn.testing.test_case_utils
        cases.PyFlinkBlinkStreamTableTestCase = cases.PyFlinkStreamTableTestCase = StreamTables
        cases.PyFlinkBlinkBatchTableTestCase = cases.PyFlinkBatchTableTestCase = BatchTables
    connectors._CONNECTORS.builtin["test-sink"] = f"{__name__}:TestSink"
    return utils


def only_for_tests(minor: int) -> dict[str, types.ModuleType]:
    """Return stubs for PyFlink's test modules and py4j. `minor` is 14 for version 1.14."""
    util, py4j = types.ModuleType("test_util"), types.ModuleType("py4j")
    util.DataStreamTestSinkFunction = DataStreamTestSinkFunction
    util.SecondColumnTimestampAssigner = SecondColumnTimestampAssigner
    py4j.Py4JJavaError = FlowyarnError
    py4j.JavaObject = py4j.java_import = Missing
    py4j.on_windows = lambda: False
    py4j.get_log_dir = py4j.prepare_environment_variables = Missing
    names = ("py4j", "py4j.protocol", "py4j.java_gateway", "pyflink.pyflink_gateway_server")
    return {
        "pyflink.datastream.tests.test_util": util,
        "pyflink.testing.source_sink_utils": tables_of_tests(minor),
        # its name before pandas 2
        "pandas.util.testing": importlib.import_module("pandas.testing"),
        **dict.fromkeys(names, py4j),
    }


class Finder(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Imports PyFlink's tests and examples from `root`, and its other modules from flowyarn."""

    def __init__(self, root: Path) -> None:
        self.root = root
        version = root / "pyflink" / "version.py"  # if missing, assume a recent version
        match = version.exists() and re.search(r'"1\.(\d+)\b', version.read_text())
        minor = int(match[1]) if match else 99
        self.modules = only_for_tests(minor)
        if 13 <= minor < 15:  # each test gets a new environment
            case = flowyarn.testing.test_case_utils.PyFlinkStreamTableTestCase
            case.setUp = lambda test: type(test).setUpClass()

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        if name not in self.modules:
            if name.partition(".")[0] != "pyflink":
                return None
            file = self.root.joinpath(*name.split("."))
            if "tests" in file.parts or "examples" in file.parts:
                if file.is_dir():
                    locations = [str(file)]
                    return importlib.util.spec_from_file_location(
                        name, file / "__init__.py", submodule_search_locations=locations
                    )
                return importlib.util.spec_from_file_location(name, file.with_suffix(".py"))
            if name.startswith(INCOMPLETE):
                self.modules[name] = incomplete(name)
            else:
                renamed = name.replace("pyflink", "flowyarn", 1)
                self.modules[name] = importlib.import_module(renamed)
        return ModuleSpec(name, self, is_package=True)

    def create_module(self, spec: ModuleSpec) -> types.ModuleType:
        module = self.modules[spec.name]
        self.own_spec = getattr(module, "__spec__", None)
        return module

    def exec_module(self, module: types.ModuleType) -> None:
        module.__spec__ = self.own_spec


class TimedResult(unittest.TestResult):
    """A test result that aborts tests after `TEST_SECONDS_MAX` seconds."""

    def startTest(self, test: Any) -> None:
        super().startTest(test)
        signal.signal(signal.SIGALRM, _too_long)
        signal.alarm(TEST_SECONDS_MAX)

    def stopTest(self, test: Any) -> None:
        signal.alarm(0)
        super().stopTest(test)


def _too_long(number: int, frame: Any) -> None:
    raise TimeoutError(f"the test takes more than {TEST_SECONDS_MAX} s")


def about_java(text: str) -> bool:
    """Return whether a test failed because it needs the JVM or a private Java attribute."""
    return re.search(r"NoJvmError|AttributeError: .*'(_j_|get_java)\w+'", text) is not None


def error_in(text: str) -> str:
    """Return the first line of the last error in a traceback."""
    last = text.rpartition("Traceback (most recent call last):\n")[2]
    return next(line for line in last.splitlines() if not line.startswith(" "))


def tests_of(suite: Any) -> Iterator[Any]:
    if isinstance(suite, unittest.TestSuite):
        for part in suite:
            yield from tests_of(part)
    else:
        yield suite


def run(module_name: str, pattern: str) -> tuple[int, int, int]:
    """Run a module's tests whose id contains `pattern`. Return (passed, failed, skipped)."""
    suite = unittest.defaultTestLoader.loadTestsFromName(module_name)
    result = TimedResult()
    unittest.TestSuite(test for test in tests_of(suite) if pattern in test.id()).run(result)
    trouble = result.failures + result.errors
    failed = [failure for failure in trouble if not about_java(failure[1])]
    skipped = len(result.skipped) + len(trouble) - len(failed)
    passed = result.testsRun - len(failed) - skipped
    print(f"{module_name}: {passed} passed, {len(failed)} failed, {skipped} skipped", flush=True)
    for test, text in trouble if pattern else failed:
        name = test.id().removeprefix(module_name + ".")
        print(f"    {name}: {text if pattern else error_in(text)[:150]}")
    return passed, len(failed), skipped


def main(arguments: Sequence[str]) -> int:
    root = Path(arguments[0]).resolve()
    sys.meta_path.insert(0, Finder(root))
    # PyFlink sets the first variable in its test cases and the second in its workers.
    os.environ.update(_python_worker_execution_mode="process", _PYTHON_WORKER_MEMORY_LIMIT="-1")
    selected = [argument.partition("::") for argument in arguments[1:]] or [("", "", "")]
    counts = []
    for package in PACKAGES:
        for file in sorted((root / "pyflink" / package / "tests").glob("test_*.py")):
            name = ".".join(file.relative_to(root).with_suffix("").parts)
            patterns = [pattern for part, _, pattern in selected if part in name]
            if patterns and file.stem != "test_util":
                counts += [run(name, pattern) for pattern in patterns]
    if not counts:
        sys.exit(f"no tests of PyFlink's in {root} that these arguments name")
    passed, failed, skipped = map(sum, zip(*counts, strict=True))
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
