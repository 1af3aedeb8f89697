"""Tests of slot assignment and channel wiring, with transcripts of whole deployments."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn_engine.graph.channels import consumers_of, producers_of
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph
from flowyarn_engine.jobmanager.jobmaster.scheduler import (
    TaskDeploymentDescriptorFactory,
    required_slots,
    slot_of,
)
from flowyarn_engine.network.producers import Producers
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.slot_addresses import pack
from tests.unit.engine.jobmanager.graphs import graph

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "scheduler").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_scheduler_produces_the_expected_deployments_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, deployments)


@given(st.integers(1, 40), st.integers(1, 40), st.booleans())
def test_producers_and_consumers_compute_the_same_channels(
    producers: int, consumers: int, pointwise: bool
) -> None:
    sent = {
        (producer, consumer)
        for producer in range(producers)
        for consumer in consumers_of(producer, producers, consumers, pointwise)
    }
    read = {
        (producer, consumer)
        for consumer in range(consumers)
        for producer in producers_of(consumer, producers, consumers, pointwise)
    }
    assert sent == read
    if pointwise:
        assert len(sent) == max(producers, consumers)


def deployments(line: str) -> str:
    """Return a listing of every slot and channel of a graph."""
    executions = ExecutionGraph(graph(line), "e1", 0)
    keys = required_slots(executions.graph)
    addresses = {key: pb.DataAddress(slot_id=f"{key.group}{key.index}") for key in keys}
    source_of = {edge.index: executions.vertices[edge.source] for edge in executions.graph.edges}
    lines = [f"slots: {' '.join(address.slot_id for address in addresses.values())}"]
    wiring = TaskDeploymentDescriptorFactory(executions)
    for subtask in executions.subtasks():
        deployment = wiring.of(subtask)
        slot_id = addresses[slot_of(subtask)].slot_id
        lines.append(f"{subtask.vertex.name}/{subtask.subtask_index} in {slot_id}")
        relevant = addresses if wiring.exchanges else wiring.read_by([subtask])
        producers = Producers()
        producers.locate(
            pack("job", [((key.group, key.index), addresses[key]) for key in relevant])
        )
        for source in producers.channels(deployment):
            index, edge, channel = source.key
            there, back = source.address, " and back" * source.mutual
            where = f"{there.slot_id}{back}" if there else slot_id
            lines.append(f"  reads {source_of[edge].name}/{index} channel {channel} in {where}")
        for partition in deployment.partitions:
            lines.append(f"  writes {partition.num_channels} channels")
    return "\n".join(lines)
