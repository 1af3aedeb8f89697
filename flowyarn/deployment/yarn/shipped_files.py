"""What `yarn.ship-files` and `yarn.ship-archives` name, as containers get it.

A file lands in the container's directory under its name; a directory keeps its name too, and
travels as an archive; an archive is unpacked into a directory of its whole name, as Flink does.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError

#: Suffixes of archives that YARN can unpack.
ARCHIVES = (".zip", ".tar.gz", ".tgz", ".tar", ".jar")

#: Names of files that YARN and skein create in every container's directory.
_OTHERS = frozenset(
    {
        *(f".skein.{suffix}" for suffix in ("crt", "jar", "pem", "proto", "sh")),
        "container_tokens",
        "default_container_executor.sh",
        "default_container_executor_session.sh",
        "launch_container.sh",
        "tmp",
    }
)


@dataclass(frozen=True)
class ShippedFiles:
    """Files of the user's for every container.

    Attributes:
        files: name in the container -> path or URL.
        archives: names of those that are unpacked.
    """

    files: dict[str, str] = field(default_factory=dict)
    archives: frozenset[str] = frozenset()

    def check_names(self, own: Collection[str]) -> None:
        """Refuse names that others have in a container: flowyarn's `own`, YARN's and skein's.

        Raises:
            ConfigurationError: one has such a name.
        """
        taken = sorted(self.files.keys() & {*own, *_OTHERS})
        if taken:
            raise ConfigurationError(
                f"{taken[0]} cannot be shipped: containers have something else of that name",
                hint="give the file or directory another name",
            )


def shipped_files(configuration: Configuration, work: Path) -> ShippedFiles:
    """What a configuration names; directories are packed into the directory `work`.

    Raises:
        ConfigurationError: it does not exist, is no archive, or two have one name.
    """
    files: dict[str, str] = {}
    archives: set[str] = set()
    for text in configuration.get(options.YARN_SHIP_FILES) or ():
        path = _existing(text, options.YARN_SHIP_FILES.key)
        if path is not None and path.is_dir():
            packed = shutil.make_archive(str(work / f"shipped-{path.name}"), "zip", path)
            archives.add(path.name)
            _add(files, path.name, packed)
        else:
            _add(files, text.rstrip("/").rpartition("/")[2], str(path or text))
    for text in configuration.get(options.YARN_SHIP_ARCHIVES) or ():
        path = _existing(text, options.YARN_SHIP_ARCHIVES.key)
        name = text.rpartition("/")[2]
        if not name.endswith(ARCHIVES) or (path is not None and path.is_dir()):
            raise ConfigurationError(
                f"{options.YARN_SHIP_ARCHIVES.key}: {text} is no archive",
                hint=f"known are {', '.join(ARCHIVES)}",
            )
        archives.add(name)
        _add(files, name, str(path or text))
    return ShippedFiles(files, frozenset(archives))


def _existing(text: str, key: str) -> Path | None:
    """The local path of what is named; None for a URL."""
    if "://" in text and not text.startswith("file://"):
        return None
    path = Path(text.removeprefix("file://")).expanduser().absolute()
    if not path.exists():
        raise ConfigurationError(
            f"{key}: {text} does not exist", hint=f"paths are relative to {Path.cwd()}"
        )
    return path


def _add(files: dict[str, str], name: str, source: str) -> None:
    if name in files:
        raise ConfigurationError(f"two shipped files are called {name}")
    files[name] = source
