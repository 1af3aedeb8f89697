"""A job that can be tried out, made of a real one.

It runs from a savepoint to where the input ends now. What its sinks get is written into files, a
row a line, as literals; its functions reach nobody outside (`taskmanager/task/rehearsal.py`).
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
from flowyarn.io.filesystems import create_anew, join, write_all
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

#: Options that are left out, since the job would leave something behind, or be taken for the real
#: one by `flow apply`.
_NOT_HERE: Final = (
    *(options.CHECKPOINT_INTERVAL.key, options.CHECKPOINT_DIR.key, options.SAVEPOINT_DIR.key),
    *(options.RECOVERY_PATH.key, APPLIED),
)
#: Options that name directories of the cluster's machines.
_OF_THE_CLUSTER: Final = (options.ROCKSDB_LOCAL_DIR.key, options.TMP_DIRS.key)
#: The kind of the replaced sinks: no savepoint has state of it.
_KIND: Final = "RehearsedSink"
#: The kinds of operators whose records leave the job. A rehearsal that failed can be replayed, too.
_SINKS: Final = frozenset(
    one.__name__ for one in (SinkSpec, LegacySinkSpec, PrintSpec, CollectSpec, DiscardSpec)
) | {_KIND}
#: The uid of a query's sink, which has the table's name; the sink's own name is its connector's.
_OF_TABLE: Final = re.compile(r"Sink-(.+)-[0-9a-f]{16}-\d+")


class RehearsedJob:
    """See the module's text.

    Args:
        trial: which run it is for.
        graph: the real job; it is changed.
        load_blob: gives a blob of it.
        ends: see `Source.bounded_replay`.
    """

    def __init__(
        self,
        trial: RehearsalSpec,
        graph: JobGraph,
        load_blob: Callable[[str], bytes],
        ends: dict[str, Any],
    ) -> None:
        self._trial = trial
        self._graph = graph
        self._ends = ends
        self._blobs = {digest: load_blob(digest) for digest in graph.blobs}
        self._names: Counter[str] = Counter()

    def job(self) -> BuiltJob:
        """The job: for a cluster as large as the real one, else for one slot in this process.

        Raises:
            ProgramError: it has a source that cannot be read again.
            StateError: it does not take all state of the savepoint.
        """
        graph, trial = self._graph, self._trial
        graph.job_id = random_id()
        # Commands find a job by its name, and must not find this one in place of the real one.
        graph.name = f"{graph.name} (tried out: {trial.name})"
        for key in _NOT_HERE:
            graph.configuration.pop(key, None)
        said = RehearsalConfig(directory=trial.directory, allowed=trial.allowed)
        graph.configuration[REHEARSED] = msgspec.json.encode(said).decode()
        graph.configuration.update({options.RESTART_STRATEGY.key: "none", **trial.options})
        graph.cancel_on_client_exit = bool(trial.job_file)
        self._begin_with(trial.savepoint)
        if not trial.job_file:
            self._fit_into_this_process()
        for vertex in graph.vertices:
            self._change(vertex)
        graph.blobs[:] = sorted(self._blobs)
        return BuiltJob(graph=graph, blobs=self._blobs, collect_ids={})

    def _begin_with(self, savepoint: str) -> None:
        graph = self._graph
        graph.savepoint_path = savepoint
        if savepoint:
            ignores = graph.configuration.get(options.IGNORE_UNCLAIMED_STATE.key, "")
            graph.allow_non_restored_state = ignores.lower() == "true"
            check_state(graph)
            graph.allow_non_restored_state = True  # the state of the replaced sinks is left out

    def _fit_into_this_process(self) -> None:
        graph = self._graph
        # The process runs in the job's environment already.
        for name in ("python_files", "requirements", "python_executable"):
            graph.environment.ClearField(name)
        for key in _OF_THE_CLUSTER:
            graph.configuration.pop(key, None)
        for vertex in graph.vertices:
            vertex.parallelism = 1
            vertex.slot_sharing_group = "default"

    def _change(self, vertex: JobVertex) -> None:
        """Give its sources an end, and its sinks a file."""
        for index, operator in enumerate(vertex.operators):
            is_source = vertex.is_source and index == 0
            if not is_source and operator.kind not in _SINKS:
                continue
            blob: OperatorBlob = loads(self._blobs[operator.blob])
            if is_source:
                if not isinstance(blob.spec, SourceSpec):
                    raise ProgramError(f"what {operator.name} has read cannot be read again")
                spec = replace(blob.spec, source=blob.spec.source.bounded_replay(self._ends))
                changed = replace(blob, spec=spec)
            else:
                changed = replace(blob, spec=SinkSpec(sink=self._rows_of(operator)))
                operator.kind, operator.has_coordinator = _KIND, False
            data = dumps(changed, f'operator "{operator.name}"')
            operator.blob = hashlib.sha256(data).hexdigest()
            self._blobs[operator.blob] = data

    def _rows_of(self, sink: OperatorDescriptor) -> Rows:
        """The file of a sink; several of one name are told by their order."""
        table = _OF_TABLE.fullmatch(sink.uid)
        name = re.sub("[/:]", "_", table[1] if table else sink.name.removeprefix("Sink: "))[:100]
        self._names[name] += 1
        number = f" {self._names[name]}" if self._names[name] > 1 else ""
        return Rows(join(self._trial.directory, f"{name}{number}{ROWS_SUFFIX}"))


class Rows(Sink):
    """Writes each record into a file, as a literal in a line (`flowyarn.records.literals`).

    Args:
        path: of the first subtask's file, which is written anew; the others add their numbers.
    """

    only_reads = True

    def __init__(self, path: str) -> None:
        self._path = path

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """See Sink."""
        index = context.subtask_index
        return _RowsWriter(f"{self._path}.{index}" if index else self._path)


class _RowsWriter(SinkWriter):
    def __init__(self, path: str) -> None:
        self._file = create_anew(path)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        write_all(self._file, "".join([f"{plain(row)!r}\n" for row in batch.rows()]).encode())

    def close(self) -> None:
        self._file.close()
