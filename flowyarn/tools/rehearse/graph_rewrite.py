"""Rewriting of a job graph for a rehearsal (a dry run with sinks disabled).

The rewritten job runs from a savepoint to the current end of the input. Its sinks are replaced with
file sinks that write one row per line, as a Python literal. User functions are blocked from
accessing external systems (`taskmanager/task/rehearsal.py`).
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from flowyarn.config import options
from flowyarn.datastream.operator_specs import (
    CollectSpec,
    DiscardSpec,
    LegacySinkSpec,
    OperatorBlob,
    PrintSpec,
    SinkSpec,
    SourceSpec,
)
from flowyarn.errors import ProgramError
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext
from flowyarn.io.filesystems import join, recreate, write_all
from flowyarn.records.batch import RecordBatch
from flowyarn.records.literals import plain
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.system.ids import random_id
from flowyarn.tools.rehearse.spec import ROWS_SUFFIX, RehearsalSpec
from flowyarn_engine.entrypoint.savepoint_content import check_state
from flowyarn_engine.graph.job_file import APPLIED
from flowyarn_engine.graph.job_graph import BuiltJob
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, JobVertex, OperatorDescriptor
from flowyarn_engine.graph.rehearsal import REHEARSED, RehearsalConfig

#: Options that are removed from the job for a rehearsal (a dry run). The checkpoint and savepoint
#: options would leave files behind. The recovery path is replaced by the dry run's own savepoint.
#: The `APPLIED` tag would make `flow apply` mistake the dry run for the real job.
_EXCLUDED_OPTIONS: Final = (
    *(options.CHECKPOINT_INTERVAL.key, options.CHECKPOINT_DIR.key, options.SAVEPOINT_DIR.key),
    *(options.RECOVERY_PATH.key, APPLIED),
)
#: Options that refer to directories on the cluster's machines.
_CLUSTER_PATH_OPTIONS: Final = (options.ROCKSDB_LOCAL_DIR.key, options.TMP_DIRS.key)
#: The operator kind of the file sinks that replace a job's real sinks in a dry run. No savepoint
#: contains state for this kind.
_KIND: Final = "RehearsedSink"
#: The kinds of all sink operators, which a dry run replaces with file sinks. `_KIND` is included so
#: that the job of a failed dry run can itself be rewritten and replayed.
_SINKS: Final = frozenset(
    spec_class.__name__
    for spec_class in (SinkSpec, LegacySinkSpec, PrintSpec, CollectSpec, DiscardSpec)
) | {_KIND}
#: The pattern of the uid of a SQL query's sink operator. The table name is extracted from the uid,
#: because the operator's name identifies only the connector.
_TABLE_SINK_UID: Final = re.compile(r"Sink-(.+)-[0-9a-f]{16}-\d+")


class RehearsedJob:
    """A rewriter that turns a real job into a rehearsal (a dry run with sinks disabled).

    Args:
        rehearsal: The settings of the dry run.
        graph: The graph of the real job, which is modified in place.
        load_blob: A function that returns one of the job's blobs by digest.
        ends: The input positions at which the sources stop. See `Source.bounded_replay`.
    """

    def __init__(
        self,
        rehearsal: RehearsalSpec,
        graph: JobGraph,
        load_blob: Callable[[str], bytes],
        ends: dict[str, Any],
    ) -> None:
        self._rehearsal = rehearsal
        self._graph = graph
        self._ends = ends
        self._blobs = {digest: load_blob(digest) for digest in graph.blobs}
        self._names: Counter[str] = Counter()

    def job(self) -> BuiltJob:
        """Build the dry-run job, which has bounded sources and file sinks.

        A job for a cluster keeps its parallelism. A local job runs in one slot in this process.

        Raises:
            ProgramError: If a source cannot be replayed.
            StateError: If the savepoint contains state that the job does not restore.
        """
        graph, spec = self._graph, self._rehearsal
        graph.job_id = random_id()
        # Rename the dry-run job, so that commands that look up jobs by name do not confuse it with
        # the real job.
        graph.name = f"{graph.name} (rehearsal: {spec.name})"
        for key in _EXCLUDED_OPTIONS:
            graph.configuration.pop(key, None)
        config = RehearsalConfig(directory=spec.directory, allowed=spec.allowed)
        graph.configuration[REHEARSED] = msgspec.json.encode(config).decode()
        graph.configuration.update({options.RESTART_STRATEGY.key: "none", **spec.options})
        graph.cancel_on_client_exit = bool(spec.job_file)
        self._set_savepoint(spec.savepoint)
        if not spec.job_file:
            self._fit_into_this_process()
        for vertex in graph.vertices:
            self._rewrite_vertex(vertex)
        graph.blobs[:] = sorted(self._blobs)
        return BuiltJob(graph=graph, blobs=self._blobs, collect_ids={})

    def _set_savepoint(self, savepoint: str) -> None:
        graph = self._graph
        graph.savepoint_path = savepoint
        if savepoint:
            ignores = graph.configuration.get(options.IGNORE_UNCLAIMED_STATE.key, "")
            graph.allow_non_restored_state = ignores.lower() == "true"
            check_state(graph)
            graph.allow_non_restored_state = True  # skip the state of the replaced sinks

    def _fit_into_this_process(self) -> None:
        graph = self._graph
        # This process already runs with the job's Python files, requirements and interpreter, so
        # they need not be set up again.
        for name in ("python_files", "requirements", "python_executable"):
            graph.environment.ClearField(name)
        for key in _CLUSTER_PATH_OPTIONS:
            graph.configuration.pop(key, None)
        for vertex in graph.vertices:
            vertex.parallelism = 1
            vertex.slot_sharing_group = "default"

    def _rewrite_vertex(self, vertex: JobVertex) -> None:
        """Make the vertex's source bounded and replace its sinks with file sinks."""
        for index, operator in enumerate(vertex.operators):
            is_source = vertex.is_source and index == 0
            if not is_source and operator.kind not in _SINKS:
                continue
            blob: OperatorBlob = loads(self._blobs[operator.blob])
            if is_source:
                if not isinstance(blob.spec, SourceSpec):
                    raise ProgramError(f"the input of {operator.name} cannot be read again")
                spec = replace(blob.spec, source=blob.spec.source.bounded_replay(self._ends))
                changed = replace(blob, spec=spec)
            else:
                changed = replace(blob, spec=SinkSpec(sink=self._replacement_sink(operator)))
                operator.kind, operator.has_coordinator = _KIND, False
            data = dumps(changed, f'operator "{operator.name}"')
            operator.blob = hashlib.sha256(data).hexdigest()
            self._blobs[operator.blob] = data

    def _replacement_sink(self, sink: OperatorDescriptor) -> Rows:
        """Return the file sink that replaces `sink`. Duplicate names are numbered in order."""
        table = _TABLE_SINK_UID.fullmatch(sink.uid)
        name = re.sub("[/:]", "_", table[1] if table else sink.name.removeprefix("Sink: "))[:100]
        self._names[name] += 1
        number = f" {self._names[name]}" if self._names[name] > 1 else ""
        return Rows(join(self._rehearsal.directory, f"{name}{number}{ROWS_SUFFIX}"))


class Rows(Sink):
    """A file sink that writes one record per line, as a Python literal.

    See `flowyarn.records.literals` for the format.

    Args:
        path: The file of the first subtask, which is overwritten. The other subtasks append their
            index to the path.
    """

    supports_object_reuse = True

    def __init__(self, path: str) -> None:
        self._path = path

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        index = context.subtask_index
        return _RowsWriter(f"{self._path}.{index}" if index else self._path)


class _RowsWriter(SinkWriter):
    def __init__(self, path: str) -> None:
        self._file = recreate(path)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        write_all(self._file, "".join([f"{plain(row)!r}\n" for row in batch.rows()]).encode())

    def close(self) -> None:
        self._file.close()
