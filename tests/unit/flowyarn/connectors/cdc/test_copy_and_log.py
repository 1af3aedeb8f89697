"""Tests for a CDC source whose table changes during the initial snapshot.

The materialized changelog must equal the table, regardless of when failures occur.
"""

import time
from collections import Counter
from random import Random

import pytest
from changing_database import MemoryDatabase, Server
from deadline import DEADLINE_S

from flowyarn.common import RowKind
from flowyarn.connectors.cdc.database import Startup
from flowyarn.connectors.cdc.rows import RowRecords
from flowyarn.connectors.cdc.source import CdcSource
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.testing.harness import OperatorHarness
from flowyarn.testing.sources import SourceRun

FIELDS = [RowField("id", DataTypes.INT()), RowField("value", DataTypes.INT())]
GONE = (RowKind.UPDATE_BEFORE, RowKind.DELETE)


def balance(records):
    """Materialize a changelog and return the net count of each row."""
    rows = Counter()
    for row in records:
        rows[tuple(row)] += -1 if row.get_row_kind() in GONE else 1
    return {row: count for row, count in rows.items() if count}


@pytest.mark.extended(except_for=["0-exact marks"])
@pytest.mark.parametrize("exact", [True, False], ids=["exact marks", "positions and corrections"])
@pytest.mark.parametrize("seed", range(8))
def test_changelog_converges_to_the_source_table_despite_concurrent_writes_and_failures(
    seed, exact, monkeypatch
):
    monkeypatch.setattr(
        OperatorHarness, "default_configuration", {"execution.checkpointing.interval": "1 s"}
    )
    rng = Random(seed)
    server = Server(rng, exact, {key: key for key in rng.sample(range(100), 60)})
    monkeypatch.setitem(MemoryDatabase.servers, "it", server)
    source = CdcSource(MemoryDatabase("it"), Startup(), RowRecords(FIELDS, "flow"), 0)
    run = SourceRun(source, rng)
    try:
        run.steps(rng.randrange(1500), lambda _: server.change() if rng.random() < 0.2 else None)
        while server.unseen:
            server.see(min(server.unseen))
        until_s = time.monotonic() + DEADLINE_S
        while balance(run.records) != {row: 1 for row in server.rows.items()}:
            assert time.monotonic() < until_s, (
                "the changelog did not converge to the table before the deadline"
            )
            run.steps(50, fails=False)
    finally:
        run.close()
