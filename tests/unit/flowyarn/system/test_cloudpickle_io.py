import functools
import subprocess
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

from flowyarn.errors import SerializationError
from flowyarn.system.cloudpickle_io import class_index, dumps, loads, pickler_class

GLOBAL_LOCK = threading.Lock()


class WithLock:
    def __init__(self):
        self.fine = 1
        self.lock = threading.Lock()

    def method(self, record):
        return record


def test_functions_are_pickled_by_value():
    offset = 3
    assert loads(dumps(lambda x: x + offset, "the function"))(4) == 7
    assert loads(memoryview(dumps([1, "a"], "it"))) == [1, "a"]


def test_nested_functions_keep_source_file_name():
    def outer():
        return lambda: 1 // 0

    inner = loads(dumps(outer, "the function"))()
    assert inner.__code__.co_filename == __file__
    with pytest.raises(ZeroDivisionError) as caught:
        inner()
    assert "lambda: 1 // 0" in "".join(traceback.format_exception(caught.value))


def test_pickling_error_identifies_the_unpicklable_closure_variable():
    lock = threading.Lock()
    with pytest.raises(SerializationError) as caught:
        dumps(lambda x: lock, "the function of 'Map'")
    text = str(caught.value)
    assert "the function of 'Map'" in text
    assert "variable 'lock'" in text
    assert "test_cloudpickle_io.py" in text
    assert "_thread.lock" in text


def test_error_shows_path_to_unpicklable_object():
    holder = {"inner": [WithLock()]}
    with pytest.raises(SerializationError) as caught:
        dumps(lambda x: holder, "the function")
    assert "variable 'holder'" in str(caught.value)
    assert "['inner'] -> [0] -> attribute 'lock' of WithLock" in str(caught.value)


def test_pickling_error_identifies_the_unpicklable_instance_of_a_bound_method():
    with pytest.raises(SerializationError, match="the object of method method()"):
        dumps(WithLock().method, "the function")


def test_pickling_error_reports_that_the_top_level_object_itself_is_unpicklable():
    with pytest.raises(SerializationError, match="the object itself"):
        dumps(threading.Lock(), "the source")


class Stubborn:
    def __reduce__(self):
        raise ValueError("not me")


def test_error_includes_exception_from_custom_reduce():
    with pytest.raises(SerializationError, match="ValueError: not me"):
        dumps({"x": Stubborn()}, "it")


def in_main(source):
    """Execute `source` as `__main__`, so that its definitions are pickled by value."""
    names = {"__name__": "__main__", "threading": threading}
    exec(source, names)
    return names


def test_pickling_error_identifies_the_unpicklable_global_variable():
    names = in_main("lock = threading.Lock()\ndef function(x): return lock\n")
    with pytest.raises(SerializationError, match="global 'lock' in function"):
        dumps(names["function"], "the function")


def test_pickling_error_identifies_the_unpicklable_default_argument():
    names = in_main("def function(x, lock=threading.Lock()): return lock\n")
    with pytest.raises(SerializationError, match="default value 0 in function"):
        dumps(names["function"], "the function")


def test_pickling_error_identifies_the_unpicklable_class_attribute():
    names = in_main("class Mapper:\n    lock = threading.Lock()\n")
    with pytest.raises(SerializationError, match="attribute 'lock' of class Mapper"):
        dumps(names["Mapper"], "the function")
    with pytest.raises(SerializationError, match="cannot be pickled"):
        dumps(names["Mapper"](), "the function")


def test_pickling_error_identifies_the_unpicklable_global_used_by_a_method():
    names = in_main("lock = threading.Lock()\nclass Mapper:\n    def map(self, x): return lock\n")
    with pytest.raises(SerializationError, match="global 'lock' in Mapper.map"):
        dumps(names["Mapper"](), "the function")


def test_only_one_thread_unpickles_at_a_time(tmp_path, monkeypatch):
    """Concurrent imports from one package can trigger Python's deadlock detection."""
    (tmp_path / "turns.py").write_text(
        "import time\n"
        "loading = []\n"
        "def take_turn():\n"
        "    loading.append(1)\n"
        "    time.sleep(0.05)\n"
        "    together = len(loading)\n"
        "    loading.pop()\n"
        "    return together\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    calls_take_turn = b"cturns\ntake_turn\n(tR."
    with ThreadPoolExecutor(2) as threads:
        assert list(threads.map(loads, [calls_take_turn] * 2)) == [1, 1]


WITH_HELPERS = """
from functools import cache, cached_property, lru_cache, singledispatch, singledispatchmethod
from typing import Callable, Generic, NewType, ParamSpec, TypeVar, TypeVarTuple

P, T, Ts, UserId = ParamSpec("P"), TypeVar("T"), TypeVarTuple("Ts"), NewType("UserId", int)

@cache
def fibonacci(n: UserId) -> UserId:
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

@singledispatch
def name_of(value):
    return "something"

@name_of.register
def _(value: int):
    return "a number"

class Box(Generic[T]):
    def __init__(self, value: T):
        self.value = value

    @cached_property
    def double(self):
        return self.value * 2

    @lru_cache(maxsize=7)
    def plus(self, other):
        return self.value + other

    @singledispatchmethod
    def kind(self, value):
        return Box

def logged(function: Callable[P, tuple[*Ts]]) -> Callable[P, tuple[*Ts]]:
    return function

@logged
def function(n):
    box = Box[int](n)
    return fibonacci(n), name_of(n), name_of(""), box.double, box.plus(1), box.kind(0) is Box
"""


def test_functools_and_typing_objects_defined_in_main_can_be_loaded_in_another_process():
    names = in_main(WITH_HELPERS)
    data = dumps(names["function"], "the function")
    assert class_index({"it": data})["__main__:Box"] == "it"
    script = "import pickle, sys; print(pickle.load(sys.stdin.buffer)(30))"
    # Load in another process, whose __main__ has none of these definitions.
    done = subprocess.run([sys.executable, "-c", script], input=data, capture_output=True)
    assert done.stdout.decode() == "(832040, 'a number', 'something', 60, 31, True)\n", done.stderr


def test_importable_cached_function_is_pickled_by_reference():
    assert loads(dumps(functools.cache(len), "it"))("abc") == 3
    assert loads(dumps(pickler_class, "it")) is pickler_class
