"""Discovery of the client's Python files: interpreter, standard library and packages."""

from __future__ import annotations

import hashlib
import os
import re
import site
import sys
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from typing import Final

from packaging.utils import canonicalize_name

from flowyarn.deployment.yarn.environment.distributions import (
    editable_sources,
    scan_distributions_cached,
)

#: Directories that are skipped when the standard library is packed. Jobs do not need them, except
#: for the site directories, which are added separately.
_EXCLUDED_STDLIB_DIRECTORIES: Final = re.compile(
    r"test|tests|idlelib|ensurepip|tkinter|turtledemo|config-.*|site-packages|dist-packages"
)
_EXCLUDED_STDLIB_FILES: Final = re.compile(
    r"(_tkinter|_test\w*|_ctypes_test|_?xx\w+|nis)\..*so|turtle\.py|EXTERNALLY-MANAGED"
)
#: Packages that are shipped without their tests and build files, such as C headers, because they
#: are known to work without them.
_TRIMMED: Final = (
    "cryptography", "google", "grpc", "numpy", "pandas", "pyarrow", "scipy", "setuptools",
    "sklearn",
)  # fmt: skip
_TRIMMED_DIRECTORIES: Final = re.compile("tests|include")
_TRIMMED_SUFFIXES: Final = (".a", ".h", ".pxd", ".pxi", ".pyi", ".pyx")
#: flowyarn's own packages. They are packed separately because they change more often than their
#: dependencies.
_FLOWYARN_PACKAGES: Final = ("flowyarn", "flowyarn_engine")


@dataclass
class Installation:
    """The files of a Python installation, keyed by their names in the archives.

    Attributes:
        interpreter: The resolved path of the interpreter binary.
        stdlib: The standard library's directory in the archive, such as "lib/python3.11".
        environment: The paths of the files of the standard library and the installed packages.
        sources: The paths of the files of flowyarn and of editable packages.
        generated_files: The contents of files that are generated for the environment.
        site_directories: The directories that contain the installed packages.
        left_out: The names of the distributions that are not shipped.
    """

    interpreter: Path
    stdlib: str
    environment: dict[str, str] = field(default_factory=dict)
    sources: dict[str, str] = field(default_factory=dict)
    generated_files: dict[str, str] = field(default_factory=dict)
    site_directories: list[Path] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)

    @property
    def stdlib_zip(self) -> str:
        """The path of the zip file that Python searches first for the standard library."""
        return f"{sys.platlibdir}/python{sys.version_info.major}{sys.version_info.minor}.zip"

    @property
    def packages(self) -> str:
        """The archive directory for installed packages."""
        return f"{self.stdlib}/site-packages"


def find_installation(cache: Path) -> Installation:
    """Return the installation that this process runs from, whichever tool created it.

    Args:
        cache: The directory that caches the results of inspecting the installed distributions.
    """
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    # `sys.executable` may be a virtual environment's symlink or a wrapper script, so use the
    # running binary instead.
    installation = Installation(Path("/proc/self/exe").resolve(), f"{sys.platlibdir}/{version}")
    _add_stdlib(installation, sysconfig.get_path("stdlib"))
    installation.site_directories = _site_directories()
    installed = scan_distributions_cached(installation.site_directories, cache)
    installation.left_out = installed.left_out
    for info in installed.editable_info:
        _add_tree(installation.sources, os.path.basename(info), info)
    excluded_paths = {*installed.editable_info, *installed.left_out_files}
    for directory in installation.site_directories:
        with os.scandir(directory) as entries:
            for entry in entries:
                _add_entry(installation, entry, excluded_paths)
    _add_flowyarn_packages(installation)
    return installation


def installed_packages(cache: Path) -> dict[str, str]:
    """Return the versions of the shipped distributions except flowyarn, by normalized name."""
    directories = _site_directories()
    omitted = {"flowyarn", *scan_distributions_cached(directories, cache).left_out}
    versions: dict[str, str] = {}
    for distribution in metadata.distributions(path=[str(path) for path in directories]):
        fields = distribution.metadata
        versions.setdefault(canonicalize_name(fields["Name"]), fields["Version"] or "")
    return {name: versions[name] for name in sorted(versions) if name not in omitted}


def fingerprint(files: dict[str, str], *more: str) -> str:
    """Return a digest of the files' names, paths, sizes and modification times.

    The digest detects changes without reading the files. It also covers the strings in `more`.
    """
    digest = hashlib.sha256("\n".join(more).encode())
    for name in sorted(files):
        status = os.stat(files[name])
        digest.update(f"{name}\0{files[name]}\0{status.st_size}\0{status.st_mtime_ns}\n".encode())
    return digest.hexdigest()


