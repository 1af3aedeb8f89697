"""Automatic rescaling of jobs based on their load or on the available slots.

The decision logic is in `autoscaler.py` and `reactive.py`. This module monitors jobs on the
JobManager's event loop and rescales them in the same way as `flow rescale`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.rescaling import parallelism_for, parallelism_of, rescaled
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.scaling.autoscaler import Autoscaler, Measured, Step, SubtaskLoad
from flowyarn_engine.jobmanager.scaling.reactive import Reactive
from flowyarn_engine.jobmanager.settings import autoscaler_settings

logger = logging.getLogger(__name__)

#: The interval between checks of whether a job should be rescaled, in seconds.
INTERVAL_S: Final = 0.5


class Scaling:
    """Manages the parallelism of jobs that use the autoscaler or reactive mode.

    Args:
        configuration: The cluster configuration, which jobs can override.
        plane: Provides the state of jobs and the available slots.
        rescale: Rescales a job. Takes the job ID, the new parallelism and the reason.
        now_ms: Returns the current time.
    """

    def __init__(
        self,
        configuration: Configuration,
        plane: ControlPlane,
        rescale: Callable[[str, int, str], Awaitable[None]],
        now_ms: Callable[[], int],
    ) -> None:
        self._configuration = configuration
        self._plane = plane
        self._rescale = rescale
        self._now_ms = now_ms
        self._watches: dict[str, asyncio.Task[None]] = {}

    def fit(self, graph: graph_pb.JobGraph) -> None:
        """Validate a new job's scaling options, and set its parallelism in reactive mode.

        In reactive mode, `graph` is modified so that the job uses all free slots.

        Raises:
            ConfigurationError: If the scaling options conflict or are not supported for the job or
                cluster.
        """
        effective = self._options(graph)
        reactive = effective.get(options.SCHEDULER_MODE) is not None
        autoscaled = effective.get(options.AUTOSCALER_ENABLED)
        if reactive and autoscaled:
            raise ConfigurationError(
                f"{options.SCHEDULER_MODE.key} and {options.AUTOSCALER_ENABLED.key} are mutually "
                "exclusive",
                detail="reactive mode uses all available slots, whereas the autoscaler uses only "
                "the slots that the job needs",
                hint="set only one of the two options",
            )
        if reactive and self._plane.workers is not None:
            raise ConfigurationError(
                f"{options.SCHEDULER_MODE.key} is only supported on standalone clusters",
                detail="on YARN, slots are allocated on demand",
                hint=f"set {options.AUTOSCALER_ENABLED.key} instead",
            )
        job_configuration = Configuration(dict(graph.configuration))
        if job_configuration.get(options.AUTOSCALER_ENABLED) and not _has_checkpoints(graph):
            raise ConfigurationError(
                f"{options.AUTOSCALER_ENABLED.key} requires checkpointing",
                detail="rescaling restarts the job, which would start from the beginning without "
                "a checkpoint",
                hint=f"set {options.CHECKPOINT_INTERVAL.key}, for example to 1 min",
            )
        if reactive and not graph.batch:
            parallelism = parallelism_for(graph, self._plane.free_slots())
            if parallelism not in (0, parallelism_of(graph)):
                shape = rescaled(graph, parallelism)
                for vertex in graph.vertices:
                    vertex.parallelism = shape[vertex.id]

    def watch(self, job_id: str) -> None:
        """Start monitoring a new job if it has checkpoints and uses automatic scaling."""
        master = self._plane.dispatcher.job(job_id)
        if master is None or not _has_checkpoints(master.graph):
            return
        effective = self._options(master.graph)
        decide: Callable[[JobMaster], Step | None]
        if effective.get(options.SCHEDULER_MODE) is not None:
            interval_ms = effective.get(options.SCALING_INTERVAL_MIN).to_millis()
            reactive = Reactive(interval_ms)

            def decide(master: JobMaster) -> Step | None:
                return self._by_slots(reactive, master)

        elif effective.get(options.AUTOSCALER_ENABLED):
            autoscaler = Autoscaler(autoscaler_settings(effective))

            def decide(master: JobMaster) -> Step | None:
                return self._by_load(autoscaler, master)

        else:
            return
        watch = asyncio.get_running_loop().create_task(self._watch(master, decide))
        self._watches[job_id] = watch
        watch.add_done_callback(lambda _: self._watches.pop(job_id, None))

    def close(self) -> None:
        """Stop monitoring all jobs, leaving their parallelism unchanged."""
        for watch in self._watches.values():
            watch.cancel()

    async def _watch(self, master: JobMaster, decide: Callable[[JobMaster], Step | None]) -> None:
        while not master.status.is_terminal_state():
            step = decide(master)
            if step is not None:
                before = parallelism_of(master.graph)
                reason = f"parallelism {step.parallelism} instead of {before}: {step.reason}"
                logger.info("rescaling job job=%s %s", master.job_id, reason)
                try:
                    await self._rescale(master.job_id, step.parallelism, reason)
                except FlowyarnError as error:
                    logger.warning("cannot rescale job job=%s: %s", master.job_id, error)
            await asyncio.sleep(INTERVAL_S)

    def _by_slots(self, reactive: Reactive, master: JobMaster) -> Step | None:
        waits = master.waits_for_slots
        if not (waits or _runs(master)):
            return None
        possible = parallelism_for(master.graph, self._slots_of(master))
        return reactive.handle(self._now_ms(), parallelism_of(master.graph), possible, waits=waits)

    def _by_load(self, autoscaler: Autoscaler, master: JobMaster) -> Step | None:
        parallelism = parallelism_of(master.graph)
        if not _runs(master) or not parallelism:
            return None
        subtasks = tuple(_load(subtask) for subtask in master.executions.subtasks())
        measured = Measured(
            self._now_ms(),
            master.restarts,
            parallelism,
            parallelism_for(master.graph, self._slots_of(master)),
            subtasks,
        )
        return autoscaler.handle(measured)

    def _slots_of(self, master: JobMaster) -> int | None:
        """Return the number of slots that a job holds or could acquire, or None if unlimited."""
        free = self._plane.free_slots()
        return None if free is None else self._plane.resources.slots_of(master.job_id) + free

    def _options(self, graph: graph_pb.JobGraph) -> Configuration:
        effective = Configuration(self._configuration)
        effective.add_all(Configuration(dict(graph.configuration)))
        return effective


def _has_checkpoints(graph: graph_pb.JobGraph) -> bool:
    job = Configuration(dict(graph.configuration))
    return job.get(options.CHECKPOINT_INTERVAL) is not None and not graph.batch


def _runs(master: JobMaster) -> bool:
    return master.status is JobStatus.RUNNING and master.executions.all_in(ExecutionState.RUNNING)


def _load(subtask: ExecutionVertex) -> SubtaskLoad:
    current = subtask.current
    io, vertex = current.metrics, subtask.vertex.job_vertex
    return SubtaskLoad(
        vertex=vertex.name,
        source=vertex.is_source,
        busy_ms=io.busy_ms,
        idle_ms=io.idle_ms,
        back_pressured_ms=io.back_pressured_ms,
        records=io.records_in,
        pending=current.pending_records(),
    )
