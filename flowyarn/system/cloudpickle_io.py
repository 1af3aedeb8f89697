"""Serialization of user objects with cloudpickle.

Lambdas and the functions and classes of `__main__` are pickled by value. Importable objects are
pickled by reference. Unlike a plain pickle error, the error raised here names the unpicklable
object and the place where it was captured.
"""

from __future__ import annotations

import functools
import io
import pickle
import threading
import types
import typing
import weakref
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from flowyarn.errors import SerializationError
from flowyarn.system.moved_modules import current_name

#: The pickle protocol for user objects and state. It supports out-of-band buffers and requires
#: Python 3.8 or later.
PROTOCOL = 5

#: Allows only one thread at a time to unpickle, because unpickling imports user modules. Concurrent
#: imports can make Python report a deadlock. This happens when one thread imports a package while
#: another thread imports a submodule that the package also imports.
_loading = threading.RLock()

#: The maximum nesting depth to search for the object that made pickling fail. At this depth, the
#: error reports the last object that the search reached.
_SEARCH_DEPTH_MAX = 8

_HINT = (
    "create objects such as connections, locks, open files and threads in open(), which runs in "
    "the task, rather than in the code that defines the job"
)


def dumps(
    obj: Any,
    description: str,
    pickler: Callable[..., Any] | None = None,
    *,
    purpose: str = "shipped to the tasks",
    hint: str = _HINT,
) -> bytes:
    """Pickle an object.

    Args:
        obj: The object to pickle.
        description: A description of the object for error messages, such as "the function of
            'Map'".
        pickler: A factory for a custom pickler, which must subclass `pickler_class()`.
        purpose: The intended use of the bytes, completing "cannot be ..." in error messages.
        hint: The hint for error messages.

    Raises:
        SerializationError: If the object cannot be pickled. The error names the nested object that
            failed and the path to it.
    """
    try:
        return _pickled(obj, pickler)
    # Pickling runs `__reduce__` and `__getstate__` of user classes, which may raise anything.
    except Exception as error:
        path, culprit = _find_culprit(obj)
        where = f"referenced through {path}" if path else "the object itself cannot be pickled"
        raise SerializationError(
            f"{description} cannot be {purpose}: {_describe(culprit)} cannot be pickled",
            detail=f"{where}\n{type(error).__name__}: {error}",
            hint=hint,
        ) from error


def pickled_plain(obj: Any) -> bytes | None:
    """Pickle an object with pickle's memo disabled, or return None if pickling fails.

    Disabling the memo is four times as fast if no object occurs twice. An object that occurs more
    than once is unpickled as separate copies, and a circular reference causes a failure.
    """
    file = io.BytesIO()
    pickler = pickle.Pickler(file, PROTOCOL)
    pickler.fast = True
    try:
        pickler.dump(obj)
    # Pickling runs `__reduce__` and `__getstate__` of user classes, which may raise anything.
    except Exception:
        return None
    return file.getvalue()


def loads(data: bytes | memoryview) -> Any:
    """Unpickle data written by `dumps` in this release or an earlier one."""
    with _loading:
        with suppress(ImportError, AttributeError):
            return pickle.loads(data)
        return _OldNames(io.BytesIO(data)).load()


class _OldNames(pickle.Unpickler):
    """An unpickler that also resolves renamed and moved classes. Slower than `pickle.loads`."""

    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(*current_name(module, name))


def _pickled(obj: Any, pickler: Callable[..., Any] | None = None) -> bytes:
    buffer = io.BytesIO()
    (pickler or pickler_class())(buffer, PROTOCOL).dump(obj)
    return buffer.getvalue()


@functools.cache
def pickler_class() -> Any:
    """Return a subclass of cloudpickle's pickler with two changes.

    * Code objects keep their file names, so that tracebacks in tasks show the user's source lines.
      (Since 3.1.3, cloudpickle renames every file to "<dynamic-code>" to make pickles
      reproducible.)
    * Objects from functools and typing that pickle handles only by reference, or not at all, are
      supported: cached and generic functions, cached properties and annotation types.
    """
    import cloudpickle

    table = cloudpickle.Pickler.dispatch_table
    reduce = table[types.CodeType]
    reducers = {
        types.CodeType: lambda code: (_code, (code.co_filename, *reduce(code))),
        types.MappingProxyType: lambda proxy: (types.MappingProxyType, (dict(proxy),)),
        weakref.WeakKeyDictionary: lambda obj: (weakref.WeakKeyDictionary, (dict(obj),)),
        functools.cached_property: lambda obj: (
            functools.cached_property,
            (obj.func,),
            # Pickle only `attrname`. In Python 3.11, a `cached_property` also has a lock, which
            # cannot be pickled.
            {"attrname": obj.attrname},
        ),
        functools._lru_cache_wrapper: _by_value(
            lambda function: (_cached, (function.cache_parameters(),), vars(function))
        ),
        typing.NewType: _by_value(
            lambda kind: (typing.NewType, (kind.__name__, kind.__supertype__), vars(kind))
        ),
        typing.ParamSpec: _by_value(lambda kind: (typing.ParamSpec, (kind.__name__,))),
        typing.TypeVarTuple: _by_value(lambda kind: (typing.TypeVarTuple, (kind.__name__,))),
    }

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        dispatch_table = ChainMap(reducers, table)

    return Pickler


