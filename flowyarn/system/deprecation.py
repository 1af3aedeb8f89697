"""Deprecated names of renamed attributes and methods.

A plug-in that was written for an earlier release reads, assigns and overrides the old names, while
flowyarn uses only the new ones. A plain alias would cover reading, but an override would be
ignored. An override is therefore moved to the new name.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Mapping
from types import FunctionType
from typing import Any, ClassVar


class RenamedAttributes:
    """Base class that keeps the old names of attributes working, with a `DeprecationWarning`."""

    __slots__ = ()

    #: Old name -> new name. The changelog lists each entry.
    _deprecated_names: ClassVar[Mapping[str, str]] = {}

    def __init_subclass__(cls, **arguments: Any) -> None:
        super().__init_subclass__(**arguments)
        for old, new in vars(cls).get("_deprecated_names", {}).items():
            setattr(cls, old, _Alias(cls.__name__, old, new))
        _move_overrides(cls)


def adopt_old_names(instance: object) -> None:
    """Move attributes that were set under an old name after class creation to the new name.

    Unpickling fills the `__dict__` of an instance directly. cloudpickle, like a program that
    patches a class, assigns class attributes after the class has been created.
    """
    if not isinstance(instance, RenamedAttributes):
        return
    _move_overrides(type(instance))
    attributes = getattr(instance, "__dict__", {})
    for old in instance._deprecated_names.keys() & attributes.keys():
        object.__setattr__(instance, old, attributes.pop(old))


def _move_overrides(cls: type[RenamedAttributes]) -> None:
    """Rename each override of an old name, unless an earlier class in the MRO has the new name."""
    for old, new in cls._deprecated_names.items():
        for base in cls.__mro__:
            members = vars(base)
            if old in members and not isinstance(members[old], _Alias):
                _move_override(cls, members, _Alias(cls.__name__, old, new))
                break
            if new in members:
                break


def _move_override(cls: type, members: Mapping[str, Any], alias: _Alias) -> None:
    value = members[alias.old]
    # A plug-in for several releases defines both names, and one of them may call the other.
    if alias.new in members and isinstance(value, FunctionType | property):
        return
    if alias.new not in members or members[alias.new] is not value:
        alias.warn()
    setattr(cls, alias.new, value)
    setattr(cls, alias.old, alias)


class _Alias:
    """A descriptor that forwards an old name to the new name."""

    def __init__(self, class_name: str, old: str, new: str) -> None:
        self.class_name, self.old, self.new = class_name, old, new

    def __get__(self, instance: object, owner: type) -> Any:
        self.warn()
        target = owner if instance is None else instance
        definers = [base for base in owner.__mro__ if self.old in vars(base)]
        index = [vars(base)[self.old] is self for base in definers].index(True)
        # Only `super()` reaches an alias other than the first. The new name must skip the same
        # classes, or an override that calls `super()` would call itself.
        return getattr(super(definers[index - 1], target) if index else target, self.new)

    def __set__(self, instance: object, value: object) -> None:
        self.warn()
        object.__setattr__(instance, self.new, value)  # also works in a frozen dataclass

    def warn(self) -> None:
        """Emit the warning at the line that uses the old name."""
        frame, level = sys._getframe(), 1
        while frame.f_back and (
            frame.f_globals.get("__name__") in (__name__, "abc")
            or frame.f_code.co_name == "__init_subclass__"
        ):
            frame, level = frame.f_back, level + 1
        message = f"{self.class_name}.{self.old} is deprecated: use {self.new}"
        warnings.warn(message, DeprecationWarning, stacklevel=level)
