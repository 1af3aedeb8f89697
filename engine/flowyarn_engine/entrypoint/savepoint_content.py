"""Inspection of savepoints and checkpoints without executing any code that they contain.

Before submitting a job, the client can check that the user's program still defines the classes of
the objects in the saved state. The JobManager cannot check this because it does not load user code.
Tasks would report a missing class only later, when they restore the state.
"""

from __future__ import annotations

import io
import logging
from collections.abc import Iterator
from typing import Any, Final

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import is_local, join
from flowyarn_engine.checkpoint import sections
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.metadata_pb2 import KEYED, OperatorMetadata, StateSection
from flowyarn_engine.checkpoint.restore import Restore
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint
from flowyarn_engine.checkpoint.state_matching import (
    StateMatch,
    expected_state,
    match_state,
    state_kind,
)
from flowyarn_engine.checkpoint.stored_database import StoredDatabase
from flowyarn_engine.graph.job_graph_pb2 import Environment, JobGraph
from flowyarn_engine.state import pickling
from flowyarn_engine.state.pickled_names import references_in
from flowyarn_engine.state.rocks.store import runs_of
from flowyarn_engine.state.snapshot import DATABASE, read_pieces

logger = logging.getLogger(__name__)

#: Prefixes of pickled names that belong to the standard library rather than the program.
_STDLIB_PREFIXES = ("builtins.", "collections.", "datetime.", "decimal.", "copyreg.", "_codecs.")

#: The size of the largest RocksDB database that is downloaded only to sample its classes.
_DOWNLOADED_BYTES_MAX: Final = 32 << 20


def describe(path: str) -> dict[str, Any]:
    """Describe a savepoint's job, operators and states as plain data.

    The listed classes are sampled from the first entries of each state section. The RocksDB
    databases of an operator are summarized as one state, which lists the states that it contains.

    Args:
        path: The savepoint path, as accepted by `flow run -s`.

    Raises:
        FlowyarnError: If the path is not a savepoint or cannot be read.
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
    """Yield a summary of each named state of an operator, aggregated over all subtasks."""
    by_name: dict[tuple[str, bool], list[StateSection]] = {}
    for subtask in operator.subtasks:
        for section in subtask.sections:
            by_name.setdefault((section.name, section.distribution == KEYED), []).append(section)
    for (name, keyed), parts in by_name.items():
        contained = {}
        if parts[0].content == DATABASE:
            classes = set().union(*_database_classes(directory, parts).values())
            tables = (table for part in parts for table in StoredDatabase(directory, part).tables)
            kinds = {table.state.name: table.state.content for table in tables}
            contained["states"] = [{"name": state, "kind": kind} for state, kind in kinds.items()]
        else:
            classes = set().union(*(_classes(directory, part) for part in parts))
        yield {
            "name": name,
            "kind": parts[0].content,
            "keyed": keyed,
            "entries": sum(part.entries for part in parts),
            "bytes": sum(part.length + part.file_bytes for part in parts),
            "classes": sorted(
                class_name
                for class_name in map(".".join, classes)
                if not class_name.startswith(_STDLIB_PREFIXES)
            ),
            **contained,
        }


def checkpoint_id_of(path: str) -> int:
    """Return the checkpoint ID of a savepoint or checkpoint.

    Raises:
        FlowyarnError: If the path is not a savepoint or checkpoint, or cannot be read.
    """
    return find_savepoint(path)[1].checkpoint_id


def check_state(graph: JobGraph) -> None:
    """Check before submission that a job can restore all state in its savepoint.

    Raises:
        StateError: If some state cannot be restored and non-restored state is not allowed.
        FlowyarnError: If the savepoint cannot be read.
    """
    directory, content = find_savepoint(graph.savepoint_path)
    copy = JobGraph()
    copy.CopyFrom(graph)  # copy first, because `Restore` modifies the graph to match the state
    Restore(content, directory, copy)


def has_sql(graph: JobGraph) -> bool:
    """Return whether a job has operators of a SQL query."""
    return any(node.HasField("identity") for vertex in graph.vertices for node in vertex.operators)


def preview_restore(graph: JobGraph, path: str) -> StateMatch | None:
    """Match a job with a savepoint, or return None if this machine cannot read the savepoint.

    Raises:
        StateError: If the match is ambiguous.
    """
    try:
        content = find_savepoint(path)[1]
    except FlowyarnError:
        return None
    return match_state(content.operators, graph, content.python_version)


def preview_upgrade(graph: JobGraph, running: JobGraph) -> StateMatch:
    """Match a job with the savepoint that the job `running` would take.

    Raises:
        StateError: If the match is ambiguous.
    """
    return match_state(expected_state(running), graph, running.environment.python_version)


def check_classes(graph: JobGraph) -> None:
    """Check that the program has the classes needed to restore its job's state.

    If this machine cannot read the savepoint, the check is left to the job's tasks. The same
    applies to classes from modules that may exist only on the cluster, and to RocksDB
    databases that are too large to download.

    Raises:
        StateError: If a class is missing.
    """
    try:
        directory, content = find_savepoint(graph.savepoint_path)
    except FlowyarnError as error:
        logger.debug(
            "Deferring the savepoint check to the JobManager path=%s: %s",
            graph.savepoint_path,
            error,
        )
        return
    kinds = {node.id: node.kind for vertex in graph.vertices for node in vertex.operators}
    for operator in content.operators:
        if kinds.get(operator.id) != state_kind(operator):
            continue
        for state, classes in _sampled_classes(directory, operator):
            for module, name in sorted(classes):
                if not _has(graph.environment, module, name):
                    raise StateError(
                        f"the program does not have the class {module}.{name}",
                        detail=f"required by state {state!r} of {operator.name} in {directory}",
                        hint="keep the class under that name, or discard the state by changing "
                        "the operator's `uid` and starting with `flow run -n`",
                    )


def _sampled_classes(
    directory: str, operator: OperatorMetadata
) -> Iterator[tuple[str, set[tuple[str, str]]]]:
    """Yield the name of each state of an operator, with the classes of one subtask's sample."""
    parts = [section for subtask in operator.subtasks for section in subtask.sections]
    for section in {section.name: section for section in reversed(parts)}.values():
        if section.content != DATABASE:
            yield section.name, _classes(directory, section)
    try:
        yield from _database_classes(directory, parts).items()
    except FlowyarnError as error:
        logger.debug("Deferring the check of classes to the tasks path=%s: %s", directory, error)


