"""The client's glibc, which containers use on nodes whose own glibc is too old.

YARN does not report a node's glibc version, so a shell script in the environment chooses a glibc
each time Python starts. The script selects the shipped glibc with arguments to the dynamic loader.
Unlike LD_LIBRARY_PATH, these arguments do not affect the node's programs that a job starts.

The loader's name is specific to x86-64. `shipping.upload_environment` rejects other architectures.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from flowyarn.client.packaging.archive import Member
from flowyarn.deployment.yarn.environment.elf import glibc_version
from flowyarn.system.shipped_glibc import DIRECTORY, LOADER, RUNNER

#: The script that starts the environment's Python, relative to the environment.
LAUNCHER: Final = "bin/start-python"

#: Libraries that are loaded at startup if the loader supports `--preload`. Otherwise, a library
#: whose DT_RPATH names the node's library directory would load the node's version, which does not
#: work with another libc.
_PRELOADED: Final = (
    "libdl.so.2", "libpthread.so.0", "libresolv.so.2", "librt.so.1", "libutil.so.1",
)  # fmt: skip
_PRELOAD_SINCE: Final = (2, 30)
#: The parts of glibc share private symbols, so all of them must have the same version.
_PARTS: Final = (
    LOADER, *_PRELOADED, "libBrokenLocale.so.1", "libanl.so.1", "libc.so.6", "libm.so.6",
    "libmvec.so.1", "libnsl.so.1", "libnss_compat.so.2", "libnss_dns.so.2", "libnss_files.so.2",
    "libnss_hesiod.so.2",
)  # fmt: skip
#: Before version 2.34, libc.so.6 is a link to a file with the version in its name.
_LIBC_DIRECTORY: Final = re.compile(r"/.*/(?=libc(?:\.so\.6|-2\.\d+\.so)\b)")
#: The compiled-in directory of the modules that convert between character sets.
_GCONV: Final = re.compile(rb"(/usr/lib[\w/-]*/)gconv")

# A node without `getconf` fails the comparison, and the shipped glibc works there too. Python takes
# `sys.executable` from __PYVENV_LAUNCHER__ and then removes that variable.
_LAUNCHER: Final = """\
#!/bin/sh
case $0 in /*) self=$0 ;; *) self=$PWD/$0 ;; esac
version=$(getconf GNU_LIBC_VERSION 2>/dev/null)
minor=${{version#glibc 2.}}
[ "${{minor%%.*}}" -ge {minor} ] 2>/dev/null && exec "${{self%/*}}/python" "$@"
__PYVENV_LAUNCHER__=$self exec "${{self%/*}}/../{runner}" "${{self%/*}}/python" "$@"
"""
# With --library-path, the loader ignores LD_LIBRARY_PATH.
_RUNNER: Final = """\
#!/bin/sh
exec "${{0%/*}}/{loader}"{preload} \\
    --library-path "${{0%/*}}:${{0%/*}}/../lib${{LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}}" "$@"
"""


def glibc_files() -> dict[str, str]:
    """Return the paths of the glibc that this process uses, by their names in the environment.

    The result is empty if the C library is not glibc.
    """
    mapped = _LIBC_DIRECTORY.findall(Path("/proc/self/maps").read_text())
    paths = {name: os.path.join(directory, name) for directory in mapped[:1] for name in _PARTS}
    return {f"{DIRECTORY}/{name}": path for name, path in paths.items() if os.path.exists(path)}


def glibc_members(binaries: Iterable[Path]) -> Iterator[Member]:
    """Yield the launcher and the glibc for an environment that contains `binaries`."""
    files = glibc_files()
    if not files:
        yield Member(LAUNCHER, link="python")
        return
    required = max((2, 0), *map(glibc_version, binaries))
    launcher = _LAUNCHER.format(minor=required[1], runner=f"{DIRECTORY}/{RUNNER}")
    yield Member(LAUNCHER, launcher.encode, executable=True)
    version = tuple(map(int, re.findall(r"\d+", os.confstr("CS_GNU_LIBC_VERSION") or "")))
    preload = f" --preload {':'.join(_PRELOADED)}" if version >= _PRELOAD_SINCE else ""
    runner = _RUNNER.format(loader=LOADER, preload=preload)
    yield Member(f"{DIRECTORY}/{RUNNER}", runner.encode, executable=True)
    for name, path in files.items():
        yield Member(name, partial(_isolated, Path(path)), executable=True)


def _isolated(path: Path) -> bytes:
    """Return a library that finds neither the node's character set modules nor its locale archive.

    The modules would crash the library. Every Python process would map the whole archive, which has
    100 MiB on RHEL 7 and counts toward YARN's virtual memory limit. Python needs neither, because
    it has its own codecs and uses UTF-8 without a locale.
    """
    library = _GCONV.sub(rb"\1.none", path.read_bytes())
    return library.replace(b"/locale-archive\0", b"/no-such-locale\0")
