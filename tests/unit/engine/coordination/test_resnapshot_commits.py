"""The sink coordinator replaces a table exactly once, whichever checkpoint is restored."""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest
from deltalake import DeltaTable
from iceberg import new_catalog
from iceberg_rows import snapshot_rows
from pyiceberg.transforms import IdentityTransform

from flowyarn.common import Row, RowKind, Types
from flowyarn.connectors.delta.sink import DeltaSink
from flowyarn.connectors.iceberg.catalog import TableLoader
from flowyarn.connectors.iceberg.sink import IcebergSink
from flowyarn.datastream.operator_specs import OperatorBlob, SinkSpec
from flowyarn.errors import OutputTargetError
from flowyarn.io.resnapshot import ReplaceableSink
from flowyarn.records.batch import RecordBatch
from flowyarn.system.moved_modules import MOVED_MODULES
from flowyarn.table import DataTypes
from flowyarn_engine.coordination.resnapshot import snapshot_enumerators
from flowyarn_engine.coordination.sink import SinkCoordinator
from flowyarn_engine.operators.sinks.operator import encode, sink_id

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

TYPE = Types.ROW_NAMED(["id", "item"], [Types.LONG(), Types.STRING()])
#: A checkpoint's coordinator state and committables.
Checkpoint = tuple[bytes | None, list[bytes]]


class Table:
    """A lake table that is partitioned by a column outside its key, and its sink."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.sink: ReplaceableSink
        self.coordinators: list[SinkCoordinator] = []
        if kind == "delta":
            fields = [DataTypes.FIELD("id", DataTypes.BIGINT())]
            fields.append(DataTypes.FIELD("item", DataTypes.STRING()))
            self.sink = DeltaSink(str(directory), DataTypes.ROW(fields), ["item"], keys=["id"])
            return
        catalog = new_catalog(directory)
        schema = pa.schema([pa.field("id", pa.int64(), nullable=False), ("item", pa.string())])
        table = catalog.load().create_table("sales.orders", schema)
        table.update_spec().add_field("item", IdentityTransform()).commit()
        self.sink = IcebergSink(TableLoader.from_catalog(catalog, "sales.orders"), keys=["id"])

    def rows(self) -> list[tuple[int, str]]:
        if isinstance(self.sink, DeltaSink):
            rows = DeltaTable(self.sink.path).to_pyarrow_table().to_pylist()
        else:
            assert isinstance(self.sink, IcebergSink)
            table = self.sink.loader.load()
            rows = snapshot_rows(table, table.current_snapshot())
        return sorted([(row["id"], row["item"]) for row in rows])


class Attempt:
    """One run of the sink's coordinator and of a writer."""

    def __init__(
        self, table: Table, job_id: str, restored: Checkpoint | None = None, replaces: bool = True
    ) -> None:
        self.has_backlog = True
        self._sink = table.sink
        self._actions: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._sink_id = sink_id(job_id, "sink")
        context: Any = SimpleNamespace(
            job_id=job_id,
            operator_id="sink",
            operator_name="sink",
            run="0",
            is_staged=False,
            shared={},
            call_later=lambda _, action: self._actions.put(action),
            fail_job=self._fail,
        )
        source: Any = SimpleNamespace(is_processing_backlog=lambda: self.has_backlog)
        snapshot_enumerators(context)["source"] = source
        spec = SinkSpec(
            sink=table.sink, snapshot_source_ids=("source",), replaces_contents=replaces
        )
        self._coordinator = SinkCoordinator(OperatorBlob(spec=spec, bounded=False), context)
        table.coordinators.append(self._coordinator)
        self._coordinator.check_start(["source"] if restored else [])
        state, committables = restored or (None, [])
        self._coordinator.start(state)
        self._coordinator.recover(committables, committed=False)
        self._settle()

    def _fail(self, error: BaseException) -> None:
        raise error

    def _settle(self) -> None:
        settled: list[bool] = []
        self._coordinator.when_settled(lambda: settled.append(True))
        while not settled:
            self._actions.get(timeout=60)()

    def checkpoint(self, number: int, rows: Sequence[Row], commits: bool = True) -> Checkpoint:
        """Write rows and take a checkpoint. Without `commits`, the job dies before the commit."""
        context: Any = SimpleNamespace(
            sink_id=self._sink_id,
            attempt_id=f"{number:016}",
            subtask_index=0,
            input_type=TYPE,
            checkpointed=True,
            auto_commit=False,
            restored_checkpoint_id=number - 1,
            checkpoint_id=number,
        )
        writer = self._sink.create_writer(context)
        writer.write_batch(RecordBatch.from_rows(list(rows), type_info=TYPE), 0)
        writer.flush(False)
        state, committables = self._coordinator.snapshot(number), writer.prepare_commit()
        checkpoint = state, list(map(encode, committables))
        if commits:
            self._coordinator.notify_checkpoint(number, completed=True)
            self._coordinator.commit(checkpoint[1])
            self._settle()
        return checkpoint


def upserts(item: str, *ids: int) -> list[Row]:
    return [Row(id=number, item=item) for number in ids]


@pytest.fixture(params=["iceberg", "delta"])
def table(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Table]:
    table = Table(request.param, tmp_path)
    yield table
    for coordinator in table.coordinators:
        coordinator.close()


def test_resnapshot_state_is_restored_after_its_module_has_moved(
    table: Table, monkeypatch: pytest.MonkeyPatch
) -> None:
    state, committables = Attempt(table, "first").checkpoint(1, upserts("a", 1))
    assert state is not None and b"coordination.resnapshot" in state
    state = state.replace(b"coordination.resnapshot", b"coordination.formername")
    package = "flowyarn_engine.coordination"
    monkeypatch.setitem(MOVED_MODULES, f"{package}.formername", f"{package}.resnapshot")
    second = Attempt(table, "second", (state, committables), replaces=False)
    second.has_backlog = False
    second.checkpoint(2, upserts("b", 2))
    assert table.rows() == [(1, "a"), (2, "b")]


def test_resnapshot_replaces_table_once_across_restores(table: Table) -> None:
    Attempt(table, "old", replaces=False).checkpoint(1, upserts("old", 1, 9))
    first = Attempt(table, "first")
    first.checkpoint(1, upserts("a", 1, 2, 3))
    deleted = Row(id=2, item="a")
    deleted.set_row_kind(RowKind.DELETE)
    partial = first.checkpoint(2, [deleted, *upserts("b", 3, 4)])

    second = Attempt(table, "second", partial, replaces=False)
    second.has_backlog = False
    complete = second.checkpoint(3, upserts("c", 4), commits=False)
    assert table.rows() == [(1, "old"), (9, "old")]

    second = Attempt(table, "second", complete, replaces=False)
    assert table.rows() == [(1, "a"), (3, "b"), (4, "c")]
    restored = second.checkpoint(4, upserts("d", 1))
    Attempt(table, "third", complete, replaces=False)
    Attempt(table, "second", restored).checkpoint(5, upserts("e", 5))
    expected = [(1, "d"), (3, "b"), (4, "c"), (5, "e")]
    assert table.rows() == expected

    stale = Attempt(table, "fourth", partial, replaces=False)
    stale.has_backlog = False
    with pytest.raises(OutputTargetError, match="has already been replaced"):
        stale.checkpoint(3, [])
    assert table.rows() == expected
