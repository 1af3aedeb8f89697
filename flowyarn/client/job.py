"""Translation of the dataflow that a program defined into a job ready for submission."""

from __future__ import annotations

import hashlib
import itertools
import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from flowyarn.client.listener import job_listener
from flowyarn.client.packaging.import_hooks import pickle_program_by_value_if_hooked
from flowyarn.client.packaging.package import package_cached_files, package_pipeline
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.batch import asks_for_stages
from flowyarn.errors import ConfigurationError
from flowyarn.io.filesystems import absolute
from flowyarn.system.cloudpickle_io import dumps
from flowyarn.system.ids import ID_HEX_DIGITS, random_id
from flowyarn.system.process_settings import ProcessSettings
from flowyarn.system.user import user_name
from flowyarn_engine.graph import build_job_graph, build_stream_graph
from flowyarn_engine.graph.job_file import is_query
from flowyarn_engine.graph.job_graph_pb2 import ON_ANY_INPUT, JobGraph

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.datastream.executor import Pipeline
    from flowyarn_engine.graph import BuiltJob
    from flowyarn_engine.graph.job_graph_pb2 import JobGraph

logger = logging.getLogger(__name__)

_next_id: Callable[[], str] = random_id


def number_jobs(application_id: str) -> None:
    """Make the IDs of the jobs that this process builds deterministic.

    Each ID is derived from `application_id` and the submission order. When the program runs again
    in the next application attempt, it computes the same IDs and can find its earlier jobs.
    """
    global _next_id
    numbers = itertools.count()

    def next_id() -> str:
        text = f"{application_id}/{next(numbers)}"
        return hashlib.sha256(text.encode()).hexdigest()[:ID_HEX_DIGITS]

    _next_id = next_id


def ends_with_client(graph: JobGraph, *, attached: bool) -> bool:
    """Return whether a job must end when its client's heartbeats stop.

    This is true for an attached job submitted with `-sae` (`--shutdownOnAttachedExit`). It is also
    true for a job that only sends rows to its client, because no other client can fetch those rows.
    """
    configuration = Configuration(dict(graph.configuration))
    return is_query(graph) or (attached and configuration.get(options.SHUTDOWN_ON_ATTACHED_EXIT))


def heartbeat_interval_s(pipeline: Pipeline) -> float:
    """Return the client's heartbeat interval in seconds (`client.heartbeat.interval`)."""
    configuration = Configuration(pipeline.configuration)
    return configuration.get(options.CLIENT_HEARTBEAT_INTERVAL).to_seconds()


def build_job(pipeline: Pipeline, *, embedded: bool, store: FileStore | None = None) -> BuiltJob:
    """Build the JobGraph of a pipeline and the blobs that are shipped with it.

    Args:
        pipeline: The pipeline that the program defined.
        embedded: Whether the job will run in this process and its children, with this process's
            `sys.path`.
        store: Storage for large files that the cluster's nodes can read. If None, all files are
            shipped with the job.

    Raises:
        ProgramError: If the program cannot be translated into a job.
        ConfigurationError: If an option that affects the job has an invalid value.
    """
    stream_graph = build_stream_graph(pipeline)
    package = package_pipeline(pipeline, embedded=embedded, store=store)
    settings = dumps(ProcessSettings.of_this_process(), "the program's process settings")
    package.environment.settings = package.add(settings)
    files = package_cached_files(pipeline.cached_files, package, embedded=embedded)
    with pickle_program_by_value_if_hooked():
        built = build_job_graph(
            stream_graph,
            environment=package.environment,
            job_id=_next_id(),
            blobs=package.blobs,
        )
    built.graph.cached_files.extend(files)
    built.graph.owner = user_name()
    _resolve_checkpoint_paths(built.graph)
    if directory := Configuration(dict(built.graph.configuration)).get(options.DEAD_LETTER_PATH):
        from flowyarn.client.dead_letter_replay import add_calls

        add_calls(built, Path(directory))
    _check_time_order(built.graph)
    _check_dead_letters(built.graph)
    _explain_pipelining(built.graph, embedded=embedded)
    return built


