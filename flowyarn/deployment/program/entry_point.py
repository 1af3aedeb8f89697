"""Resolution of the entry points that the `-c` and `-pym` options specify."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import sys
import types
from collections.abc import Callable
from importlib.util import find_spec
from typing import Any

from flowyarn.errors import ProgramError

_BY_POSITION = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


def find_entry(name: str) -> Callable[[], Any]:
    """Resolve the value of `-c`: `module:function`, `module:Class` or `module.Class`.

    An entry point with a required positional parameter receives the list of command-line arguments,
    like Java's `main(String[] args)`.

    Raises:
        ProgramError: If the module, function or class does not exist.
    """
    module_name, _, attribute = name.partition(":")
    if not attribute:
        module_name, attribute = _split_dotted(name)
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{module_name}.".startswith(f"{error.name}."):
            raise  # the module exists, but one that it imports does not
        raise ProgramError(
            f"-c {name}: no module named {error.name}",
            detail=f"looked in: {_contents(sys.path[0])}",
            hint="use -c module:function; modules are loaded from the program and from -pyfs",
        ) from None
    target: Any = module
    for part in attribute.split("."):
        if not hasattr(target, part):
            raise _no_attribute(name, module, part, target)
        target = getattr(target, part)
    if isinstance(target, type | types.ModuleType):
        main = getattr(target, "main", None)
        if not callable(main):
            raise ProgramError(
                f"-c {name}: {target.__name__} has no method main",
                hint="use -c module:function, or define `main`",
            )
        if isinstance(target, type) and "self" in inspect.signature(main).parameters:
            main = target().main
        target = main
    if not callable(target):
        raise ProgramError(f"-c {name} must be a function, got {type(target).__name__}")
    entry: Callable[..., Any] = target
    parameters = inspect.signature(entry).parameters.values()
    if [
        parameter
        for parameter in parameters
        if parameter.default is parameter.empty and parameter.kind in _BY_POSITION
    ]:
        return lambda: entry(sys.argv[1:])
    return entry


def check_module(name: str) -> None:
    """Check that the module specified with `-pym` can be run as with `python -m`.

    Raises:
        ProgramError: If the module does not exist or is a package without `__main__.py`.
    """
    problem = None
    try:
        spec = find_spec(name)
        if spec is None:
            problem = f"no module named {name}"
        elif spec.submodule_search_locations and not find_spec(f"{name}.__main__"):
            problem = "the package has no __main__.py"
    except ModuleNotFoundError as error:
        if error.name is None or not f"{name}.".startswith(f"{error.name}."):
            raise  # the module exists, but one that it imports does not
        problem = f"no module named {error.name}"
    if problem is not None:
        raise ProgramError(
            f"-pym {name}: {problem}",
            hint="modules are loaded from -pyfs and from installed packages",
        )


def _split_dotted(name: str) -> tuple[str, str]:
    """Split a dotted name into the longest importable module name and an attribute."""
    parts = name.split(".")
    for length in range(len(parts), 0, -1):
        module = ".".join(parts[:length])
        try:
            exists = find_spec(module) is not None
        except (ModuleNotFoundError, ValueError):
            exists = False
        if exists:
            return module, ".".join(parts[length:]) or "main"
    return (".".join(parts[:-1]), parts[-1]) if len(parts) > 1 else (name, "main")


def _contents(path: str) -> str:
    """Describe a directory or archive and the modules in it, for an error message."""
    modules = sorted(module.name for module in pkgutil.iter_modules([path]))
    return f"{path}, which contains the modules: {', '.join(modules)}" if modules else path


def _no_attribute(name: str, module: types.ModuleType, part: str, owner: Any) -> ProgramError:
    names = sorted(
        attribute
        for attribute, value in vars(owner).items()
        if not attribute.startswith("_")
        and callable(value)
        and getattr(value, "__module__", None) == module.__name__
    )
    return ProgramError(
        f"-c {name}: {module.__name__} has no attribute {part}",
        detail=f"it defines: {', '.join(names) or 'no functions or classes of its own'}",
        hint="use -c module:function",
    )
