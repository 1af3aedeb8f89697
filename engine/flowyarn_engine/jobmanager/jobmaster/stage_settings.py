"""The decision whether a batch job runs in stages, and the settings of such a job."""

from __future__ import annotations

import json

from msgspec import Struct

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.batch import asks_for_stages
from flowyarn.errors import ConfigurationError
from flowyarn.io.filesystems import absolute, join
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DefaultStorage
from flowyarn_engine.jobmanager.jobmaster.stage_parallelism import (
    AutoParallelism,
    set_initial_parallelism,
)
from flowyarn_engine.jobmanager.jobmaster.stages import mark_blocking_edges


class StageSettings(Struct, frozen=True):
    """The settings of a job that runs in stages.

    Attributes:
        idle_timeout_ms: `slot.idle.timeout`.
        has_restart_strategy: Whether the job or the cluster sets `restart-strategy.type`.
    """

    parallelism: AutoParallelism = AutoParallelism()
    idle_timeout_ms: int = 50_000
    has_restart_strategy: bool = False


def stage_settings(cluster: Configuration, graph: JobGraph) -> StageSettings:
    """Return the settings of a job, whose options override the cluster's.

    Raises:
        ConfigurationError: If the minimum parallelism exceeds the maximum.
    """
    merged = _merged(cluster, graph)
    get = merged.get
    minimum, maximum = get(options.AUTO_PARALLELISM_MIN), get(options.AUTO_PARALLELISM_MAX)
    if minimum > maximum:
        raise ConfigurationError(
            f"{options.AUTO_PARALLELISM_MIN.key} ({minimum}) is greater than "
            f"{options.AUTO_PARALLELISM_MAX.key} ({maximum})",
            hint="lower the minimum, or raise the maximum",
        )
    source = get(options.AUTO_PARALLELISM_SOURCE)
    parallelism = AutoParallelism(
        minimum,
        maximum,
        get(options.AUTO_PARALLELISM_BYTES),
        source_maximum=source or maximum,
        unknown_source=source or (maximum if merged.contains(options.AUTO_PARALLELISM_MAX) else 1),
    )
    return StageSettings(
        parallelism,
        get(options.SLOT_IDLE_TIMEOUT).to_millis(),
        get(options.RESTART_STRATEGY) is not None,
    )


def plan_stages(
    cluster: Configuration, graph: JobGraph, default: DefaultStorage, *, is_embedded: bool
) -> None:
    """Decide whether a submitted job runs in stages, and record the decision in its graph.

    Raises:
        ConfigurationError: If the options are invalid, or require stages on a cluster without
            shared storage.
    """
    graph.shuffle_directory = ""
    for edge in graph.edges:
        edge.blocking = False
    merged = _merged(cluster, graph)
    is_requested = asks_for_stages(merged)
    if not graph.batch or not (not is_embedded if is_requested is None else is_requested):
        graph.pipelined_reason = ""
        return
    if graph.savepoint_path:
        graph.pipelined_reason = "it restores a savepoint, which requires pipelined execution"
    if graph.pipelined_reason:
        return
    parent = _shared_directory(merged, default)
    if parent is None:
        graph.pipelined_reason = "the cluster has no directory that all TaskManagers share"
        if is_requested:
            raise ConfigurationError(
                f"cannot use blocking exchanges: {graph.pipelined_reason}",
                hint=f"set {options.CHECKPOINT_DIR.key} to a shared directory, or remove "
                f"{options.BATCH_SHUFFLE_MODE.key}",
            )
        return
    graph.shuffle_directory = join(parent, f"shuffle-{graph.job_id}")
    mark_blocking_edges(graph)
    set_initial_parallelism(graph, stage_settings(cluster, graph).parallelism)
    _show_exchanges(graph)


def _merged(cluster: Configuration, graph: JobGraph) -> Configuration:
    merged = Configuration(cluster)
    merged.add_all(Configuration(dict(graph.configuration)))
    return merged


def _shared_directory(merged: Configuration, default: DefaultStorage) -> str | None:
    """Return the parent of a job's shuffle directory, or None if there is no shared storage."""
    if default.shuffle:
        return default.shuffle
    directory = merged.get(options.CHECKPOINT_DIR)
    if directory and merged.get(options.CHECKPOINT_STORAGE) != "jobmanager":
        return absolute(directory)
    return default.directory if default.shared else None


def _show_exchanges(graph: JobGraph) -> None:
    """Mark the blocking edges in the plan for the REST API."""
    if not graph.plan_json:
        return
    plan = json.loads(graph.plan_json)
    for node in plan["nodes"]:
        edges = [edge for edge in graph.edges if edge.target == node["id"]]
        for entry, edge in zip(node.get("inputs", ()), edges, strict=True):
            entry["exchange"] = "blocking" if edge.blocking else "pipelined_bounded"
    graph.plan_json = json.dumps(plan)
