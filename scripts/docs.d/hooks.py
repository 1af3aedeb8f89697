"""What the site has beside docs/: README as its first page, the API, and all that pages link to.

Pages are written for people who read the repository. A link that leaves docs/ leads to a page here,
too: of a text, of a program with its code, or of a directory with what it holds.
"""

from __future__ import annotations

import importlib
import os
import re
from pathlib import Path
from typing import Any, Final

from mkdocs.structure.files import File, Files

HOME: Final = Path(__file__).parents[2]
DOCS: Final = HOME / "docs"
_LINK: Final = re.compile(r"\]\((?!\w+:|#)([^)#\s]+)")
_API: Final = "reference/api/"

#: Page -> the file or directory that it shows.
_shown: dict[str, Path] = {}


def on_files(files: Files, config: Any) -> Files:
    """Add the pages that are not in docs/."""
    _shown.clear()
    _shown.update({file.src_uri: DOCS / file.src_uri for file in files.documentation_pages()})
    _shown["index.md"] = HOME / "README.md"
    left = list(_shown.values())
    while left:
        for target in _targets(left.pop()):
            page = _page_of(target)
            if page not in _shown:
                _shown[page] = target
                left.append(target)
    for page, path in _shown.items():
        if not path.is_relative_to(DOCS):
            files.append(File.generated(config, page, content=_text(path)))
    documented: set[str] = set()
    for page in _pages_of_nav(config["nav"]):
        if page.startswith(_API):
            module = page.removeprefix(_API).removesuffix(".md")
            files.append(File.generated(config, page, content=_api(module, documented)))
    return files


def on_page_markdown(markdown: str, page: Any, config: Any, files: Files) -> str:
    """Have links lead to the pages of the site."""
    path = _shown.get(page.file.src_uri)
    if path is None:
        return markdown
    directory = os.path.dirname(page.file.src_uri)

    def renewed(link: re.Match[str]) -> str:
        target = _resolved(path, link[1])
        return link[0] if target is None else f"]({os.path.relpath(_page_of(target), directory)}"

    return _LINK.sub(renewed, markdown)


def _pages_of_nav(nav: Any) -> list[str]:
    if isinstance(nav, str):
        return [nav]
    parts = nav.values() if isinstance(nav, dict) else nav
    return [page for part in parts for page in _pages_of_nav(part)]


def _resolved(path: Path, link: str) -> Path | None:
    """What a link of a file leads to, if that is in the repository."""
    directory = path if path.is_dir() else path.parent
    target = (directory / link).resolve()
    return target if target.is_relative_to(HOME) and target.exists() else None


def _targets(path: Path) -> list[Path]:
    if path.is_dir() or path.suffix != ".md":
        return []
    found = [_resolved(path, link) for link in _LINK.findall(path.read_text())]
    return [one for one in found if one is not None]


def _page_of(path: Path) -> str:
    if path == HOME / "README.md":
        return "index.md"
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    name = path.relative_to(HOME).as_posix()
    if path.is_dir():
        return f"source/{name}/index.md"
    return f"source/{name}" if path.suffix == ".md" else f"source/{name}.md"


def _text(path: Path) -> str:
    name = path.relative_to(HOME)
    if path.is_dir():
        kept = sorted(
            one for one in path.rglob("*") if one.is_file() and "__pycache__" not in str(one)
        )
        programs = [_code(one, one.relative_to(path)) for one in kept if one.suffix in _LANGUAGES]
        return "\n".join([f"# {name}", *programs])
    return path.read_text() if path.suffix == ".md" else f"# {name}\n{_code(path, name)}"


_LANGUAGES: Final = {".py": "python", ".sql": "sql", ".yaml": "yaml", ".toml": "toml"}


def _code(path: Path, name: Path) -> str:
    language = _LANGUAGES.get(path.suffix, "text")
    return f'\n````{language} title="{name}"\n{path.read_text().rstrip()}\n````\n'


def _api(module: str, documented: set[str]) -> str:
    """What a program may import from a module; what has its place already is linked."""
    loaded = importlib.import_module(module)
    parts = [f"# {module}", (loaded.__doc__ or "").partition("\n\n")[0]]
    for name in loaded.__all__:
        found = getattr(loaded, name)
        if isinstance(getattr(found, "__module__", None), str) and hasattr(found, "__qualname__"):
            place = f"{found.__module__}.{found.__qualname__}"
            is_new = place not in documented
            parts.append(f"::: {place}" if is_new else f"## {name}\n\nSee [{name}][{place}].")
            documented.add(place)
    return "\n\n".join(parts)
