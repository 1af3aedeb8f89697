"""What `-c` and `-pym` name, found in the program's modules."""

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
    """The function that `-c` names: `module:function`, `module:Class` or `module.Class`.

    One that wants an argument gets those of the command line, as Java's `main(String[] args)`.

    Raises:
        ProgramError: there is no such module, function or class.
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
            f"-c {name}: there is no module {error.name}",
            detail=f"looked in: {_contents(sys.path[0])}",
            hint="write -c module:function; modules come from the program and from -pyfs",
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
                hint="write -c module:function, or give it a `main`",
            )
        if isinstance(target, type) and "self" in inspect.signature(main).parameters:
            main = target().main
        target = main
    if not callable(target):
        raise ProgramError(f"-c {name} is no function but a {type(target).__name__}")
    entry: Callable[..., Any] = target
    wanted = inspect.signature(entry).parameters.values()
    if [one for one in wanted if one.default is one.empty and one.kind in _BY_POSITION]:
        return lambda: entry(sys.argv[1:])
    return entry


def check_module(name: str) -> None:
    """See that what `-pym` names can be run as `python -m` does.

    Raises:
        ProgramError: there is no such module, or it is a package that does not say what to run.
    """
    trouble = None
    try:
        spec = find_spec(name)
        if spec is None:
            trouble = f"there is no module {name}"
        elif spec.submodule_search_locations and not find_spec(f"{name}.__main__"):
            trouble = "the package has no __main__.py"
    except ModuleNotFoundError as error:
        if error.name is None or not f"{name}.".startswith(f"{error.name}."):
            raise  # the module exists, but one that it imports does not
        trouble = f"there is no module {error.name}"
    if trouble is not None:
        raise ProgramError(
            f"-pym {name}: {trouble}", hint="modules come from -pyfs, and from what is installed"
        )


def _split_dotted(name: str) -> tuple[str, str]:
    """`module.Class` as module and attribute: the longest module that can be found."""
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
    """A directory or an archive, with the modules in it."""
    modules = sorted(module.name for module in pkgutil.iter_modules([path]))
    return f"{path}, which has the modules: {', '.join(modules)}" if modules else path


def _no_attribute(name: str, module: types.ModuleType, part: str, where: Any) -> ProgramError:
    names = sorted(
        one
        for one, value in vars(where).items()
        if not one.startswith("_")
        and callable(value)
        and getattr(value, "__module__", None) == module.__name__
    )
    return ProgramError(
        f"-c {name}: {module.__name__} has no {part}",
        detail=f"it has: {', '.join(names) or 'no functions or classes of its own'}",
        hint="write -c module:function",
    )
