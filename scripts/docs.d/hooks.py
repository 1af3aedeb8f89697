"""MkDocs hooks that add the API reference, linked files and diagrams to the site.

The pages are written to be read in the repository. For each link that points outside docs/, the
site gets a generated page with the Markdown file, the source file or the directory's source files.
"""

from __future__ import annotations

import importlib
import os
import re
from itertools import cycle
from pathlib import Path
from typing import Any, Final

import pygraphviz
from mkdocs.structure.files import File, Files

HOME: Final = Path(__file__).parents[2]
DOCS: Final = HOME / "docs"
_LINK: Final = re.compile(r"\]\((?!\w+:|#)([^)#\s]+)")
_API: Final = "reference/api/"
_STYLES: Final = Path(__file__).with_name("site.css")
_STATE_DIAGRAM: Final = re.compile(r"```mermaid\nstateDiagram-v2\n(.*?)```", re.DOTALL)

#: Page URI -> the file or directory that the page displays.
_page_sources: dict[str, Path] = {}


def on_files(files: Files, config: Any) -> Files:
    """Add the pages that are not in docs/."""
    _page_sources.clear()
    _page_sources.update(
        {file.src_uri: DOCS / file.src_uri for file in files.documentation_pages()}
    )
    pending = list(_page_sources.values())
    while pending:
        for target in _targets(pending.pop()):
            page = _page_of(target)
            if page not in _page_sources and not target.is_relative_to(DOCS):
                _page_sources[page] = target
                pending.append(target)
    for page, path in _page_sources.items():
        if not path.is_relative_to(DOCS):
            files.append(File.generated(config, page, content=_text(path)))
    files.append(File.generated(config, "site.css", content=_STYLES.read_text()))
    documented: set[str] = set()
    for page in _pages_of_nav(config["nav"]):
        if page.startswith(_API):
            module = page.removeprefix(_API).removesuffix(".md")
            files.append(File.generated(config, page, content=_api(module, documented)))
    return files


def on_page_markdown(markdown: str, page: Any, config: Any, files: Files) -> str:
    """Rewrite repository links to point to the pages of the site, and draw state diagrams."""
    section, _, rest = page.file.src_uri.partition("/")
    # Rank the guides above the many entries of the API reference and of source listings.
    if section == "source" and not rest.startswith("plugins") or rest.startswith("api/"):
        page.meta["search"] = {"boost": 0.2}
    elif section in ("internals", "decisions", "project", "reference"):
        page.meta["search"] = {"boost": 0.5}
    path = _page_sources.get(page.file.src_uri)
    if path is None:
        return markdown
    directory = os.path.dirname(page.file.src_uri)

    def rewrite_link(link: re.Match[str]) -> str:
        target = _resolved(path, link[1])
        return link[0] if target is None else f"]({os.path.relpath(_page_of(target), directory)}"

    return _STATE_DIAGRAM.sub(_draw_states, _LINK.sub(rewrite_link, markdown))


def on_page_content(html: str, page: Any, config: Any, files: Files) -> str:
    """Mark the tables of options and metrics, which site.css lays out as lists."""

    def mark(table: re.Match[str]) -> str:
        headers = re.findall(r"<th>(.*?)</th>", table[0])
        if len(headers) < 4 or headers[-1] != "Description":
            return table[0]
        labels = cycle(headers)
        rows = re.sub("<td>", lambda _: f'<td data-label="{next(labels)}">', table[1])
        return f'<table class="entries">{rows}</table>'

    return re.sub(r"<table>(.*?)</table>", mark, html, flags=re.DOTALL)


def _draw_states(diagram: re.Match[str]) -> str:
    """Render a Mermaid state diagram as inline SVG, so that the site needs no script for it."""
    graph = pygraphviz.AGraph(directed=True, bgcolor="white", pad="0.2")
    graph.node_attr.update(
        shape="box", style="rounded,filled", fillcolor="#e8eaf6", fontname="Helvetica", fontsize=11
    )
    for source, target in re.findall(r"(\S+) --> (\S+)", diagram[1]):
        if target == "[*]":
            graph.add_node(source, peripheries=2)  # a terminal state
        else:
            graph.add_edge(source, target)
    graph.add_node("[*]", shape="point", width=0.12, fillcolor="black")
    svg = graph.draw(format="svg", prog="dot").decode()
    return f'<div class="diagram">{"".join(svg[svg.index("<svg") :].splitlines())}</div>'


def _pages_of_nav(nav: Any) -> list[str]:
    if isinstance(nav, str):
        return [nav]
    parts = nav.values() if isinstance(nav, dict) else nav
    return [page for part in parts for page in _pages_of_nav(part)]


def _resolved(path: Path, link: str) -> Path | None:
    """Resolve a link relative to `path`; return None if it is not in the repository."""
    directory = path if path.is_dir() else path.parent
    target = (directory / link).resolve()
    return target if target.is_relative_to(HOME) and target.exists() else None


def _targets(path: Path) -> list[Path]:
    if path.is_dir() or path.suffix != ".md":
        return []
    targets = [_resolved(path, link) for link in _LINK.findall(path.read_text())]
    return [target for target in targets if target is not None]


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
        files = sorted(
            file for file in path.rglob("*") if file.is_file() and "__pycache__" not in str(file)
        )
        code_blocks = [
            _code(file, file.relative_to(path)) for file in files if file.suffix in _LANGUAGES
        ]
        return "\n".join([f"# {name}", *code_blocks])
    return path.read_text() if path.suffix == ".md" else f"# {name}\n{_code(path, name)}"


_LANGUAGES: Final = {".py": "python", ".sql": "sql", ".yaml": "yaml", ".toml": "toml"}


def _code(path: Path, name: Path) -> str:
    language = _LANGUAGES.get(path.suffix, "text")
    return f'\n````{language} title="{name}"\n{path.read_text().rstrip()}\n````\n'


def _api(module: str, documented: set[str]) -> str:
    """Return a module's API page, with links for the names that are already documented."""
    loaded = importlib.import_module(module)
    parts = [f"# {module}", (loaded.__doc__ or "").partition("\n\n")[0]]
    defined = [
        name
        for name, member in vars(loaded).items()
        if not name.startswith("_") and getattr(member, "__module__", None) == module
    ]
    for name in getattr(loaded, "__all__", defined):
        member = getattr(loaded, name)
        if isinstance(getattr(member, "__module__", None), str) and hasattr(member, "__qualname__"):
            qualified_name = f"{member.__module__}.{member.__qualname__}"
            is_new = qualified_name not in documented
            parts.append(
                f"::: {qualified_name}"
                if is_new
                else f"## {name}\n\nSee [{name}][{qualified_name}]."
            )
            documented.add(qualified_name)
    return "\n\n".join(parts)
