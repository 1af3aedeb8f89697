"""Tests that the documented state diagrams match the transition tables."""

from __future__ import annotations

from pathlib import Path

from flowyarn_engine.jobmanager.control import state_diagrams
from flowyarn_engine.jobmanager.jobmaster.slot_pool import SLOT_MOVES

ROOT = Path(__file__).parents[5]


def test_generated_state_diagram_documentation_is_up_to_date() -> None:
    assert (ROOT / state_diagrams.PAGE).read_text() == state_diagrams.page(), "run scripts/generate"


def test_diagram_has_one_line_per_transition() -> None:
    assert state_diagrams.diagram(SLOT_MOVES).splitlines() == [
        "stateDiagram-v2",
        "    [*] --> REQUESTED",
        "    REQUESTED --> ACTIVE",
        "    REQUESTED --> GONE",
        "    ACTIVE --> REQUESTED",
        "    ACTIVE --> GONE",
        "    GONE --> [*]",
    ]


def test_state_diagram_page_is_written_to_the_docs_directory(tmp_path: Path) -> None:
    state_diagrams.write_page(tmp_path)
    assert (tmp_path / "docs" / "internals" / "states.md").read_text().startswith("# Lifecycle")
