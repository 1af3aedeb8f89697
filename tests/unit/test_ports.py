"""A port that a test has reserved is given to no other test."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import ports
import pytest


def test_reserved_ports_are_not_returned_again() -> None:
    first = ports.free_port(2)
    with pytest.raises(OSError, match="no 1 consecutive ports are free"):
        ports.free_port(candidates=range(first, first + 2))


def test_reserved_port_is_not_returned_to_another_process() -> None:
    port = ports.free_port()
    program = f"import ports; ports.free_port(candidates=range({port}, {port + 1}))"
    directory = Path(ports.__file__).parent
    result = subprocess.run([sys.executable, "-c", program], cwd=directory, capture_output=True)
    assert b"no 1 consecutive ports are free" in result.stderr
