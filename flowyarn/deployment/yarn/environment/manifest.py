"""The manifest of a published Python environment, and its comparison with the client.

The manifest is a stored format that clients of other releases read. Every format must therefore
keep the fields of `Header`. The manifest describes only the archives. Settings that the client's
code can derive, such as the command that starts Python, do not belong in it.
"""

from __future__ import annotations

import functools
import hashlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final

import cloudpickle
import msgspec
from msgspec import Meta, Struct

import flowyarn_engine
from flowyarn import errors
from flowyarn.deployment.yarn.environment.contents import ENVIRONMENT, SOURCES
from flowyarn.deployment.yarn.environment.installation import installed_packages
from flowyarn.system.cache_directory import cache_directory
from flowyarn.version import __version__

#: Increment this number when an existing field of the manifest changes its type or meaning.
FORMAT: Final = 1

_PACKAGES_SHOWN: Final = 5


class Header(Struct, frozen=True):
    """The fields that determine whether a client can use a published environment."""

    format: int
    versions: dict[str, str]

    def mismatches(self) -> list[str]:
        """Describe each version that differs from the client's."""
        differences = [
            f"{name} {self.versions.get(name, '(unknown)')} (this client has {version})"
            for name, version in client_versions().items()
            if self.versions.get(name) != version
        ]
        if self.format != FORMAT:
            differences.append(f"manifest format {self.format} (this client reads {FORMAT})")
        return differences


class PublishedFile(Struct, frozen=True):
    """A file in the manifest's directory. YARN puts its name into a shell script."""

    name: Annotated[str, Meta(pattern=r"\Aflowyarn-[0-9a-f]{64}\.(tar\.gz|jar)\Z")]
    size: int


class Manifest(Header, frozen=True):
    """The description of a published environment.

    Attributes:
        code_sha256: The result of `code_digest` for the publisher.
        archives: The archives, by the name under which YARN unpacks them.
        skein: The jar with skein's ApplicationMaster.
        packages: The versions of the installed packages, by normalized name.
    """

    code_sha256: str
    archives: dict[str, PublishedFile]
    skein: PublishedFile
    packages: dict[str, str]

    def __post_init__(self) -> None:
        # YARN puts these names into the containers' shell scripts too.
        if self.archives.keys() != {ENVIRONMENT, SOURCES}:
            raise ValueError(f"the archives must be named {ENVIRONMENT} and {SOURCES}")

    def to_json(self) -> bytes:
        """Return the content of the manifest's file, which is equal for equal manifests."""
        return msgspec.json.format(msgspec.json.encode(self, order="deterministic")) + b"\n"

    def differences(self) -> Iterator[str]:
        """Describe the differences from the client that can break some jobs, but not all."""
        # All builds between two releases have the same version number.
        if self.code_sha256 != code_digest():
            yield f"has a different build of flowyarn {__version__} than this client"
        installed = client_packages()
        if missing := [name for name in installed if name not in self.packages]:
            yield (
                f"lacks packages that this client has: {_abbreviate(missing)}. Jobs can add "
                "packages with -pyreq"
            )
        if changed := [
            f"{name} {self.packages[name]} (this client has {version})"
            for name, version in installed.items()
            if self.packages.get(name, version) != version
        ]:
            yield f"has different package versions: {_abbreviate(changed)}"


def client_versions() -> dict[str, str]:
    """Return the versions that a client and its cluster must share, because jobs are pickled."""
    return {
        "flowyarn": __version__,
        "Python": f"{sys.version_info.major}.{sys.version_info.minor}",
        "cloudpickle": cloudpickle.__version__,
    }


@functools.cache
def client_packages() -> dict[str, str]:
    """Return the versions of the packages that this client would ship."""
    return installed_packages(cache_directory("envs"))


@functools.cache
def code_digest() -> str:
    """Return a digest of flowyarn's Python files, independent of how they were installed."""
    digest = hashlib.sha256()
    for package in (Path(errors.__file__).parent, Path(flowyarn_engine.__file__).parent):
        for path in sorted(package.rglob("[!.]*.py")):
            digest.update(f"\0{path.relative_to(package)}\0".encode() + path.read_bytes())
    return digest.hexdigest()


def _abbreviate(items: list[str]) -> str:
    hidden = len(items) - _PACKAGES_SHOWN
    return ", ".join(items[:_PACKAGES_SHOWN]) + (f" and {hidden} more" if hidden > 0 else "")
