"""Vectorized evaluation of `map`, `flat_map` and `filter` functions.

Every result equals the result of calling the function (see `flowyarn.expressions.columns`). If that
cannot be guaranteed, the methods return None and the operator calls the function for each record.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types
from flowyarn.datastream.operator_specs import Conversion, OperatorBlob
from flowyarn.expressions.tree import Argument, Expression, Field, Items, NewRow, Node
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.functions.callables import is_traced

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.expressions.columns import Evaluation

#: Minimum batch size for vectorization. Smaller batches are just as fast row by row.
ROWS_MIN: Final = 512

#: The maximum number of consecutive batches that may fall back to row processing. After more
#: fallbacks, vectorization is disabled for the function.
FAILURES_MAX: Final = 8


class ColumnFunction:
    """A per-record user function that is evaluated on whole columns, as an expression tree.

    Args:
        blob: The operator's definition from the job graph, which contains the expression tree
            parsed from the function.
        function: The original function, used to resolve global and closure variables.
    """

    def __init__(self, blob: OperatorBlob, function: Any) -> None:
        self._blob = blob
        self._function = function
        self._failures = 0

    @property
    def expression(self) -> Expression | None:
        """The function's parsed expression tree, or None if it must be called for each record."""
        if type(self._function) is not FunctionType or self._failures > FAILURES_MAX:
            return None
        return self._blob.facts.expression

    def evaluated(self, batch: RecordBatch, use: Callable[[Evaluation, Node], Any]) -> Any:
        """Evaluate the function on a columnar batch through the callback `use`.

        Args:
            batch: A columnar batch of a known type.
            use: Called with an `Evaluation` for the batch and the root node of the function's
                expression tree.

        Returns:
            The result of `use`, or None if vectorization fails.
        """
        expression = self.expression
        if expression is None or len(batch) < ROWS_MIN or is_traced():
            return None
        import numpy as np

        from flowyarn.expressions.columns import Evaluation, outer_names
        from flowyarn.expressions.values import NotVectorizable, RowFallbackRequired

        try:
            if expression.parameters != 1:
                raise NotVectorizable("the function must have exactly one parameter")
            arguments = [record_of(batch)]
            evaluation = Evaluation(arguments, len(batch), outer_names(self._function))
            with np.errstate(all="ignore"):
                result = use(evaluation, expression.result)
        except NotVectorizable:
            self._failures = FAILURES_MAX + 1
            return None
        except RowFallbackRequired:
            self._failures += 1
            return None
        self._failures = 0
        return result

    # ---------------------------------------------------------------------------------- filter

    def filtered(self, batch: RecordBatch) -> RecordBatch | None:
        """Return the records that satisfy the predicate, or None if vectorization fails."""
        mask = self.evaluated(batch, lambda evaluation, result: evaluation.truth(result))
        if mask is None:
            return None
        if type(mask) is bool:
            return batch if mask else batch.slice(0, 0)
        return batch.filter(mask)

    # ------------------------------------------------------------------------------------- map

    def mapped(self, batch: RecordBatch) -> RecordBatch | None:
        """Return one result per record, or None if vectorization fails."""

        def project(evaluation: Evaluation, result: Node) -> RecordBatch:
            columns, type_info = self._columns(batch, evaluation, result)
            return self._result_batch(batch, columns, type_info)

        mapped: RecordBatch | None = self.evaluated(batch, project)
        return mapped

    def _result_batch(
        self,
        batch: RecordBatch,
        columns: list[pa.Array],
        kind: TypeInformation,
        counts: Any = None,
    ) -> RecordBatch:
        import pyarrow as pa

        columns, kind = self._cast_to_declared_type(columns, kind)
        arrow_batch = pa.RecordBatch.from_arrays(columns, names=_names(kind) or ["f0"])
        return batch.with_records(None, arrow_batch, kind, counts=counts)

    def _columns(
        self, batch: RecordBatch, evaluation: Evaluation, result: Node
    ) -> tuple[list[pa.Array], TypeInformation]:
        from flowyarn.expressions.values import NotVectorizable

        result = evaluation.after_steps(result)
        if isinstance(result, Items | NewRow):
            parts = [_field_of(batch, evaluation, node) for node in result.items]
            columns, column_types = (
                [column for column, _ in parts],
                [field_type for _, field_type in parts],
            )
            if isinstance(result, Items):
                return columns, Types.TUPLE(column_types)
            if not evaluation.makes_rows(result):
                raise NotVectorizable(f"{result.maker} does not create Row objects")
            return columns, Types.ROW_NAMED(list(result.names), column_types)
        if _forwarded_position(batch, evaluation, result) is None:
            return columns_of(evaluation.value(result), len(batch))
        column, field_type = _field_of(batch, evaluation, result)
        if _has_fields(field_type):
            raise NotVectorizable("nested records are not supported")
        return [column], field_type

    def _cast_to_declared_type(
        self, columns: list[pa.Array], kind: TypeInformation
    ) -> tuple[list[pa.Array], TypeInformation]:
        """Cast the columns to the declared output type, if the operator enforces that type."""
        from flowyarn.expressions.values import NotVectorizable, RowFallbackRequired
        from flowyarn.records.arrow import arrow_schema, cast_column

        declared = self._blob.output_type
        conversion = self._blob.conversions.get("", Conversion.NONE)
        if declared is None or conversion is Conversion.NONE:
            return columns, kind
        schema = arrow_schema(declared)
        if _has_fields(declared) != _has_fields(kind) or len(schema) != len(columns):
            raise NotVectorizable("the result does not match the declared type")
        if isinstance(kind, RowTypeInfo) and _names(kind) != _names(declared):
            raise NotVectorizable("the field names differ from the declared names")
        converted = []
        for column, target_type in zip(columns, schema.types, strict=True):
            if column.type == target_type:
                converted.append(column)
            elif _is_numeric_cast(column.type, target_type):
                converted.append(_cast(cast_column, column, target_type))
            else:
                raise NotVectorizable(
                    f"cannot cast {column.type} to the declared type {target_type}"
                )
        if any(array is None for array in converted):
            raise RowFallbackRequired("a number does not fit into the declared type")
        return converted, declared

    # -------------------------------------------------------------------------------- flat_map

    def flat_mapped(self, batch: RecordBatch) -> RecordBatch | None:
        """Return the flattened results of all records, or None if vectorization fails."""

        def project(evaluation: Evaluation, result: Node) -> RecordBatch:
            records = evaluation.records(result)
            count = int(records.offsets[-1])
            if not count:
                return RecordBatch([], None)
            return self._result_batch(batch, *columns_of(records.items, count), records.lengths)

        mapped: RecordBatch | None = self.evaluated(batch, project)
        return mapped


