"""Conversion of an operator's output to its declared type, once per batch.

Only types declared by the *user* are checked. The conversion mode is chosen when the graph is built
(`OperatorBlob.conversions`). An inferred type is only attached to the batch, for consumers that
request columns.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from flowyarn.datastream.operator_specs import Conversion, OperatorBlob
from flowyarn.errors import TypeMismatchError
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation

#: The maximum number of records of a batch that are converted to rows for a type check.
_CHECKED_ROWS_MAX: Final = 1024

Convert = Callable[[RecordBatch], RecordBatch]
Warn = Callable[[str], None]


class OutputConverter:
    """The converter of one operator's main and side outputs to their declared types.

    Args:
        operator_name: The name of the operator.
        blob: The operator's definition. It specifies the declared types, the operator that declared
            them and the conversion modes.
        warn: Reports a warning to the user.
    """

    def __init__(self, operator_name: str, blob: OperatorBlob, warn: Warn) -> None:
        #: The operator name to use in messages about a record that does not match its declared
        #: type.
        self._name = blob.declared_by or operator_name
        self._blob = blob
        self._warn = warn
        self._side: dict[str, Convert] = {}
        self.main: Convert = self._make("", blob.output_type)

    def side(self, tag: str) -> Convert:
        """Return the conversion function for a side output."""
        convert = self._side.get(tag)
        if convert is None:
            convert = self._side[tag] = self._make(tag, self._blob.side_output_types.get(tag))
        return convert

    def _make(self, tag: str, type_info: TypeInformation | None) -> Convert:
        if type_info is None:
            return _identity
        conversion = self._blob.conversions.get(tag)
        if conversion is None or (conversion is Conversion.NONE and self._blob.declared_by):
            return _AttachType(type_info)
        from flowyarn.records.conversion import converter

        if conversion is Conversion.ALWAYS:
            convert_rows = converter(type_info)
        else:
            convert_rows = converter(type_info, self._report)
        if convert_rows is None:
            return _AttachType(type_info)
        if conversion is Conversion.NONE:
            return _CheckSample(type_info, convert_rows)
        return _Enforce(self._name, type_info, convert_rows)

    def _report(self, error: TypeMismatchError) -> None:
        self._warn(
            f"operator {self._name!r} returns records that are not of its declared type: "
            f"{error.message}. Functions receive them unchanged, but operations that require the "
            "type would fail"
        )


def _identity(batch: RecordBatch) -> RecordBatch:
    return batch


class _AttachType:
    """A conversion that only sets the type on a batch that has none."""

    def __init__(self, type_info: TypeInformation) -> None:
        self._type_info = type_info

    def __call__(self, batch: RecordBatch) -> RecordBatch:
        if batch.type_info is None:
            batch.type_info = self._type_info
        return batch


class _CheckSample(_AttachType):
    """A conversion that checks the first records against the type, only to warn of a mismatch."""

    def __init__(self, type_info: TypeInformation, check: Callable[[list[Any]], Any]) -> None:
        super().__init__(type_info)
        self._check: Callable[[list[Any]], Any] | None = check

    def __call__(self, batch: RecordBatch) -> RecordBatch:
        if self._check is not None:
            self._check(batch.slice(0, _CHECKED_ROWS_MAX).rows())
            self._check = None
        return super().__call__(batch)


class _Enforce:
    """A conversion that converts every batch to the declared type.

    The `convert_rows` function determines whether a mismatching record causes an error or a
    warning.
    """

    def __init__(
        self, name: str, type_info: TypeInformation, convert_rows: Callable[..., list[Any]]
    ) -> None:
        self._name = name
        self._type_info = type_info
        self._convert_rows = convert_rows

    def __call__(self, batch: RecordBatch) -> RecordBatch:
        try:
            if batch.has_columns and not batch.has_rows:
                return self._conform(batch)
            if batch.has_changelog and batch.type_info == self._type_info:
                return batch
            return self._with_rows(batch)
        except TypeMismatchError as error:
            raise TypeMismatchError(
                f"operator {self._name!r} emitted a record that is not of its declared type",
                detail=error.message + (f"\n{error.detail}" if error.detail else ""),
                hint=error.hint or "fix the function or its declared output_type",
            ) from error

    def _conform(self, batch: RecordBatch) -> RecordBatch:
        """Convert a columnar batch, casting columns whose types differ from the declared types."""
        from flowyarn.records.arrow import arrow_schema

        if batch.type_info is not None and batch.type_info == self._type_info:
            return batch
        columns = batch.columns()
        schema = arrow_schema(self._type_info)
        if not columns.schema.equals(schema):
            if columns.num_columns != len(schema):
                raise TypeMismatchError(
                    f"expected {len(schema)} columns, got {columns.num_columns}",
                    detail=f"declared: {self._type_info}",
                )
            cast = _cast(columns, schema)
            if cast is None:
                return self._with_rows(batch)
            columns = cast
        return batch.with_records(None, columns, self._type_info)

    def _with_rows(self, batch: RecordBatch) -> RecordBatch:
        rows = self._convert_rows(batch.rows(), private=batch.private)
        return batch.with_records(rows, None, self._type_info)


def _cast(columns: pa.RecordBatch, schema: pa.Schema) -> pa.RecordBatch | None:
    """Cast columns to `schema`, or return None if they must be checked row by row.

    The row-based check is needed if a value does not fit or the type categories differ. Arrow would
    otherwise cast a number to a string, for example.
    """
    import pyarrow as pa

    from flowyarn.records.arrow import cast_column

    converted = []
    for column, field in zip(columns.columns, schema, strict=True):
        arrow_type = column.type
        if pa.types.is_dictionary(arrow_type) and arrow_type.value_type == field.type:
            converted.append(
                column
            )  # dictionary encoding changes how values are stored, not the values
        elif arrow_type == field.type:
            converted.append(column)
        elif _kind(arrow_type) is None or _kind(arrow_type) != _kind(field.type):
            return None
        else:
            try:
                converted.append(cast_column(column, field.type))
            except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
                return None
    return pa.RecordBatch.from_arrays(converted, names=schema.names)


def _kind(column_type: pa.DataType) -> str | None:
    """Return a type's category, ignoring its width, or None for nested and other types."""
    import pyarrow as pa

    if pa.types.is_integer(column_type) or pa.types.is_floating(column_type):
        return "number"
    if pa.types.is_string(column_type) or pa.types.is_large_string(column_type):
        return "text"
    if pa.types.is_binary(column_type) or pa.types.is_large_binary(column_type):
        return "bytes"
    return "time" if pa.types.is_temporal(column_type) else None
