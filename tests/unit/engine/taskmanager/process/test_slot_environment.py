from __future__ import annotations

import io
import os
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowyarn.errors import InputError
from flowyarn.hadoop.application_directory import SHIPPED_VARIABLE
from flowyarn_engine.graph.job_graph_pb2 import CachedFile, Environment
from flowyarn_engine.taskmanager.process import slot_environment


@pytest.fixture(autouse=True)
def unchanged_process() -> Iterator[None]:
    path, directory = list(sys.path), os.getcwd()
    yield
    sys.path[:] = path
    os.chdir(directory)


def zipped(**files: str) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return buffer.getvalue()


def test_shipped_python_files_are_importable(tmp_path: Path) -> None:
    blobs = {"1": b"A = 1", "2": zipped(**{"shipped_b.py": "B = 2"})}
    environment = Environment(python_files=["1:shipped_a.py", "2:package.zip"])
    slot_environment.prepare(environment, blobs.__getitem__, tmp_path)
    import shipped_a  # type: ignore[import-not-found]
    import shipped_b  # type: ignore[import-not-found]

    assert (shipped_a.A, shipped_b.B) == (1, 2)
    assert os.getcwd() == str(tmp_path)


def test_shipped_package_can_read_its_data_files(tmp_path: Path) -> None:
    source = "from pathlib import Path; TEXT = Path(__file__).with_name('words').read_text()"
    package = zipped(**{"shipped_d/__init__.py": source, "shipped_d/words": "the a"})
    environment = Environment(python_files=["1:package.zip"])
    slot_environment.prepare(environment, {"1": package}.__getitem__, tmp_path)
    import shipped_d  # type: ignore[import-not-found]

    assert shipped_d.TEXT == "the a"


def test_invalid_zip_package_is_named_in_error(tmp_path: Path) -> None:
    environment = Environment(python_files=["1:package.zip"])
    with pytest.raises(InputError, match=r"package\.zip cannot be unpacked"):
        slot_environment.prepare(environment, {"1": b"no zip"}.__getitem__, tmp_path)


def test_local_slot_uses_the_sys_path_and_working_directory_of_the_client_program(
    tmp_path: Path,
) -> None:
    directory = tmp_path / "program"
    directory.mkdir()
    environment = Environment(local_paths=["/first", "/second"], working_directory=str(directory))
    slot_environment.prepare(environment, dict[str, bytes]().__getitem__, tmp_path)
    assert sys.path[:2] == ["/first", "/second"]
    assert os.getcwd() == str(directory)


def test_missing_client_working_directory_is_ignored(tmp_path: Path) -> None:
    environment = Environment(working_directory=str(tmp_path / "elsewhere"))
    slot_environment.prepare(environment, dict[str, bytes]().__getitem__, tmp_path)
    assert os.getcwd() == str(tmp_path)


def test_unpacked_archives_are_available_in_working_directory(tmp_path: Path) -> None:
    unpacked, work_dir = tmp_path / "unpacked", tmp_path / "work"
    (unpacked / "data").mkdir(parents=True)
    (unpacked / "data" / "words.txt").write_text("words")
    work_dir.mkdir()
    environment = Environment(archives_directory=str(unpacked))
    slot_environment.prepare(environment, dict[str, bytes]().__getitem__, work_dir)
    assert Path("data/words.txt").read_text() == "words"


def test_files_shipped_by_yarn_are_available_in_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "words.txt").write_text("to be")
    (tmp_path / "data").mkdir()
    monkeypatch.setenv("PWD", str(tmp_path))
    monkeypatch.setenv(SHIPPED_VARIABLE, "words.txt/data")
    work_dir = tmp_path / "slot"
    work_dir.mkdir()
    slot_environment.prepare(Environment(), dict[str, bytes]().__getitem__, work_dir)
    assert Path("words.txt").read_text() == "to be" and Path("data").is_dir()


def test_job_packages_override_cluster_packages_but_not_engine_dependencies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", "/bin")
    for name in ("cloudpickle", "shipped_c"):
        (tmp_path / f"{name}.py").write_text("NAME = 'the job'")
    (tmp_path / "more.pth").write_text(str(tmp_path / "more"))
    (tmp_path / "more").mkdir()
    environment = Environment(packages_directory=str(tmp_path))
    before = list(sys.path)
    slot_environment.prepare(environment, dict[str, bytes]().__getitem__, tmp_path)
    import cloudpickle
    import shipped_c  # type: ignore[import-not-found]

    assert sys.path == [str(tmp_path), str(tmp_path / "more"), *before]
    assert shipped_c.NAME == "the job"
    assert callable(cloudpickle.dumps)
    assert os.environ["PATH"] == f"{tmp_path}/bin:/bin"


def test_cached_files_resolve_to_local_paths(tmp_path: Path) -> None:
    files = [
        CachedFile(name="here", path="/etc/hosts"),
        CachedFile(name="shipped", blob="1", executable=True),
    ]
    paths = slot_environment.cached_files(files, {"1": b"#!/bin/sh"}.__getitem__, tmp_path)
    assert paths["here"] == "/etc/hosts"
    assert Path(paths["shipped"]).read_bytes() == b"#!/bin/sh"
    assert os.access(paths["shipped"], os.X_OK)


def test_job_with_pip_requirements_or_a_custom_interpreter_needs_a_separate_process() -> None:
    assert not slot_environment.needs_own_process(Environment(local_paths=["/x"]))
    assert slot_environment.needs_own_process(Environment(requirements="1:r.txt"))
    assert slot_environment.needs_own_process(Environment(python_executable="/usr/bin/python3"))
