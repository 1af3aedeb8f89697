"""Packing the test run's Python environment and unpacking it in another directory."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import fsspec
import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.yarn.environment import ShippedEnvironment, ship_environment

pytestmark = [pytest.mark.integration, pytest.mark.extended]

LOOK = """
import ctypes, hashlib, importlib, importlib.metadata, inspect, json, os, pkgutil, ssl, sqlite3, sys
import numpy, pyarrow, grpc, yaml, cryptography.hazmat.bindings._rust, skein, mmh3
import flowyarn_engine.entrypoint.task_manager as module
maps = {line.split()[-1] for line in open("/proc/self/maps") if "/" in line}
print(json.dumps({
    "executable": sys.executable, "prefix": sys.prefix, "path": sys.path, "module": module.__file__,
    "compiled": module.__spec__.cached, "has_compiled": os.path.exists(module.__spec__.cached),
    "maps": sorted(maps), "source": inspect.getsource(json.dumps)[:9],
    "entry_points": [
        entry.value for entry in importlib.metadata.entry_points(group="console_scripts")
    ],
    "variables": sorted(os.environ), "openssl": ssl.OPENSSL_VERSION,
    "pytest": importlib.util.find_spec("pytest") is not None,
}))
"""


class Shipping:
    """A helper that ships the test run's environment to a local directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.messages: list[str] = []

    def ship(self) -> ShippedEnvironment:
        self.messages.clear()
        return ship_environment(
            fsspec.filesystem("file"),
            f"file://{self.directory}/cluster",
            Configuration({}),
            self.messages.append,
        )

    def unpack(self, shipped: ShippedEnvironment, container: Path) -> None:
        for name, url in shipped.files.items():
            (container / name).mkdir(parents=True, exist_ok=True)
            archive = url.removeprefix("file://")
            subprocess.run(["tar", "-xzf", archive, "-C", container / name], check=True)


@pytest.fixture(scope="module")
def shipping(tmp_path_factory: pytest.TempPathFactory) -> Any:
    with pytest.MonkeyPatch.context() as patch:
        directory = tmp_path_factory.mktemp("shipping")
        patch.setenv("XDG_CACHE_HOME", str(directory / "cache"))
        yield Shipping(directory)


@pytest.fixture(scope="module")
def container(shipping: Shipping) -> Path:
    container = shipping.directory / "container"
    shipping.unpack(shipping.ship(), container)
    return container


def run(container: Path, code: str, **variables: str) -> Any:
    shell = f"exec env/bin/python -P -c '{code}'"
    done = subprocess.run(
        ["/bin/sh", "-c", shell], cwd=container, env=variables, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


def test_unpacked_python_environment_depends_only_on_the_libc_of_the_host(container: Path) -> None:
    seen = run(container, LOOK)
    assert seen["executable"] == f"{container}/env/bin/python"
    assert seen["prefix"] == f"{container}/env"
    assert all(path.startswith(str(container)) for path in seen["path"])
    assert seen["module"].startswith(f"{container}/sources/")
    assert seen["has_compiled"]
    assert seen["source"] == "def dumps"
    # Programs discover third-party connectors through entry points, so both editable and regular
    # packages must keep theirs.
    assert {"flowyarn.cli.start:flow", "numpy._configtool:main"} <= set(seen["entry_points"])
    assert not seen["pytest"]
    assert [
        variable for variable in seen["variables"] if "PYTHON" in variable or "LD_" in variable
    ] == []
    outside = [
        path for path in seen["maps"] if not path.startswith(str(container)) and ".so" in path
    ]
    of_libc = ("libc.", "libm.", "ld-", "libdl.", "libpthread.", "librt.", "libutil.", "libresolv.")
    names = [path.rpartition("/")[2] for path in outside]
    assert [name for name in names if not name.startswith((*of_libc, "libc-", "libm-"))] == []


def test_child_processes_use_shipped_environment(container: Path) -> None:
    code = (
        "import json, subprocess, sys; "
        'print(subprocess.run([sys.executable, "-c", '
        '"import flowyarn, json; print(json.dumps(flowyarn.__file__))"], '
        "capture_output=True, text=True, check=True).stdout.strip())"
    )
    assert run(container, code) == f"{container}/sources/flowyarn/__init__.py"


def test_unchanged_environment_is_not_repacked(shipping: Shipping, container: Path) -> None:
    first = shipping.ship()
    # Ignore the sources archive, because a developer may edit flowyarn while this test runs.
    assert not [message for message in shipping.messages if "the Python environment" in message]
    large, small = (Path(first.files[kind].removeprefix("file://")) for kind in ("env", "sources"))
    assert large.stat().st_size > 10 * small.stat().st_size
    # The archive contains the compressed sources and their bytecode, and no other large files.
    source_bytes = sum(file.stat().st_size for file in (container / "sources").rglob("*.py"))
    assert small.stat().st_size < 1.2 * source_bytes
    # An archive that is missing on the cluster is uploaded again without being repacked.
    large.unlink()
    assert shipping.ship().files["env"] == first.files["env"]
    assert large.exists()
    assert not [message for message in shipping.messages if message.startswith("pack")]


@pytest.mark.skipif(not Path("/usr/bin/python3.11").exists(), reason="needs /usr/bin/python3.11")
@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="needs Python 3.11 in .venv")
@pytest.mark.extended
def test_venv_of_system_python_can_be_shipped(shipping: Shipping, tmp_path: Path) -> None:
    """Debian's Python has different package directories, no shared libpython and no rpath."""
    venv = tmp_path / "made"
    subprocess.run(["/usr/bin/python3.11", "-m", "venv", "--without-pip", venv], check=True)
    (site,) = venv.glob("lib/python3*/site-packages")
    (ours,) = (entry for entry in sys.path if entry.endswith("site-packages"))
    for path in Path(ours).iterdir():
        if not path.name.startswith(("mypy", "ruff", "pyarrow", "__pycache__")):
            (site / path.name).symlink_to(path)
    code = (
        "import json, sys, fsspec; from flowyarn.common.configuration import Configuration; "
        "from flowyarn.deployment.yarn.environment import ship_environment; "
        f"shipped = ship_environment(fsspec.filesystem('file'), 'file://{tmp_path}/cluster', "
        "Configuration({}), lambda _: None); print(json.dumps(shipped.files))"
    )
    done = subprocess.run(
        [venv / "bin/python", "-c", code],
        env={"XDG_CACHE_HOME": str(tmp_path / "cache"), "HOME": "/nonexistent"},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    container = tmp_path / "container"
    shipping.unpack(ShippedEnvironment(json.loads(done.stdout), ""), container)
    look = (
        "import ssl, ctypes, sqlite3, numpy, flowyarn, json, sys; "
        "print(json.dumps([sys.prefix, numpy.__file__, flowyarn.__file__, ssl._ssl.__file__]))"
    )
    prefix, *files = run(container, look)
    assert prefix == f"{container}/env"
    assert [file for file in files if not file.startswith(str(container))] == []
