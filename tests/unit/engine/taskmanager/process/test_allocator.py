"""Tests that the allocator settings take effect in the processes that run tasks."""

from __future__ import annotations

import resource
import subprocess
import sys

import pytest

from flowyarn_engine.taskmanager.process import allocator

#: Repeatedly allocates and frees 4 MiB, then prints the number of page faults.
CHURN = """
import ctypes, resource
libc = ctypes.CDLL(None)
libc.malloc.restype = ctypes.c_void_p
libc.free.argtypes = [ctypes.c_void_p]
def churn(times):
    for _ in range(times):
        blocks = [libc.malloc(2 << 20) for _ in range(2)]
        for block in blocks:
            ctypes.memset(block, 1, 2 << 20)
        for block in blocks:
            libc.free(block)
churn(2)
before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
churn(50)
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


def faults(code: str, variables: dict[str, str]) -> int:
    done = subprocess.run(
        [sys.executable, "-c", code], env=variables, capture_output=True, text=True, check=True
    )
    return int(done.stdout)


@pytest.mark.parametrize("method", ["variables", "tune"])
def test_tuned_allocator_does_not_return_freed_memory_to_the_kernel(method: str) -> None:
    tuned = "from flowyarn_engine.taskmanager.process import allocator\nallocator.tune()\n" + CHURN
    tuned_faults = (
        faults(CHURN, allocator.variables()) if method == "variables" else faults(tuned, {})
    )
    pages = 4 * (1 << 20) // resource.getpagesize()
    assert tuned_faults < 2 * pages, "freed blocks were returned to the kernel"
