"""What is installed for the client's Python: which packages are left out, which are editable."""

from __future__ import annotations

import ast
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from importlib import metadata
from pathlib import Path
from typing import Final

#: Development tools, which no job imports, and which are large. (Packages that only they need are
#: left out as well, unless somebody has asked for them; packages that others need, too, are kept.)
_TOOLS: Final = re.compile(
    r"pip|build|mypy|ruff|black|isort|flake8|pylint|pyright|pytest(-.*)?|tox|nox|coverage|twine"
    r"|hypothesis|import-linter|grpcio-tools|pre-commit|virtualenv|uv|conda-pack|venv-pack"
    r"|sphinx|types-.*|.*-stubs"
)
#: Installers that create a file REQUESTED for each package that a person has asked for.
_MARKING_INSTALLERS: Final = ("pip", "uv")
_REQUIREMENT: Final = re.compile(r"\s*([A-Za-z0-9][A-Za-z0-9._-]*)")
_EXTRA: Final = re.compile(r"""extra == ["']([\w-]+)["']""")
#: Extras of flowyarn that are of no use in YARN's containers; the Kubernetes client is large.
_EXTRAS_ELSEWHERE: Final = {"dev", "docs", "kubernetes"}
_FINDER: Final = re.compile(r"import (__editable___\w+_finder)\b")


@dataclass
class Distributions:
    """What the site directories hold, beyond plain files.

    Attributes:
        left_out: names of distributions that do not travel.
        left_out_files: their files, as paths.
        editable_info: metadata directories of editable distributions, and of flowyarn.
    """

    left_out: list[str] = field(default_factory=list)
    left_out_files: list[str] = field(default_factory=list)
    editable_info: list[str] = field(default_factory=list)


def look_at_again(site_directories: Sequence[Path], cache: Path) -> Distributions:
    """What `look_at` says, or said when the directories were last changed.

    Args:
        site_directories: installing and removing packages changes their times.
        cache: a directory that keeps it.
    """
    times = [[str(directory), directory.stat().st_mtime_ns] for directory in site_directories]
    note = cache / "distributions.json"
    try:
        kept = json.loads(note.read_text())
        if kept["times"] == times:
            return Distributions(**kept["found"])
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        pass
    distributions = look_at(site_directories)
    partial = note.with_name(f"{note.name}.{os.getpid()}")
    partial.write_text(json.dumps({"times": times, "found": asdict(distributions)}))
    partial.rename(note)
    return distributions


def look_at(site_directories: Sequence[Path]) -> Distributions:
    """Sort out what is installed in some directories."""
    distributions = Distributions()
    installed: dict[str, metadata.PathDistribution] = {}
    for one in metadata.distributions(path=[str(directory) for directory in site_directories]):
        if isinstance(one, metadata.PathDistribution):
            installed.setdefault(_normal(one.name), one)
    out = _left_out(installed)
    for name, one in installed.items():
        info = _info_directory(one)
        if name in out:
            distributions.left_out.append(name)
            base = info.parent
            for file in one.files or ():
                distributions.left_out_files.append(str(base / file))
        elif name == "flowyarn" or _is_editable(one):
            distributions.editable_info.append(str(info))
    distributions.left_out.sort()
    return distributions


def editable_sources(pth: Path) -> tuple[dict[str, Path], list[str]]:
    """Where a .pth file leads outside of its directory.

    Returns:
        Import names (with dots) and the files or directories they stand for; and the lines that are
        code of another kind, to be kept.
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
    for name, one in installed.items():
        for needed in _requirements(one):
            if needed in needed_by:
                needed_by[needed].add(name)
    out = {name for name in installed if _TOOLS.fullmatch(name)}
    out |= {name for name in _needed_elsewhere(installed) if not needed_by[name]}
    while True:
        # A package that something kept needs is taken back in; one that only excluded packages need
        # is excluded, too.
        back = {name for name in out if needed_by[name] - out}
        more = {
            name
            for name, users in needed_by.items()
            if name not in out and users and users <= out and not _requested(installed[name])
        }
        if not back and not more:
            return out
        out = (out - back) if back else (out | more)


def _needed_elsewhere(installed: Mapping[str, metadata.PathDistribution]) -> set[str]:
    """What flowyarn needs elsewhere alone, and nobody asked for by itself."""
    own = installed.get("flowyarn")
    extras: dict[str, set[str]] = {}
    for text in (own.requires if own is not None else None) or ():
        name, extra = _REQUIREMENT.match(text), _EXTRA.search(text)
        if name:
            extras.setdefault(_normal(name[1]), set()).add(extra[1] if extra else "")
    return {
        name
        for name, wanted in extras.items()
        if wanted <= _EXTRAS_ELSEWHERE and name in installed and not _requested(installed[name])
    }


def _requirements(one: metadata.PathDistribution) -> Iterator[str]:
    for text in one.requires or ():
        match = _REQUIREMENT.match(text)
        if match and "extra ==" not in text:
            yield _normal(match[1])


def _requested(one: metadata.PathDistribution) -> bool:
    installer = (one.read_text("INSTALLER") or "").strip()
    return installer not in _MARKING_INSTALLERS or (_info_directory(one) / "REQUESTED").exists()


def _is_editable(one: metadata.PathDistribution) -> bool:
    text = one.read_text("direct_url.json")
    return text is not None and bool(json.loads(text).get("dir_info", {}).get("editable"))


def _info_directory(one: metadata.PathDistribution) -> Path:
    path = one._path  # there is no public attribute for the path
    assert isinstance(path, Path), "a distribution in a directory has a path"
    return path


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _finder_mapping(finder: Path) -> dict[str, Path]:
    """What setuptools' import hook maps: import names to directories and modules."""
    for node in ast.parse(finder.read_text()).body:
        if (
            isinstance(node, ast.AnnAssign)
            and isinstance(node.target, ast.Name)
            and node.target.id == "MAPPING"
            and node.value is not None
        ):
            said: dict[str, str] = ast.literal_eval(node.value)
            paths = {name: Path(path) for name, path in said.items()}
            return {
                name: path if path.is_dir() else path.with_suffix(".py")
                for name, path in paths.items()
            }
    return {}


def _importable_in(directory: Path) -> dict[str, Path]:
    """Modules and packages right in a directory; what else a project's directory holds stays
    behind.
    """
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
