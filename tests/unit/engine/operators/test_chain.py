from __future__ import annotations

import hashlib
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.functions import MapFunction
from flowyarn.datastream.operator_specs import (
    AggregateSpec,
    FieldAggregate,
    FilterSpec,
    FlatMapSpec,
    MapSpec,
    OperatorBlob,
    OperatorSpec,
    ReduceSpec,
)
from flowyarn.datastream.transformations import FieldKey
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import ManualClock
from flowyarn.testing import CollectingOutput
from flowyarn_engine.functions.properties import facts_of
from flowyarn_engine.graph.job_graph_pb2 import JobVertex, OperatorDescriptor
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import TaskInfo


class Logged(MapFunction):
    def __init__(self, name: str, fails: str = "") -> None:
        self.name = name
        self.fails = fails

    def _log(self, event: str) -> None:
        # cloudpickle copies globals by value, so look up the log through `sys.modules`.
        sys.modules["chain_log"].log.append(f"{event} {self.name}")  # type: ignore[attr-defined]
        if event == self.fails:
            raise ValueError(f"{event} {self.name}")

    def open(self, runtime_context: object) -> None:
        self._log("open")

    def close(self) -> None:
        self._log("close")

    def map(self, value: Any) -> Any:
        self._log("map")
        return value


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    module = SimpleNamespace(log=[])
    monkeypatch.setitem(sys.modules, "chain_log", module)  # type: ignore[arg-type]
    return module.log


def chain(
    *operators: tuple[OperatorSpec, int] | tuple[OperatorSpec, int, str],
    outputs: list[tuple[int, str, CollectingOutput]],
    **blob: Any,
) -> Chain:
    """Build a chain from `(spec, parent[, tag])` tuples."""
    blobs: dict[str, bytes] = {}
    descriptors = []
    for index, (spec, parent, *tag) in enumerate(operators):
        facts = facts_of(spec, blob.get("keys", ()), {})
        data = cloudpickle_io.dumps(OperatorBlob(spec=spec, facts=facts, **blob), "a spec")
        digest = hashlib.sha256(data).hexdigest()
        blobs[digest] = data
        descriptors.append(
            OperatorDescriptor(
                id=str(index),
                name=f"{type(spec).__name__}-{index}",
                blob=digest,
                parent=parent,
                parent_tag=tag[0] if tag else "",
            )
        )
    info = TaskInfo("j", "j", "v", "v", 0, 1, 128, 0, "a")

    def context(descriptor: OperatorDescriptor, blob: OperatorBlob) -> Any:
        return SimpleNamespace(
            task=info,
            operator_id=descriptor.id,
            operator_name=descriptor.name,
            blob=blob,
            configuration={},
            work_dir="",
            clock=ManualClock(),
            batch=False,
            user_code=nullcontext,
            metrics=None,
            warn=pytest.fail,
        )

    return Chain(JobVertex(operators=descriptors), blobs.__getitem__, context, outputs)


def test_chain_closes_every_operator_once_even_if_one_fails_to_close(
    log: list[str],
) -> None:
    operator_chain = chain(
        (MapSpec(function=Logged("a")), -1),
        (MapSpec(function=Logged("b", fails="close")), 0),
        (MapSpec(function=Logged("c")), 1),
        outputs=[(2, "", CollectingOutput())],
    )
    operator_chain.open()
    assert log == ["open c", "open b", "open a"]
    with pytest.raises(ValueError, match="close b"):
        operator_chain.close()
    assert log[3:] == ["close a", "close b", "close c"]
    operator_chain.close()
    assert len(log) == 6, "each operator is closed only once"


def test_unopened_operators_are_not_closed(log: list[str]) -> None:
    operator_chain = chain(
        (MapSpec(function=Logged("a")), -1),
        (MapSpec(function=Logged("b", fails="open")), 0),
        outputs=[],
    )
    with pytest.raises(ValueError, match="open b"):
        operator_chain.open()
    assert operator_chain.failed_operator == "MapSpec-1"
    operator_chain.close()
    assert log == ["open b", "close b"]


def test_failed_mailbox_action_is_attributed_to_its_operator() -> None:
    operator_chain = chain((MapSpec(function=str), -1), (MapSpec(function=int), 0), outputs=[])
    operator_chain.blame_owner(lambda: None)
    assert operator_chain.failed_operator is None
    operator_chain.blame_owner([*operator_chain.operators.values()][1].resume)
    assert operator_chain.failed_operator == "MapSpec-1"


