"""What a savepoint or checkpoint holds, told without running any code that it brings.

So a program hears in time that it lacks classes of its state: the JobManager cannot tell, since it
loads nothing of the program, and tasks would tell late.
"""

from __future__ import annotations

import io
import logging
from collections.abc import Iterator
from typing import Any

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.metadata_pb2 import KEYED, OperatorMetadata, StateSection
from flowyarn_engine.checkpoint.restore import Restore
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint
from flowyarn_engine.graph.job_graph_pb2 import Environment, JobGraph
from flowyarn_engine.state import pickling
from flowyarn_engine.state.pickled_names import references_in
from flowyarn_engine.state.snapshot import read_pieces

logger = logging.getLogger(__name__)

#: Prefixes of names in pickles that belong to Python, and say nothing about the program.
_PYTHONS_OWN = ("builtins.", "collections.", "datetime.", "decimal.", "copyreg.", "_codecs.")


def describe(path: str) -> dict[str, Any]:
    """What is in a savepoint, as plain data: who took it, its operators, their states.

    Classes are those that the first entries of each part of a state need.

    Args:
        path: as `flow run -s` takes it.

    Raises:
        FlowyarnError: it is none, or cannot be read.
    """
    directory, content = find_savepoint(path)
    return {
        "path": directory,
        "savepoint": content.savepoint,
        "job-id": content.job_id,
        "job-name": content.job_name,
        "checkpoint-id": content.checkpoint_id,
        "timestamp": content.timestamp_ms,
        "flowyarn": content.flowyarn_version,
        "python": content.python_version,
        "operators": [
            {
                "id": operator.id,
                "uid": operator.uid,
                "name": operator.name,
                "parallelism": operator.parallelism,
                "max-parallelism": operator.max_parallelism,
                "coordinator-bytes": len(operator.coordinator),
                "uncommitted": sum(len(subtask.committables) for subtask in operator.subtasks),
                "states": list(_states(directory, operator)),
            }
            for operator in content.operators
        ],
    }


def _states(directory: str, operator: OperatorMetadata) -> Iterator[dict[str, Any]]:
    """An operator's states by name, all their parts together."""
    by_name: dict[tuple[str, bool], list[StateSection]] = {}
    for subtask in operator.subtasks:
        for section in subtask.sections:
            by_name.setdefault((section.name, section.distribution == KEYED), []).append(section)
    for (name, keyed), parts in by_name.items():
        classes = set().union(*(_classes(directory, part) for part in parts))
        yield {
            "name": name,
            "kind": parts[0].content,
            "keyed": keyed,
            "entries": sum(part.entries for part in parts),
            "bytes": sum(part.length for part in parts),
            "classes": sorted(
                one for one in map(".".join, classes) if not one.startswith(_PYTHONS_OWN)
            ),
        }


def checkpoint_id_of(path: str) -> int:
    """The number of a savepoint or checkpoint among those of its job.

    Raises:
        FlowyarnError: it is none, or cannot be read.
    """
    return find_savepoint(path)[1].checkpoint_id


def check_state(graph: JobGraph) -> None:
    """See that a job takes all state of the savepoint that it begins with, before it is submitted.

    Raises:
        StateError: it does not, and is not allowed to leave any behind.
        FlowyarnError: the savepoint cannot be read.
    """
    directory, content = find_savepoint(graph.savepoint_path)
    copy = JobGraph()
    copy.CopyFrom(graph)  # it is given what is known from the state
    Restore(content, directory, copy)


def check_classes(graph: JobGraph) -> None:
    """See to it that a program has the classes of the state that its job begins with.

    What this machine cannot read, or what only the cluster may have, is left to the job's tasks.

    Raises:
        StateError: one is missing.
    """
    try:
        directory, content = find_savepoint(graph.savepoint_path)
    except FlowyarnError as error:
        logger.debug("left to the JobManager path=%s: %s", graph.savepoint_path, error)
        return
    kinds = {one.id: one.kind for vertex in graph.vertices for one in vertex.operators}
    for operator in content.operators:
        if kinds.get(operator.id) != operator.kind:
            continue
        sections = [section for subtask in operator.subtasks for section in subtask.sections]
        for section in {section.name: section for section in reversed(sections)}.values():
            for module, name in sorted(_classes(directory, section)):
                if not _has(graph.environment, module, name):
                    raise StateError(
                        f"the program does not have the class {module}.{name}",
                        detail=f"state {section.name!r} of {operator.name} needs it, in "
                        f"{directory}",
                        hint="keep it under that name; or leave that state behind: give the "
                        "operator another `uid`, and start with `flow run -n`",
                    )


def _has(environment: Environment, module: str, name: str) -> bool:
    """Whether tasks will find a class, or may: they can have more modules than this process."""
    if f"{module}:{name}" in environment.classes:
        return True
    if module == "__main__":
        # A task has no `__main__` of the program, only the classes that its functions use.
        return False
    try:
        pickling.find_class(module, name)
    except StateError as error:
        more = environment.requirements or environment.archives or environment.python_executable
        return bool(more) and isinstance(error.__cause__, ModuleNotFoundError)
    return True


def _classes(directory: str, section: StateSection) -> set[tuple[str, str]]:
    """What the first entries of a part need."""
    path = join(directory, section.file)
    with files_of(path).open(path) if section.file else io.BytesIO(section.inline) as file:
        first = next(read_pieces(file, sections.from_message(section, "")), None)
    return references_in(first.data) if first is not None else set()