def _database_classes(directory: str, parts: list[StateSection]) -> dict[str, set[tuple[str, str]]]:
    """Return the classes of each state's first rows in the smallest database among `parts`.

    The result is empty if that database would need a large download.
    """
    databases = [part for part in parts if part.shared or part.files]
    section = min(databases, key=lambda part: part.file_bytes, default=None)
    # Releases before `file_bytes` was introduced report a size of 0.
    if section is None or not (
        is_local(directory) or 0 < section.file_bytes <= _DOWNLOADED_BYTES_MAX
    ):
        return {}
    database = StoredDatabase(directory, section)
    classes: dict[str, set[tuple[str, str]]] = {}
    with database.opened(database.tables) as table_rows:
        for table, rows in zip(database.tables, table_rows, strict=True):
            if table.state.name not in classes and (run := next(runs_of(rows), None)):
                classes[table.state.name] = references_in(b"".join(data for _, data in run))
    return classes


def _has(environment: Environment, module: str, name: str) -> bool:
    """Return whether the job's tasks might be able to load the class `name` from `module`.

    A module that is missing in this process may still exist in the tasks' Python environment.
    """
    if f"{module}:{name}" in environment.classes:
        return True
    if module == "__main__":
        # Tasks do not import the program's `__main__` module. They only receive those of its
        # classes that the job's functions use, and this class is not among them.
        return False
    try:
        pickling.find_class(module, name)
    except StateError as error:
        has_other_modules = (
            environment.requirements or environment.archives or environment.python_executable
        )
        return bool(has_other_modules) and isinstance(error.__cause__, ModuleNotFoundError)
    return True


def _classes(directory: str, section: StateSection) -> set[tuple[str, str]]:
    """Return the (module, name) of each class used by the first entries of a saved state.

    Only the start of `section`, a serialized part of the state, is read.
    """
    path = join(directory, section.file)
    with files_of(path).open(path) if section.file else io.BytesIO(section.inline) as file:
        first = next(read_pieces(file, sections.from_message(section, "")), None)
    return references_in(first.data) if first is not None else set()
