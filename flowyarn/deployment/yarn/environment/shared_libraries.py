"""Discovery of the shared libraries that must be shipped with an environment."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import Final

from flowyarn.deployment.yarn.environment.elf import Dynamic, read_dynamic

#: Libraries that are not shipped in `lib`: hardware drivers, and the C library (see `glibc`).
_PROVIDED_BY_NODE: Final = re.compile(
    r"(ld-linux.*|linux-vdso|lib(c|m|pthread|dl|rt|util|resolv|anl|mvec|nsl|nss_\w+|thread_db"
    r"|BrokenLocale|c_malloc_debug|cuda|nvidia-\S+|GL|EGL|GLX|GLdispatch|OpenGL|drm\S*))\.so\b.*"
)
#: An exception to `_PROVIDED_BY_NODE`: libnsl.so.2, like libcrypt, is no longer part of the C
#: library, so it is shipped with the environment.
_NOT_PROVIDED_BY_NODE: Final = re.compile(r"libnsl\.so\.2")
_CACHE_LINE: Final = re.compile(r"^\s+(\S+) \(([^)]*)\) => (.*)$")
_DEFAULT_DIRECTORIES: Final = ("/lib64", "/usr/lib64", "/lib", "/usr/lib", "/usr/local/lib")


def is_provided_by_node(name: str) -> bool:
    """Return whether a library must be provided by the node instead of being shipped."""
    return _PROVIDED_BY_NODE.fullmatch(name) is not None and not _NOT_PROVIDED_BY_NODE.fullmatch(
        name
    )


class LibrarySearch:
    """A search for shared libraries that imitates this machine's dynamic loader.

    Args:
        interpreter: The executable. Its library search path applies to all binaries.
    """

    def __init__(self, interpreter: Path) -> None:
        self._program = interpreter
        self._program_dynamic = read_dynamic(interpreter) or Dynamic()

    def closure(self, binaries: Iterable[Path], packed: Iterable[Path]) -> dict[str, Path]:
        """Return the direct and transitive library dependencies of the binaries, by name.

        Args:
            binaries: All packed files that may be binaries.
            packed: Directories that are packed unchanged. Libraries in them are omitted from the
                result.
        """
        directories = [os.path.join(directory, "") for directory in packed]
        libraries: dict[str, Path] = {}
        todo = list(binaries)
        while todo:
            binary = todo.pop()
            dynamic = read_dynamic(binary)
            for name in dynamic.needed if dynamic is not None else ():
                if name in libraries or is_provided_by_node(name):
                    continue
                assert dynamic is not None, "a binary without a dynamic section has no dependencies"
                path = self._find(name, binary, dynamic)
                # A library that is missing on this machine, such as a plugin's dependency, is not
                # needed on the nodes either.
                if path is not None and not str(path).startswith(tuple(directories)):
                    libraries[name] = path
                    todo.append(path)
        return libraries

    def loaded_by_name(self, name: str) -> dict[str, Path]:
        """Return a library that is loaded at run time and its dependencies, if it is installed."""
        path = self._find(name, self._program, self._program_dynamic)
        return {} if path is None else {name: path, **self.closure([path], ())}

    def _find(self, name: str, binary: Path, dynamic: Dynamic) -> Path | None:
        binary_paths = dynamic.runpath or dynamic.rpath
        program_paths = self._program_dynamic.rpath or self._program_dynamic.runpath
        directories = [_expand(entry, binary) for entry in binary_paths]
        directories += [_expand(entry, self._program) for entry in program_paths]
        directories += os.environ.get("LD_LIBRARY_PATH", "").split(":")
        for directory in (*directories, *self._cache.get(name, ()), *_DEFAULT_DIRECTORIES):
            path = Path(directory, name)
            if directory and path.exists():
                return path
        return None

    @cached_property
    def _cache(self) -> dict[str, list[str]]:
        """The ldconfig cache, as a mapping from library name to directories."""
        directories_by_name: dict[str, list[str]] = {}
        for command in ("ldconfig", "/sbin/ldconfig"):
            try:
                result = subprocess.run(
                    [command, "-p"], capture_output=True, text=True, check=False
                )
            except OSError:
                continue
            for line in result.stdout.splitlines():
                match = _CACHE_LINE.match(line)
                # In the output of `ldconfig`, "libc6,x86-64" and "libc6,AArch64" denote 64-bit
                # libraries, but plain "libc6" does not.
                if match and "," in match[2]:
                    directories_by_name.setdefault(match[1], []).append(os.path.dirname(match[3]))
            break
        return directories_by_name


def _expand(directory: str, binary: Path) -> str:
    origin = str(binary.resolve().parent)
    return directory.replace("${ORIGIN}", origin).replace("$ORIGIN", origin)