def columns_of(value: Any, length: int) -> tuple[list[pa.Array], TypeInformation]:
    """Convert the value of an expression to Arrow columns and a record type.

    Args:
        value: A value as described in `flowyarn.expressions.values`.
        length: The number of records.
    """
    from flowyarn.expressions.values import to_arrow

    if isinstance(value, tuple) and value:
        arrays = [to_arrow(item, length) for item in value]
        return arrays, Types.TUPLE(list(map(_type_of, arrays)))
    column = to_arrow(value, length)
    return [column], _type_of(column)


def _field_of(
    batch: RecordBatch, evaluation: Evaluation, node: Node
) -> tuple[pa.Array, TypeInformation]:
    """Return the column and the type of the result field that `node` computes.

    If `node` only forwards an input field, return that field's column and type unchanged.
    """
    from flowyarn.expressions.values import to_arrow

    position = _forwarded_position(batch, evaluation, node)
    if position is not None:
        return batch.columns().column(position), field_types(batch)[position]
    column = to_arrow(evaluation.value(node), len(batch))
    return column, _type_of(column)


def _cast(cast: Callable[..., Any], column: pa.Array, target_type: pa.DataType) -> pa.Array | None:
    import pyarrow as pa

    try:
        return cast(column, target_type)
    except pa.ArrowInvalid:
        return None


def _has_fields(kind: TypeInformation) -> bool:
    return isinstance(kind, RowTypeInfo | TupleTypeInfo)


def _names(kind: TypeInformation) -> list[str]:
    """Return the field names of a row or tuple type, or an empty list for other types."""
    return kind.get_field_names() if isinstance(kind, RowTypeInfo | TupleTypeInfo) else []


def _is_numeric_cast(kind: pa.DataType, target_type: pa.DataType) -> bool:
    """Return whether `kind` can be cast to `target_type`, assuming the values are in range.

    The supported casts are integer to integer, and integer or float to float.
    """
    import pyarrow as pa

    is_a = pa.types
    if is_a.is_integer(target_type):
        return bool(is_a.is_integer(kind))
    return bool(is_a.is_floating(target_type) and (is_a.is_integer(kind) or is_a.is_floating(kind)))


def field_types(batch: RecordBatch) -> Sequence[TypeInformation]:
    """Return the types of a batch's columns."""
    type_info = batch.type_info
    assert type_info is not None, "a columnar batch must have a type"
    return (
        type_info.get_field_types()
        if isinstance(type_info, RowTypeInfo | TupleTypeInfo)
        else [type_info]
    )


def record_of(batch: RecordBatch) -> Any:
    """Wrap a columnar batch as the record argument for a function's vectorized evaluation."""
    from flowyarn.expressions.values import NotVectorizable, Record, read_column
    from flowyarn.records.arrow import stores_plain_values

    type_info, columns = batch.type_info, batch.columns().columns
    if type_info is None:
        raise NotVectorizable("the record type is unknown")
    if len(field_types(batch)) != len(columns):
        raise NotVectorizable("the columns do not match the record type")
    readable = [stores_plain_values(type_info, [index]) for index in range(len(columns))]
    if _has_fields(type_info):
        names = type_info.get_field_names() if isinstance(type_info, RowTypeInfo) else None
        return Record(columns, names, readable)
    if not readable[0]:
        raise NotVectorizable("the column holds encoded values")
    return read_column(columns[0])


def _forwarded_position(batch: RecordBatch, evaluation: Evaluation, node: Node) -> int | None:
    """Return the position of the input field that `node` forwards unchanged, or None."""
    if not (isinstance(node, Field) and isinstance(node.record, Argument)):
        return None
    if batch.type_info is None or not _has_fields(batch.type_info):
        return None
    position: int = evaluation.value(node.record).position(node)
    return position


def _type_of(column: pa.Array) -> TypeInformation:
    """Return the type information for a column that an expression computed."""
    import pyarrow as pa

    type_infos = {
        pa.int64(): Types.LONG(),
        pa.float64(): Types.DOUBLE(),
        pa.bool_(): Types.BOOLEAN(),
        pa.string(): Types.STRING(),
    }
    return type_infos[column.type]
