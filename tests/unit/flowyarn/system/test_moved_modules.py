"""Tests for loading connector classes that savepoints reference by a former module name."""

from __future__ import annotations

import pytest

from flowyarn.io.number_seq import NumberSequenceSplit
from flowyarn.system import cloudpickle_io
from flowyarn.system.moved_modules import MOVED_CLASSES, MOVED_MODULES
from flowyarn_engine.state import pickling


def test_class_pickled_under_its_former_module_name_can_be_unpickled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(MOVED_MODULES, "flowyarn.former", "flowyarn.io")
    module, name = "flowyarn.former.number_seq", "NumberSequenceSplit"
    assert cloudpickle_io.loads(f"c{module}\n{name}\n.".encode()) is NumberSequenceSplit
    assert pickling.find_class(module, name) is NumberSequenceSplit


def test_renamed_class_is_unpickled_in_source_state_and_in_operator_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    module = NumberSequenceSplit.__module__
    monkeypatch.setitem(MOVED_CLASSES, (module, "Former"), (module, "NumberSequenceSplit"))
    data = f"c{module}\nFormer\n.".encode()
    assert cloudpickle_io.loads(data) is NumberSequenceSplit
    assert pickling.loads(data) is NumberSequenceSplit


def test_unpickling_a_class_from_an_unknown_module_raises_module_not_found_error() -> None:
    with pytest.raises(ModuleNotFoundError):
        cloudpickle_io.loads(b"cflowyarn.no_such_module\nName\n.")
