"""The fragment operator, which connects a task to a DuckDB query.

With pipelined exchanges, backpressure on one input can stall the producer of another input. The
operator therefore backpressures an input only in two cases:

- DuckDB has work. That work ends, or waits only for downstream operators.
- DuckDB waits for another input, and `_may_hold_back` proves that the other input still arrives.

Any other input is accepted and spooled. docs/internals/batch-sql.md has the argument in full.
"""

from __future__ import annotations

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.fragments import FragmentSpec
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.fragments.database import SlotDatabase
from flowyarn_engine.operators.fragments.execution import QueryExecution
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.operator import Operator
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.state.backends import local_directory


@implements(FragmentSpec)
class FragmentOperator(Operator[FragmentSpec]):
    """Runs a query over bounded inputs and emits its result in DuckDB's order."""

    takes_columns = True
    stores_columns = True
    only_reads = True
    _execution: QueryExecution

    def __init__(self, spec: FragmentSpec) -> None:
        super().__init__(spec)
        self._query = spec.query
        self._functions = CalledFunctions()
        self._database: SlotDatabase | None = None
        self._watermark = NO_TIMESTAMP
        self._is_finishing = False
        self._has_one_input = True

    def open(self) -> None:
        context, query = self.context, self._query
        self._functions.open(self.spec.functions, context)
        schemas, functions = query.input_schemas, query.arrow_functions()
        self._has_one_input = len(schemas) == 1
        database = SlotDatabase.acquire(
            context.task.job_id,
            context.managed_memory_bytes,
            local_directory(context.configuration, context.work_dir),
        )
        execution = self._execution = QueryExecution(
            query.sql,
            schemas,
            functions,
            database,
            lambda: context.mailbox.post(self._on_progress),
            # User functions run on the thread that opened them, where cancellation reaches them.
            calls_on_task=bool(self.spec.functions),
            holds_memory=self.spec.holds_memory,
            is_independent=self.spec.is_independent,
        )
        self._database = database
        context.metrics.gauge("spilledInputBytes", lambda: execution.spilled_bytes)
        context.metrics.gauge("slotSpillFileBytes", database.temporary_file_bytes)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        if self._execution.needs_input and len(batch):
            self._execution.add(input_index, self._query.to_input(input_index, batch))
            self._update()

    def process_watermark(self, timestamp_ms: int) -> None:
        """Hold back the watermark until all results have been emitted."""
        self._watermark = timestamp_ms

    def process_status(self, idle: bool) -> None:
        """Stay active, because results may follow."""

    def end_input(self, input_index: int) -> None:
        self._execution.end_input(input_index)
        self._update()

    def finish(self) -> None:
        self._is_finishing = True
        self._update()

    def resume(self) -> None:
        result = self._execution.take_result()
        if result is not None:
            self.output.emit(self._query.to_output(result))
        self._update()

    def _on_progress(self) -> None:
        if self._database is not None:
            self._execution.run_function(self.context.user_code())
            self._update()

    def _update(self) -> None:
        """Derive the signals for the task from the state of the query."""
        execution = self._execution
        is_complete = execution.is_complete()
        if is_complete:
            execution.stop()
        if is_complete and self._is_finishing:
            self.output.emit_watermark(self._watermark)
        paused = execution.regulate(self._may_hold_back)
        # An operator with one input may be chained, and then has no input gate to pause.
        self.paused_inputs = frozenset(() if self._has_one_input else paused)
        self.suspended = not is_complete and (
            self._is_finishing or execution.has_result or (self._has_one_input and bool(paused))
        )

    def _may_hold_back(self, index: int, awaited: int) -> bool:
        """Return whether input `awaited` is certain to arrive while `index` is backpressured.

        An input from shuffle files can always be backpressured. Otherwise, the operators upstream
        of `index` must feed nothing else. Parallel subtasks that share their producers must also
        agree on which of two inputs has priority. It is the later input, because the build side of
        a join is on the right.
        """
        task = self.context.task
        if index in task.stored_inputs:
            return True
        shares_producers = task.parallelism > 1 and not task.is_staged
        return index in self.context.blob.exclusive_inputs and (
            awaited > index or not shares_producers
        )

    def close(self) -> None:
        database, self._database = self._database, None
        try:
            # Closing DuckDB would wait for a query that ignores interrupts.
            if database is not None and self._execution.stop():
                database.release()
        finally:
            self._functions.close(self.context)
