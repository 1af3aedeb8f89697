"""Generates docs/internals/states.md, the state diagrams of jobs, executions and slots.

The diagrams are derived from the JobManager's state transition tables. `scripts/generate` runs this
module.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from enum import Enum
from pathlib import Path
from typing import Final, TypeVar

from flowyarn_engine.jobmanager.jobmaster.slot_pool import SLOT_MOVES
from flowyarn_engine.jobmanager.jobmaster.states import EXECUTION_MOVES, JOB_MOVES
from flowyarn_engine.jobmanager.resourcemanager.resource_manager import ALLOCATION_MOVES

S = TypeVar("S", bound=Enum)

#: The path of the generated state diagram documentation, relative to the repository root.
PAGE: Final = Path("docs/internals/states.md")

_HEAD: Final = """\
# States

Generated from the tables in `flowyarn_engine/jobmanager` by `scripts/generate`. Do not edit.
The code rejects any transition that is not shown here (`states.move`, `enter`).
"""


def diagram(moves: Mapping[S, Set[S]]) -> str:
    """Render a state transition table as a Mermaid diagram.

    The first key of `moves` is the initial state.
    """
    order = list(moves)
    lines = ["stateDiagram-v2", f"    [*] --> {order[0].name}"]
    for state, after in moves.items():
        lines += [f"    {state.name} --> {to.name}" for to in sorted(after, key=order.index)]
        if not after:
            lines.append(f"    {state.name} --> [*]")
    return "\n".join(lines)


def page() -> str:
    """Return the Markdown source of docs/internals/states.md, with all state diagrams."""
    return _HEAD + "".join(
        f"\n## {title}\n\n{about}\n\n```mermaid\n{drawn}\n```\n"
        for title, about, drawn in (
            (
                "A job",
                "The JobMaster tracks this state, which is `state` in the REST API. SUSPENDED "
                "and RECONCILING are reserved for high availability.",
                diagram(JOB_MOVES),
            ),
            (
                "An execution",
                "An execution is one attempt to run a subtask. Its state is `status` in the REST "
                "API. RECONCILING is reserved for high availability.",
                diagram(EXECUTION_MOVES),
            ),
            (
                "A slot in the JobMaster",
                "An allocation in the SlotPool. A lost slot is requested again with a new "
                "allocation ID.",
                diagram(SLOT_MOVES),
            ),
            (
                "A slot in the ResourceManager",
                "An allocation ends when its TaskManager reports that the process has exited.",
                diagram(ALLOCATION_MOVES),
            ),
        )
    )


def write_page(root: Path) -> None:
    """Write docs/internals/states.md into the repository checkout at `root`."""
    path = root / PAGE
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(page())


if __name__ == "__main__":
    write_page(Path.cwd())
