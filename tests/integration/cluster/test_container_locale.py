"""The processes of a YARN container do not map the node's locale archive."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.deployment.yarn.container_scripts import master_profile, master_script
from flowyarn.deployment.yarn.container_variables import (
    master_variables,
    python_variables,
    script_start,
)
from flowyarn.system.c_locale import jvm_locale_variables

#: The variables that a container inherits from the NodeManager or from the client.
INHERITED = {"PATH": os.defpath, "LANG": "en_US.UTF-8"}
#: glibc maps the archive before it looks at its content.
MOUNT = "mount -t tmpfs none /usr/lib/locale && truncate -s 200M /usr/lib/locale/locale-archive"
NODE = ("unshare", "--map-root-user", "--mount", "sh", "-c", f'{MOUNT} && exec "$@"', "sh")
PROBE = """
import os, psutil
process = psutil.Process()
mapped = [
    "/locale-archive" in open(f"/proc/{member.pid}/maps").read()
    for member in (process, *process.parents()[:2])
]
with open("\xe4", "w") as file:
    print(*mapped, "\xe4", file=file)
"""
JOB = """
import subprocess
from flowyarn.datastream import StreamExecutionEnvironment

def variables_of_child(_):
    return subprocess.check_output('echo "LANG=$LANG LC_ALL=$LC_ALL"', shell=True, text=True)

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(2)
print("main", variables_of_child(0))
print("slot", *env.from_collection([0]).map(variables_of_child).execute_and_collect())
"""


@pytest.mark.parametrize(("user", "is_mapped"), [({}, False), ({"LANG": "de_DE.UTF-8"}, True)])
def test_shells_and_python_map_the_archive_only_in_the_users_locale(
    tmp_path: Path, user: dict[str, str], is_mapped: bool
) -> None:
    if not shutil.which("unshare") or subprocess.run([*NODE, "true"], check=False).returncode:
        pytest.skip("needs mount namespaces")
    (tmp_path / "probe.py").write_text(PROBE)
    (tmp_path / "profile").write_text(master_profile(None))
    script = script_start(user, is_master=True) + master_script(f"{sys.executable} probe.py")
    (tmp_path / ".skein.sh").write_text(script)
    environ = {**INHERITED, **master_variables(user), "BASH_ENV": "./profile"}
    command = [*NODE, "bash", "-c", "bash .skein.sh"]
    subprocess.run(command, cwd=tmp_path, env=environ, check=True, timeout=DEADLINE_S)
    assert (tmp_path / "\xe4").read_bytes() == f"{f'{is_mapped} ' * 3}\xe4\n".encode()


@pytest.mark.external
@pytest.mark.parametrize(
    ("user_name", "language"), [("miller", ""), ("m\xfcller", ""), ("m\xfcller", "C")]
)
def test_jvm_can_use_the_container_directory_of_any_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, user_name: str, language: str
) -> None:
    if not (java := shutil.which("java")):
        pytest.skip("needs Java")
    monkeypatch.setenv("LANG", language)
    (directory := tmp_path / user_name).mkdir()
    environ = master_variables(jvm_locale_variables(user_name))
    assert (environ.get("LC_ALL") == "C") == user_name.isascii()
    command = [java, "-Dfile.encoding=UTF-8", "-XshowSettings:properties", "-version"]
    ran = subprocess.run(
        command, cwd=directory, env=environ, capture_output=True, check=True, timeout=DEADLINE_S
    )
    assert f"/{user_name}\n".encode() in ran.stderr


@pytest.mark.parametrize("name", ["LANG", "LC_ALL", "LC_TIME", "LOCPATH"])
def test_locale_variable_of_the_user_is_not_overridden(name: str) -> None:
    variables = python_variables({name: "mine"})
    assert variables[name] == "mine" and variables.get("LC_ALL") != "C"


@pytest.mark.parametrize(
    ("launcher", "user", "expected"),
    [
        ((), {}, "slot LANG=en_US.UTF-8 LC_ALL=\n"),
        (("-m", "flowyarn.cli.main", "run"), {}, "main LANG=en_US.UTF-8 LC_ALL=\n"),
        pytest.param(
            (), {"LC_ALL": "C"}, "slot LANG=en_US.UTF-8 LC_ALL=C\n", marks=pytest.mark.extended
        ),
    ],
)
def test_child_processes_of_user_code_do_not_inherit_the_c_locale(
    tmp_path: Path, launcher: tuple[str, ...], user: dict[str, str], expected: str
) -> None:
    (tmp_path / "job.py").write_text(JOB)
    environ = {**INHERITED, **python_variables(user), "HOME": str(tmp_path)}
    environ["FLOW_PID_DIR"] = str(tmp_path / "pids")  # ignore a standalone cluster on this machine
    command = [sys.executable, *launcher, "job.py"]
    output = subprocess.check_output(
        command, cwd=tmp_path, env=environ, text=True, timeout=DEADLINE_S
    )
    assert expected in output
