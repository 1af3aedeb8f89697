"""Operators without state: map, flat_map, filter, map_batches, project, split.

Plain functions are applied by comprehensions: nothing of ours runs per record, and a StopIteration
out of a function is an error, where `map()` would take it for the end of the batch.
Where such an operator stands on a keyed stream and its function is an object that may ask for
state, the current key is set for every record.
"""

from __future__ import annotations

import operator
from array import array
from collections.abc import Callable, Iterable, Iterator
from itertools import count, islice, repeat
from typing import TYPE_CHECKING, Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import (
    FilterSpec,
    FlatMapSpec,
    MapBatchesSpec,
    MapSpec,
    ProjectSpec,
    SplitSpec,
)
from flowyarn.errors import ProgramError
from flowyarn.records.batch import RecordBatch
from flowyarn.records.values import all_immutable, own, own_all
from flowyarn_engine.operators.functions.chunk import Chunk
from flowyarn_engine.operators.functions.column_functions import ColumnFunction
from flowyarn_engine.operators.functions.function_operator import (
    CHUNK_ROWS_MAX,
    FunctionOperator,
    S,
    may_use_state,
    method_of,
)
from flowyarn_engine.operators.functions.row_process import all_or_nothing, emit_with_side_outputs
from flowyarn_engine.operators.operator import Operator, OperatorContext, Output
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.results import lasting, records_of

if TYPE_CHECKING:
    import pyarrow as pa


class _RowFunctionOperator(FunctionOperator[S]):
    """Base of those that call one function with one record.

    On a keyed stream the key is set before each call, if the function can use state.
    """

    calls_functions = True
    can_dead_letter = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        function = self.spec.function  # type: ignore[attr-defined]
        self.function = method_of(function, self.spec.method)  # type: ignore[attr-defined]
        self._sets_key = self.keyed and may_use_state(function)
        #: With one subtask there is no exchange that computes the keys. So this operator calls the
        #: key selector, for the errors that it may raise.
        self._checks_key = self.keyed and not self._sets_key and context.task.parallelism == 1
        if context.blob.facts.expression is not None and not self.keyed:
            self.tries_columns = True
            self.on_columns = ColumnFunction(context.blob, function)

    def sees_order(self) -> bool:
        """A function with state sees what came before."""
        return may_use_state(self.spec.function)  # type: ignore[attr-defined]

    def fields_read(self) -> frozenset[int | str] | None:
        return None if self.keyed else self.context.blob.facts.fields_read

    def keys_to_set(self, batch: RecordBatch) -> list[Any] | None:
        """The records' keys, for functions that can use state; within user code."""
        reader = self.key_readers[0] if self._sets_key or self._checks_key else None
        keys = None if reader is None else reader(batch)
        return keys if self._sets_key else None

    def emit_chunk(self, batch: RecordBatch) -> None:
        """Emit results. As in PyFlink, those of side outputs go there, if somebody reads them."""
        if self.context.blob.side_output_types:
            emit_with_side_outputs(self.output, batch)
        else:
            self.output.emit(batch)

    def results(self, batch: RecordBatch, function: Callable[[Any], Any], out: list[Any]) -> None:
        """Add a function's result for every record; those before one that fails are there."""
        append, copies = out.append, not self.only_reads
        if self.dead_letters_enabled:
            function = self.remembering_record(function)
        rows, keys = batch.rows(), self.keys_to_set(batch)
        if keys is None and not copies:
            for row in rows:
                append(function(row))
            return
        backend: Any = self if keys is None else self.keyed_backend()
        steps = zip(keys or repeat(None), rows)  # noqa: B905
        for key, row in steps if keys is None else self.noting_state(steps):
            backend.key = key
            made = function(row)
            append(own(made) if copies else made)

    #: Where the loops put a key that there is not.
    key: Any = None


#: Key, record and time of a call.
_Step = tuple[Any, Any, int]


