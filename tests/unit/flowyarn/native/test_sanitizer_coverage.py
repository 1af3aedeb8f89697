"""Every extension has tests that `tests/sanitizers/` runs under sanitizers."""

from __future__ import annotations

import pytest

from tests.fuzz.sanitized import ROOT, SOURCES
from tests.sanitizers.extension_tests import EXTENSION_TESTS


@pytest.mark.parametrize("extension", sorted(source.stem for source in SOURCES.glob("*.pyx")))
def test_extension_has_tests_for_sanitizers(extension: str) -> None:
    tests = EXTENSION_TESTS.get(extension)
    assert tests, f"list the tests of {extension}.pyx in tests/sanitizers/extension_tests.py"
    for test in tests:
        path, _, function = test.partition("::")
        source = (ROOT / path).read_text()
        assert not function or f"def {function}(" in source, f"{test} does not exist"
