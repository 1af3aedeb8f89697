"""Tests that state references classes by name, so methods come from the restoring program."""

from __future__ import annotations

import pickle
import pickletools
import subprocess
import sys
from types import ModuleType

import pytest

from flowyarn.datastream.windows import CountWindow, GlobalWindow, TimeWindow
from flowyarn.errors import StateError
from flowyarn.system import cloudpickle_io
from flowyarn_engine.state import pickling

#: Names of flowyarn classes in state files. If you move such a class, see `MOVED_CLASSES`.
LASTING = [
    "flowyarn.cep.nfa Run",
    "flowyarn.cep.nfa State",
    "flowyarn.cep.nfa MatchedEvent",
    "flowyarn.common.types Row",
    "flowyarn.common.types RowKind",
    "flowyarn.datastream.evictor TimestampedValue",
    "flowyarn.datastream.windows CountWindow",
    "flowyarn.datastream.windows GlobalWindow",
    "flowyarn.datastream.windows TimeWindow",
    "flowyarn_engine.operators.windows.sessions Session",
    "flowyarn_engine.state.pickling find_class",
]

PROGRAM = """
class Reading:
    def __init__(self, value):
        self.value = value
    def text(self):
        return "{text} " + str(self.value)
def make(value):
    return Reading(value)
"""


def program(text: str):
    """Return a program's `make` function, pickled with its classes by value, and the module."""
    module = ModuleType("__main__")
    exec(PROGRAM.format(text=text), module.__dict__)
    data = cloudpickle_io.dumps(module.make, "a function")
    return data, module


@pytest.fixture(autouse=True)
def no_index(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pickling, "_index", {})
    monkeypatch.setattr(pickling, "_loaded", {})


def test_restored_objects_use_methods_of_restoring_program() -> None:
    old = cloudpickle_io.loads(program("old")[0])
    data = pickling.dumps([old(1), old(2)], "state")
    assert b"old" not in data and len(data) < 200
    new = cloudpickle_io.loads(program("new")[0])
    [values] = pickling.loads_all(data)
    assert [value.text() for value in values] == ["new 1", "new 2"]
    assert type(values[0]) is type(new(3)), "isinstance checks must work on restored objects"


def test_unpickling_state_loads_a_missing_class_from_the_pickled_job_code() -> None:
    make = cloudpickle_io.loads(program("old")[0])
    data = pickling.dumps(make(1), "state")
    blob = program("x")[0]
    code = f"""
from flowyarn.system import cloudpickle_io
from flowyarn_engine.state import pickling
try:
    list(pickling.loads_all({data!r}))
except pickling.StateError as error:
    print(error.message)
pickling.program_classes({{"__main__:Reading": {blob!r}}}, cloudpickle_io.loads)
print(next(pickling.loads_all({data!r})).text())
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [
        "state contains objects of __main__.Reading, which the program does not define",
        "x 1",
    ]


def test_class_index_maps_a_class_name_to_the_pickle_that_defines_the_class() -> None:
    data, module = program("one")
    pickles = {"a": pickle.dumps(1), "b": data}
    assert cloudpickle_io.class_index(pickles)["__main__:Reading"] == "b"
    assert module.Reading


def test_classes_with_same_name_remain_distinct() -> None:
    factories = [cloudpickle_io.loads(program(text)[0]) for text in ("one", "two")]
    [values] = pickling.loads_all(pickling.dumps([make(0) for make in factories], "state"))
    assert [value.text() for value in values] == ["one 0", "two 0"]


@pytest.mark.parametrize("name", LASTING)
def test_persisted_class_names_remain_resolvable(name: str) -> None:
    assert pickling.find_class(*name.split())


def test_windows_are_pickled_under_stable_names() -> None:
    windows = [TimeWindow(1, 2), GlobalWindow(), CountWindow(3)]
    data = pickling.dumps(windows, "state")
    strings = [arg for _, arg, _ in pickletools.genops(data) if isinstance(arg, str)]
    pairs = zip(strings, strings[1:], strict=False)
    used = [f"{module} {name}" for module, name in pairs if module.startswith("flowyarn")]
    assert used and set(used) <= set(LASTING)
    assert next(pickling.loads_all(data)) == windows


def test_missing_class_error_includes_class_name() -> None:
    with pytest.raises(StateError, match=r"shop\.Order"):
        list(pickling.loads_all(b"cshop\nOrder\n."))
