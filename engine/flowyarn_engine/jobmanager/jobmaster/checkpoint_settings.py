"""How a job takes checkpoints: by its options, those of the cluster, or neither.

A job in BATCH mode has no state that could be gone on with, and begins anew after a failure. But if
it may have to, it takes one checkpoint, when all tasks have processed all their input: that holds
what its sinks are to commit. So results are shown once, whoever dies while that is done.
"""

from __future__ import annotations

import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn.errors import ConfigurationError
from flowyarn.io.filesystems import absolute, is_local, join
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.files import PRIVATE
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import has_collect_sink

#: The largest state that a task may send with its acknowledgement, whatever the option allows: it
#: is one message (`rpc.frames.FRAME_BYTES_MAX`) with other things in it.
JOBMANAGER_BYTES_MAX: Final = 32 << 20
#: How often the only checkpoint of a job in BATCH mode may fail, with a second between two tries.
#: It is high, since giving up would mean to do all the job's work again.
LAST_FAILURES_MAX: Final = 60
#: The kind of operators that write to sinks of `connectors.base`.
_SINK_KIND: Final = "SinkSpec"
#: The name of the default directory for dead-letter records.
DEAD_LETTERS: Final = "dead-letters"


class DefaultStorage(Struct, frozen=True):
    """Where checkpoints go if nobody has said where.

    Attributes:
        directory: a path or URL that the JobManager reaches.
        shared: TaskManagers reach it too.
        among_others: it lies where other users may make directories too: it has to be this user's.
        savepoints: the same for savepoints; "": there is no such place.
        dead_letters: A durable directory for dead-letter records; "" if the cluster has none.
    """

    directory: str
    shared: bool
    among_others: bool = False
    savepoints: str = ""
    dead_letters: str = ""


