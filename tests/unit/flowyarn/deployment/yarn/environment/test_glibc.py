"""Tests for the script that chooses between the node's glibc and the shipped one."""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest
from fsspec.implementations.local import LocalFileSystem

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.yarn.environment.glibc import LAUNCHER, glibc_files, glibc_members
from flowyarn.deployment.yarn.environment.shipping import ship_environment
from flowyarn.errors import ProgramError

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

INTERPRETER = Path("/proc/self/exe").resolve()
REPORT = """
import json, os, subprocess, sys
libc = "print(*{line.split()[-1] for line in open('/proc/self/maps') if '/libc.so' in line})"
child = subprocess.check_output([sys.executable, "-c", libc], text=True, cwd="/")
shell = subprocess.check_output("cat /proc/self/maps; env", shell=True, text=True)
print(json.dumps([child.strip(), shell]))
"""


def required_minor() -> int:
    """Return the interpreter's newest symbol version, without flowyarn's ELF parser."""
    return max(map(int, re.findall(rb"GLIBC_2\.(\d+)[.\d]*\0", INTERPRETER.read_bytes())))


@pytest.fixture(scope="module")
def container(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("a container")
    for member in glibc_members([INTERPRETER]):
        path = directory / "env" / member.name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(member.read())
        path.chmod(0o755)
    (directory / "env/bin/python").symlink_to(INTERPRETER)
    return directory


@pytest.mark.parametrize(
    "getconf, is_shipped",
    [
        ("echo glibc 2.{older}", True),
        ("echo glibc 2.{required}", False),
        ("echo glibc 2.{required}.9000", False),
        ("echo glibc 2.100", False),
        ("exit 127", True),
    ],
)
def test_python_and_its_children_use_the_shipped_glibc_only_on_an_older_node(
    container: Path, tmp_path: Path, getconf: str, is_shipped: bool
) -> None:
    required = required_minor()
    script = getconf.format(older=required - 1, required=required)
    (tmp_path / "getconf").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "getconf").chmod(0o755)
    environ = {"PATH": f"{tmp_path}:{os.defpath}", "PYTHONHOME": sys.base_prefix}
    result = subprocess.run(
        [f"env/{LAUNCHER}", "-c", REPORT], cwd=container, env=environ, capture_output=True
    )
    assert result.stderr == b""
    libc, node_program = json.loads(result.stdout)
    assert libc.endswith("/env/glibc/libc.so.6") == is_shipped
    assert "glibc" not in node_program and "LAUNCHER" not in node_program


def test_glibc_of_another_architecture_is_rejected_before_any_upload(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(platform, "machine", lambda: "aarch64")
    with pytest.raises(ProgramError, match="(?s)not supported on aarch64.*glibc.*x86-64 only"):
        ship_environment(LocalFileSystem(), tmp_path.as_uri(), Configuration(), print)
    assert list(tmp_path.iterdir()) == []


def test_shipped_glibc_does_not_load_the_character_set_modules_of_the_node(container: Path) -> None:
    probe = "import ctypes; print(ctypes.CDLL(None).iconv_open(b'UTF-8', b'GBK') != -1)"
    native = subprocess.check_output([INTERPRETER, "-c", probe], text=True)
    if native != "True\n":
        pytest.skip("needs glibc's module for GBK")
    runner = container / "env/glibc/run"
    assert subprocess.check_output([runner, INTERPRETER, "-c", probe], text=True) == "False\n"


def test_shipped_glibc_does_not_map_the_locale_archive_of_the_node(container: Path) -> None:
    mount = "mount -t tmpfs none /usr/lib/locale && truncate -s 100M /usr/lib/locale/locale-archive"
    node = ["unshare", "--map-root-user", "--mount", "sh", "-c", f'{mount} && exec "$@"', "sh"]
    if not shutil.which("unshare") or subprocess.run([*node, "true"], check=False).returncode:
        pytest.skip("needs mount namespaces")
    probe = "import sys; print('/locale-archive' in open('/proc/self/maps').read(), '\\xe4')"
    environ = {"PATH": os.defpath, "LANG": "en_US.UTF-8"}

    def output(*runner: Path) -> bytes:
        return subprocess.check_output([*node, *runner, INTERPRETER, "-c", probe], env=environ)

    assert output() == "True \xe4\n".encode()
    assert output(container / "env/glibc/run") == "False \xe4\n".encode()


def test_shipped_glibc_searches_the_users_library_path(container: Path, tmp_path: Path) -> None:
    shutil.copy(container / "env/glibc/libanl.so.1", tmp_path / "libmine.so")
    # The user's directory may also have the node's glibc, which must not be loaded.
    (tmp_path / "libc.so.6").write_bytes(Path(glibc_files()["glibc/libc.so.6"]).read_bytes())
    probe = "import ctypes; ctypes.CDLL('libmine.so'); print(open('/proc/self/maps').read())"
    command = [container / "env/glibc/run", INTERPRETER, "-c", probe]
    maps = subprocess.check_output(command, env={"LD_LIBRARY_PATH": str(tmp_path)}, text=True)
    assert f"{tmp_path}/libmine.so" in maps and f"{tmp_path}/libc.so.6" not in maps


def on_shipped_glibc(container: Path, code: str) -> str:
    """Run Python code on the shipped glibc, in an interpreter like that of `-pyexec`."""
    command = [container / "env/glibc/run", INTERPRETER, "-c", code]
    environ = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    return subprocess.check_output(command, env=environ, text=True)


def test_interpreter_of_a_virtual_environment_is_loaded_by_its_real_path(
    container: Path, tmp_path: Path
) -> None:
    """`$ORIGIN`, through which some interpreters find libpython, derives from that path."""
    venv.create(tmp_path, symlinks=True)
    probe = "import sys; print(sys.prefix, sys.executable, sys.orig_argv[0])"
    output = on_shipped_glibc(
        container,
        "import subprocess; from flowyarn.system.shipped_glibc import on_same_glibc\n"
        f"subprocess.run([*on_same_glibc('{tmp_path}/bin/python'), '-c', {probe!r}])",
    )
    assert output == f"{tmp_path} {tmp_path}/bin/python {INTERPRETER}\n"


def test_helper_processes_of_another_interpreter_use_the_shipped_glibc(
    container: Path, tmp_path: Path
) -> None:
    (tmp_path / "pip.py").write_text("import os; exit(os.readlink('/proc/self/exe'))")
    output = on_shipped_glibc(
        container,
        f"""
import os, pathlib, sys
from flowyarn.connectors.kafka import kerberos
from flowyarn.system.pip import pip_install
kerberos._PROGRAM = "import json,os; input(); print(json.dumps([0, os.readlink('/proc/self/exe')]))"
print(kerberos.RelayProcess(kerberos.RelaySettings([], "", "", "", None))._servers)
os.environ["PYTHONPATH"] = "{tmp_path}"
print(pip_install(sys.executable, pathlib.Path(os.devnull), None, pathlib.Path("{tmp_path}")))
""",
    )
    assert output.splitlines() == [f"{container}/env/glibc/ld-linux-x86-64.so.2"] * 2