def _time_of(batch: RecordBatch, index: int) -> int:
    """The timestamp of a record, if it has one."""
    return NO_TIMESTAMP if batch.timestamps is None else batch.timestamps[index]


@implements(MapSpec)
class MapOperator(_RowFunctionOperator[MapSpec]):
    """One record in, one out."""

    handles_watermarks = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Apply the function to every record."""
        rest: RecordBatch | None = batch
        while rest is not None:
            rest = self._map(rest)

    def _map(self, batch: RecordBatch) -> RecordBatch | None:
        """Do so up to a record that is put aside; those behind it, if there is one."""
        batch.rows()  # made from columns outside of user code
        rows: list[Any] = []
        try:
            with self.context.user_code():
                self.results(batch, self.function, rows)
        except Exception as error:
            self.emit_chunk(self._mapped(batch, rows))
            if not self.dead_letter(error, _time_of(batch, len(rows))):
                raise
            return self.behind(batch, len(rows))
        self.emit_chunk(self._mapped(batch, rows))
        return None

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Apply the function to columns, if it can be."""
        made = self.on_columns.mapped(batch)
        if made is not None:
            self.output.emit(made)
        return made is not None

    def _mapped(self, batch: RecordBatch, rows: list[Any]) -> RecordBatch:
        # A function that only reads its argument makes a new record each time: nobody else has its
        # results.
        return mapped(batch, rows, private=batch.private or not self.only_reads)


def mapped(batch: RecordBatch, rows: list[Any], *, private: bool) -> RecordBatch:
    """What was made of the first records of a batch, of all of them as a rule."""
    if len(rows) < len(batch):
        batch = batch.slice(0, len(rows))
    return batch.with_records(rows, private=private)


@implements(FilterSpec)
class FilterOperator(_RowFunctionOperator[FilterSpec]):
    """Keeps the records for which the function is true."""

    handles_watermarks = True
    passes_on = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Keep what the function is true for; records themselves stay as they are."""
        rest: RecordBatch | None = batch
        while rest is not None:
            rest = self._filter(rest)

    def _filter(self, batch: RecordBatch) -> RecordBatch | None:
        """Do so up to a record that is put aside; those behind it, if there is one."""
        rows = batch.rows()
        function = self.function
        if not (self.only_reads or all_immutable(rows)):
            batch, function = self._lasting(batch)
        elif batch.timestamps is None and not (
            batch.watermarks or self.keyed or self.dead_letters_enabled
        ):
            self._filter_plain(batch, rows)
            return None
        kept: list[Any] = []
        try:
            with self.context.user_code():
                self.results(batch, function, kept)
        except Exception as error:
            self.output.emit(batch.slice(0, len(kept)).filter(kept))
            if not self.dead_letter(error, _time_of(batch, len(kept))):
                raise
            return self.behind(batch, len(kept))
        self.output.emit(batch.filter(kept))
        return None

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Choose records by their columns, if that can be."""
        kept = None if batch.watermarks else self.on_columns.filtered(batch)
        if kept is not None:
            self.output.emit(kept)
        return kept is not None

    def _lasting(self, batch: RecordBatch) -> tuple[RecordBatch, Callable[[Any], Any]]:
        """A function that puts records into a batch as they are when they pass.

        The user's may keep them too, and change them later.
        """
        rows, function = list(batch.rows()), self.function
        index = count()

        def filter_and_keep(row: Any) -> Any:
            verdict = function(row)
            if verdict:
                rows[next(index)] = own(row)
            else:
                next(index)
            return verdict

        return batch.with_records(rows, None, batch.type_info, private=True), filter_and_keep

    def _filter_plain(self, batch: RecordBatch, rows: list[Any]) -> None:
        kept: list[Any] = []
        append, function = kept.append, self.function
        try:
            with self.context.user_code():
                for row in rows:
                    if function(row):
                        append(row)
        except Exception:
            self._emit_plain(batch, kept)
            raise
        self._emit_plain(batch, kept)

    def _emit_plain(self, batch: RecordBatch, kept: list[Any]) -> None:
        made = RecordBatch(kept, None, type_info=batch.type_info, private=batch.private)
        self.output.emit(made)


