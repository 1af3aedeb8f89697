"""Finds the installed packages that are not shipped to YARN, and the editable ones."""

from __future__ import annotations

import ast
import functools
import json
import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from importlib import metadata
from pathlib import Path
from typing import Final

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

#: Large development tools that are not shipped unless a shipped package depends on them. Their
#: dependencies are also excluded, unless they were installed explicitly or a shipped package needs
#: them.
_TOOLS: Final = re.compile(
    r"pip|build|mypy|ruff|black|isort|flake8|pylint|pyright|pytest(-.*)?|tox|nox|coverage|twine"
    r"|hypothesis|import-linter|grpcio-tools|pre-commit|virtualenv|uv|conda-pack|venv-pack"
    r"|sphinx|types-.*|.*-stubs"
)
#: Installers that create a REQUESTED file for each explicitly installed package.
_MARKING_INSTALLERS: Final = ("pip", "uv")
#: flowyarn's optional dependency groups (extras) that YARN containers do not need. Omitting them
#: saves space, because the Kubernetes client is large.
_EXTRAS_ELSEWHERE: Final = {"dev", "kubernetes"}
_FINDER: Final = re.compile(r"import (__editable___\w+_finder)\b")


@dataclass
class Distributions:
    """The distributions in the site directories that need special handling.

    Attributes:
        left_out: The names of the distributions that are not shipped.
        left_out_files: The paths of their files.
        editable_info: The metadata directories of editable distributions and of flowyarn.
    """

    left_out: list[str] = field(default_factory=list)
    left_out_files: list[str] = field(default_factory=list)
    editable_info: list[str] = field(default_factory=list)


def scan_distributions_cached(site_directories: Sequence[Path], cache: Path) -> Distributions:
    """Return the result of `scan_distributions`, cached until a site directory is modified.

    Args:
        site_directories: The directories to scan. Installing or removing a package changes their
            modification times.
        cache: The directory for the cached result.
    """
    times = [[str(directory), directory.stat().st_mtime_ns] for directory in site_directories]
    cache_file = cache / "distributions.json"
    try:
        cached = json.loads(cache_file.read_text())
        if cached["times"] == times:
            return Distributions(**cached["found"])
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        pass
    distributions = scan_distributions(site_directories)
    partial = cache_file.with_name(f"{cache_file.name}.{os.getpid()}")
    partial.write_text(json.dumps({"times": times, "found": asdict(distributions)}))
    partial.rename(cache_file)
    return distributions


def scan_distributions(site_directories: Sequence[Path]) -> Distributions:
    """Find the excluded and the editable distributions in the site directories."""
    distributions = Distributions()
    installed: dict[str, metadata.PathDistribution] = {}
    for distribution in metadata.distributions(
        path=[str(directory) for directory in site_directories]
    ):
        if isinstance(distribution, metadata.PathDistribution):
            installed.setdefault(canonicalize_name(distribution.name), distribution)
    excluded = _left_out(installed)
    for name, distribution in installed.items():
        info = _info_directory(distribution)
        if name in excluded:
            distributions.left_out.append(name)
            base = info.parent
            for file in distribution.files or ():
                distributions.left_out_files.append(str(base / file))
        elif name == "flowyarn" or _is_editable(distribution):
            distributions.editable_info.append(str(info))
    distributions.left_out.sort()
    return distributions


def editable_sources(pth: Path) -> tuple[dict[str, Path], list[str]]:
    """Find the sources that a .pth file adds to the import path.

    Returns:
        A mapping from dotted import names to files or directories, and the file's other code lines,
        which must be preserved.
    """
    sources: dict[str, Path] = {}
    code = []
    for line in pth.read_text(errors="replace").splitlines():
        finder = _FINDER.match(line)
        if finder:
            sources.update(_finder_mapping(pth.with_name(f"{finder[1]}.py")))
        elif line.startswith(("import ", "import\t")):
            code.append(line)
        elif line.strip() and not line.startswith("#"):
            sources.update(_importable_in((pth.parent / line.strip()).resolve()))
    return sources, code


def _left_out(installed: Mapping[str, metadata.PathDistribution]) -> set[str]:
    needed_by: dict[str, set[str]] = {name: set() for name in installed}
    for name in installed:
        for needed in _dependencies(name, installed) - {name}:
            needed_by[needed].add(name)
    required = {name for distribution in installed.values() for name in _requirements(distribution)}
    excluded = {name for name in installed if _TOOLS.fullmatch(name)}
    excluded |= {name for name in _needed_elsewhere(installed) if not needed_by[name]}
    while True:
        # Repeat until nothing changes. An excluded package is included again if a shipped package
        # depends on it. A package is excluded if only excluded packages depend on it, unless it was
        # installed explicitly.
        restored = {name for name in excluded if needed_by[name] - excluded}
        orphaned = {
            name
            for name, users in needed_by.items()
            if name not in excluded
            and name in required
            and users <= excluded
            and not _requested(installed[name])
        }
        if not restored and not orphaned:
            return excluded
        excluded = (excluded - restored) if restored else (excluded | orphaned)


