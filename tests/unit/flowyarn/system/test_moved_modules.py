"""Savepoints name classes of connectors by the modules that they were in when they were written."""

from __future__ import annotations

import pytest

from flowyarn.system import cloudpickle_io
from flowyarn_engine.state import pickling


@pytest.mark.parametrize(
    "old",
    [
        "flowyarn.connectors.kafka.partitions EnumeratorState",
        "flowyarn.connectors.kafka.partitions KafkaPartitionSplit",
        "flowyarn.connectors.kafka.transactions Transaction",
        "flowyarn.connectors.kafka.transactions TransactionState",
        "flowyarn.io.number_seq NumberSequenceSplit",
        "flowyarn.io.part_file Part",
        "flowyarn.io.part_file Pending",
        "flowyarn.io.source_reader PositionedSplit",
        "flowyarn.io.text_sinks GrownFile",
    ],
)
def test_classes_are_found_by_their_old_modules(old: str) -> None:
    module, name = old.split()
    found = cloudpickle_io.loads(f"c{module}\n{name}\n.".encode())
    assert found.__name__ == name
    assert pickling.find_class(module, name) is found


def test_what_never_was_is_still_an_error() -> None:
    with pytest.raises(ModuleNotFoundError):
        cloudpickle_io.loads(b"cflowyarn.no_such_module\nName\n.")
