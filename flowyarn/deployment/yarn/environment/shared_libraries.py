"""Which of this machine's shared libraries an environment has to bring along."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import Final

from flowyarn.deployment.yarn.environment.elf import Dynamic, read_dynamic

#: Libraries that every node must have itself: the C library, and drivers of its hardware.
_OF_THE_NODE: Final = re.compile(
    r"(ld-linux.*|linux-vdso|lib(c|m|pthread|dl|rt|util|resolv|anl|mvec|nsl|nss_\w+|thread_db"
    r"|BrokenLocale|c_malloc_debug|cuda|nvidia-\S+|GL|EGL|GLX|GLdispatch|OpenGL|drm\S*))\.so\b.*"
)
#: libnsl.so.2 and libcrypt are no longer parts of the C library, so they are packed.
_NOT_OF_THE_NODE: Final = re.compile(r"libnsl\.so\.2")
_CACHE_LINE: Final = re.compile(r"^\s+(\S+) \(([^)]*)\) => (.*)$")
_DEFAULT_DIRECTORIES: Final = ("/lib64", "/usr/lib64", "/lib", "/usr/lib", "/usr/local/lib")


def is_of_the_node(name: str) -> bool:
    """Whether a library is a node's own affair."""
    return _OF_THE_NODE.fullmatch(name) is not None and not _NOT_OF_THE_NODE.fullmatch(name)


class LibrarySearch:
    """Finds libraries as the loader would on this machine.

    Args:
        interpreter: the program; its own search path serves all.
    """

    def __init__(self, interpreter: Path) -> None:
        self._program = interpreter
        self._program_dynamic = read_dynamic(interpreter) or Dynamic()

    def closure(self, binaries: Iterable[Path], packed: Iterable[Path]) -> dict[str, Path]:
        """The libraries that binaries need, and what those need, each by the name it goes by.

        Args:
            binaries: everything that is packed and may be a binary.
            packed: directories that are packed as they are: what is found in them is not asked for.
        """
        directories = [os.path.join(one, "") for one in packed]
        libraries: dict[str, Path] = {}
        todo = list(binaries)
        while todo:
            binary = todo.pop()
            dynamic = read_dynamic(binary)
            for name in dynamic.needed if dynamic is not None else ():
                if name in libraries or is_of_the_node(name):
                    continue
                assert dynamic is not None, "a binary without dynamic section needs nothing"
                path = self._find(name, binary, dynamic)
                # A library that is missing on this machine, as one of a plugin may be, is not
                # needed on the nodes either.
                if path is not None and not str(path).startswith(tuple(directories)):
                    libraries[name] = path
                    todo.append(path)
        return libraries

    def _find(self, name: str, binary: Path, dynamic: Dynamic) -> Path | None:
        own = dynamic.runpath or dynamic.rpath
        program = self._program_dynamic.rpath or self._program_dynamic.runpath
        directories = [_expand(one, binary) for one in own]
        directories += [_expand(one, self._program) for one in program]
        directories += os.environ.get("LD_LIBRARY_PATH", "").split(":")
        for directory in (*directories, *self._cache.get(name, ()), *_DEFAULT_DIRECTORIES):
            path = Path(directory, name)
            if directory and path.exists():
                return path
        return None

    @cached_property
    def _cache(self) -> dict[str, list[str]]:
        """What ldconfig knows: name -> directories."""
        known: dict[str, list[str]] = {}
        for command in ("ldconfig", "/sbin/ldconfig"):
            try:
                done = subprocess.run([command, "-p"], capture_output=True, text=True, check=False)
            except OSError:
                continue
            for line in done.stdout.splitlines():
                match = _CACHE_LINE.match(line)
                # In the list of `ldconfig`, "libc6,x86-64" and "libc6,AArch64" mean 64 bits, plain
                # "libc6" does not.
                if match and "," in match[2]:
                    known.setdefault(match[1], []).append(os.path.dirname(match[3]))
            break
        return known


def _expand(directory: str, binary: Path) -> str:
    origin = str(binary.resolve().parent)
    return directory.replace("${ORIGIN}", origin).replace("$ORIGIN", origin)
