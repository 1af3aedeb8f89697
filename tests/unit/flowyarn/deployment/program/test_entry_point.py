import importlib
import sys

import pytest

from flowyarn.deployment.program.entry_point import check_module, find_entry
from flowyarn.errors import ProgramError

MODULE = """
import os
def start(): return "start"
def main(): return "main"
class App:
    @staticmethod
    def main(): return "App.main"
class Empty: pass
class Java:
    def main(self, args): return args
def optional(args=None): return args
number = 1
"""


@pytest.fixture
def jobs(tmp_path, monkeypatch):
    """Create the importable package `flowjobs` with the modules `nested` and `broken`."""
    package = tmp_path / "flowjobs"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "nested.py").write_text(MODULE)
    (package / "broken.py").write_text("import not_there_at_all")
    monkeypatch.syspath_prepend(str(tmp_path))
    yield
    for name in [module for module in sys.modules if module.partition(".")[0] == "flowjobs"]:
        del sys.modules[name]


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("flowjobs.nested:start", "start"),
        ("flowjobs.nested:App", "App.main"),
        ("flowjobs.nested:App.main", "App.main"),
        ("flowjobs.nested.App", "App.main"),
        ("flowjobs.nested.start", "start"),
        ("flowjobs.nested", "main"),
        ("flowjobs.nested.Java", ["--x"]),
        ("flowjobs.nested:optional", None),
    ],
)
def test_entry_point_is_resolved_from_every_supported_name_format(
    jobs, name, expected, monkeypatch
):
    monkeypatch.setattr(sys, "argv", [name, "--x"])
    assert find_entry(name)() == expected


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("nowhere:start", "no module named nowhere"),
        ("nowhere", "no module named nowhere"),
        ("flowjobs.other:start", "no module named flowjobs.other"),
        ("flowjobs.nested:stop", "flowjobs.nested has no attribute stop"),
        ("flowjobs.nested:Empty", "Empty has no method main"),
        ("flowjobs.nested:number", "must be a function, got int"),
    ],
)
def test_error_for_an_invalid_entry_point_name_explains_the_reason(jobs, name, reason):
    with pytest.raises(ProgramError, match=reason):
        find_entry(name)


def test_error_for_a_missing_entry_point_lists_the_names_defined_in_the_module(jobs):
    with pytest.raises(ProgramError) as caught:
        find_entry("flowjobs.nested:stop")
    assert caught.value.detail == "it defines: App, Empty, Java, main, optional, start"


def test_import_error_inside_the_entry_point_module_is_propagated(jobs):
    with pytest.raises(ModuleNotFoundError, match="not_there_at_all"):
        find_entry("flowjobs.broken:start")


def test_main_module_must_be_an_existing_module_or_a_package_with_a_main_file(jobs, tmp_path):
    check_module("flowjobs.nested")
    with pytest.raises(ProgramError, match="-pym flowjobs: the package has no __main__"):
        check_module("flowjobs")
    (tmp_path / "flowjobs" / "__main__.py").touch()
    importlib.invalidate_caches()
    check_module("flowjobs")
    for name, missing in (("nowhere", "nowhere"), ("nowhere.job", "nowhere")):
        with pytest.raises(ProgramError, match=f"-pym {name}: no module named {missing}\n"):
            check_module(name)
