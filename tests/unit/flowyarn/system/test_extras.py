"""Tests that installation commands work although flowyarn is not on PyPI."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

from flowyarn.system.extras import EXTRAS, install_hint

ROOT = Path(__file__).parents[4]


def test_extras_match_the_package_metadata() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"][
        "optional-dependencies"
    ]
    del extras["dev"]
    assert {name: list(requirements) for name, requirements in EXTRAS.items()} == extras


def test_hint_quotes_requirements_for_the_shell() -> None:
    assert install_hint("redis", "pandas") == (
        "install the redis and pandas extras: pip install 'redis>=6' 'pandas>=2.2'"
    )


def test_no_text_installs_flowyarn_from_pypi() -> None:
    command = re.compile(r"pip install( +-\S+)* +['\"]?flowyarn(?![\w.*-]*\.whl)")
    tops = ("docs", "engine", "examples", "flowyarn", "plugins")
    files = [path for top in tops for path in (ROOT / top).rglob("*.*")] + [*ROOT.glob("*.md")]
    texts = [path for path in files if path.suffix in (".md", ".py")]
    assert [str(path) for path in texts if command.search(path.read_text())] == []
