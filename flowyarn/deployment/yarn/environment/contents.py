"""Lists the files to pack into the archives of a Python installation.

The archives include compiled bytecode, and binaries whose library search paths are patched.
"""

from __future__ import annotations

import io
import os
import sys
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from flowyarn.client.packaging.archive import Member
from flowyarn.client.packaging.bytecode import cache_name, compiled
from flowyarn.deployment.yarn.environment.elf import read_dynamic, runpath_to_rpath, with_rpath
from flowyarn.deployment.yarn.environment.glibc import glibc_members
from flowyarn.deployment.yarn.environment.installation import Installation
from flowyarn.deployment.yarn.environment.shared_libraries import LibrarySearch
from flowyarn.hadoop.security import gssapi

#: Directories in a YARN container. ENVIRONMENT holds the unpacked interpreter and installed
#: packages. SOURCES, next to it, holds flowyarn and the editable packages.
ENVIRONMENT: Final = "env"
SOURCES: Final = "sources"

#: The directory in which the interpreter looks for shared libraries, relative to itself.
_LIBRARIES: Final = "$ORIGIN/../lib"

#: A .pth file that adds the sources directory, a sibling of the environment, to `sys.path`.
_SOURCES_PTH: Final = (
    "import os, sys; _d = os.path.dirname; "
    f"sys.path.append(os.path.join(_d(_d(_d(sys.executable))), {SOURCES!r}))\n"
)


def environment_members(installation: Installation, cache: Path) -> list[Member]:
    """Return the files to pack into the environment archive.

    The archive contains the interpreter, standard library, packages, shared libraries and glibc.

    Args:
        installation: The installation to pack.
        cache: The cache directory for compiled bytecode.
    """
    files = {name: Path(path) for name, path in installation.environment.items()}
    binaries = [installation.interpreter, *_binaries(installation.environment)]
    search = LibrarySearch(installation.interpreter)
    libraries = kerberos_libraries(installation)
    libraries |= search.closure(binaries, installation.site_directories)
    members = [
        *_interpreter(installation),
        *glibc_members([*binaries, *libraries.values(), *_binaries(installation.sources)]),
    ]
    generated_files = {
        **installation.generated_files,
        f"{installation.packages}/flowyarn-sources.pth": _SOURCES_PTH,
    }
    for name, text in generated_files.items():
        members.append(Member(name, text.encode))
    for name, path in libraries.items():
        members.append(_file(f"lib/{name}", path, libraries, executable=True))
    zipped = _standard_library(installation, files)
    members.append(Member(installation.stdlib_zip, lambda: _zip(zipped, cache)))
    for name, path in files.items():
        if name.removeprefix(f"{installation.stdlib}/") not in zipped:
            members.append(_file(name, path, libraries))
            members.extend(_byte_code(name, path, cache))
    return members


def kerberos_libraries(installation: Installation) -> dict[str, Path]:
    """Return the Kerberos library and its dependencies by name, if it is installed.

    No binary names this library, which the clients of Hadoop and Kafka load on demand.
    """
    return LibrarySearch(installation.interpreter).loaded_by_name(gssapi.LIBRARY)


def _binaries(files: Mapping[str, str]) -> list[Path]:
    return [Path(path) for name, path in files.items() if _is_binary(name)]


def _standard_library(installation: Installation, files: Mapping[str, Path]) -> dict[str, Path]:
    """Select the standard library files to bundle in a zip file such as `python311.zip`.

    Python searches this zip first and imports from it directly. The zip holds about a third of the
    environment's files. This speeds up unpacking, because a YARN node without Hadoop's native
    library starts one process per file.

    Extension modules and site packages stay outside the zip. So does `os.py`, which Python uses to
    locate its prefix.
    """
    directory = f"{installation.stdlib}/"
    below = {name.removeprefix(directory): path for name, path in files.items()}
    return {
        name: path
        for name, path in below.items()
        if directory + name in files
        and not name.startswith(("site-packages/", "lib-dynload/"))
        and name != "os.py"
        and not _is_binary(name)
    }


def _zip(files: Mapping[str, Path], cache: Path) -> bytes:
    """Build an importable zip of Python sources and their bytecode.

    The zip is uncompressed, because the environment archive that contains it is compressed.
    """
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_STORED) as archive:
        for name in sorted(files):
            data = files[name].read_bytes()
            archive.writestr(zipfile.ZipInfo(name), data)
            code = compiled(files[name], data, cache) if name.endswith(".py") else None
            if code is not None:
                archive.writestr(zipfile.ZipInfo(f"{name}c"), code)
    return buffer.getvalue()


def source_members(installation: Installation, cache: Path) -> list[Member]:
    """Return the archive members for flowyarn and for packages installed in editable mode."""
    members = []
    for name, path in installation.sources.items():
        members.append(_file(name, Path(path), {}))
        members.extend(_byte_code(name, Path(path), cache))
    return members


def _interpreter(installation: Installation) -> Iterator[Member]:
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    binary = installation.interpreter

    def patched() -> bytes:
        dynamic = read_dynamic(binary)
        if dynamic is None:
            return binary.read_bytes()  # a static binary loads no libraries
        # Interpreters from conda or python-build-standalone already search `$ORIGIN/../lib` for
        # libraries, so this path need not be added.
        if _LIBRARIES in dynamic.rpath + dynamic.runpath:
            return runpath_to_rpath(binary.read_bytes())
        return with_rpath(binary.read_bytes(), _LIBRARIES)

    yield Member(f"bin/{name}", patched, executable=True)
    yield Member("bin/python3", link=name)
    yield Member("bin/python", link=name)
    # Debian's Python looks for packages in `dist-packages` instead of `site-packages`.
    yield Member(f"{installation.stdlib}/dist-packages", link="site-packages")


def _is_binary(name: str) -> bool:
    base = name.rpartition("/")[2]
    return base.endswith(".so") or ".so." in base


def _file(
    name: str, path: Path, libraries: dict[str, Path], *, executable: bool | None = None
) -> Member:
    if executable is None:
        executable = os.access(path, os.X_OK)
    if libraries and _is_binary(name):
        dynamic = read_dynamic(path)
        if dynamic is not None and dynamic.runpath and libraries.keys() & set(dynamic.needed):
            return Member(name, lambda: runpath_to_rpath(path.read_bytes()), executable)
    return Member(name, path.read_bytes, executable)


def _byte_code(name: str, path: Path, cache: Path) -> Iterator[Member]:
    if name.endswith(".py"):
        code = compiled(path, path.read_bytes(), cache)
        if code is not None:
            yield Member(cache_name(name), lambda: code)
