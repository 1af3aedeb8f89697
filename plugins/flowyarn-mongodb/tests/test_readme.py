"""Runs the examples in the README against the test server."""

from __future__ import annotations

from pathlib import Path

import pytest
from conftest import Server

README = Path(__file__).parents[1] / "README.md"
TEST_SUPPORT = Path(__file__).parents[3] / "tests" / "support"


def test_readme_examples_print_their_documented_output(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(TEST_SUPPORT)
    from doc_pages import run_page

    # The fixture drops only the database `tests`.
    replacements = {"mongodb://localhost:27017": server.uri, "shop": "tests"}
    run_page(README, tmp_path, replacements=replacements, available=["mongodb"])
