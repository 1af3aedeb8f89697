"""Runs the code blocks of the documentation pages that need only Python."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from doc_pages import DOCS, ROOT, blocks_of, run_page

pytestmark = pytest.mark.integration

SECTIONS = ("concepts", "connectors", "datastream", "deployment", "operations", "project", "sql")
FIRST_PAGES = [ROOT / "README.md", DOCS / "index.md", *sorted(DOCS.glob("getting-started/*.md"))]
GUIDES = [
    page
    for section in SECTIONS
    for page in sorted((DOCS / section).glob("*.md"))
    if any(
        block.language in ("python", "sql") and not (block.is_skipped or block.needs)
        for block in blocks_of(page)
    )
]


def name_of(page: Path) -> str:
    return str(page.relative_to(ROOT))


@pytest.mark.extended(except_for=["README.md"])
@pytest.mark.slow
@pytest.mark.parametrize("page", FIRST_PAGES, ids=name_of)
def test_introductory_examples_print_their_documented_output(page: Path, tmp_path: Path) -> None:
    run_page(page, tmp_path)


@pytest.mark.extended
@pytest.mark.parametrize("page", GUIDES, ids=name_of)
def test_guide_examples_print_their_documented_output(page: Path, tmp_path: Path) -> None:
    run_page(page, tmp_path)


def test_readme_install_block_runs_an_example_and_the_command_that_ci_runs() -> None:
    [block] = [block for block in blocks_of(ROOT / "README.md") if block.is_skipped]
    example, _, [tests] = (shlex.split(line, comments=True) for line in block.text.splitlines())
    output = subprocess.check_output(example, cwd=ROOT, text=True, timeout=DEADLINE_S)
    assert "(the,99)" in output
    assert f"\nstep {tests}\n" in (ROOT / ".ci" / "run").read_text()