def _site_directories() -> list[Path]:
    candidates = site.getsitepackages()
    if site.ENABLE_USER_SITE:
        candidates.insert(0, site.getusersitepackages())
    searched = {os.path.abspath(directory) for directory in sys.path}
    directories = [
        Path(directory) for directory in candidates if os.path.abspath(directory) in searched
    ]
    return [directory for directory in directories if directory.is_dir()]


def _add_stdlib(installation: Installation, directory: str) -> None:
    for name, path in _walk(directory, _EXCLUDED_STDLIB_DIRECTORIES):
        if not _EXCLUDED_STDLIB_FILES.fullmatch(os.path.basename(name)):
            installation.environment[f"{installation.stdlib}/{name}"] = path


def _add_entry(
    installation: Installation, entry: os.DirEntry[str], excluded_paths: set[str]
) -> None:
    """Add an entry of a site directory, unless it is packed separately or excluded."""
    name = entry.name
    # The .pth file of an editable package is read below, so its import finder is not needed.
    # `_add_flowyarn_packages` adds flowyarn itself.
    ignored_prefixes = ("__editable___", "__editable__.flowyarn-", "~")
    if entry.path in excluded_paths or name == "__pycache__" or name.startswith(ignored_prefixes):
        return
    if name.endswith(".pth"):
        _add_pth_file(installation, Path(entry.path))
    elif name in _FLOWYARN_PACKAGES:
        _add_tree(installation.sources, name, entry.path)
    elif entry.is_file():
        installation.environment.setdefault(f"{installation.packages}/{name}", entry.path)
    else:
        trimmed = name in _TRIMMED
        for relative_name, path in _walk(entry.path, _TRIMMED_DIRECTORIES if trimmed else None):
            if path not in excluded_paths and not (
                trimmed and relative_name.endswith(_TRIMMED_SUFFIXES)
            ):
                # Two directories may contain parts of one package: the first on `sys.path` wins.
                installation.environment.setdefault(
                    f"{installation.packages}/{name}/{relative_name}", path
                )


def _add_pth_file(installation: Installation, pth: Path) -> None:
    """Add the sources that a .pth file makes importable, and preserve its other code lines."""
    sources, code = editable_sources(pth)
    for name, path in sources.items():
        if path.exists() and not any(
            path.is_relative_to(directory) for directory in installation.site_directories
        ):
            target = name if path.suffix == ".so" else name.replace(".", "/")
            _add_tree(installation.sources, target + ".py" * (path.suffix == ".py"), str(path))
    if code:
        installation.generated_files[f"{installation.packages}/{pth.name}"] = "\n".join([*code, ""])


def _add_flowyarn_packages(installation: Installation) -> None:
    """Add flowyarn's own packages if they were not found among the installed packages.

    This happens if flowyarn is imported from PYTHONPATH or the working directory.
    """
    import flowyarn.errors
    import flowyarn_engine

    # Locate the package through its submodule `flowyarn.errors`. `flowyarn.__file__` is None if the
    # user's program is next to a checkout directory named flowyarn.
    for module in (flowyarn.errors, flowyarn_engine):
        name = module.__name__.partition(".")[0]
        if f"{name}/__init__.py" not in installation.sources:
            _add_tree(installation.sources, name, os.path.dirname(module.__file__ or ""))


def _add_tree(files: dict[str, str], name: str, path: str) -> None:
    if os.path.isfile(path):
        files[name] = path
        return
    for relative_name, file_path in _walk(path):
        files[f"{name}/{relative_name}"] = file_path


def _walk(
    directory: str, excluded: re.Pattern[str] | None = None, prefix: str = ""
) -> Iterator[tuple[str, str]]:
    """Recursively yield each file's relative name and path.

    Bytecode, hidden files and directories, and directories that match `excluded` are skipped.
    """
    with os.scandir(directory) as entries:
        for entry in entries:
            name = entry.name
            if name == "__pycache__" or name[0] == "." or name.endswith(".pyc"):
                continue
            if entry.is_dir():
                if excluded is None or not excluded.fullmatch(name):
                    yield from _walk(entry.path, excluded, f"{prefix}{name}/")
            elif entry.is_file():
                yield f"{prefix}{name}", entry.path
