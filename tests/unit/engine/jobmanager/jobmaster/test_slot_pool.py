"""Transcript tests of the slot pool. See conftest.py for the format."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey
from flowyarn_engine.jobmanager.jobmaster.slot_pool import (
    PoolEvent,
    ReleaseSlots,
    RenewSlots,
    RequestSlots,
    SlotGone,
    SlotOffered,
    SlotPool,
    SlotsNotNeeded,
    SlotsRequired,
)
from flowyarn_engine.rpc import control_pb2 as pb

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "slot_pool").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_slot_pool_produces_the_expected_output_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, PoolDriver().run)


def test_allocation_ids_are_unique_across_jobs_and_leaders() -> None:
    named = set()
    for job_id, epoch in [("j1", "e1"), ("j1", "e2"), ("j2", "e1")]:
        pool = SlotPool(job_id, epoch)
        [request] = pool.handle(SlotsRequired((SlotKey("g", 0), SlotKey("g", 1))))
        assert isinstance(request, RequestSlots)
        named.update(request.allocation_ids)
    assert len(named) == 6


def test_replacement_prefers_the_task_manager_of_the_last_deployment() -> None:
    pool, key = SlotPool("job", "e1"), SlotKey("g", 0)
    preferred = []
    for manager in ("deployed", "only offered", "last"):
        [request] = pool.handle(SlotsRequired((key,)))
        assert isinstance(request, RequestSlots)
        preferred += request.preferred.values()
        [allocation_id] = request.allocation_ids
        pool.handle(SlotOffered(allocation_id, manager, "host", pb.SlotOffer()))
        if manager == "deployed" and (slot := pool.slot(key)):
            pool.mark_deployed(slot)
        pool.handle(SlotGone(allocation_id))
    assert preferred == ["deployed", "deployed"]


class PoolDriver:
    """Runs transcript commands against a slot pool.

    Commands: `require N,M`, `offer S`, `gone S`, `done`. N and M are slot keys. S is a slot number,
    in request order.
    """

    def __init__(self) -> None:
        self.pool = SlotPool("job", "e1")
        self.slots: list[str] = []

    def run(self, line: str) -> str:
        answers = []
        for command in self.pool.handle(self.event(*line.split(" "))):
            if isinstance(command, RequestSlots | RenewSlots | ReleaseSlots):
                numbers = ",".join(map(self.number, command.allocation_ids))
                answers.append(f"{type(command).__name__} {numbers}")
            else:
                answers.append(type(command).__name__)
        return "\n".join(answers)

    def event(self, word: str, rest: str = "") -> PoolEvent:
        match word:
            case "require":
                return SlotsRequired(tuple(SlotKey("g", int(n)) for n in rest.split(",")))
            case "offer":
                address = pb.DataAddress(slot_id=rest)
                return SlotOffered(self.slot(rest), "tm", "host", pb.SlotOffer(address=address))
            case "gone":
                return SlotGone(self.slot(rest))
        return SlotsNotNeeded()

    def slot(self, number: str) -> str:
        return self.slots[int(number) - 1] if number.isdigit() else number

    def number(self, allocation_id: str) -> str:
        if allocation_id not in self.slots:
            self.slots.append(allocation_id)
        return str(self.slots.index(allocation_id) + 1)
