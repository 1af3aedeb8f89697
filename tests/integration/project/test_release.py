"""Release artifacts, built as in `scripts/build` and installed in a clean environment."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tarfile
import zipfile
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest
from packaging.metadata import Metadata
from ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.external]

HOME = Path(__file__).parents[3]


def run(*command: object, directory: Path, **variables: str) -> str:
    """Run a command without inherited `FLOW_*` variables or `PYTHONPATH`, and return its stdout."""
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("FLOW_")}
    inherited.pop("PYTHONPATH", None)
    done = subprocess.run(
        [str(argument) for argument in command],
        env={**inherited, "HOME": str(directory), **variables},
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the source distribution and the wheel built from it."""
    directory = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "build", "--outdir", directory, HOME, directory=directory)
    return directory


@pytest.mark.extended
def test_sdist_and_wheel_are_complete(released: Path) -> None:
    [sources], [wheel] = released.glob("*.tar.gz"), released.glob("*.whl")
    with tarfile.open(sources) as archive:
        in_sources = {name.partition("/")[2] for name in archive.getnames()}
        metadata = archive.extractfile(f"{sources.name.removesuffix('.tar.gz')}/PKG-INFO")
        assert metadata is not None
        description = Metadata.from_email(metadata.read(), validate=True)  # as a package index does
    assert description.description_content_type == "text/markdown"
    assert {"conf/flow-conf.yaml", "LICENSE"} <= in_sources
    native = HOME / "flowyarn/native"
    native_sources = [*native.glob("*.p[xy][xdi]"), *native.glob("*.h")]
    assert {str(path.relative_to(HOME)) for path in native_sources} <= in_sources
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
    assert {"flowyarn/py.typed", "flowyarn_engine/rest/static/index.html"} <= names
    for source in native.glob("*.pyx"):
        extension = f"flowyarn/native/{source.stem}"
        assert {f"{extension}.pyi", extension + EXTENSION_SUFFIXES[0]} <= names
    assert any(name.endswith("share/flowyarn/conf/flow-conf.yaml") for name in names)
    packages = {
        name.partition("/")[0] for name in names if not re.search(r"\.(dist-info|data)/", name)
    }
    assert packages == {"flowyarn", "flowyarn_engine"}


@pytest.mark.extended
def test_wheel_installed_with_pip_runs_an_example_locally_and_on_a_cluster(
    released: Path, tmp_path: Path
) -> None:
    run(sys.executable, "-m", "venv", "new", directory=tmp_path)
    python, flow = tmp_path / "new/bin/python", tmp_path / "new/bin/flow"
    # Pin the dependencies to the versions that CI uses. Newer releases are not tested here.
    pinned = re.findall(r"^(\w.*?) \\$", (HOME / ".ci/requirements.txt").read_text(), re.M)
    (tmp_path / "known").write_text(
        "\n".join(re.sub(r"\[.*?\]", "", requirement) for requirement in pinned)
    )
    install = (python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check")
    run(*install, "-c", "known", *released.glob("*.whl"), directory=tmp_path)

    job = (HOME / "examples/word_count.py", "--input", HOME / "LICENSE")
    assert "(the," in run(python, *job, directory=tmp_path)
    ports = ("-D", f"rest.port={free_port()}", "-D", f"jobmanager.rpc.port={free_port()}")
    run_directory = {"FLOW_RUN_DIR": str(tmp_path / "run")}
    run(flow, "cluster", "start", *ports, directory=tmp_path, **run_directory)
    try:
        assert "JobManager" in run(flow, "cluster", "status", directory=tmp_path, **run_directory)
        run(flow, "run", *job, directory=tmp_path, **run_directory)
        assert "(the," in run(flow, "logs", "--file", ".out", directory=tmp_path, **run_directory)
    finally:
        run(flow, "cluster", "stop", directory=tmp_path, **run_directory)
