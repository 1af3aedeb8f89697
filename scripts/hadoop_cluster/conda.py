"""Programs from conda-forge that Debian does not have, such as Java 8 and old versions of glibc."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

from hadoop_cluster.errors import HadoopError

#: conda-forge's builds run on this glibc version, unless they are chosen for a newer one.
_GLIBC_OLDEST = "2.17"
_INSTALL_TIMEOUT_S = 1800


def cache_directory() -> Path:
    """Return the directory for downloads, which all of a user's clusters share."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "flowyarn"


def prefix(name: str, *packages: str) -> Path:
    """Return the cached installation `name` of conda-forge packages, creating it on first use.

    Raises:
        HadoopError: If micromamba is missing or fails.
    """
    directory = cache_directory() / name
    # The packages contain their own path, so they cannot be installed elsewhere and then moved.
    complete = directory / ".complete"
    directory.parent.mkdir(parents=True, exist_ok=True)
    with (directory.parent / f".{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            shutil.rmtree(directory, ignore_errors=True)
            _install(directory, packages)
            complete.touch()
    return directory.resolve()


def _install(directory: Path, packages: tuple[str, ...]) -> None:
    if shutil.which("micromamba") is None:
        raise HadoopError(
            f"this needs micromamba to install {packages[0]}",
            "install micromamba and add it to the PATH",
        )
    print(f"fetching {packages[0]} (once) into {directory} ...", file=sys.stderr)
    channel = ("--override-channels", "--channel", "conda-forge")
    run = subprocess.run(
        ["micromamba", "create", "--yes", "--quiet", "--prefix", directory, *channel, *packages],
        env={**os.environ, "CONDA_OVERRIDE_GLIBC": _GLIBC_OLDEST},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_INSTALL_TIMEOUT_S,
    )
    if run.returncode != 0:
        reason = (run.stderr + run.stdout).strip()[-500:]
        raise HadoopError(f"micromamba could not install {' '.join(packages)}: {reason}")
