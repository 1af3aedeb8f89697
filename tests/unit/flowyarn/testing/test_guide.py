"""Tests that the examples in the testing guide run unmodified."""

from __future__ import annotations

import re
from pathlib import Path

GUIDE = Path(__file__).parents[4] / "docs" / "guides" / "testing.md"


def test_testing_guide_examples_run() -> None:
    programs = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.S)
    assert len(programs) == 4
    exec("\n".join(programs), {"__name__": "guide"})
