"""Conversion between `Section` objects and their protobuf form in checkpoint metadata.

A section describes the part of a state file that holds one state.
"""

from __future__ import annotations

from typing import Final

from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.state.snapshot import Distribution, Section, StateInfo

_BY_NAME: Final[dict[Distribution, pb.Distribution]] = {
    "keyed": pb.KEYED,
    "list": pb.LIST,
    "union": pb.UNION,
    "broadcast": pb.BROADCAST,
}
_BY_NUMBER: Final = {number: name for name, number in _BY_NAME.items()}


def to_message(section: Section) -> pb.StateSection:
    """Convert the description of a state file section to a protobuf message.

    The caller must add the location of the section's data to the message.
    """
    state = section.state
    first, last = state.key_groups
    return pb.StateSection(
        name=state.name,
        distribution=_BY_NAME[state.distribution],
        namespace=state.namespace,
        first_key_group=first,
        last_key_group=last,
        entries=section.entries,
        length=section.length,
        content=state.content,
        by_namespace=state.by_namespace,
        with_ttl=state.with_ttl,
        type=state.type,
        key_type=state.key_type,
    )


def from_message(message: pb.StateSection, operator_id: str) -> Section:
    """Convert a protobuf message to the description of a state file section.

    The section's offset is a position in the message's `file` or in its `inline` data.
    """
    state = StateInfo(
        message.name,
        _BY_NUMBER[message.distribution],
        message.content,
        message.by_namespace,
        message.with_ttl,
        message.namespace if message.HasField("namespace") else None,
        (message.first_key_group, message.last_key_group),
        message.type,
        message.key_type,
    )
    return Section(operator_id, state, message.offset, message.length, message.entries)
