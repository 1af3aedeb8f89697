"""Detection of files in a Python installation that must not be published to other users.

An archive does not preserve the permissions of its files, and editable packages are working
directories that can contain credentials.
"""

from __future__ import annotations

import os
import re
import stat
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from flowyarn.deployment.yarn.environment.installation import Installation

#: A URL with a password. Installers record a `${VARIABLE}` without expanding it.
_URL_PASSWORD: Final = re.compile(r'://[^/\s:@"]*:(?!\$\{)[^/\s@"]+@')


def private_files(installation: Installation) -> Iterator[str]:
    """Describe each file that is probably a secret."""
    for path in _owner_only(installation.sources):
        yield f"{path} is readable only by its owner"
    for name, path in installation.sources.items():
        if name.endswith(".keytab"):
            yield f"{path} is a Kerberos keytab"
    for name, path in (installation.environment | installation.sources).items():
        is_origin = name.endswith(".dist-info/direct_url.json")
        if is_origin and _URL_PASSWORD.search(Path(path).read_text(errors="replace")):
            yield f"{path} contains a URL with a password"


def _owner_only(sources: Mapping[str, str]) -> Iterator[str]:
    """Yield the paths that only the owner can read, although others can read their neighbors.

    If all files of a package are private, the cause is the umask and not a decision.
    """
    packages: dict[str, list[str]] = defaultdict(list)
    for name in sources:
        package, _, relative_name = name.partition("/")
        # Top-level modules are compared with each other.
        packages[package if relative_name else ""].append(name)
    for names in packages.values():
        paths = [sources[name] for name in names if _is_owner_only(name, Path(sources[name]))]
        if len(paths) < len(names):
            yield from paths


def _is_owner_only(name: str, path: Path) -> bool:
    """Return whether a file, or a directory between it and its package, excludes other users."""
    directories = path.parents[: max(0, name.count("/") - 1)]
    return not all(
        os.stat(level).st_mode & (stat.S_IRWXG | stat.S_IRWXO) for level in (path, *directories)
    )
