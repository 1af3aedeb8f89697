"""Runs the tutorials that start a standalone cluster."""

from __future__ import annotations

from pathlib import Path

import pytest
from doc_pages import DOCS, run_page

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.mark.parametrize("name", ["savepoint-upgrade", "debug-failed-record"])
def test_tutorial_prints_its_documented_output_and_cleans_up(
    name: str, environ: dict[str, str], tmp_path: Path
) -> None:
    run_page(DOCS / "tutorials" / f"{name}.md", tmp_path, environ=environ)
    assert list(tmp_path.iterdir()) == []
