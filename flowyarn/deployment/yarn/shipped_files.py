"""Resolution of `yarn.ship-files` and `yarn.ship-archives` into container files.

Files and directories keep their names in the container's working directory. Directories are shipped
as archives. As in Flink, an archive is unpacked into a directory with the archive's full file name.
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
_RESERVED_NAMES = frozenset(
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
    """The user's files that are shipped to every container.

    Attributes:
        files: The path or URL of each file, by its name in the container.
        archives: The names of the files to unpack.
    """

    files: dict[str, str] = field(default_factory=dict)
    archives: frozenset[str] = frozenset()

    def check_names(self, reserved: Collection[str]) -> None:
        """Check that no file name collides with `reserved` or with a file of YARN or skein.

        Args:
            reserved: The names of flowyarn's files in a container.

        Raises:
            ConfigurationError: If a shipped file has a reserved name.
        """
        conflicts = sorted(self.files.keys() & {*reserved, *_RESERVED_NAMES})
        if conflicts:
            raise ConfigurationError(
                f"{conflicts[0]} cannot be shipped: the name is reserved in containers",
                hint="rename the file or directory",
            )


def shipped_files(configuration: Configuration, work: Path) -> ShippedFiles:
    """Return the configured files to ship, packing directories into archives in `work`.

    Raises:
        ConfigurationError: If a file does not exist, an archive has an unsupported format, or two
            files have the same name.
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
                f"{options.YARN_SHIP_ARCHIVES.key}: {text} is not an archive",
                hint=f"the supported formats are {', '.join(ARCHIVES)}",
            )
        archives.add(name)
        _add(files, name, str(path or text))
    return ShippedFiles(files, frozenset(archives))


def _existing(text: str, key: str) -> Path | None:
    """Return the absolute path of a local file, or None if `text` is a remote URL.

    Raises:
        ConfigurationError: If the local file does not exist.
    """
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
