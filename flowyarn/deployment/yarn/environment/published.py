"""Python environments that one user publishes for others (`yarn.provided.lib.dirs`).

A published file is never changed or deleted, because YARN cannot start a container if a file of its
application has been modified. Archives are named after their content. Each publication ends by
adding a manifest with the next number, and clients use the manifest with the highest number.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
import stat
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.archive_store import SUFFIX, ArchiveStore, Report
from flowyarn.deployment.yarn.environment.installation import find_installation
from flowyarn.deployment.yarn.environment.manifest import (
    FORMAT,
    Header,
    Manifest,
    PublishedFile,
    client_packages,
    client_versions,
    code_digest,
)
from flowyarn.deployment.yarn.environment.private_files import private_files
from flowyarn.deployment.yarn.environment.shipping import (
    ShippedEnvironment,
    environment_from,
    upload_environment,
)
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.skein_client import classes
from flowyarn.errors import ConfigurationError, ProgramError, UsageError
from flowyarn.hadoop.hdfs import SCHEMES, filesystem, set_permission
from flowyarn.system.cache_directory import cache_directory
from flowyarn.system.text import printable

_KEY: Final = options.YARN_PROVIDED_DIRECTORIES.key
_MANIFEST: Final = re.compile(r"flowyarn-environment-([1-9][0-9]*)\.json")
_MANIFEST_BYTES_MAX: Final = 1 << 20
_FILES_SHOWN: Final = 10
_PUBLISH_HINT: Final = "publish the environment again with `flow publish-env`"


@dataclass(frozen=True)
class PublishedEnvironment:
    """A published environment that this client can use.

    Attributes:
        skein_url: The URL of skein's jar, or None if the client's jar differs from it.
        urls: The URLs of all files of the environment.
        is_public: Whether the files qualify for the nodes' public cache, which all users share.
    """

    environment: ShippedEnvironment
    skein_url: str | None
    urls: frozenset[str]
    is_public: bool


def publish_environment(
    location: str, hadoop: HadoopConfiguration, report: Report, warn: Report
) -> tuple[str, bool]:
    """Publish this process's Python environment in a directory on the cluster's file system.

    Returns:
        The directory's URL, and whether its current environment has changed.

    Raises:
        UsageError: If `location` cannot be used in `yarn.provided.lib.dirs`.
        ProgramError: If this Python environment contains private files or cannot be packed.
        ConfigurationError: If a file that is already published is damaged.
        ClusterError: If the file system is unreachable or rejects a request.
    """
    url = _qualify(location, hadoop)
    if url is None:
        raise UsageError(
            f"cannot publish to {location!r}",
            hint="specify a directory below the root of HDFS, without the characters ; # ? %",
        )
    if reasons := sorted(private_files(find_installation(cache_directory("envs")))):
        raise ProgramError(
            "the environment contains private files, which other users could read if published",
            detail=printable("\n".join(reasons[:_FILES_SHOWN]), lines=True),
            hint="move secrets out of the packages, and reinstall a package from a URL without a "
            "password; to publish a file that only you can read, run `chmod a+rX` on it first",
        )
    directory = _Directory(url, report)
    environment = upload_environment(directory, report)
    skein_url = directory.keep(_skein_sha256(), ".jar", classes(), "skein")
    manifest = Manifest(
        format=FORMAT,
        versions=client_versions(),
        code_sha256=code_digest(),
        archives={name: directory.describe(file) for name, file in environment.files.items()},
        skein=directory.describe(skein_url),
        packages=client_packages(),
    )
    is_new = directory.add_manifest(manifest.to_json())
    if private := directory.find_private([*environment.files.values(), skein_url]):
        warn(
            f"the permissions of {private} exclude other users. Only users with access can use "
            "this environment, and the nodes cache a separate copy for each of them"
        )
    directory.warn_if_world_writable(warn)
    return url, is_new


def find_published(
    configuration: Configuration, hadoop: HadoopConfiguration, warn: Report, *, uses_jvm: bool
) -> PublishedEnvironment | None:
    """Return the first environment in `yarn.provided.lib.dirs` that has the client's versions.

    The option may come from a Flink configuration. The result is therefore None, and not an error,
    if none of the directories contains an environment.

    Args:
        uses_jvm: Whether skein's JVM submits the application.

    Raises:
        ConfigurationError: If all environments have other versions, or one is damaged.
        ClusterError: If a directory cannot be read.
    """
    locations = configuration.get(options.YARN_PROVIDED_DIRECTORIES) or ()
    rejections = []
    for url in filter(None, (_qualify(location, hadoop) for location in locations)):
        directory = _Directory(url, lambda _: None)
        number, content = directory.current_manifest()
        if not number:
            continue
        try:
            if mismatches := msgspec.json.decode(content, type=Header).mismatches():
                rejections.append(printable(f"{url} has {', '.join(mismatches)}"))
                continue
            manifest = msgspec.json.decode(content, type=Manifest)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise ConfigurationError(
                f"{directory.manifest_url(number)} is not a valid manifest",
                detail=printable(str(error)),
                hint=_PUBLISH_HINT,
            ) from error
        return _use(directory, manifest, configuration, hadoop, warn, uses_jvm=uses_jvm)
    if rejections:
        raise ConfigurationError(
            f"the Python environment in {_KEY} has other versions than this client",
            detail="\n".join(rejections),
            hint="install the same versions, publish this client's environment to another "
            f"directory with `flow publish-env`, or pass `-D {_KEY}=` to upload it for "
            "your own use",
        )
    if locations:
        warn(
            f"{_KEY} is ignored, because no Python environment is published in "
            f"{', '.join(locations)}. `flow publish-env DIRECTORY` publishes one"
        )
    return None


def _use(
    directory: _Directory,
    manifest: Manifest,
    configuration: Configuration,
    hadoop: HadoopConfiguration,
    warn: Report,
    *,
    uses_jvm: bool,
) -> PublishedEnvironment:
    """Check that the containers can fetch the files of a manifest, and return its environment."""
    archives = {name: directory.verified_url(file) for name, file in manifest.archives.items()}
    skein_url = None
    if manifest.skein.name == _file_name(_skein_sha256(), ".jar"):
        skein_url = directory.verified_url(manifest.skein)
    urls = frozenset(filter(None, [*archives.values(), skein_url]))
    is_public = directory.find_private(urls) is None
    file_system = _file_system(directory.location)
    if file_system != _file_system(hadoop.default_fs):
        with_tokens = configuration.get(options.KERBEROS_FILE_SYSTEMS) or ()
        if uses_jvm:
            # skein copies the files into the application's private directory.
            is_public = False
            warn(
                f"the environment in {directory.location} is copied for each application, "
                f"because it is not on the default file system. Publish it on {hadoop.default_fs}"
            )
        # A node fetches a public file with its own credentials, and other files with a token.
        elif hadoop.kerberos and not (is_public or file_system in map(_file_system, with_tokens)):
            raise ConfigurationError(
                f"the nodes need a delegation token to read {directory.location}",
                hint=f"add {file_system} to {options.KERBEROS_FILE_SYSTEMS.key}, or make the "
                "directory world-readable",
            )
    directory.warn_if_world_writable(warn)
    for difference in manifest.differences():
        warn(printable(f"the environment in {directory.location} {difference}"))
    return PublishedEnvironment(environment_from(archives), skein_url, urls, is_public)


class _Directory(ArchiveStore):
    """A directory with published environments. Its files are world-readable and have no leases."""

    _FILE_MODE = 0o644

    def __init__(self, location: str, report: Report) -> None:
        super().__init__(filesystem(location), location, report)
        self.location = self._directory = location

    def url(self, sha256: str, suffix: str = SUFFIX) -> str:
        return f"{self.location}/{_file_name(sha256, suffix)}"

    def has(self, sha256: str, suffix: str = SUFFIX) -> bool:
        return self._info(self.url(sha256, suffix)) is not None

    def make_directory(self) -> None:
        """Create the missing directories as world-readable. Existing ones are not changed."""
        missing = []
        for url in _path_to_root(self.location):
            info = self._info(url)
            if info is None:
                missing.append(url)
            elif info["type"] == "directory":
                break
            else:
                raise UsageError(f"cannot publish to {self.location}: {url} is not a directory")
        for url in reversed(missing):
            self._filesystem.makedirs(url, exist_ok=True)
            set_permission(self._filesystem, url, 0o755)

    def manifest_url(self, number: int) -> str:
        return f"{self.location}/flowyarn-environment-{number}.json"

    def current_manifest(self) -> tuple[int, bytes]:
        """Return the number and content of the latest manifest. The number is 0 if none exists."""
        info = self._info(self.location)
        if info is None or info["type"] != "directory":
            return 0, b""
        names = map(posixpath.basename, self._filesystem.ls(self.location, detail=False))
        matches = filter(None, map(_MANIFEST.fullmatch, names))
        number = max((int(match[1]) for match in matches), default=0)
        if not number:
            return 0, b""
        with self._filesystem.open(self.manifest_url(number), "rb") as file:
            return number, file.read(_MANIFEST_BYTES_MAX)

    def add_manifest(self, content: bytes) -> bool:
        """Make `content` the current manifest. Return False if it already is."""
        number, current = self.current_manifest()
        if current == content:
            return False
        with suppress(msgspec.DecodeError, ValueError, RecursionError):
            # A damaged file was not uploaded again, and its new size must not become the valid one.
            previous = msgspec.json.decode(current, type=Manifest)
            for published_file in (*previous.archives.values(), previous.skein):
                if published_file.name.encode() in content:
                    self.verified_url(published_file)
        with tempfile.NamedTemporaryFile(prefix="flowyarn-manifest-") as file:
            Path(file.name).write_bytes(content)
            # Skip the numbers that concurrent publishers take.
            while not self._upload(Path(file.name), self.manifest_url(number + 1), "the manifest"):
                number += 1
        return True

    def describe(self, url: str) -> PublishedFile:
        return PublishedFile(posixpath.basename(url), self._filesystem.info(url)["size"])

    def verified_url(self, file: PublishedFile) -> str:
        """Return the URL of a file, or raise `ConfigurationError` if it is missing or damaged."""
        url = f"{self.location}/{file.name}"
        info = self._info(url)
        if info is None:
            raise ConfigurationError(f"the published file {url} is missing", hint=_PUBLISH_HINT)
        if info["size"] != file.size:
            raise ConfigurationError(
                f"the published file {url} has {info['size']} bytes instead of {file.size}",
                hint=f"delete the file, and {_PUBLISH_HINT}",
            )
        return url

    def find_private(self, urls: Iterable[str]) -> str | None:
        """Return a file or ancestor whose permissions keep `urls` out of the public cache.

        This is the NodeManager's rule, which considers only the permission bits for other users.
        """
        required = dict.fromkeys(_path_to_root(self.location), stat.S_IXOTH)
        for url, bit in (required | dict.fromkeys(urls, stat.S_IROTH)).items():
            # An ancestor that exists only in the mount table of ViewFS has no status.
            if (info := self._info(url)) is not None and not _mode(info) & bit:
                return url
        return None

    def warn_if_world_writable(self, warn: Report) -> None:
        """Warn if every user can add a manifest, or replace the directory by renaming it."""
        for url in _path_to_root(self.location):
            mode = _mode(info) if (info := self._info(url)) else 0
            # The sticky bit protects existing entries, but does not prevent new ones.
            if mode & stat.S_IWOTH and (url == self.location or not mode & stat.S_ISVTX):
                warn(
                    f"every user can write to {url}, and can therefore run code in the "
                    f"applications that use the environment. Restrict it with `hdfs dfs -chmod o-w "
                    f"{url}`"
                )
                return

    def _info(self, url: str) -> dict[str, Any] | None:
        try:
            return dict(self._filesystem.info(url))
        except (FileNotFoundError, NotADirectoryError):
            return None


def _qualify(location: str, hadoop: HadoopConfiguration) -> str | None:
    """Return the full URL of a directory, or None if it cannot contain a published environment."""
    # The option, hdfs-native and YARN disagree on the meaning of these characters.
    if not location or re.search("[;#?%]", location):
        return None
    parts = urlsplit(location)
    path = posixpath.normpath(posixpath.join(f"/user/{hadoop.user}", parts.path)).strip("/")
    if not path:
        return None
    if not parts.netloc and parts.scheme in ("", urlsplit(hadoop.default_fs).scheme):
        return f"{hadoop.default_fs}/{path}"
    if parts.netloc and parts.scheme in SCHEMES:
        return f"{parts.scheme}://{parts.netloc}/{path}"
    return None


def _path_to_root(url: str) -> list[str]:
    """Return the URLs of a directory and of its ancestors, ending with the root."""
    parts = urlsplit(url)
    path = Path(parts.path)
    return [f"{parts.scheme}://{parts.netloc}{level}" for level in [path, *path.parents]]


def _file_system(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.lower()}"


def _file_name(sha256: str, suffix: str) -> str:
    # The cleanup of unused archives matches only names without a prefix.
    return f"flowyarn-{sha256}{suffix}"


def _mode(info: dict[str, Any]) -> int:
    return int(info["permission"] if "permission" in info else info["mode"])


def _skein_sha256() -> str:
    with classes().open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
