from __future__ import annotations

import importlib
import sys
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from flowyarn.client.packaging.program_modules import import_roots, program_modules


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Yield a function that writes importable files, and unload new modules afterward."""
    before = set(sys.modules)
    monkeypatch.setitem(sys.modules, "__main__", SimpleNamespace(__file__=str(tmp_path / "job.py")))

    def write(files, directory="."):
        for name, text in files.items():
            path = tmp_path / directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        monkeypatch.syspath_prepend(tmp_path / directory)

    yield write
    for name in set(sys.modules) - before:
        del sys.modules[name]


def found_in(directory, already_shipped=()):
    """Return the names of the shipped files under `directory`.

    The filter excludes this test module, which is also shipped.
    """
    files = program_modules(already_shipped)[0]
    return sorted(name for name, path in files.items() if path.is_relative_to(directory))


def test_imported_user_modules_are_shipped_from_any_sys_path_directory(tmp_path, write):
    write({"job.py": "", "flow_beside.py": "", "flow_unused.py": ""})
    write({"flow_far/__init__.py": "", "flow_far/late.py": "", "flow_far/data.txt": ""}, "flow_lib")
    for name in ("flow_beside", "flow_far"):
        importlib.import_module(name)
    far = ["flow_far/__init__.py", "flow_far/data.txt", "flow_far/late.py"]
    assert found_in(tmp_path) == ["flow_beside.py", *far]
    assert found_in(tmp_path, already_shipped=[str(tmp_path / "flow_beside.py")]) == far
    roots = import_roots()
    assert tmp_path in roots and tmp_path / "flow_lib" in roots


def test_installed_packages_are_not_shipped(tmp_path, write):
    write({"flow_installed.py": ""}, "flow_lib/site-packages")
    importlib.import_module("flow_installed")
    assert found_in(tmp_path) == []
    assert not {"json", "pytest", "flowyarn", "numpy"}.intersection(
        name.split("/")[0].removesuffix(".py") for name in program_modules()[0]
    )


def test_namespace_package_is_shipped_without_loose_data_files_or_virtualenvs(tmp_path, write):
    write(
        {
            "flow_space/one.py": "",
            "flow_space/inner/two.py": "",
            "flow_space/package/__init__.py": "",
            "flow_space/package/sub/data.txt": "",
            "flow_space/data.txt": "",
            "flow_space/venv/pyvenv.cfg": "",
            "flow_space/venv/lib/three.py": "",
        }
    )
    write({"flow_space/elsewhere.py": ""}, "flow_lib")
    importlib.import_module("flow_space.one")
    assert found_in(tmp_path) == [
        "flow_space/elsewhere.py",
        "flow_space/inner/two.py",
        "flow_space/one.py",
        "flow_space/package/__init__.py",
        "flow_space/package/sub/data.txt",
    ]


def test_modules_imported_inside_functions_are_shipped(tmp_path, write):
    write(
        {
            "job.py": "def f():\n    import flow_a.x as x, flow_b  # late\n",
            "flow_a/__init__.py": "",
            "flow_b.py": "class C:\n\tdef f(self):\n\t\tfrom flow_c import d\n",
            "flow_c.py": "import flow_unused_at_the_top\n",
            "flow_unused_at_the_top.py": "",
        }
    )
    assert found_in(tmp_path) == ["flow_a/__init__.py", "flow_b.py", "flow_c.py"]


def test_zip_file_that_contains_an_imported_module_is_shipped_unchanged(tmp_path, write):
    archive = tmp_path / "lib.zip"
    with zipfile.ZipFile(archive, "w") as file:
        file.writestr("flow_zipped.py", "")
    write({}, "lib.zip")
    importlib.import_module("flow_zipped")
    assert program_modules()[1] == [archive]
    assert archive in import_roots()


def test_aliases_in_sys_modules_are_not_shipped_as_separate_modules(tmp_path, write, monkeypatch):
    write({"flow_named.py": ""})
    monkeypatch.setitem(sys.modules, "flow_alias", importlib.import_module("flow_named"))
    monkeypatch.setitem(sys.modules, "flow_flowyarn", importlib.import_module("flowyarn"))
    monkeypatch.setitem(sys.modules, "flow_made_by_hand", SimpleNamespace(__file__="x.py"))
    assert found_in(tmp_path) == ["flow_named.py"]
    assert not any(Path(path).is_relative_to("flow_flowyarn") for path in program_modules()[0])
