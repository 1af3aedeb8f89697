"""Reprocessing of an earlier job's dead letters in a new job.

Dead letters are records that a job stored and skipped because a user function raised on them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from flowyarn.datastream.operator_specs import OperatorBlob, ReplayCalls
from flowyarn.errors import ConfigurationError, ProgramError
from flowyarn.records.failed_call import FailedCall
from flowyarn.system.cloudpickle_io import dumps, loads

if TYPE_CHECKING:
    from flowyarn_engine.graph import BuiltJob


def add_calls(built: BuiltJob, directory: Path) -> None:
    """Add an earlier job's dead letters to a new job, which then reprocesses them.

    The new job must start from a savepoint of the earlier job. Dead letters from after the
    savepoint are skipped because the new job reads those records again.

    Args:
        built: The new job, which is modified in place.
        directory: A local copy of the earlier job's dead letters, as returned by
            `flowyarn.tools.debug.failed_jobs.directory_of`.

    Raises:
        ConfigurationError: If the job does not start from a savepoint.
        ProgramError: If the job lacks the operator that a dead letter belongs to.
    """
    from flowyarn_engine.entrypoint.savepoint_content import checkpoint_id_of

    graph = built.graph
    if not graph.savepoint_path:
        raise ConfigurationError(
            "reprocessing dead letters requires a savepoint taken after they were recorded",
            detail="a job that starts from the beginning reads those records again anyway",
            hint="flow run -s SAVEPOINT --reprocess-dead-letters JOB",
        )
    checkpoint_id = checkpoint_id_of(graph.savepoint_path)
    operators = {chained.id: chained for vertex in graph.vertices for chained in vertex.operators}
    for operator_id, calls in _by_operator(directory, checkpoint_id):
        operator = operators.get(operator_id)
        if operator is None:
            name = FailedCall(calls[0]).data["operator"]
            raise ProgramError(
                f"{len(calls)} dead letters belong to operator {name}, which is not in the program",
                hint="set uid(...) on the operator to keep its identity when the program changes",
            )
        blob: OperatorBlob = loads(built.blobs[operator.blob])
        replay_blob = replace(blob, replay_calls=ReplayCalls(checkpoint_id, calls))
        data = dumps(replay_blob, f'operator "{operator.name}"')
        operator.blob = hashlib.sha256(data).hexdigest()
        built.blobs[operator.blob] = data
    graph.blobs[:] = sorted(built.blobs)


def _by_operator(directory: Path, checkpoint_id: int) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Return the dead letters recorded before a checkpoint, grouped by operator ID.

    Each dead letter is the serialized call of a user function that raised.
    """
    calls_by_operator: dict[str, list[str]] = {}
    for path in sorted((directory / "dead-lettered-calls").glob("[!.]*")):
        operator_id, _, after, _ = path.name.split("-")
        if int(after) < checkpoint_id:
            calls_by_operator.setdefault(operator_id, []).append(path.read_text())
    return ((operator_id, tuple(calls)) for operator_id, calls in calls_by_operator.items())
