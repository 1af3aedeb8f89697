"""Generators of the reference pages in docs/. scripts/generate runs them.

Each generator module has a function `pages()`, which returns the text of its pages by path.
"""

from __future__ import annotations

import importlib
from pathlib import Path
from typing import Final

GENERATORS: Final = (
    "cli",
    "configuration",
    "connector_options",
    "flink_differences",
    "metrics",
    "rest_api",
    "sql_functions",
)


def all_pages() -> dict[Path, str]:
    """Return the text of every generated page by path.

    Raises:
        ValueError: If a documented entry has no description.
    """
    modules = [importlib.import_module(f"reference.{name}") for name in GENERATORS]
    return {path: text for module in modules for path, text in module.pages().items()}
