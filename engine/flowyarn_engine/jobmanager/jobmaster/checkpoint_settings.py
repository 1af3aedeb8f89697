"""Resolution of a job's checkpoint settings from job options, cluster options and defaults.

A pipelined batch job has no state to resume from, so it starts over after a failure.
Such a job takes a single checkpoint if it can be restarted, has a two-phase commit sink and has no
collect sink. That checkpoint follows the end of the input and contains the sinks' committables, so
results are committed exactly once even if a process fails during the commit. A job that runs in
stages takes that checkpoint whenever it has such a sink.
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

#: The hard limit on the state that a task sends to the JobManager in a checkpoint acknowledgment,
#: in bytes. It caps the configured limit, because the state and the other fields must fit into one
#: RPC message (`rpc.frames.FRAME_BYTES_MAX`).
JOBMANAGER_BYTES_MAX: Final = 32 << 20
#: A BATCH job takes at most one checkpoint, at the end of its input. This is the number of times
#: that the checkpoint may fail, by default with one second between attempts. The limit is high
#: because exceeding it means rerunning the whole job.
LAST_FAILURES_MAX: Final = 60
#: The `kind` that identifies, in the job graph, the operators that write to a sink from
#: `connectors.base`.
_SINK_KIND: Final = "SinkSpec"
#: The name of the default directory for dead-letter records.
DEAD_LETTERS: Final = "dead-letters"


class DefaultStorage(Struct, frozen=True):
    """The default locations of checkpoints, savepoints and dead-letter records.

    Attributes:
        directory: A checkpoint path or URL that is accessible to the JobManager.
        shared: Whether TaskManagers can also access `directory`.
        check_owner: Whether to verify that the current user owns `directory`. This is needed where
            other users could have created it, such as in /tmp.
        savepoints: The default savepoint directory, or "" if there is none.
        dead_letters: A durable directory for dead-letter records, or "" if the cluster has none.
        shuffle: A shared directory that is deleted with the cluster, for shuffle files. If "", they
            are stored next to the checkpoints.
    """

    directory: str
    shared: bool
    check_owner: bool = False
    savepoints: str = ""
    dead_letters: str = ""
    shuffle: str = ""


def temporary_storage(configuration: Configuration, shared: bool) -> DefaultStorage:
    """Return default storage in a per-user directory under the temporary directory.

    If another user owns that path, a directory under the user's home is used instead.

    Args:
        configuration: Specifies the temporary directory.
        shared: Whether all TaskManagers run on this machine.
    """
    directories = configuration.get(options.TMP_DIRS) or ""
    temp_directory = re.split("[,:]", directories)[0].strip() or tempfile.gettempdir()
    directory = join(temp_directory, f"flowyarn-checkpoints-{os.getuid()}")
    with suppress(OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        if Path(directory).lstat().st_uid != os.getuid():
            home = Path.home() / ".flowyarn"
            home.mkdir(mode=0o700, exist_ok=True)
            directory = str(home / "checkpoints")
    return DefaultStorage(directory, shared, True)


class JobCheckpointSettings(Struct, frozen=True):
    """The checkpoint settings of a job.

    Attributes:
        schedule: The timing and the number of tolerated failures. Without an interval, checkpoints
            are taken only on demand or as specified by `at_end`.
        at_end: Whether a single checkpoint is taken at the end of the input.
        exactly_once: Whether barriers are aligned across inputs.
        directory: The job's checkpoint directory.
        parent: The parent of `directory` if that parent must be private to the current user, or "".
        shared: Whether tasks write their state to `directory`. Otherwise, they send all state to
            the JobManager.
        inline_bytes_max: The maximum size of task state that is sent to the JobManager.
        retained: The number of completed checkpoints to retain.
        history_size: The number of checkpoints listed in the checkpoint history.
        retention: The policy for retaining checkpoints after the job has ended.
        savepoint: The checkpoint or savepoint to restore from, or "".
        savepoints: The default savepoint directory, or "" if there is none.
        incremental: Whether immutable state files are stored once and shared between checkpoints.
        left_bytes_max: The maximum total size of the checkpoints that terminated jobs leave behind
            in the parent of `directory`, or None for no limit.
        mode: The permissions of the job's checkpoint and savepoint directories.
    """

    schedule: CheckpointSettings
    exactly_once: bool
    directory: str
    parent: str
    shared: bool
    inline_bytes_max: int
    retained: int
    history_size: int
    retention: ExternalizedCheckpointRetention
    savepoint: str
    savepoints: str = ""
    at_end: bool = False
    incremental: bool = False
    left_bytes_max: int | None = None
    mode: int = PRIVATE

    @property
    def on_demand(self) -> bool:
        """Whether checkpoints are taken only on request."""
        return self.schedule.on_demand

    @property
    def enabled(self) -> bool:
        """Whether the job can take checkpoints. If false, it only restores from a snapshot."""
        return self.schedule.interval_ms > 0 or self.at_end or self.on_demand


def committing_sinks(graph: graph_pb.JobGraph) -> set[str]:
    """Return the IDs of the sinks that commit on checkpoint completion or at the end of the job."""
    operators = (operator for vertex in graph.vertices for operator in vertex.operators)
    return {
        operator.id
        for operator in operators
        if operator.kind == _SINK_KIND and operator.has_coordinator
    }


def checkpoint_settings(
    cluster: Configuration,
    graph: graph_pb.JobGraph,
    default: DefaultStorage,
    persistent: bool = False,
) -> JobCheckpointSettings | None:
    """Return a job's checkpoint settings, or None if it neither takes nor restores checkpoints.

    Args:
        cluster: Provides the storage and retention options that the job does not set.
        graph: The job graph.
        default: The storage to use if neither the job nor the cluster configures any.
        persistent: Whether the job is persisted so that it survives a JobManager failure.
    """
    job = Configuration(dict(graph.configuration))
    interval = job.get(options.CHECKPOINT_INTERVAL)
    merged = Configuration(cluster)
    merged.add_all(job)
    get = merged.get
    at_end = False
    if graph.batch:
        interval = None
        may_restart = persistent or get(options.RESTART_STRATEGY) not in (None, "none")
        is_useful = bool(graph.shuffle_directory) or (may_restart and not has_collect_sink(graph))
        at_end = is_useful and bool(committing_sinks(graph))
    if graph.batch and not graph.savepoint_path and not at_end:
        return None
    failures_max = LAST_FAILURES_MAX if at_end else job.get(options.CHECKPOINT_FAILURES)
    directory = get(options.CHECKPOINT_DIR)
    if directory:
        # The path is made absolute, since tasks have other working directories than the JobManager.
        directory = absolute(directory)
    is_default_local = directory in (None, "", absolute(default.directory)) and is_local(
        default.directory
    )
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
        parent=default.directory if default.check_owner and not directory else "",
        shared=shared,
        inline_bytes_max=inline,
        retained=get(options.CHECKPOINTS_RETAINED),
        history_size=cluster.get(options.WEB_CHECKPOINTS),
        retention=ExternalizedCheckpointRetention[
            get(options.CHECKPOINT_RETENTION) or "DELETE_ON_CANCELLATION"
        ],
        savepoint=graph.savepoint_path,
        savepoints=get(options.SAVEPOINT_DIR) or default.savepoints,
        at_end=at_end,
        incremental=get(options.CHECKPOINTS_INCREMENTAL),
        left_bytes_max=get(options.CHECKPOINTS_LEFT_MAX) if is_default_local else None,
        mode=int(get(options.CHECKPOINT_PERMISSIONS), 8),
    )


def set_dead_letter_options(
    cluster: Configuration, graph: graph_pb.JobGraph, default: DefaultStorage
) -> None:
    """Resolve the dead-letter options and store them in the job's configuration.

    The job's tasks read the options from there.

    Raises:
        ConfigurationError: If the job needs a dead-letter directory and the cluster has no durable
            directory.
    """
    job = Configuration(dict(graph.configuration))
    if not job.get(options.DEAD_LETTER_MAX_RECORDS):
        return
    merged = Configuration(cluster)
    merged.add_all(job)
    # A job graph of 0.1.0 has the deprecated key, which the cluster's current key would hide.
    if job_directory := job.get(options.DEAD_LETTER_DIR):
        merged.set(options.DEAD_LETTER_DIR, job_directory)
    directory = configured_dead_letter_directory(merged) or default.dead_letters
    if not directory and default.shared and is_local(default.directory):
        directory = local_dead_letter_directory()
    if not directory:
        raise ConfigurationError(
            f"{options.DEAD_LETTER_MAX_RECORDS.key} requires a directory that is accessible from "
            "all machines",
            hint=f"set {options.DEAD_LETTER_DIR.key} or {options.CHECKPOINT_DIR.key}",
        )
    graph.configuration[options.DEAD_LETTER_DIR.key] = directory
    permissions = options.CHECKPOINT_PERMISSIONS
    graph.configuration[permissions.key] = merged.get(permissions)


def configured_dead_letter_directory(configuration: Configuration) -> str | None:
    """Return the configured directory for dead-letter records, or None if there is none.

    Without an explicit setting, a subdirectory of the checkpoint directory or of the
    high-availability storage directory is used.
    """
    if directory := configuration.get(options.DEAD_LETTER_DIR):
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
            hint=f"set {options.DEAD_LETTER_DIR.key}",
        ) from error
