"""Runs the savepoint guide's examples with substituted paths and state identifiers."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

GUIDE = Path(__file__).parents[4] / "docs" / "guides" / "savepoints.md"


def test_savepoint_guide_examples_run(tmp_path: Path) -> None:
    programs = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.S)
    [read] = [one for one in programs if "SavepointReader" in one]
    [write] = [one for one in programs if "SavepointWriter" in one]
    names: dict[str, Any] = {"__name__": "guide"}
    exec(write.replace("/tmp/savepoints", str(tmp_path)), names)
    read = read.replace("/tmp/savepoints/savepoint-...", f"{tmp_path}/begin")
    exec(read.replace('"counts", "count"', '"points", "total"'), names)
    assert names["table"].num_rows == 2
