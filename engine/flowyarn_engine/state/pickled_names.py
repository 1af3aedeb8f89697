"""Finds the classes that a pickle references without loading it or running its code."""

from __future__ import annotations

import io
import pickletools
from collections.abc import Iterator

#: The (module, name) of the function that the `pickling` module references in place of a class that
#: was shipped by value. The function's pickled arguments are the module and name of that class.
_BY_NAME = ("flowyarn_engine.state.pickling", "find_class")


def names_in(data: bytes) -> set[str]:
    """Return the classes and functions that pickles reference, as `module.name` strings."""
    return {f"{module}.{name}" for module, name in references_in(data)}


def references_in(data: bytes) -> set[tuple[str, str]]:
    """Return the (module, name) of every class and function that the pickles reference.

    The result includes built-in and standard library names.

    Args:
        data: Concatenated pickles.
    """
    references: set[tuple[str, str]] = set()
    stream = io.BytesIO(data)
    while stream.tell() < len(data):
        references.update(_names(stream))
    return references


def _names(stream: io.BytesIO) -> Iterator[tuple[str, str]]:
    """Yield the (module, name) of each class or function in the stream's next pickle.

    The module and name are the two strings that precede the opcode of the reference.
    """
    strings: list[str] = []
    memo: dict[int, str] = {}
    last: str | None = None
    by_name = False
    for opcode, argument, _ in pickletools.genops(stream):
        if opcode.name == "MEMOIZE":
            memo[len(memo)] = last or ""
            continue
        if opcode.name in ("BINGET", "LONG_BINGET"):
            assert isinstance(argument, int)
            last = memo.get(argument) or None
        elif "UNICODE" in opcode.name:
            last = argument
        else:
            last = None
            if opcode.name == "STACK_GLOBAL" or (by_name and opcode.name == "TUPLE2"):
                name = strings[-2], strings[-1]
                by_name = name == _BY_NAME
                if not by_name:
                    yield name
        if last is not None:
            strings = [*strings[-1:], last]
