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
# Lifecycle state diagrams

These diagrams show the lifecycle states of jobs, subtask executions and task slots. The JobManager
rejects any state transition that is not shown here. `scripts/generate` generates this page from the
transition tables in `flowyarn_engine/jobmanager`, so do not edit the page by hand.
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
                "Job states",
                "The JobMaster tracks the state of each job, and the REST API reports it in the "
                "`state` field. A job is SUSPENDED if it was stopped without being canceled, for "
                "example by a cluster shutdown. RECONCILING is defined as in Flink, but no job "
                "currently enters that state.",
                diagram(JOB_MOVES),
            ),
            (
                "Execution states",
                "An execution is one attempt to run a subtask. The REST API reports the state of "
                "an execution in the `status` field. RECONCILING is defined as in Flink, but no "
                "execution currently enters that state.",
                diagram(EXECUTION_MOVES),
            ),
            (
                "Slot states in the JobMaster",
                "The JobMaster's slot pool tracks each task slot that the job has requested. A "
                "slot is REQUESTED until it is available to the job, ACTIVE while the job can "
                "use it, and GONE after it has been released or lost. To replace a lost slot, "
                "the JobMaster makes a new request with a new allocation ID.",
                diagram(SLOT_MOVES),
            ),
            (
                "Slot states in the ResourceManager",
                "flowyarn's ResourceManager tracks each task slot that it has allocated to a "
                "job. Each slot runs as a separate process on a TaskManager. A released slot "
                "remains in the FREEING state until the TaskManager reports that the slot's "
                "process has exited.",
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
