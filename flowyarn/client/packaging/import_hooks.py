"""Pickling by value for programs whose import hooks make their modules unimportable in tasks.

A program started with `python` may alias `pyflink` to `flowyarn`, either with a custom finder on
`sys.meta_path` or with aliases in `sys.modules`. The tasks lack these aliases and cannot import the
program's modules. All of these modules are therefore pickled by value, as `__main__` always is.
Under `flow run`, this is not needed, because the tasks have the `pyflink` aliases too.
"""

from __future__ import annotations

import os
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType

import msgspec

from flowyarn.client.packaging.program_modules import STDLIB_PATHS
from flowyarn.pyflink_names import emulates_pyflink

_INSTALLED = (
    *STDLIB_PATHS,
    sysconfig.get_path("purelib"),
    sysconfig.get_path("platlib"),
    # The directory of flowyarn's dependencies, which may be the user site directory or belong to
    # another environment.
    os.path.dirname(os.path.dirname(msgspec.__file__)),
)
_FLOWYARN_PREFIXES = ("flowyarn", "__editable___flowyarn")


@contextmanager
def pickle_program_by_value_if_hooked() -> Iterator[None]:
    """Pickle the program's modules by value within the context if an import hook is in use."""
    if not _imports_are_changed():
        yield
        return
    import cloudpickle

    before = cloudpickle.list_registry_pickle_by_value()
    # Unlike `list(sys.modules.items())`, `copy` cannot be interrupted by an import.
    modules = [
        module
        for name, module in sys.modules.copy().items()
        if getattr(module, "__name__", None) == name
        and name not in before
        and name != "__main__"
        and _is_program_module(module)
    ]
    for module in modules:
        cloudpickle.register_pickle_by_value(module)
    try:
        yield
    finally:
        for module in modules:
            cloudpickle.unregister_pickle_by_value(module)


def _imports_are_changed() -> bool:
    finders = (sys.modules.get(getattr(finder, "__module__", "")) for finder in sys.meta_path)
    if any(module is not None and _is_program_module(module) for module in finders):
        return True
    expected_prefixes = (
        (*_FLOWYARN_PREFIXES, "pyflink") if emulates_pyflink() else _FLOWYARN_PREFIXES
    )
    return any(
        not name.startswith(expected_prefixes)
        and isinstance(module, ModuleType)
        and str(vars(module).get("__name__")).startswith(_FLOWYARN_PREFIXES)
        for name, module in sys.modules.copy().items()
    )


def _is_program_module(module: ModuleType) -> bool:
    """Return whether a module belongs to the user's program.

    Modules of the standard library, of installed packages and of flowyarn do not.
    """
    if module.__name__ == "__main__":
        return True
    file = getattr(module, "__file__", None)
    if not isinstance(file, str) or module.__name__.startswith(_FLOWYARN_PREFIXES):
        return False
    return not file.startswith(_INSTALLED)