@implements(FlatMapSpec)
class FlatMapOperator(_RowFunctionOperator[FlatMapSpec]):
    """One record in, any number out: also without bound, from a generator."""

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Apply the function to columns, if it can be."""
        made = self.on_columns.flat_mapped(batch)
        if made is not None and len(made):
            self.output.emit(made)
        return made is not None

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Apply the function to every record and emit what it gives, chunk by chunk."""
        batch.rows()
        with self.context.user_code():
            chunks = self._chunks_of(batch)
        self.run_chunks(chunks)

    def _chunks_of(self, batch: RecordBatch) -> Iterator[RecordBatch]:
        keys = self.keys_to_set(batch)
        if keys is None and batch.timestamps is None and not self.dead_letters_enabled:
            return self._plain(batch.rows())
        times = repeat(NO_TIMESTAMP) if batch.timestamps is None else batch.timestamps
        steps = zip(keys or repeat(None), batch.rows(), times)  # noqa: B905
        out = Chunk(batch.timestamps is not None, not self.only_reads)
        sets_key = keys is not None
        if not self.dead_letters_enabled:
            return self._keyed_or_timed(steps, sets_key, out, self.function)
        return self._dead_letter_or_emit(steps, sets_key, out)

    def _dead_letter_or_emit(
        self, steps: Iterator[_Step], sets_key: bool, out: Chunk
    ) -> Iterator[RecordBatch]:
        """What the records give on which the function does not fail."""
        function, time = self.remembering_record(all_or_nothing(self.function)), NO_TIMESTAMP

        def noting_time() -> Iterator[_Step]:
            nonlocal time
            for step in steps:
                time = step[2]
                yield step

        noted = noting_time()
        while True:
            try:
                yield from self._keyed_or_timed(noted, sets_key, out, function)
                return
            except Exception as error:
                if not self.dead_letter(error, time):
                    raise

    def _plain(self, rows: list[Any]) -> Iterator[RecordBatch]:
        function, private = self.function, not self.only_reads
        most = self.results_at_once()
        out: list[Any] = []
        extend = out.extend
        try:
            for row in rows:
                made = function(row)
                if made is None:
                    continue
                if private:
                    made = lasting(made, row)
                if type(made) is list and len(made) <= CHUNK_ROWS_MAX:
                    extend(made)
                else:  # results other than a short list may be an endless generator
                    try:
                        made = iter(made)
                    except TypeError:
                        records_of(made, row)  # has the words for it
                        raise
                    extend(islice(made, most))
                while len(out) >= most:
                    yield RecordBatch(out, None, private=private)
                    most = self.results_at_once()
                    out = [] if type(made) is list else list(islice(made, most))
                    extend = out.extend
        except Exception:
            if out:
                yield RecordBatch(out, None, private=private)
            raise
        if out:
            yield RecordBatch(out, None, private=private)

    def _keyed_or_timed(
        self, steps: Iterator[_Step], sets_key: bool, out: Chunk, function: Callable[[Any], Any]
    ) -> Iterator[RecordBatch]:
        private, time = not self.only_reads, NO_TIMESTAMP
        backend: Any = self.keyed_backend() if sets_key else self
        most = self.results_at_once()
        try:
            for key, row, time in steps:
                backend.key = key
                made = function(row)
                if made is None:
                    continue
                if private:
                    made = lasting(made, row)
                try:
                    made = iter(made)
                except TypeError:
                    records_of(made, row)  # has the words for it
                    raise
                out.rows.extend(islice(made, most))
                if out.timestamps is not None:
                    out.timestamps.extend(repeat(time, len(out.rows) - len(out.timestamps)))
                while len(out.rows) >= most:
                    yield out.take()
                    most = self.results_at_once()
                    out.rows.extend(islice(made, most))
                    out.stamp(time)
        except Exception:
            if out.rows:
                out.stamp(time)
                yield out.take()
            raise
        if out.rows:
            yield out.take()


