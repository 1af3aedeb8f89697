"""The sanitized builds that the tests of this directory share."""

from __future__ import annotations

import functools
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn.native import compiled
from tests.fuzz import sanitized


@pytest.fixture(scope="session", autouse=True)
def require_sanitizers() -> None:
    runtime = Path(subprocess.getoutput("gcc -print-file-name=libasan.so"))
    if sys.platform != "linux" or not runtime.is_file() or compiled.kernel is None:
        pytest.skip("needs Linux, gcc with libasan, and the compiled extensions")


@pytest.fixture(scope="session")
def build(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """A function that builds an extension once, and returns the directory of the build."""

    @functools.cache
    def build_once(extension: str) -> Path:
        directory = tmp_path_factory.mktemp(extension)
        sanitized.build(sanitized.SOURCES / f"{extension}.pyx", directory, "--coverage")
        return directory

    return build_once