def test_consumers_of_same_output_do_not_see_each_others_mutations() -> None:
    def change(row: Row) -> Row:
        row[0] += 100
        return row

    outputs = [CollectingOutput(), CollectingOutput(), CollectingOutput()]
    operator_chain = chain(
        (MapSpec(function=lambda x: Row(x)), -1),
        (MapSpec(function=change), 0),
        (MapSpec(function=change), 0),
        outputs=[(0, "", outputs[0]), (1, "", outputs[1]), (2, "", outputs[2])],
    )
    operator_chain.open()
    operator_chain.process_batch(RecordBatch.from_rows([1, 2]))
    assert [[e.value[0] for e in output.emitted] for output in outputs] == [
        [1, 2],
        [101, 102],
        [101, 102],
    ]


def test_final_watermark_reaches_every_output_after_backpressure_ends() -> None:
    room = [True]
    first, second = CollectingOutput(lambda: room[0]), CollectingOutput()
    operator_chain = chain(
        (FlatMapSpec(function=lambda x: range(x)), -1),
        (FilterSpec(function=lambda x: x % 2), 0),
        outputs=[(1, "", first), (0, "", second)],
    )
    operator_chain.open()
    room[0] = False
    operator_chain.process_batch(RecordBatch.from_rows([5000]))
    operator_chain.process_watermark(MAX_WATERMARK)
    operator_chain.end_input(0)
    assert operator_chain.suspended and not operator_chain.available()
    room[0] = True
    while operator_chain.suspended:
        operator_chain.resume()
    assert operator_chain.finish()
    for output, records in ((first, 2500), (second, 5000)):
        assert len(output.emitted) == records + 1
        assert output.emitted[-1].value == MAX_WATERMARK
    assert operator_chain.records() == {"0": (1, 5000), "1": (5000, 2500)}


def _calls_of_ours(run: Callable[[], None]) -> Counter[str]:
    """Count the calls of each flowyarn Python function during `run`."""
    calls: Counter[str] = Counter()

    def count(frame: Any, event: str, _: Any) -> None:
        if event == "call" and frame.f_globals["__name__"].startswith("flowyarn"):
            calls[frame.f_code.co_qualname] += 1

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        run()
    finally:
        sys.setprofile(before)
    return calls


PAIR = Types.TUPLE([Types.STRING(), Types.LONG()])
SUM = AggregateSpec(aggregates=(FieldAggregate(kind="sum", field=1),))


class Nowhere(CollectingOutput):
    def emit(self, batch: RecordBatch) -> None:
        pass


@pytest.mark.parametrize("columns", [False, True])
@pytest.mark.parametrize(
    "spec",
    [
        MapSpec(function=str),
        FilterSpec(function=bool),
        ReduceSpec(function=max),
        SUM,
    ],
    ids=lambda spec: type(spec).__name__,
)
def test_number_of_internal_function_calls_does_not_grow_with_the_batch_size(
    spec: OperatorSpec, columns: bool
) -> None:
    operator_chain = chain((spec, -1), outputs=[(0, "", Nowhere())], keys=(FieldKey((0,)),))
    operator_chain.open()

    def calls(rows: int) -> Counter[str]:
        batch = RecordBatch.from_rows([("abc"[i % 3], i) for i in range(rows)], type_info=PAIR)
        if columns:
            batch = RecordBatch.from_columns(batch.columns(), PAIR)
        return _calls_of_ours(lambda: operator_chain.process_batch(batch))

    calls(3000)
    more = calls(3000), calls(30_000)
    assert (more[1] - more[0]).total() <= 20, more[1] - more[0]


@pytest.mark.parametrize(
    ("steps", "fields"),
    [
        ([MapSpec(function=lambda row: row.id)], {"id"}),
        (
            [FilterSpec(function=lambda row: row.temp), MapSpec(function=lambda row: row.id)],
            {"id", "temp"},
        ),
        ([FilterSpec(function=lambda row: row.temp)], None),
        ([FilterSpec(function=lambda row: row.temp), MapSpec(function=lambda row: row)], None),
    ],
)
def test_operator_output_reports_which_fields_downstream_operators_read(
    steps: list[OperatorSpec], fields: set[str] | None
) -> None:
    """If a record leaves the chain, any of its fields may be read."""
    head = MapSpec(function=lambda row: row)
    operators = [(step, index) for index, step in enumerate(steps)]
    operator_chain = chain((head, -1), *operators, outputs=[(len(steps), "", CollectingOutput())])
    assert operator_chain.operators["0"].output.fields_read() == fields  # type: ignore[attr-defined]