@implements(ProjectSpec)
class ProjectOperator(Operator[ProjectSpec]):
    """Some fields of each record, as a tuple."""

    takes_columns = True
    only_reads = True

    handles_watermarks = True

    def __init__(self, spec: ProjectSpec) -> None:
        super().__init__(spec)
        fields = spec.fields
        pick: Callable[[Any], Any] = operator.itemgetter(*fields)
        self._one = len(fields) == 1
        self._pick = pick

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Pick the fields: of columns without touching them, of rows by `itemgetter`."""
        output_type = self.context.blob.output_type
        if batch.has_columns and not batch.has_rows and output_type is not None:
            columns = batch.columns().select(list(self.spec.fields))
            picked = batch.with_records(None, columns, output_type)
        else:
            found = map(self._pick, batch.rows())
            rows = list(zip(found)) if self._one else list(found)
            picked = mapped(batch, rows, private=batch.private)
        self.output.emit(picked)


@implements(SplitSpec)
class SplitOperator(FunctionOperator[SplitSpec]):
    """Sends records to the side outputs that a selector names."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._select = method_of(self.spec.selector, "select")

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Group the records by name, in order."""
        rows = batch.rows()
        # The key selector may keep the record and change it later, so it gets a copy.
        if not self.only_reads:
            batch = batch.with_records(own_all(rows), None, batch.type_info, private=True)
        with self.context.user_code():
            select = self._select
            chosen = [select(row) for row in rows]
        indices: dict[str, list[int]] = {}
        private = batch.private
        for index, names in enumerate(chosen):
            if isinstance(names, str):
                indices.setdefault(names, []).append(index)
            elif names is not None:
                distinct = dict.fromkeys(names)
                private = private and len(distinct) < 2
                for name in distinct:
                    indices.setdefault(name, []).append(index)
        for name, own_indices in indices.items():
            part = batch.take(own_indices)
            part.private = private
            self.output.emit_side(name, part)


@implements(MapBatchesSpec)
class MapBatchesOperator(FunctionOperator[MapBatchesSpec]):
    """Arrow record batches in, Arrow record batches out.

    A result with as many rows as its input keeps the timestamps; any other result has none.
    """

    takes_columns = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._function = method_of(self.spec.function, "map_batches")

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        if batch.type_info is None:
            raise ProgramError(
                f"operator {self.context.operator_name!r} (map_batches) got records "
                "of an unknown type, which cannot become Arrow columns",
                hint="declare output_type=... on the operation before it",
            )
        columns = batch.columns()
        self.run_chunks(self._batches(columns, batch.timestamps))

    def _batches(
        self, columns: pa.RecordBatch, timestamps: array[int] | None
    ) -> Iterator[RecordBatch]:
        for made in _record_batches(self._function(columns)):
            kept = timestamps if made.num_rows == columns.num_rows else None
            yield RecordBatch(None, made, kept, type_info=self._type_of(made))

    def _type_of(self, made: pa.RecordBatch) -> Any:
        declared = self.context.blob.output_type
        if declared is not None:
            from flowyarn.records.arrow import arrow_schema

            if made.schema.equals(arrow_schema(declared)):
                return declared
        from flowyarn_engine.operators.arrow_types import type_from_schema

        return type_from_schema(made.schema)


def _record_batches(result: Any) -> Iterator[pa.RecordBatch]:
    """What a map_batches function may return, as record batches."""
    import pyarrow as pa

    if result is None:
        return
    if isinstance(result, pa.RecordBatch):
        yield result
    elif isinstance(result, pa.Table):
        yield from result.to_batches()
    elif isinstance(result, dict) or not isinstance(result, Iterable):
        raise ProgramError(
            f"a map_batches function returned a {type(result).__name__}",
            hint="return a pyarrow.RecordBatch, a pyarrow.Table or an iterable of them",
        )
    else:
        for one in result:
            yield from _record_batches(one)
