"""Serialization of state as concatenated pickles that reference classes by name.

A task cannot import a class that is defined in the program's main file. Such a class is therefore
shipped to tasks by value: its definition is pickled along with the user functions. Pickled state
still references the class only by module and name, so that restored objects get the methods of the
program that restores them.

To resolve such a name, `find_class` first searches the classes shipped with the user functions that
this process runs. It then searches the classes shipped with the job's other functions (see
`program_classes`).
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
from flowyarn.native.compiled import extension
from flowyarn.system import cloudpickle_io
from flowyarn.system.moved_modules import current_name

_PLAIN_PICKLER: Final = extension("pickler")

#: The standard library classes that may be instantiated when a stream record is rebuilt from text,
#: such as a replayed dead letter. `find_class_of_data` enforces this allowlist.
_DATA_CLASSES: Final = re.compile(
    r"(collections|fractions|ipaddress|pathlib|pathlib\._local|zoneinfo)\.[A-Z]\w+"
    r"|collections\.defaultdict|types\.SimpleNamespace|__main__\..*"
)
#: flowyarn's packages whose classes occur in records and in state.
_DATA_PACKAGES: Final = re.compile(
    r"flowyarn\.(cep|common|datastream|records|table)\b.*|.*\.records"
)

#: The job's classes that were pickled by value, that is, with their definitions. `_index` maps
#: "module:qualname" to the digest of the pickled blob that contains the class. `_load` fetches and
#: unpickles a blob. `_loaded` references the loaded blobs so that their classes are not garbage
#: collected.
_index: Mapping[str, str] = {}
_load: Callable[[str], Any] | None = None
_loaded: dict[str, Any] = {}


def program_classes(index: Mapping[str, str], load: Callable[[str], Any]) -> None:
    """Register where to find the job's classes that were not shipped to this process.

    `find_class` loads such a class on demand when restored state refers to it.

    Args:
        index: Maps "module:qualname" to the digest of the pickled blob that contains the class.
        load: Fetches and unpickles the blob with a given digest.
    """
    global _index, _load
    _index, _load = index, load


def find_class(module: str, name: str) -> Any:
    """Return the current program's class or function with the specified name.

    Raises:
        StateError: If the program does not define it.
    """
    module, name = current_name(module, name)
    resolved = _by_value(module, name)
    blob = _index.get(f"{module}:{name}")
    if resolved is None and blob is not None and blob not in _loaded:
        assert _load is not None, "a class index requires a loader"
        _loaded[blob] = _load(blob)
        resolved = _by_value(module, name)
    if resolved is not None:
        return resolved
    try:
        return pickle.Unpickler(io.BytesIO()).find_class(module, name)
    except (ImportError, AttributeError) as error:
        raise StateError(
            f"state contains objects of {module}.{name}, which the program does not define",
            detail=str(error),
            hint="keep the class under its original name, or drop the state",
        ) from error


def find_class_of_data(module: str, name: str, *, may_import: bool = True) -> Any:
    """Return a class for a record that is rebuilt from text, such as a replayed dead letter.

    User and third-party classes are permitted. Of the standard library and flowyarn, only data
    classes are permitted.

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
            f"the record uses a class from module {module!r}, which the program has not imported",
            hint="import the module at the top of the program",
        )
    data_class = find_class(module, name)
    # Check again with the module that defines the class. Otherwise, a forbidden class could be
    # reached through a permitted module that imports it.
    _check_data_class(
        str(getattr(data_class, "__module__", "builtins")), getattr(data_class, "__name__", "")
    )
    return data_class


def _check_data_class(module: str, name: str) -> None:
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names or package in _compat_pickle.IMPORT_MAPPING:
        is_data = bool(_DATA_CLASSES.fullmatch(f"{module}.{name}"))
    else:
        is_own = package in ("flowyarn", "flowyarn_engine")
        is_data = not is_own or bool(_DATA_PACKAGES.fullmatch(module))
    if not is_data or (module, name) in _compat_pickle.NAME_MAPPING:
        raise StateError(f"{module}.{name} is not allowed in a record")


def _by_value(module: str, name: str) -> Any:
    """Return the newest class with this name that cloudpickle shipped by value, or None."""
    for candidate in reversed(cloudpickle_io.classes_by_value()):
        if (candidate.__module__, candidate.__qualname__) == (module, name):
            return candidate
    return None


def dumps(value: Any, description: str) -> bytes:
    """Pickle a value.

    Raises:
        SerializationError: If the value cannot be pickled. The message refers to it as
            `description`.
    """
    pickled: bytes | None = None if _PLAIN_PICKLER is None else _PLAIN_PICKLER.dumps(value)
    try:
        return pickled or pickle.dumps(value, cloudpickle_io.PROTOCOL)
    # Pickling runs user code, which may raise any exception. Retry with cloudpickle, which supports
    # more classes. If cloudpickle fails too, its error is the one reported to the user.
    except Exception:
        return cloudpickle_io.dumps(
            value,
            description,
            _pickler(),
            purpose="written",
            hint="store only plain data in state; create connections, locks, files and threads "
            "in the function's open() method",
        )


@functools.cache
def _pickler() -> Any:
    class Pickler(cloudpickle_io.pickler_class()):  # type: ignore[misc]
        def reducer_override(self, obj: Any) -> Any:
            """Pickle a class by name if looking up that name returns the same class."""
            # Several classes can have the same name, for example if a function defines a class on
            # each call. A lookup by name finds only one of them, so only that class is pickled by
            # name.
            if isinstance(obj, type) and _by_value(obj.__module__, obj.__qualname__) is obj:
                return find_class, (obj.__module__, obj.__qualname__)
            return super().reducer_override(obj)

    return Pickler


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return find_class(module, name)


def loads_all(data: bytes) -> Iterator[Any]:
    """Yield the values of concatenated `dumps` results."""
    stream = io.BytesIO(data)
    while stream.tell() < len(data):
        yield _Unpickler(stream).load()


def load(stream: io.BytesIO) -> Any:
    """Unpickle the next value from `stream`.

    The standard unpickler is tried first, which is faster than `loads_all`. If it cannot find a
    class, for example because the class has moved, the value is read again with `find_class`.
    """
    start = stream.tell()
    try:
        return pickle.load(stream)
    except (ImportError, AttributeError):
        stream.seek(start)
        return _Unpickler(stream).load()


def loads(data: bytes) -> Any:
    """Unpickle the first value in `data`.

    The faster standard unpickler is tried first. If it cannot find a class, the value is read again
    with `find_class`.
    """
    try:
        return pickle.loads(data)
    except (ImportError, AttributeError):
        return _Unpickler(io.BytesIO(data)).load()
