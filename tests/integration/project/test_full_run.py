"""`scripts/full-test`, in a Git repository whose test commands only write a report."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from subprocess import PIPE

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition

from tests.runner import main
from tests.runner.parts import EXTENDED_PATHS, PARTS
from tests.runner.stages import ROOT, stages

pytestmark = pytest.mark.integration

TEST_COMMAND = """#!/bin/bash
echo "$FLOW_PYTHON $PWD $$" >> "$CALLS"
mkdir -p build/test-reports
echo '<a><testcase classname="m" name="t">{outcome}</testcase></a>' > build/test-reports/unit.xml
{end}
"""
#: Keeps the runner inside `Popen` until its standard input is closed, as a busy machine might.
SLOW_POPEN = """
import subprocess, sys

class Popen(subprocess.Popen):
    def __init__(self, command, **options):
        super().__init__(command, **options)
        if command == [".ci/run"]:
            sys.stdin.read()

subprocess.Popen = Popen
"""


class Repository:
    def __init__(self, directory: Path) -> None:
        self._root, self._calls = directory / "repository", directory / "calls"
        self._environ = {**os.environ, "CALLS": str(self._calls), "XDG_STATE_HOME": str(directory)}
        self._environ.pop("FLOW_PYTHON", None)
        shutil.copytree(ROOT / "tests/runner", self._root / "tests/runner")
        for name in ("scripts/full-test", ".gitignore"):
            self._write(name, (ROOT / name).read_text())
        self._write(".ci/find-python", "#!/bin/sh\necho $1")
        self._git("init")

    def edit_tests(self, outcome: str = "", end: str = "") -> None:
        for name in (".ci/run", "scripts/test"):
            self._write(name, TEST_COMMAND.format(outcome=outcome, end=end))

    def delay_popen(self) -> None:
        self._write("tests/runner/__init__.py", SLOW_POPEN)

    def commit(self, outcome: str = "", end: str = "") -> str:
        self.edit_tests(outcome, end)
        self._git("add", ".")
        self._git("-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-m", "a")
        return self._git("rev-parse", "HEAD")[:8]

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        self._calls.write_text("")
        command = [self._root / "scripts/full-test", *arguments]
        return subprocess.Popen(command, env=self._environ, stdin=PIPE, stdout=PIPE, text=True)

    def run(self, *arguments: str) -> tuple[int, str]:
        process = self.start(*arguments)
        output, _ = process.communicate(timeout=DEADLINE_S)
        return process.returncode, " ".join(output.split())

    def calls(self) -> list[list[str]]:
        """Return the Python, the directory and the pid of each command of the last run."""
        return [line.split() for line in self._calls.read_text().splitlines()]

    def _write(self, name: str, text: str) -> None:
        path = self._root / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def _git(self, *arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=self._root, text=True)


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    # In a Git hook, these variables would point to the developer's repository.
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    return Repository(tmp_path)


@pytest.mark.slow
def test_full_run_resumes_with_the_parts_that_have_not_passed(repository: Repository) -> None:
    commit = repository.commit()
    assert repository.run("ci")[0] == 0
    assert [python for python, _, _ in repository.calls()] == ["newest"]
    exit_code, status = repository.run("--status")
    assert (exit_code, repository.calls()) == (1, [])
    assert f"ci passed {commit}" in status and "sanitizers not run never" in status

    assert repository.run()[0] == 0
    pythons = [python for python, _, _ in repository.calls()]
    assert pythons == ["oldest"] * (len(PARTS) - 2) + ["newest"]
    assert repository.run("--status")[0] == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verdict", "problem"),
    [("FAILED", {"end": "exit 1"}), ("INCOMPLETE", {"outcome": "<skipped/>"})],
)
def test_result_belongs_to_the_commit(
    repository: Repository, verdict: str, problem: dict[str, str]
) -> None:
    good_commit = repository.commit()
    repository.run("ci")
    repository.commit(**problem)
    repository.edit_tests()  # an uncommitted fix
    exit_code, status = repository.run("ci")
    assert exit_code == 1
    assert f"ci {verdict} {good_commit}" in status


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["starting", "running"])
def test_interrupted_part_leaves_no_result_process_or_clone(
    repository: Repository, moment: str
) -> None:
    if moment == "starting":
        repository.delay_popen()
    repository.commit(end=f"exec sleep {HOUR_S}")
    process = repository.start("ci")
    await_condition(repository.calls)
    process.terminate()
    process.communicate(timeout=DEADLINE_S)
    [[_, clone, pid]] = repository.calls()
    assert not Path(clone).exists() and not psutil.pid_exists(int(pid))
    assert "ci not run never" in repository.run("--status")[1]


def test_every_file_of_the_extended_suite_is_in_exactly_one_part(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def files_of(*arguments: str) -> list[Path]:
        request = main.parse(arguments)
        ignored = [ROOT / option.removeprefix("--ignore=") for option in request.pytest_arguments]
        targets = [Path(path) for stage in stages() for path in main.targets_of(stage, request)]
        assert not set(targets) & set(ignored), "pytest does not ignore its own arguments"
        return [
            file
            for target in targets
            for file in (target.rglob("test_*.py") if target.is_dir() else [target])
            if not any(map(file.is_relative_to, ignored))
        ]

    monkeypatch.chdir(ROOT)
    in_parts = [file for name in EXTENDED_PATHS for file in files_of(*PARTS[name].command[1:])]
    assert sorted(in_parts) == sorted(files_of("--suite", "extended"))
