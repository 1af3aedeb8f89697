"""Random bounded and unbounded jobs of up to four vertices, with cancellation times."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    JobCheckpointSettings,
    committing_sinks,
)
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import (
    ExponentialDelay,
    FailureRate,
    FixedDelay,
    NoRestart,
    RestartStrategy,
)
from flowyarn_engine.jobmanager.jobmaster.scheduler import required_slots

PARTITIONERS = (graph_pb.FORWARD, graph_pb.RESCALE, graph_pb.HASH, graph_pb.REBALANCE)
SINK_KIND = "SinkSpec"
FIXED_DELAY_MS = 300
#: The kinds of non-source operators.
KINDS = (COLLECT_KIND, SINK_KIND, SINK_KIND, "MapSpec")


@dataclass(frozen=True)
class Job:
    """A job and the events that are scheduled for it.

    Attributes:
        endless: Whether the sources are unbounded. Such a job is always canceled.
        strategy_name: The restart strategy: "none", "fixed", "rate" or "exponential".
        restarts_max: The maximum number of restarts, or None for no limit.
        checkpoints: The checkpoint settings, or None if checkpointing is disabled.
        desired_state: Savepoint and rescaling requests, each with its time in milliseconds.
    """

    id: str
    graph: graph_pb.JobGraph
    endless: bool
    failure_rate: float
    submit_ms: int
    cancel_ms: int | None
    strategy_name: str
    restarts_max: int | None
    checkpoints: JobCheckpointSettings | None
    desired_state: list[tuple[int, Savepoint]]

    @property
    def slots(self) -> int:
        return len(required_slots(self.graph))

    @property
    def is_suspended(self) -> bool:
        """Whether cancellation simulates a cluster or client exit instead of a user request."""
        return self.submit_ms % 4 == 0

    def strategy(self, rng: Random) -> RestartStrategy:
        if self.strategy_name == "none":
            return NoRestart()
        if self.strategy_name == "fixed":
            assert self.restarts_max is not None
            return FixedDelay(self.restarts_max, FIXED_DELAY_MS)
        if self.strategy_name == "rate":
            return FailureRate(2, 5_000, 200)
        return ExponentialDelay(rng, 100, 2_000)


def random_jobs(rng: Random, heal_ms: int) -> list[Job]:
    """Return between one and four random jobs."""
    return [_job(rng, number, heal_ms) for number in range(rng.randrange(1, 5))]


def _job(rng: Random, number: int, heal_ms: int) -> Job:
    graph = random_graph(rng, f"{number + 1:032x}")
    endless = rng.random() < 0.5
    submit_ms = rng.randrange(heal_ms // 2)
    cancel_ms = None
    if endless or rng.random() < 0.2:
        cancel_ms = rng.randrange(submit_ms, heal_ms + 5_000)
    checkpoints = random_checkpoints(rng, graph) if rng.random() < 0.5 else None
    often = "none" if checkpoints is None else "exponential"
    strategy = rng.choice(("none", "fixed", "rate", "exponential", often))
    restarts_max = {"none": 0, "fixed": rng.randrange(1, 4)}.get(strategy)
    return Job(
        id=graph.job_id,
        graph=graph,
        endless=endless,
        failure_rate=rng.choice((0.0, 0.0, 0.05, 0.2)),
        submit_ms=submit_ms,
        cancel_ms=cancel_ms,
        strategy_name=strategy,
        restarts_max=restarts_max,
        checkpoints=checkpoints,
        desired_state=[
            (
                submit_ms + rng.randrange(rng.choice((5_000, 20_000))),
                random_savepoint_request(rng, f"{number}-{index}"),
            )
            for index in range(
                rng.choice((0, 1, 4)) if checkpoints and not checkpoints.at_end else 0
            )
        ],
    )


def random_savepoint_request(rng: Random, request_id: str) -> Savepoint:
    """Return a random savepoint request: plain, stop, drain, cancel or rescale."""
    directory = f"/savepoints/{request_id}"
    return rng.choice(
        (
            Savepoint(request_id, directory),
            Savepoint(request_id, directory, stop=True),
            Savepoint(request_id, directory, drain=True),
            Savepoint(request_id, directory, stop=True, cancel=True),
            Savepoint(request_id, stop=True, parallelism=rng.randrange(1, 5)),
            Savepoint(request_id, stop=True, parallelism=rng.randrange(1, 5)),
        )
    )


def random_checkpoints(rng: Random, graph: graph_pb.JobGraph) -> JobCheckpointSettings:
    """Return random checkpoint settings for a job.

    Checkpoints are periodic, with some failures tolerated, or the job has a single checkpoint to
    start from or to end with. A job may also take checkpoints only on demand. Sink commits do not
    depend on on-demand checkpoints.
    """
    interval_ms = rng.choice((100, 100, 500, 500, 2_000, 0))
    collects = any(
        operator.kind == COLLECT_KIND for v in graph.vertices for operator in v.operators
    )
    at_end = not interval_ms and not collects and bool(committing_sinks(graph))
    on_demand = not (interval_ms or at_end or collects)
    begins_with_one = len(graph.vertices) % 2 == 0 if on_demand else not (interval_ms or at_end)
    return JobCheckpointSettings(
        schedule=CheckpointSettings(
            interval_ms=interval_ms,
            timeout_ms=rng.choice((3_000, 10_000)),
            min_pause_ms=rng.choice((0, 500)),
            tolerable_failures=rng.choice((0, 3, 1_000)),
            on_demand=on_demand,
        ),
        exactly_once=True,
        directory="/checkpoints",
        parent="",
        shared=True,
        inline_bytes_max=1,
        retained=rng.choice((1, 1, 2)),
        history_size=10,
        retention=rng.choice(list(ExternalizedCheckpointRetention)),
        savepoint="/savepoint"
        if begins_with_one or ((interval_ms or at_end) and rng.random() < 0.2)
        else "",
        at_end=at_end,
    )


def commits(operator: graph_pb.OperatorDescriptor) -> bool:
    """Return whether the operator's output waits for a completed checkpoint, if enabled."""
    kind = operator.kind
    return kind == COLLECT_KIND or (kind == SINK_KIND and operator.has_coordinator)


