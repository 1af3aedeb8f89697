"""Operators for process functions on a single keyed or non-keyed stream."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flowyarn.datastream.operator_specs import KeyedProcessSpec, ProcessSpec
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.functions.mutation_analysis import only_reads
from flowyarn_engine.operators.functions.row_process import RowProcessOperator
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.registry import implements

if TYPE_CHECKING:
    from flowyarn_engine.state.table import StateTable


@implements(ProcessSpec)
class ProcessOperator(RowProcessOperator[ProcessSpec]):
    """Operator for a `ProcessFunction` on a non-keyed stream."""

    can_dead_letter = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call the function with every record."""
        self.process_rows(batch, self.spec.function.process_element)


class KeyedProcessOperator(RowProcessOperator[KeyedProcessSpec]):
    """Operator for a `KeyedProcessFunction`, or a `ProcessFunction` on a keyed stream."""

    can_dead_letter = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        assert self.keyed, "a keyed process function needs a key"

    def open(self) -> None:
        """Open the function, and stop copying state values if the function never mutates them.

        The mutation analysis is repeated here, because the function obtains its state objects only
        in `open`.
        """
        super().open()
        if self.only_reads or only_reads(self.spec.function):
            self.only_reads = True
            self.keyed_backend().share_values()

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call the function for every record, with the current key set to the record's key."""
        self.process_rows(batch, self.spec.function.process_element)


class GroupsOperator(KeyedProcessOperator):
    """Keyed process operator for query groups that accesses state once per batch, not per row."""

    def open(self) -> None:
        super().open()
        self._table: StateTable = self.spec.function.groups.table

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        function, rows = self.spec.function, batch.rows()
        if not function.merges_changes(rows):
            super().process_batch(batch, input_index)
            return
        with self.context.user_code():
            keys = self.keys_of(batch, input_index)
            assert keys is not None, "grouping requires a keyed input"
            table, ttl = self._table, self._table.ttl
            states = table.get_all(dict.fromkeys(keys))
            states = states if ttl is None else ttl.alive(states)
            changes = function.changes_of(keys, rows, states)
            for key in [key for key, value in states.items() if value is None]:
                table.delete(key)
                del states[key]
            table.put_all(states if ttl is None else ttl.stamped(states))
        self.output.emit(RecordBatch.from_rows(changes))
        # Forward only the batch's last watermark, after all results. This reordering is safe
        # because the changelog rows have no timestamps.
        if batch.watermarks:
            self.process_watermark(batch.watermarks[-1][1])


@implements(KeyedProcessSpec)
def keyed_process(spec: KeyedProcessSpec) -> KeyedProcessOperator:
    """Create the operator for a keyed process function.

    `GroupsOperator` and `KeyedProcessOperator` can restore each other's savepoints.
    """
    return GroupsOperator(spec) if spec.by_batch else KeyedProcessOperator(spec)
