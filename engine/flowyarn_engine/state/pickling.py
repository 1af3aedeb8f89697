"""How state becomes bytes and comes back: pickles, one behind the other, with classes by name.

A class of the program's own file has no module that a task could import: it travels to tasks by
value. In state it stands by module and name all the same, so that old objects get the methods of
the program that restores them. `find_class` knows where classes are: among those that came with
functions of this process, or with the job's others (`program_classes`).
"""

from __future__ import annotations

import _compat_pickle
import functools
import io
import pickle
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from flowyarn.errors import StateError
from flowyarn.system import cloudpickle_io
from flowyarn.system.moved_modules import home_of

#: Old name -> new name of classes of ours that stand in savepoints. A class that moves alone or is
#: renamed is added here (`test_pickling.py` knows which names matter); a module that moves is added
#: to `system/moved_modules.py`.
MOVED: Final[dict[tuple[str, str], tuple[str, str]]] = {}

#: The classes of the standard library that records may have.
_DATA_CLASSES: Final = re.compile(
    r"(collections|fractions|ipaddress|pathlib|pathlib\._local|zoneinfo)\.[A-Z]\w+"
    r"|collections\.defaultdict|types\.SimpleNamespace|__main__\..*"
)
#: flowyarn's packages whose classes occur in records and in state.
_DATA_PACKAGES: Final = re.compile(
    r"flowyarn\.(cep|common|datastream|records|table)\b.*|.*\.records"
)

#: Classes that this process's job pickled by value. `_index` maps "module:qualname" to the blob
#: with the class, `_load` loads a blob, and `_loaded` keeps the loaded classes alive.
_index: Mapping[str, str] = {}
_load: Callable[[str], Any] | None = None
_loaded: dict[str, Any] = {}


def program_classes(index: Mapping[str, str], load: Callable[[str], Any]) -> None:
    """Say where classes are that came to no function of this process, should state need them.

    Args:
        index: "module:qualname" -> a blob.
        load: gives what is in a blob.
    """
    global _index, _load
    _index, _load = index, load


def find_class(module: str, name: str) -> Any:
    """The class, or function, of that name, as the program has it now.

    Raises:
        StateError: the program has none.
    """
    module, name = MOVED.get((module, name), (home_of(module), name))
    found = _by_value(module, name)
    blob = _index.get(f"{module}:{name}")
    if found is None and blob is not None and blob not in _loaded:
        assert _load is not None, "an index comes with a loader"
        _loaded[blob] = _load(blob)
        found = _by_value(module, name)
    if found is not None:
        return found
    try:
        return pickle.Unpickler(io.BytesIO()).find_class(module, name)
    except (ImportError, AttributeError) as error:
        raise StateError(
            f"state holds objects of {module}.{name}, which the program does not have",
            detail=str(error),
            hint="keep the class under its name, or drop the state",
        ) from error


def find_class_of_data(module: str, name: str, *, may_import: bool = True) -> Any:
    """Return a class that a literal names: the program's own, or a library's data class.

    Args:
        may_import: Whether a module may be imported, which runs its code. Pass False for a file
            that another user may have written.

    Raises:
        StateError: If the class does not exist or is not permitted.
    """
    _check_data_class(module, name)
    is_loaded = module in sys.modules or _by_value(module, name) or f"{module}:{name}" in _index
    if not (may_import or is_loaded or module.partition(".")[0] in sys.stdlib_module_names):
        raise StateError(
            f"the record has a class of the module {module!r}, which the program has not imported",
            hint="import the module at the top of the program",
        )
    found = find_class(module, name)
    # A module also exposes the classes that it has imported.
    _check_data_class(str(getattr(found, "__module__", "builtins")), getattr(found, "__name__", ""))
    return found


def _check_data_class(module: str, name: str) -> None:
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names or package in _compat_pickle.IMPORT_MAPPING:
        is_data = bool(_DATA_CLASSES.fullmatch(f"{module}.{name}"))
    else:
        is_own = package in ("flowyarn", "flowyarn_engine")
        is_data = not is_own or bool(_DATA_PACKAGES.fullmatch(module))
    if not is_data or (module, name) in _compat_pickle.NAME_MAPPING:
        raise StateError(f"a record is no {module}.{name}")


def _by_value(module: str, name: str) -> Any:
    """The newest class of that name that came by value."""
    for one in reversed(cloudpickle_io.classes_by_value()):
        if (one.__module__, one.__qualname__) == (module, name):
            return one
    return None


def dumps(value: Any, what: str) -> bytes:
    """The value's bytes.

    Raises:
        SerializationError: it cannot be pickled; the error calls it `what`.
    """
    try:
        return pickle.dumps(value, cloudpickle_io.PROTOCOL)
    # Pickling runs user code, which may raise anything. A second try with cloudpickle finds more
    # classes, or raises the error to show.
    except Exception:
        return cloudpickle_io.dumps(
            value,
            what,
            _pickler(),
            purpose="written",
            hint="keep plain data in state; connections, locks, open files and threads belong to "
            "the function, which makes them in open()",
        )


@functools.cache
def _pickler() -> Any:
    class Pickler(cloudpickle_io.pickler_class()):  # type: ignore[misc]
        def reducer_override(self, obj: Any) -> Any:
            """Classes by name, as far as one name has one class."""
            # A function that defines a class makes a new one at each call, all of the same name;
            # only one of them can be pickled by name.
            if isinstance(obj, type) and _by_value(obj.__module__, obj.__qualname__) is obj:
                return find_class, (obj.__module__, obj.__qualname__)
            return super().reducer_override(obj)

    return Pickler


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return find_class(module, name)


def loads_all(data: bytes) -> Iterator[Any]:
    """The values of bytes that `dumps` gave, joined."""
    stream = io.BytesIO(data)
    while stream.tell() < len(data):
        yield _Unpickler(stream).load()


def load(stream: io.BytesIO) -> Any:
    """The next value; faster than `loads_all` where no class has moved since it was written."""
    start = stream.tell()
    try:
        return pickle.load(stream)
    except (ImportError, AttributeError):
        stream.seek(start)
        return _Unpickler(stream).load()


def loads(data: bytes) -> Any:
    """The first value of some bytes; fast as `load` is."""
    try:
        return pickle.loads(data)
    except (ImportError, AttributeError):
        return _Unpickler(io.BytesIO(data)).load()
