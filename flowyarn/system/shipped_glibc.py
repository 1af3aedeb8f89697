"""Support for processes that run on the glibc of a shipped environment instead of the node's.

`flowyarn.deployment.yarn.environment.glibc` packs that glibc.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

#: The directory of the shipped glibc in the environment. It contains the dynamic loader (`LOADER`)
#: and a script that runs a program with that loader (`RUNNER`).
DIRECTORY: Final = "glibc"
LOADER: Final = "ld-linux-x86-64.so.2"
RUNNER: Final = "run"


def shipped_glibc() -> Path | None:
    """Return the directory of the shipped glibc if this process uses it."""
    with suppress(OSError):
        executable = Path(os.readlink("/proc/self/exe"))
        if executable.parts[-2:] == (DIRECTORY, LOADER):
            return executable.parent
    return None


def on_same_glibc(program: str) -> list[str]:
    """Return the command that runs a Python interpreter on this process's glibc.

    Another interpreter needs that glibc to import this environment's packages. A script is
    run unchanged, because the loader accepts only binaries.
    """
    directory, path = shipped_glibc(), shutil.which(program)
    if directory is not None and path is not None:
        with suppress(OSError), open(path, "rb") as file:
            if file.read(4) == b"\x7fELF":
                return _loaded_by(directory / RUNNER, Path(os.path.abspath(path)))
    return [program]


def _loaded_by(runner: Path, python: Path) -> list[str]:
    if python.resolve().parent == python.parent.resolve():
        return [str(runner), str(python)]
    # The loader does not follow a link when it expands $ORIGIN. Python needs the link to find its
    # virtual environment, and removes the variable.
    return ["/usr/bin/env", f"__PYVENV_LAUNCHER__={python}", str(runner), str(python.resolve())]
