"""Runs the containers' scripts in a real shell, and explains their reports as the client does."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.deployment.yarn.container_scripts import (
    master_profile,
    master_script,
    task_manager_script,
)
from flowyarn.hadoop.container_failures import (
    ContainerFailure,
    job_manager_failure,
    task_manager_failure,
)

#: Like skein's JVM, this command starts the script as a child and ignores its exit code.
JVM = """bash -c 'bash .skein.sh >logs/application.driver.log 2>&1; exit 0'"""
FAILED = (
    "Application application_1_0001 failed 2 times due to AM Container for "
    "appattempt_1_0001_000002 exited with  exitCode: {code}\n"
    "Failing this attempt.Diagnostics: [2026-12-29 10:00:00.000]Exception from container-launch.\n"
    "Last 4096 bytes of prelaunch.err :\n{tail}\nLast 4096 bytes of prelaunch.err :\n{tail}\n"
)


def run(directory: Path, command: str, *prefix: str, **environ: str) -> tuple[int, str]:
    (directory / "logs").mkdir(exist_ok=True)
    environ = {
        "PATH": f"{directory}:{os.environ['PATH']}",
        "LOG_DIRS": f"{directory}/logs,{directory}/other",
        "NM_HOST": "node7",
        **environ,
    }
    ran = subprocess.run(
        [*prefix, "bash", "-c", command],
        cwd=directory,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    return ran.returncode, ran.stderr


def master_failure(directory: Path, command: str, jvm: str = JVM) -> ContainerFailure:
    (directory / "profile").write_text(master_profile(None))
    (directory / ".skein.sh").write_text(master_script(command))
    code, stderr = run(directory, f"{jvm} >logs/application.master.log 2>&1", BASH_ENV="./profile")
    assert code not in (0, 137, 143), "YARN would not report the container's standard error"
    return job_manager_failure(FAILED.format(code=code, tail=stderr[-4096:]))


def executable(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    path.chmod(0o755)


def test_binary_for_another_architecture_is_reported(tmp_path: Path) -> None:
    binary = Path("/bin/true").read_bytes()
    executable(tmp_path / "python", binary[:18] + b"\x32\x00" + binary[20:])  # Itanium
    failure = master_failure(tmp_path, "./python")
    assert failure.lines == (
        "the JobManager's container failed 2 times",
        "./python: cannot execute binary file: Exec format error",
        "Python on node7 ended with exit code 126",
    )
    assert "must be x86-64" in failure.remedy


def test_node_with_another_architecture_is_named_if_the_jvm_fails(tmp_path: Path) -> None:
    executable(tmp_path / "uname", b"#!/bin/sh\necho aarch64\n")
    executable(tmp_path / "java", b"#!/bin/sh\necho SslProvider: OPENSSL; exit 10\n")
    failure = master_failure(tmp_path, "", "java")
    assert "node node7 has the architecture aarch64" in failure.lines
    assert "must be x86-64" in failure.remedy


def test_missing_shared_library_is_reported(tmp_path: Path) -> None:
    binary = Path("/bin/true").read_bytes().replace(b"libc.so.6\0", b"libq.so.6\0")
    executable(tmp_path / "python", binary)
    failure = master_failure(tmp_path, "./python")
    assert "libq.so.6: cannot open shared object file" in failure.lines[1]
    assert failure.remedy.startswith("install the library")


def test_long_java_stack_trace_does_not_displace_the_cause(tmp_path: Path) -> None:
    cause = "java.lang.UnsupportedClassVersionError: Unsupported major.minor version 52.0"
    trace = f'Exception in thread "main" {cause}\n' + "\tat java.lang.A.b(A.java:1)\n" * 300
    (tmp_path / "trace").write_text(f"Picked up JAVA_TOOL_OPTIONS: -Xrs\n{trace}")
    failure = master_failure(tmp_path, "", "bash -c 'cat trace; exit 1'")
    assert failure.lines[1:-1] == (cause,)
    assert "Java is too old" in failure.remedy


@pytest.mark.parametrize("code", [0, 137, 143])
def test_profile_retains_the_exit_code_of_a_killed_jvm(tmp_path: Path, code: int) -> None:
    (tmp_path / "profile").write_text(master_profile(None))
    assert run(tmp_path, f"sh -c 'exit {code}'", BASH_ENV="./profile") == (code, "")


@pytest.mark.parametrize("path", ["./mine", "$PWD/mine", "{{PWD}}/mine"])
def test_profile_reads_the_users_profile(tmp_path: Path, path: str) -> None:
    (tmp_path / "mine").write_text("CODE=143")
    (tmp_path / "profile").write_text(master_profile(path))
    assert run(tmp_path, "exit $CODE", BASH_ENV="./profile") == (143, "")


def task_manager_report(directory: Path, command: str, *prefix: str) -> str | None:
    """Return the report that the script passes to Hadoop's `-put`, or None."""
    java = directory / "jdk" / "bin" / "java"
    java.parent.mkdir(parents=True)
    executable(java, b'#!/bin/bash\ncp "${@: -2}"\n')
    (directory / "app").mkdir()
    environ = {
        "JAVA_HOME": str(directory / "jdk"),
        "SKEIN_APPLICATION_ID": "app",
        "FLOW_TM_ID": "t",
    }
    run(directory, task_manager_script(command, str(directory)), *prefix, **environ)
    report = directory / "app" / "t.failed-start"
    return task_manager_failure(report.read_text()) if report.exists() else None


def test_import_error_of_a_task_manager_is_reduced_to_one_frame(tmp_path: Path) -> None:
    (tmp_path / "outer.py").write_text("import inner")
    (tmp_path / "inner.py").write_text("import absent")
    report = task_manager_report(tmp_path, f"{sys.executable} -c 'import outer'")
    assert report is not None
    assert report.startswith(
        f'File "{tmp_path}/inner.py", line 1, in <module>; '
        "ModuleNotFoundError: No module named 'absent'; exit code 1. Hint: check that the import"
    )


def test_task_manager_that_was_ready_writes_no_report(tmp_path: Path) -> None:
    assert task_manager_report(tmp_path, """sh -c 'touch "$FLOW_READY_FILE"; exit 1'""") is None


def test_noexec_directory_is_reported(tmp_path: Path) -> None:
    work = tmp_path / "work"
    work.mkdir()
    mount = f'mount -t tmpfs -o noexec none {work} && cd {work} && cp /bin/true python && exec "$@"'
    prefix = ("unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh")
    if not shutil.which("unshare") or run(tmp_path, ":", *prefix)[0]:
        pytest.skip("needs mount namespaces")
    report = task_manager_report(tmp_path, "./python", *prefix)
    assert report is not None
    assert f"{work} on node node7 is mounted noexec" in report
    assert report.endswith("yarn.nodemanager.local-dirs without noexec")
