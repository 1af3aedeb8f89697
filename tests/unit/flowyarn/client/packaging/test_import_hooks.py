from __future__ import annotations

import gc
import importlib.abc
import importlib.util
import pickle
import sys

import cloudpickle
import pytest

from flowyarn.client.packaging.import_hooks import pickle_program_by_value_if_hooked


class Hook(importlib.abc.MetaPathFinder):
    """An import hook that finds `hooked_module` outside `sys.path`."""

    def __init__(self, file):
        self.file = file

    def find_spec(self, name, path, target=None):
        if name == "hooked_module":
            return importlib.util.spec_from_file_location(name, self.file)
        return None


@pytest.fixture
def double(tmp_path, monkeypatch):
    """A function that only this process's import hook can find."""
    file = tmp_path / "elsewhere.py"
    file.write_text("def double(n):\n    return 2 * n\n")
    monkeypatch.setattr(sys, "meta_path", [Hook(file), *sys.meta_path])
    yield importlib.import_module("hooked_module").double
    sys.modules.pop("hooked_module", None)


def test_module_imported_by_hook_is_pickled_by_value(double):
    with pickle_program_by_value_if_hooked():
        shipped = cloudpickle.dumps(double)
    by_name = cloudpickle.dumps(double)
    del sys.modules["hooked_module"]
    sys.meta_path.pop(0)  # A task process does not have the hook.
    assert pickle.loads(shipped)(4) == 8
    with pytest.raises(ModuleNotFoundError):
        pickle.loads(by_name)


def test_user_modules_are_pickled_by_value_when_pyflink_is_aliased_to_flowyarn(monkeypatch):
    monkeypatch.setitem(sys.modules, "pyflink.common", importlib.import_module("flowyarn.common"))
    with pickle_program_by_value_if_hooked():
        assert __name__ in cloudpickle.list_registry_pickle_by_value()


def test_modules_are_pickled_by_reference_without_hook(monkeypatch):
    finders = [finder for finder in sys.meta_path if not isinstance(finder, Hook)]
    monkeypatch.setattr(sys, "meta_path", finders)
    with pickle_program_by_value_if_hooked():
        assert not cloudpickle.list_registry_pickle_by_value()


def test_modules_may_be_imported_during_a_garbage_collection(double, monkeypatch):
    """On Python 3.11, any allocation can run a finalizer, which may import or switch threads."""
    # Enough entries to exhaust the free list of tuples, whose reuse starts no collection.
    for index in range(5_000):
        monkeypatch.setitem(sys.modules, f"alias_{index}", pickle)

    def import_module(phase, info):
        monkeypatch.setitem(sys.modules, f"imported_{len(sys.modules)}", pickle)

    thresholds = gc.get_threshold()
    gc.set_threshold(100)
    gc.callbacks.append(import_module)
    try:
        with pickle_program_by_value_if_hooked():
            assert "hooked_module" in cloudpickle.list_registry_pickle_by_value()
        del sys.meta_path[0]
        with pickle_program_by_value_if_hooked():
            assert "hooked_module" not in cloudpickle.list_registry_pickle_by_value()
    finally:
        gc.callbacks.remove(import_module)
        gc.set_threshold(*thresholds)
