"""The tests of each extension pass on a build with AddressSanitizer and UBSan."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import pytest
from requirements import require_java

from flowyarn.native import compiled
from tests.fuzz import sanitized
from tests.sanitizers.extension_tests import EXTENSION_TESTS


def passes_tests(extension: str, directory: Path, *options: str) -> bool:
    # A sanitizer ends the process at once, so pytest must not capture the report's descriptor.
    options += ("--capture=sys", "-q", "-p", "no:cacheprovider")
    options += ("--suites=core,slow,external",)  # the further seeds of `extended` take minutes
    return sanitized.run_module("tests.sanitizers.extension_tests", extension, directory, *options)


def call_counts(counters: Path) -> dict[str, int]:
    """Return gcov's call count of each `def` and `cdef` function of an extension, by C name."""
    report = json.loads(subprocess.check_output(["gcov", "--json-format", "--stdout", counters]))
    return {
        function["name"]: function["execution_count"]
        for file in report["files"]
        for function in file["functions"]
        if function["name"].startswith(("__pyx_pf_8flowyarn", "__pyx_f_8flowyarn"))
        # Cython generates these accessors for public attributes.
        if not function["name"].endswith(("__get__", "__set__", "__del__"))
    }


@pytest.mark.parametrize("extension", EXTENSION_TESTS)
def test_sanitized_extension_passes_tests_that_call_all_its_functions(
    extension: str, build: Callable[[str], Path], tmp_path: Path
) -> None:
    if extension == "kafka_client":
        require_java()
    directory, report = build(extension), tmp_path / "junit.xml"
    assert passes_tests(extension, directory, f"--junitxml={report}")
    assert [skip.text for skip in ElementTree.parse(report).iter("skipped")] == []
    # The tests would also pass if the product fell back to its Python implementation.
    [counters] = directory.glob("*.gcda")
    counts = call_counts(counters)
    assert counts
    uncalled = [name for name, count in counts.items() if not count]
    assert not uncalled, f"add tests that call these functions to EXTENSION_TESTS: {uncalled}"


def test_sanitizers_detect_planted_overflow_in_kernel(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    source = (sanitized.SOURCES / "kernel.pyx").read_text()
    allocation = "PyBytes_FromStringAndSize(NULL, len(longs))"
    assert allocation in source
    planted = tmp_path / "kernel.pyx"
    planted.write_text(source.replace(allocation, "PyBytes_FromStringAndSize(NULL, 8)"))
    sanitized.build(planted, tmp_path)
    assert not passes_tests("kernel", tmp_path, "-k", "timestamp_filter")
    assert "AddressSanitizer: heap-buffer-overflow" in capfd.readouterr().err


def test_installed_build_is_rejected(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert not passes_tests("kernel", tmp_path)
    assert f"is not the build in {tmp_path}" in capfd.readouterr().err
    assert compiled.kernel
    shutil.copy(str(compiled.kernel.__file__), tmp_path)
    assert not passes_tests("kernel", tmp_path)
    assert "was built without a sanitizer" in capfd.readouterr().err
