from __future__ import annotations

import pytest

from flowyarn.hadoop.container_failures import (
    ContainerFailure,
    job_manager_failure,
    localization_failure,
    task_manager_failure,
    with_memory_remedy,
)

KILLED = """\
Application application_1_0001 failed 2 times (global limit =2; local limit is =5) due to AM \
Container for appattempt_1_0001_000002 exited with  exitCode: -103
Failing this attempt.Diagnostics: [2026-12-29 10:00:00.000]Container [pid=7,containerID=c] is \
running {limit}. Current usage: 1.1 GB of 1 GB physical memory used; 2.2 GB of 2.1 GB virtual \
memory used. Killing container.
[2026-12-29 10:00:00.100]Container killed on request. Exit code is 143
"""


@pytest.mark.parametrize(
    ("limit", "usage", "remedy"),
    [
        ("beyond virtual memory limits", "2.2 GB of 2.1 GB virtual", "vmem-pmem-ratio"),
        ("9B beyond the 'VIRTUAL' memory limit", "2.2 GB of 2.1 GB virtual", "vmem-pmem-ratio"),
        ("beyond physical memory limits", "1.1 GB of 1 GB physical", "(-jm)"),
        ("9B beyond the 'PHYSICAL' memory limit", "1.1 GB of 1 GB physical", "(-jm)"),
    ],
)
def test_memory_kill_shows_only_the_exceeded_limit(limit: str, usage: str, remedy: str) -> None:
    failure = job_manager_failure(KILLED.format(limit=limit))
    _, cause = failure.lines
    assert cause.endswith(f"memory: {usage} memory used")
    assert failure.remedy.endswith(remedy)


def test_diagnostics_of_a_failed_job_are_unchanged() -> None:
    lines = ("job failed", '  File "a.py", line 1, in <module>', "ImportError: log> x")
    assert job_manager_failure("\n".join(lines)) == ContainerFailure(lines)


@pytest.mark.parametrize(
    ("output", "remedy"),
    [
        ("FATAL: kernel too old", "the node's kernel is too old"),
        ("ImportError: libc.so.6: version `GLIBC_2.38' not found (required by a.so)", "manylinux"),
        ("env/bin/start-python: /bin/sh: bad interpreter: Permission denied", "without noexec"),
        ("Fatal glibc error: CPU does not support x86-64-v2", "the node's CPU is too old"),
        ("env/glibc/libc.so.6: CPU ISA level is lower than required", "the node's CPU is too old"),
        ("exit code 137", "raise the TaskManagers' memory (-tm)"),
    ],
)
def test_task_manager_failure_has_a_remedy(output: str, remedy: str) -> None:
    cause, _, hint = task_manager_failure(output).partition(". Hint: ")
    assert cause == output
    assert remedy in hint


def test_localization_failure_omits_the_stack_trace() -> None:
    cause = "File does not exist: hdfs://a/b"
    failure = localization_failure(
        f"[2026-12-29 10:00:00.000]{cause}\njava.io.FileNotFoundException: {cause}\n"
        f"\tat org.A.b(A.java:1)\nCaused by: {cause}\n"
    )
    assert failure.startswith(f"the node could not fetch the container's files: {cause}. Hint: ")
    assert localization_failure("Container released on a *lost* node") == ""


def test_memory_remedy_is_added_only_to_memory_kills() -> None:
    assert with_memory_remedy("killed by YARN for using too much memory").endswith("(-tm)")
    assert with_memory_remedy("exit code 137") == "exit code 137"