def random_graph(rng: Random, job_id: str) -> graph_pb.JobGraph:
    """Return a random JobGraph in which every non-source vertex has an input."""
    graph = graph_pb.JobGraph(format_version=1, job_id=job_id, name=f"job {job_id[-2:]}")
    count = rng.randrange(1, 5)
    parallelism = rng.randrange(1, 4)
    for index in range(count):
        is_source = index == 0 or rng.random() < 0.2
        if rng.random() < 0.3:
            parallelism = rng.randrange(1, 4)
        kind = "SourceSpec" if is_source else rng.choice(KINDS)
        operator = graph_pb.OperatorDescriptor(
            id=f"{index + 1:032x}",
            name=f"op{index}",
            kind=kind,
            has_coordinator=kind != COLLECT_KIND and rng.random() < 0.4,
            parent=-1,
        )
        vertex = graph.vertices.add(
            id=f"{index + 101:032x}",
            name=f"vertex{index}",
            operators=[operator],
            parallelism=parallelism,
            max_parallelism=128,
            slot_sharing_group=rng.choice(("default", "default", "default", "other")),
            is_source=is_source,
        )
        if is_source:
            continue
        for source in rng.sample(range(index), rng.randrange(1, min(index, 2) + 1)):
            producer = graph.vertices[source]
            partitioner = rng.choice(PARTITIONERS)
            if partitioner == graph_pb.FORWARD and producer.parallelism != vertex.parallelism:
                partitioner = graph_pb.RESCALE
            graph.edges.add(
                index=len(graph.edges),
                source=producer.id,
                target=vertex.id,
                partitioner=partitioner,
            )
    return graph
