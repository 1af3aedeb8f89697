"""A virtual environment with flowyarn and its required dependencies, but no development tools.

`flow` ships its whole environment to YARN, and every node unpacks it once per user. This one is a
third of the size of `.venv`. It also shows that the declared dependencies are sufficient.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import sys
import sysconfig
import venv
from collections.abc import Sequence
from importlib import metadata
from importlib.util import cache_from_source
from pathlib import Path

from packaging.requirements import Requirement


def create_client_environment(prefix: Path, *extras: str, packages: Sequence[str] = ()) -> Path:
    """Create the environment in `prefix` with flowyarn's `extras` and `packages`, and return it."""
    venv.create(prefix, symlinks=True)
    # pip installs the requirements of jobs (`-pyreq`).
    for distribution in _with_dependencies(f"flowyarn[{','.join(extras)}]", "pip", *packages):
        for source in _installed_files(distribution):
            target = prefix / source.relative_to(sys.prefix)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source, target)
            if target.parent.name == "bin":  # the first line of a script names its interpreter
                scripts = os.fsencode(sysconfig.get_path("scripts"))
                target.write_bytes(source.read_bytes().replace(scripts, os.fsencode(target.parent)))
    return prefix


def shared_client_environment(directory: Path) -> Path:
    """Return an environment without extras in `directory`. Only the first caller creates it."""
    directory.mkdir(exist_ok=True)
    prefix = directory / "client"
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "ready").exists():
            create_client_environment(prefix)
            (directory / "ready").touch()
    return prefix


def _installed_files(distribution: metadata.Distribution) -> list[Path]:
    paths = {os.path.normpath(file.locate()) for file in distribution.files or ()}
    # The metadata does not list bytecode that was compiled after the installation.
    paths |= {cache_from_source(path) for path in paths if path.endswith(".py")}
    return [Path(path) for path in sorted(paths) if os.path.isfile(path)]


def _with_dependencies(*names: str) -> list[metadata.Distribution]:
    # Not sys.path, on which the checkout's egg-info directory would come first.
    site_packages = [sysconfig.get_path("purelib")]
    distributions: dict[str, metadata.Distribution] = {}
    pending = [Requirement(name) for name in names]
    while pending:
        requirement = pending.pop()
        [distribution] = metadata.distributions(name=requirement.name, path=site_packages)
        if distribution.name in distributions and not requirement.extras:
            continue
        distributions[distribution.name] = distribution
        for dependency in map(Requirement, distribution.requires or ()):
            marker, extras = dependency.marker, ["", *requirement.extras]
            if marker is None or any(marker.evaluate({"extra": extra}) for extra in extras):
                pending.append(dependency)
    return list(distributions.values())
