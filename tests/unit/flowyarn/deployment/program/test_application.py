import os
import zipfile
from pathlib import Path
from typing import Any

import pytest

from flowyarn.client.program import find_program
from flowyarn.deployment.program.application import imported_siblings, package_program
from flowyarn.errors import ProgramError


@pytest.fixture
def work(tmp_path: Path) -> Path:
    files = {
        "job.py": "import os, near\nfrom package.inner import x\nimport json.decoder\n",
        "near.py": "import far\n",
        "far.py": "import near, job\n",
        "unused.py": "",
        "package/__init__.py": "",
        "package/inner.py": "import deep\n",
        "deep.py": "",
        "lib/module.py": "",
    }
    for name, text in files.items():
        path = tmp_path / "work" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return tmp_path / "work"


def packed(work: Path, program: str, *, imports: tuple[str, ...] = (), **more: Any) -> Any:
    entry = more.pop("entry", None)
    path = work.parent / "program.zip"
    description = package_program(
        find_program(str(work / program), entry=entry), ["--x", "1"], more, imports, path
    )
    with zipfile.ZipFile(path) as archive:
        return description, set(archive.namelist())


def test_package_includes_transitive_local_imports_of_script(work: Path) -> None:
    description, names = packed(work, "job.py")
    assert description["program"]["target"] == "program/main/job.py"
    assert description["program"]["arguments"] == ["--x", "1"]
    modules = {"job", "near", "far", "deep", "package/__init__", "package/inner"}
    assert names == {f"main/{name}.py" for name in modules}


def test_application_package_includes_local_python_files_and_import_path_entries(
    work: Path,
) -> None:
    description, names = packed(
        work,
        "unused.py",
        imports=(f"{work}/near.py", f"{work}/lib"),
        python_files=[f"{work}/near.py", "hdfs://h/far.zip"],
        python_archives=[["hdfs://h/4567.zip", "data"]],
        python_requirements=["hdfs://h/0123.tar.gz", None],
        parallelism=3,
    )
    assert description["program"]["search_paths"] == ["program/imports/0", "program/imports/1/lib"]
    assert description["context"] == {
        "python_files": ["program/files/near.py", "hdfs://h/far.zip"],
        "python_archives": [["hdfs://h/4567.zip", "data"]],
        "python_requirements": ["hdfs://h/0123.tar.gz", None],
        "parallelism": 3,
    }
    assert {"imports/0/near.py", "imports/1/lib/module.py", "files/near.py"} <= names


def test_application_package_includes_the_entry_point_module_and_its_imports(work: Path) -> None:
    description, names = packed(work, "near.py", entry="near:main")
    assert description["program"]["kind"] == "entry"
    assert description["program"]["search_paths"] == ["program/main"]
    assert "main/near.py" in names and "main/package/inner.py" in names


def test_scan_for_local_imports_finds_a_namespace_package(work: Path) -> None:
    (work / "space").mkdir()
    (work / "space" / "inner.py").touch()
    (work / "uses.py").write_text("import space.inner, near")
    assert imported_siblings(work / "uses.py")[-1] == work / "space"


def test_application_package_includes_a_zipped_program_without_extracting_it(work: Path) -> None:
    with zipfile.ZipFile(work / "bundle.zip", "w") as bundle:
        bundle.writestr("m.py", "")
    description, names = packed(work, "bundle.zip", entry="m:main")
    assert description["program"]["search_paths"] == ["program/main/bundle.zip"]
    assert names == {"main/bundle.zip"}


def test_packaging_rejects_missing_file_and_invalid_python(work: Path) -> None:
    with pytest.raises(ProgramError, match="file .* does not exist"):
        packed(work, "job.py", imports=("/none",))
    (work / "bad.py").write_text("import (")
    with pytest.raises(ProgramError, match=r"cannot parse .*bad\.py as Python"):
        imported_siblings(work / "bad.py")
    assert os.listdir(work)