def temporary_storage(configuration: Configuration, shared: bool) -> DefaultStorage:
    """A directory of this user's among the temporary files; at home, if somebody else has taken
    that.

    Args:
        configuration: says where those are.
        shared: all TaskManagers are on this machine.
    """
    directories = configuration.get(options.TMP_DIRS) or ""
    place = re.split("[,:]", directories)[0].strip() or tempfile.gettempdir()
    directory = join(place, f"flowyarn-checkpoints-{os.getuid()}")
    with suppress(OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        if Path(directory).lstat().st_uid != os.getuid():
            home = Path.home() / ".flowyarn"
            home.mkdir(mode=0o700, exist_ok=True)
            directory = str(home / "checkpoints")
    return DefaultStorage(directory, shared, True)


class JobCheckpointSettings(Struct, frozen=True):
    """How one job takes checkpoints.

    Attributes:
        schedule: when, and how many may fail; without an interval only those that are asked for,
        at_end: or only one, at the end of all input.
        exactly_once: inputs wait for each other's barriers.
        directory: the job's own.
        parent: the directory above it, if that has to be this user's alone; else "".
        shared: tasks write their state there; else all of it travels to the JobManager.
        inline_bytes_max: a task's state up to this size travels to the JobManager.
        retained: how many complete ones are kept.
        shown: how many are remembered one by one.
        retention: which of them outlive the job.
        savepoint: the checkpoint or savepoint that the job starts from; "" for none.
        savepoints: where savepoints of it go if nobody says it; "" for nowhere.
        incremental: files of state that never change are stored once for all checkpoints.
        left_bytes_max: how much all jobs together may leave beside `directory`; None: no limit.
        mode: The permissions of the directories of its checkpoints and savepoints.
    """

    schedule: CheckpointSettings
    exactly_once: bool
    directory: str
    parent: str
    shared: bool
    inline_bytes_max: int
    retained: int
    shown: int
    retention: ExternalizedCheckpointRetention
    savepoint: str
    savepoints: str = ""
    at_end: bool = False
    incremental: bool = False
    left_bytes_max: int | None = None
    mode: int = PRIVATE

    @property
    def on_demand(self) -> bool:
        """Whether only those are taken that somebody asks for."""
        return self.schedule.on_demand

    @property
    def enabled(self) -> bool:
        """Whether there can be checkpoints; if not, the job only starts from one."""
        return self.schedule.interval_ms > 0 or self.at_end or self.on_demand


def committing_sinks(graph: graph_pb.JobGraph) -> set[str]:
    """The operators that show results when a checkpoint is complete, or at the end of the job."""
    operators = (operator for vertex in graph.vertices for operator in vertex.operators)
    return {
        operator.id
        for operator in operators
        if operator.kind == _SINK_KIND and operator.has_coordinator
    }


def checkpoint_settings(
    cluster: Configuration, graph: graph_pb.JobGraph, default: DefaultStorage, kept: bool = False
) -> JobCheckpointSettings | None:
    """How a job takes checkpoints; None if it has nothing to do with any.

    Args:
        cluster: says where checkpoints are kept, and how many, of jobs that do not.
        graph: the job.
        default: where they are kept if neither says it.
        kept: the job is to outlive its JobManager.
    """
    job = Configuration(dict(graph.configuration))
    interval = job.get(options.CHECKPOINT_INTERVAL)
    both = Configuration(cluster)
    both.add_all(job)
    get = both.get
    at_end = False
    if graph.batch:
        interval = None
        may_restart = kept or get(options.RESTART_STRATEGY) not in (None, "none")
        at_end = may_restart and bool(committing_sinks(graph)) and not has_collect_sink(graph)
    if graph.batch and not graph.savepoint_path and not at_end:
        return None
    failures_max = LAST_FAILURES_MAX if at_end else job.get(options.CHECKPOINT_FAILURES)
    directory = get(options.CHECKPOINT_DIR)
    if directory:
        # The path is made absolute, since tasks have other working directories than the JobManager.
        directory = absolute(directory)
    is_ours = directory in (None, "", absolute(default.directory)) and is_local(default.directory)
    shared = get(options.CHECKPOINT_STORAGE) != "jobmanager" and (bool(directory) or default.shared)
    if shared:
        inline = get(options.CHECKPOINT_INLINE_BYTES)
    else:
        inline = min(get(options.CHECKPOINT_JOBMANAGER_BYTES), JOBMANAGER_BYTES_MAX)
    return JobCheckpointSettings(
        schedule=CheckpointSettings(
            interval_ms=0 if interval is None else interval.to_millis(),
            timeout_ms=job.get(options.CHECKPOINT_TIMEOUT).to_millis(),
            min_pause_ms=job.get(options.CHECKPOINT_MIN_PAUSE).to_millis(),
            tolerable_failures=failures_max,
            on_demand=interval is None and not graph.batch,
        ),
        exactly_once=job.get(options.CHECKPOINT_MODE) == "EXACTLY_ONCE",
        directory=join(directory or default.directory, graph.job_id),
        parent=default.directory if default.among_others and not directory else "",
        shared=shared,
        inline_bytes_max=inline,
        retained=get(options.CHECKPOINTS_RETAINED),
        shown=cluster.get(options.WEB_CHECKPOINTS),
        retention=ExternalizedCheckpointRetention[
            get(options.CHECKPOINT_RETENTION) or "DELETE_ON_CANCELLATION"
        ],
        savepoint=graph.savepoint_path,
        savepoints=get(options.SAVEPOINT_DIR) or default.savepoints,
        at_end=at_end,
        incremental=get(options.CHECKPOINTS_INCREMENTAL),
        left_bytes_max=get(options.CHECKPOINTS_LEFT_MAX) if is_ours else None,
        mode=int(get(options.CHECKPOINT_PERMISSIONS), 8),
    )


def set_dead_letter_options(
    cluster: Configuration, graph: graph_pb.JobGraph, default: DefaultStorage
) -> None:
    """Write the effective dead-letter options into a job's configuration, for its tasks.

    Raises:
        ConfigurationError: If the job needs a directory and the cluster has no durable one.
    """
    job = Configuration(dict(graph.configuration))
    if not job.get(options.FAILED_RECORDS):
        return
    both = Configuration(cluster)
    both.add_all(job)
    directory = configured_dead_letter_directory(both) or default.dead_letters
    if not directory and default.shared and is_local(default.directory):
        directory = local_dead_letter_directory()
    if not directory:
        raise ConfigurationError(
            f"{options.FAILED_RECORDS.key} needs a directory that all machines reach",
            hint=f"set {options.FAILED_RECORDS_DIR.key} or {options.CHECKPOINT_DIR.key}",
        )
    graph.configuration[options.FAILED_RECORDS_DIR.key] = directory
    permissions = options.CHECKPOINT_PERMISSIONS
    graph.configuration[permissions.key] = both.get(permissions)


def configured_dead_letter_directory(configuration: Configuration) -> str | None:
    """Return the directory for dead-letter records that the options specify or imply."""
    if directory := configuration.get(options.FAILED_RECORDS_DIR):
        return absolute(directory)
    parent = configuration.get(options.CHECKPOINT_DIR) or configuration.get(options.HA_STORAGE_DIR)
    return join(absolute(parent), DEAD_LETTERS) if parent else None


def local_dead_letter_directory() -> str:
    """Return the default directory for dead-letter records of a cluster on one machine.

    Raises:
        ConfigurationError: If the user has no home directory.
    """
    try:
        return str(Path.home() / ".flowyarn" / DEAD_LETTERS)
    except RuntimeError as error:
        raise ConfigurationError(
            "there is no home directory for dead-letter records",
            hint=f"set {options.FAILED_RECORDS_DIR.key}",
        ) from error