def _dependencies(name: str, installed: Mapping[str, metadata.PathDistribution]) -> set[str]:
    """Return the installed packages that a distribution can need in a container.

    Installers do not record which extras were requested, so every extra counts whose packages are
    all installed. An extra with a development tool, typically named `test`, does not count.
    """
    distribution = installed[name]
    required = set(_requirements(distribution))
    pending = [(name, "")]
    for extra in distribution.metadata.get_all("Provides-Extra", ()):
        if name == "flowyarn" and extra in _EXTRAS_ELSEWHERE:
            continue
        optional = set(_requirements(distribution, [extra])) - required
        if optional <= installed.keys() and not any(map(_TOOLS.fullmatch, optional)):
            pending.append((name, extra))
    # A requirement such as `package[extra]` adds that extra's packages, which can name extras too.
    dependencies: set[str] = set()
    visited = set(pending)
    while pending:
        package, extra = pending.pop()
        for requirement in _applicable_requirements(installed[package], [extra]):
            if (needed := canonicalize_name(requirement.name)) in installed:
                dependencies.add(needed)
                further = {(needed, named) for named in requirement.extras} - visited
                visited |= further
                pending += further
    return dependencies


def _needed_elsewhere(installed: Mapping[str, metadata.PathDistribution]) -> set[str]:
    """Return the packages that flowyarn needs only for extras that YARN does not use.

    `_EXTRAS_ELSEWHERE` lists these extras. An extra counts only if all of its packages are
    installed, because otherwise they have another origin. Packages that the user installed
    explicitly are not returned.
    """
    if "flowyarn" not in installed:
        return set()
    distribution = installed["flowyarn"]
    extras = {"", *distribution.metadata.get_all("Provides-Extra", ())}
    needed_here = set(_requirements(distribution, extras - _EXTRAS_ELSEWHERE))
    needed_elsewhere: set[str] = set()
    for extra in _EXTRAS_ELSEWHERE:
        names = set(_requirements(distribution, [extra])) - needed_here
        if names <= installed.keys():
            needed_elsewhere |= names
    return {name for name in needed_elsewhere if not _requested(installed[name])}


def _requirements(
    distribution: metadata.PathDistribution, extras: Collection[str] = ("",)
) -> Iterator[str]:
    """Yield the names of a distribution's dependencies on this platform.

    The dependencies of the given `extras` are included.
    """
    for requirement in _applicable_requirements(distribution, extras):
        yield canonicalize_name(requirement.name)


def _applicable_requirements(
    distribution: metadata.PathDistribution, extras: Collection[str]
) -> Iterator[Requirement]:
    for requirement in _declared_requirements(distribution):
        marker = requirement.marker
        if marker is None or any(marker.evaluate({"extra": extra}) for extra in extras):
            yield requirement


@functools.cache
def _declared_requirements(distribution: metadata.PathDistribution) -> list[Requirement]:
    requirements = []
    for text in distribution.requires or ():
        try:
            requirements.append(Requirement(text))
        except InvalidRequirement:
            # Some old packages declare version specifiers that only old versions of pip accepted.
            # Parse only the package name.
            requirements.append(Requirement(re.split(r"[^\w.-]", text.strip())[0]))
    return requirements


def _requested(distribution: metadata.PathDistribution) -> bool:
    installer = (distribution.read_text("INSTALLER") or "").strip()
    return (
        installer not in _MARKING_INSTALLERS
        or (_info_directory(distribution) / "REQUESTED").exists()
    )


def _is_editable(distribution: metadata.PathDistribution) -> bool:
    text = distribution.read_text("direct_url.json")
    return text is not None and bool(json.loads(text).get("dir_info", {}).get("editable"))


def _info_directory(distribution: metadata.PathDistribution) -> Path:
    path = distribution._path  # there is no public attribute for the path
    assert isinstance(path, Path), "a distribution in a directory has a path"
    return path


def _finder_mapping(finder: Path) -> dict[str, Path]:
    """Return the mapping of import names to paths from a setuptools editable finder."""
    for node in ast.parse(finder.read_text()).body:
        if (
            isinstance(node, ast.AnnAssign)
            and isinstance(node.target, ast.Name)
            and node.target.id == "MAPPING"
            and node.value is not None
        ):
            mapping: dict[str, str] = ast.literal_eval(node.value)
            paths = {name: Path(path) for name, path in mapping.items()}
            return {
                name: path if path.is_dir() else path.with_suffix(".py")
                for name, path in paths.items()
            }
    return {}


def _importable_in(directory: Path) -> dict[str, Path]:
    """Return the top-level modules and packages in a directory, ignoring other project files."""
    importable: dict[str, Path] = {}
    if not directory.is_dir():
        return importable
    for path in directory.iterdir():
        name = path.name.split(".")[0]
        if not name.isidentifier() or (path / "pyvenv.cfg").exists():
            continue
        if path.is_dir() and any(path.glob("*.py")) or path.suffix in (".py", ".so"):
            importable[path.name if path.suffix == ".so" else name] = path
    return importable
