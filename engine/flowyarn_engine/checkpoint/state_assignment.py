"""Who gets which state: from the subtasks that a checkpoint holds to those of the restored job.

Pure, for one operator. With the parallelism unchanged everyone gets back what was his.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

from msgspec import Struct

from flowyarn.errors import StateError
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.checkpoint.metadata_pb2 import (
    BROADCAST,
    KEYED,
    LIST,
    UNION,
    OperatorMetadata,
    StateSection,
)
from flowyarn_engine.keys.groups import subtask_for_key_group


class SectionAssignment(Struct, frozen=True):
    """What a subtask reads of a section.

    Attributes:
        key_groups: of keyed state: those that are the subtask's; a reader skips all others.
        items: of list state: the entries that are the subtask's, counted from 0.
    """

    section: StateSection
    key_groups: range | None = None
    items: range | None = None


class TaskStateAssignment(Struct, frozen=True):
    """What a subtask begins with.

    Attributes:
        watermark: how far event time had come in all that it takes over; None if that is not known.
        ended: it has nothing left to do.
    """

    shares: tuple[SectionAssignment, ...]
    watermark: int | None
    ended: bool


def place(operator: OperatorMetadata, parallelism: int) -> list[TaskStateAssignment]:
    """What each of so many subtasks gets, by index.

    Raises:
        StateError: a newer flowyarn wrote a kind of state that is not known here.
    """
    shares: list[list[SectionAssignment]] = [[] for _ in range(parallelism)]
    for sections in _by_state(operator):
        for index, share in _shares(operator, sections, parallelism):
            shares[index].append(share)
    placements = []
    for index, own in enumerate(shares):
        before = _predecessors(operator, index, parallelism)
        ended = all(operator.subtasks[one].ended for one in before)
        placements.append(TaskStateAssignment(tuple(own), _watermark(operator, before), ended))
    return placements


def _by_state(operator: OperatorMetadata) -> Iterator[list[tuple[int, StateSection]]]:
    """The sections of each state with the subtasks that wrote them, in their order."""
    pairs = [
        (index, section)
        for index, subtask in enumerate(operator.subtasks)
        for section in subtask.sections
    ]
    pairs.sort(key=_identity)
    for _, group in groupby(pairs, key=_identity):
        yield list(group)


def _identity(pair: tuple[int, StateSection]) -> tuple[int, bool, str, bool, int]:
    """What tells an operator's states apart; databases come first, whose rows others change."""
    section = pair[1]
    return (
        section.distribution,
        not section.shared,
        section.name,
        section.HasField("namespace"),
        section.namespace,
    )


def _shares(
    operator: OperatorMetadata, sections: list[tuple[int, StateSection]], parallelism: int
) -> Iterator[tuple[int, SectionAssignment]]:
    distribution = sections[0][1].distribution
    if distribution == KEYED:
        yield from _by_key_group(sections, operator.max_parallelism, parallelism)
    elif distribution == LIST and parallelism == operator.parallelism:
        for index, section in sections:
            yield index, SectionAssignment(section, items=range(section.entries))
    elif distribution == LIST:
        yield from _dealt_out([section for _, section in sections], parallelism)
    elif distribution not in (UNION, BROADCAST):
        raise StateError(
            f"state {sections[0][1].name!r} of {operator.name} cannot be restored",
            detail=f"its distribution ({distribution}) is not known to this flowyarn",
            hint="restore it with the flowyarn that wrote it, or a newer one",
        )
    else:
        first = sections[0][0]  # all subtasks have the same broadcast state, so one copy is enough
        for index in range(parallelism):
            for writer, section in sections:
                if distribution == UNION or writer == first:
                    yield index, SectionAssignment(section)


def _by_key_group(
    sections: list[tuple[int, StateSection]], max_parallelism: int, parallelism: int
) -> Iterator[tuple[int, SectionAssignment]]:
    for _, section in sections:
        groups = range(section.first_key_group, section.last_key_group + 1)
        for index, own in _divided(groups, max_parallelism, parallelism):
            yield index, SectionAssignment(section, key_groups=own)


def _dealt_out(
    sections: list[StateSection], parallelism: int
) -> Iterator[tuple[int, SectionAssignment]]:
    """Entries in order, as many for each subtask as for the next, or one more."""
    total = sum(section.entries for section in sections)
    before = 0
    for section in sections:
        numbers = range(before, before + section.entries)
        for index, own in _divided(numbers, total, parallelism):
            yield (
                index,
                SectionAssignment(section, items=range(own.start - before, own.stop - before)),
            )
        before = numbers.stop


def _divided(numbers: range, total: int, parallelism: int) -> Iterator[tuple[int, range]]:
    """Who gets which of these numbers, if all below `total` are divided as key groups are."""
    while numbers:
        index = subtask_for_key_group(numbers.start, total, parallelism)
        end = min(-(-(index + 1) * total // parallelism), numbers.stop)
        yield index, range(numbers.start, end)
        numbers = range(end, numbers.stop)


def _predecessors(operator: OperatorMetadata, index: int, parallelism: int) -> Sequence[int]:
    """The old subtasks that a new one may have got something of."""
    if parallelism == operator.parallelism:
        return (index,)
    return range(operator.parallelism)


def _watermark(operator: OperatorMetadata, subtasks: Sequence[int]) -> int | None:
    """The least of those subtasks: what was late stays late, what was not does not become it."""
    known = [operator.subtasks[subtask] for subtask in subtasks]
    if not all(subtask.HasField("watermark") for subtask in known):
        return None
    watermark = min(subtask.watermark for subtask in known)
    # A source that had ended may have new input.
    return None if watermark == MAX_WATERMARK else watermark
