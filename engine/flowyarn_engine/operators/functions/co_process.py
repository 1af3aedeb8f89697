"""Operators for functions on two connected streams.

Each operator calls a different user method for each input, such as `map1` and `map2`. In batch
mode, the inputs are sorted by key and merged. One batch can then contain records of both inputs,
and each record is passed to the method for its input.
"""

from __future__ import annotations

from typing import Any

from flowyarn.datastream.operator_specs import CoFlatMapSpec, CoMapSpec, CoProcessSpec
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.functions.row_process import RowProcessOperator
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.sorted_input import BOTH


@implements(CoMapSpec)
class CoMapOperator(RowProcessOperator[CoMapSpec]):
    """Operator for a `CoMapFunction`. A result of None is dropped, as in PyFlink."""

    can_dead_letter = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        map1, map2 = self.spec.function.map1, self.spec.function.map2

        def first(value: Any, _: Any) -> Any:
            result = map1(value)
            return None if result is None else (result,)

        def second(value: Any, _: Any) -> Any:
            result = map2(value)
            return None if result is None else (result,)

        self._plain = (map1, map2)
        self._calls: Any = (first, second, (first, second))

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call `map1` or `map2` for every record, depending on its input."""
        if (
            self.keyed
            or batch.watermarks
            or batch.timestamps is not None
            or self.dead_letters_enabled
        ):
            self.process_rows(batch, self._calls[input_index], input_index)
            return
        rows = batch.rows()
        with self.context.user_code():
            function = self._plain[input_index]
            copy_result = self.copy_value
            results = [copy_result(function(row)) for row in rows]
        if type(None) in set(map(type, results)):
            results = [result for result in results if result is not None]
        self.output.emit(RecordBatch(results, None, private=not self.only_reads))


@implements(CoFlatMapSpec)
class CoFlatMapOperator(RowProcessOperator[CoFlatMapSpec]):
    """Operator for a `CoFlatMapFunction`, which emits any number of results per record."""

    can_dead_letter = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        flat_map1, flat_map2 = self.spec.function.flat_map1, self.spec.function.flat_map2

        def first(value: Any, _: Any) -> Any:
            return flat_map1(value)

        def second(value: Any, _: Any) -> Any:
            return flat_map2(value)

        self._calls: Any = (first, second, (first, second))

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call `flat_map1` or `flat_map2` for every record, depending on its input."""
        self.process_rows(batch, self._calls[input_index], input_index)


@implements(CoProcessSpec)
class CoProcessOperator(RowProcessOperator[CoProcessSpec]):
    """Operator for a `CoProcessFunction`, or a `KeyedCoProcessFunction` with state and timers."""

    can_dead_letter = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call `process_element1` or `process_element2` for every record, depending on its
        input.
        """
        calls = self.spec.function.process_element1, self.spec.function.process_element2
        self.process_rows(batch, calls if input_index == BOTH else calls[input_index], input_index)