def _by_value(reduce: Callable[[Any], tuple[Any, ...]]) -> Callable[[Any], Any]:
    """Return a reducer that pickles an object by value if tasks cannot import it by name."""
    from cloudpickle import cloudpickle

    def reducer(obj: Any) -> Any:
        importable = cloudpickle._lookup_module_and_qualname(obj)
        if importable is None or cloudpickle._is_registered_pickle_by_value(importable[0]):
            return reduce(obj)
        return obj.__reduce__()

    return reducer


def _cached(parameters: Mapping[str, Any]) -> Any:
    """Create an `lru_cache` wrapper during unpickling, without its wrapped function.

    Pickle sets `__wrapped__` afterward, because the function may refer to its own wrapper.
    """

    def call(*arguments: Any, **named: Any) -> Any:
        return cached.__wrapped__(*arguments, **named)

    cached: Any = functools.lru_cache(**parameters)(call)
    return cached


def classes_by_value() -> list[type]:
    """Return the classes that this process has pickled or unpickled by value, oldest first."""
    return [by_value for by_value, _ in _tracked_classes()]


def class_index(pickles: Mapping[str, bytes]) -> dict[str, str]:
    """Map each class that is pickled by value to a pickle that contains it.

    Args:
        pickles: Pickles created by this process, under arbitrary names.

    Returns:
        A dict from the "module:qualname" of each class to the name of a pickle.
    """
    return {
        f"{by_value.__module__}:{by_value.__qualname__}": name
        for by_value, tracking_id in _tracked_classes()
        for name, data in pickles.items()
        if tracking_id.encode() in data
    }


def _tracked_classes() -> list[tuple[type, str]]:
    """Return the classes that cloudpickle has handled by value, each with its tracking ID.

    Cloudpickle writes the tracking ID into every pickle that contains the class.
    """
    from cloudpickle import cloudpickle

    with cloudpickle._DYNAMIC_CLASS_TRACKER_LOCK:
        tracked = list(cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS.items())
    # Cloudpickle also tracks TypeVars, which are not classes.
    return [
        (tracked_class, tracking_id)
        for tracked_class, tracking_id in tracked
        if isinstance(tracked_class, type)
    ]


def _code(filename: str, make: Callable[..., types.CodeType], arguments: Any) -> types.CodeType:
    return make(*arguments).replace(co_filename=filename)


def _picklable(obj: Any) -> bool:
    try:
        _pickled(obj)
    except Exception:
        return False
    return True


def _find_culprit(obj: Any) -> tuple[str, Any]:
    """Return the path from `obj` to the innermost unpicklable object, and that object."""
    path: list[str] = []
    seen = {id(obj)}
    for _ in range(_SEARCH_DEPTH_MAX):
        for step, part in _parts(obj):
            if id(part) not in seen and not _picklable(part):
                seen.add(id(part))
                if not _is_internal(obj):
                    path.append(step)
                obj = part
                break
        else:
            break
    return " -> ".join(path), obj


def _is_internal(obj: Any) -> bool:
    """Return whether `obj` is an internal flowyarn object, which error messages omit."""
    return type(obj).__module__.startswith(("flowyarn.", "flowyarn_engine."))


def _parts(obj: Any) -> Iterator[tuple[str, Any]]:
    """Yield the objects that are pickled along with `obj`, each with a label for its path."""
    if (method_self := getattr(obj, "__self__", None)) is not None and callable(obj):
        yield f"the object of method {getattr(obj, '__name__', '?')}()", method_self
    code = getattr(obj, "__code__", None)
    if code is not None:
        where = f"in {obj.__qualname__}() ({code.co_filename}:{code.co_firstlineno})"
        for name, cell in zip(code.co_freevars, obj.__closure__ or (), strict=False):
            try:
                yield f"variable {name!r} {where}", cell.cell_contents
            except ValueError:  # the closure's variable has no value yet
                continue
        for name in code.co_names:
            if name in obj.__globals__:
                yield f"global {name!r} {where}", obj.__globals__[name]
        for number, value in enumerate(obj.__defaults__ or ()):
            yield f"default value {number} {where}", value
    elif isinstance(obj, dict):
        for key, value in obj.items():
            yield f"[{key!r}]", value
    elif isinstance(obj, list | tuple | set | frozenset):
        for number, value in enumerate(obj):
            yield f"[{number}]", value
    elif isinstance(obj, type):
        for name, value in vars(obj).items():
            if not name.startswith("__") or hasattr(value, "__code__"):
                yield f"attribute {name!r} of class {obj.__qualname__}", value
    else:
        for name in (*getattr(obj, "__struct_fields__", ()), *getattr(obj, "__dict__", ())):
            yield f"attribute {name!r} of {type(obj).__qualname__}", getattr(obj, name)
        yield f"class {type(obj).__qualname__}", type(obj)


def _describe(obj: Any) -> str:
    if isinstance(obj, type) or hasattr(obj, "__code__"):
        return f"{obj.__module__}.{obj.__qualname__}"
    text = repr(obj)
    class_name = f"{type(obj).__module__}.{type(obj).__qualname__}"
    return f"{text if len(text) <= 100 else text[:97] + '...'} (type {class_name})"
