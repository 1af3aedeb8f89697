"""Process functions on one stream, keyed or not."""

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
    """A ProcessFunction on a stream without key."""

    can_dead_letter = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call the function with every record."""
        self.process_rows(batch, self.spec.function.process_element)


class KeyedProcessOperator(RowProcessOperator[KeyedProcessSpec]):
    """A KeyedProcessFunction, or a ProcessFunction on a keyed stream."""

    can_dead_letter = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        assert self.keyed, "a keyed process function needs a key"

    def open(self) -> None:
        """Open the function, and look again whether it changes anything: now it has its state."""
        super().open()
        if self.only_reads or only_reads(self.spec.function):
            self.only_reads = True
            self.keyed_backend().share_values()

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call the function with every record, its key being the current one."""
        self.process_rows(batch, self.spec.function.process_element)


class GroupsOperator(KeyedProcessOperator):
    """What a query has of each key, read and written for all keys of a batch at once."""

    def open(self) -> None:
        super().open()
        self._table: StateTable = self.spec.function.groups.table

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        function, rows = self.spec.function, batch.rows()
        if not function.takes_together(rows):
            super().process_batch(batch, input_index)
            return
        with self.context.user_code():
            keys = self.keys_of(batch, input_index)
            assert keys is not None, "groups have keys"
            table, ttl = self._table, self._table.ttl
            held = table.get_all(dict.fromkeys(keys))
            held = held if ttl is None else ttl.alive(held)
            changes = function.changes_of(keys, rows, held)
            for key in [key for key, value in held.items() if value is None]:
                table.delete(key)
                del held[key]
            table.put_all(held if ttl is None else ttl.stamped(held))
        self.output.emit(RecordBatch.from_rows(changes))
        # Changes of groups have no timestamps, so they may overtake the watermarks within the
        # batch.
        if batch.watermarks:
            self.process_watermark(batch.watermarks[-1][1])


@implements(KeyedProcessSpec)
def keyed_process(spec: KeyedProcessSpec) -> KeyedProcessOperator:
    """The operator for a function: savepoints know both as the same."""
    return GroupsOperator(spec) if spec.by_batch else KeyedProcessOperator(spec)
