"""Programs that tests need in addition to Python."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

#: The exit code with which a script reports that it cannot install a requirement on this machine.
UNAVAILABLE = 3
#: Set while a test of the `core` or `slow` suite runs.
PYTHON_ONLY_VARIABLE = "FLOWYARN_TEST_PYTHON_ONLY"

_SCRIPTS = Path(__file__).parents[2] / "scripts"
_INSTALL = _SCRIPTS / "install-packages"
_PACKAGES = {
    "chromedriver": ["chromium-driver"],
    "chromium": ["chromium", "fonts-dejavu-core"],
    "gcc": ["gcc", "libc6-dev"],
    "javac": ["default-jdk-headless"],
    "kadmin.local": ["krb5-admin-server"],
    "kinit": ["krb5-user"],
    "krb5kdc": ["krb5-kdc"],
    "mvn": ["maven"],
    "npm": ["npm"],
}


def require(*programs: str) -> None:
    """Install the programs that are missing, or skip the test if that is impossible."""
    forbid_in_python_only_suite(" and ".join(programs))
    path = f"{os.environ['PATH']}:/usr/sbin"
    missing = [program for program in programs if shutil.which(program, path=path) is None]
    if missing:
        packages = [package for program in missing for package in _PACKAGES[program]]
        result = subprocess.run([_INSTALL, *packages], capture_output=True, text=True)
        skip_if_unavailable(result)
        assert result.returncode == 0, result.stderr


def require_java() -> None:
    """Require a JDK, and Maven to download jars."""
    require("javac", "mvn")
    java_command()


def java_command() -> str:
    """Return a `java` that can run Hadoop, Spark and Flink, or skip the test if there is none."""
    result = subprocess.run([_SCRIPTS / "find-java"], capture_output=True, text=True)
    skip_if_unavailable(result)
    assert result.returncode == 0, result.stderr
    return f"{result.stdout.strip()}/bin/java"


def skip_if_unavailable(result: subprocess.CompletedProcess[str]) -> None:
    """Skip the test if a script reported a requirement that it cannot install."""
    if result.returncode == UNAVAILABLE:
        pytest.skip(missing_requirement(result))


def missing_requirement(result: subprocess.CompletedProcess[str]) -> str:
    """Return the "needs ..." part of the error of a script that exited with `UNAVAILABLE`."""
    return "needs " + result.stderr.rpartition("needs ")[2].splitlines()[0]


def forbid_in_python_only_suite(requirement: str) -> None:
    """Fail a test that uses `requirement` although its suite promises to need only Python."""
    if PYTHON_ONLY_VARIABLE in os.environ:
        pytest.fail(f"this test uses {requirement}; mark it with pytest.mark.external")