def _explain_pipelining(graph: JobGraph, *, embedded: bool) -> None:
    """Log why a batch job cannot run in stages, if the user may expect it to."""
    is_requested = asks_for_stages(Configuration(dict(graph.configuration)))
    if graph.pipelined_reason and (not embedded if is_requested is None else is_requested):
        logger.warning(
            "The job needs all its slots at once and cannot repeat single tasks, because %s",
            graph.pipelined_reason,
        )


def _check_dead_letters(graph: JobGraph) -> None:
    """Check that the capture of failed calls is enabled if dead-lettering is enabled.

    A failed call is the recorded input of a user function that raised. Dead-lettered records would
    be lost without this capture.

    Raises:
        ConfigurationError: If dead-lettering is enabled and the capture is disabled.
    """
    configuration = Configuration(dict(graph.configuration))
    keeps = configuration.get(options.KEEP_FAILED_CALLS)
    if configuration.get(options.DEAD_LETTER_MAX_RECORDS) and not keeps:
        raise ConfigurationError(
            f"{options.DEAD_LETTER_MAX_RECORDS.key} would lose the records",
            detail=f"{options.KEEP_FAILED_CALLS.key} is false",
            hint="remove one of the two options",
        )


def _check_time_order(graph: JobGraph) -> None:
    """Check the prerequisites of `execution.batch.interleave-timers` in a batch job.

    This option fires a key's event-time timers between its records, so the records must be grouped
    by key.

    Raises:
        ConfigurationError: If the option is enabled, but sorted inputs or the batch state backend
            are disabled.
    """
    configuration = Configuration(dict(graph.configuration))
    by_key = (options.SORTED_INPUTS, options.BATCH_STATE_BACKEND)
    disabled_keys = [option.key for option in by_key if not configuration.get(option)]
    if graph.batch and disabled_keys and configuration.get(options.INTERLEAVE_TIMERS):
        raise ConfigurationError(
            f"{options.INTERLEAVE_TIMERS.key} requires records to be grouped by key",
            detail=f"{' and '.join(disabled_keys)} is false",
            hint="remove that setting",
        )


def _resolve_checkpoint_paths(graph: JobGraph) -> None:
    """Resolve the restore path and the checkpoint, savepoint and dead-letter directories.

    Paths are made absolute because the JobManager has a different working directory.

    Raises:
        ConfigurationError: If the restore path is empty, or is set for a batch job.
        StateError: If the program lacks classes that the restored state needs.
    """
    configuration = Configuration(dict(graph.configuration))
    for option in (options.CHECKPOINT_DIR, options.SAVEPOINT_DIR, options.DEAD_LETTER_DIR):
        directory = configuration.get(option)
        if directory:
            graph.configuration[option.key] = absolute(directory)
    restore_path = configuration.get(options.RECOVERY_PATH)
    # An empty path comes from an unset shell variable; without this error the job would start
    # without its state.
    if restore_path == "":
        raise ConfigurationError(
            f"{options.RECOVERY_PATH.key} (`-s`) is empty",
            hint="pass a checkpoint directory, such as .../chk-17",
        )
    if (
        restore_path and graph.batch
    ):  # in BATCH mode the state of a key is deleted after its last record
        raise ConfigurationError(
            "a job in BATCH mode cannot start from a checkpoint (`-s`)",
            hint="run it in STREAMING mode, or from the beginning",
        )
    if configuration.get(options.ALLOW_CHANGED_FILTERS):
        graph.changed_filters = ON_ANY_INPUT
    graph.allow_unmatched_retractions = configuration.get(options.ALLOW_UNMATCHED_RETRACTIONS)
    graph.assume_unchanged_queries = configuration.get(options.ASSUME_UNCHANGED_QUERIES)
    if restore_path:
        graph.savepoint_path = absolute(restore_path)
        graph.allow_non_restored_state = configuration.get(options.IGNORE_UNCLAIMED_STATE)
        from flowyarn_engine.entrypoint.savepoint_content import check_classes

        check_classes(graph)
        job_listener().restoring(graph)
