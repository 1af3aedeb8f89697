from __future__ import annotations

import re

import pyarrow as pa
import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import Conversion, MapSpec, OperatorBlob
from flowyarn.errors import TypeMismatchError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.arrow_types import type_from_schema
from flowyarn_engine.operators.conversion import OutputConverter

PAIR = Types.TUPLE([Types.STRING(), Types.INT()])


def converter(output_type=None, conversion=Conversion.ALWAYS, warn=None, **side) -> OutputConverter:
    blob = OperatorBlob(
        spec=MapSpec(function=str),
        output_type=output_type,
        side_output_types=side,
        conversions=dict.fromkeys(["", *side], conversion) if conversion else {},
    )
    return OutputConverter("the map", blob, warn or pytest.fail)


def test_records_without_declared_type_pass_unchanged() -> None:
    batch = RecordBatch.from_rows(["anything"])
    assert converter().main(batch) is batch


def test_records_are_checked_against_a_declared_type_but_not_against_an_inferred_type() -> None:
    batch = RecordBatch.from_rows([("a", 1 << 40)])
    assert converter(PAIR, None).main(batch).rows() == [("a", 1 << 40)]
    assert batch.type_info == PAIR
    assert converter(PAIR).main(RecordBatch.from_rows([["a", 5]])).rows() == [("a", 5)]
    with pytest.raises(TypeMismatchError, match="the map") as caught:
        converter(PAIR).main(RecordBatch.from_rows([("a", "b")]))
    assert "'b'" in str(caught.value)


def test_side_outputs_use_their_own_types() -> None:
    conversion = converter(late=Types.SHORT())
    assert conversion.side("late")(RecordBatch.from_rows([True])).rows() == [1]
    with pytest.raises(TypeMismatchError, match="43878"):
        conversion.side("late")(RecordBatch.from_rows([43878]))
    assert conversion.side("other")(RecordBatch.from_rows(["x"])).rows() == ["x"]


NAMED = Types.ROW_NAMED(["a", "b"], [Types.INT(), Types.FLOAT()])
LOOSE = [("x", 0.1), [1, 0.1], Row(1, 2), {"a": 1, "more": 2}]


def test_records_of_the_wrong_type_pass_with_one_warning_when_conversion_is_disabled() -> None:
    warnings: list[str] = []
    convert = converter(NAMED, Conversion.NONE, warnings.append).main
    for _ in range(2):
        batch = RecordBatch.from_rows(LOOSE)
        assert convert(batch) is batch and batch.type_info == NAMED
    assert len(warnings) == 1 and "'the map'" in warnings[0] and "'more': 2" in warnings[0]
    right = converter(NAMED, Conversion.NONE).main  # a warning would fail the test
    assert right(RecordBatch.from_rows([(1, 0.1)])).rows() == [(1, 0.1)]


def test_best_effort_conversion_converts_only_compatible_records() -> None:
    warnings: list[str] = []
    rows = converter(NAMED, Conversion.WHERE_POSSIBLE, warnings.append).main(
        RecordBatch.from_rows(LOOSE)
    )
    short = 0.10000000149011612
    assert rows.rows() == [("x", 0.1), Row(a=1, b=short), Row(a=1, b=2.0), {"a": 1, "more": 2}]
    assert len(warnings) == 1
    convert = converter(Types.INT(), Conversion.WHERE_POSSIBLE, warnings.append).main
    assert convert(RecordBatch.from_rows([3_000_000_000, 1])).rows() == [3_000_000_000, 1]


def columns(*arrays: pa.Array) -> RecordBatch:
    batch = pa.record_batch(list(arrays), names=[f"c{i}" for i in range(len(arrays))])
    return RecordBatch.from_columns(batch, type_from_schema(batch.schema))


def test_columnar_batch_is_cast_to_the_declared_type_without_conversion_to_rows() -> None:
    words = pa.array(["a", "b", "a"]).dictionary_encode()
    converted = converter(PAIR).main(columns(words, pa.array([1, 2, 3], pa.int64())))
    assert not converted.has_rows
    assert converted.columns().column(0).type == words.type, "dictionary encoding is preserved"
    assert converted.columns().column(1).type == pa.int32()
    assert converted.rows() == [("a", 1), ("b", 2), ("a", 3)]


def test_column_type_mismatch_error_names_operator() -> None:
    with pytest.raises(TypeMismatchError, match="the map"):
        converter(PAIR).main(columns(pa.array(["a"])))
    with pytest.raises(TypeMismatchError, match="the map"):
        converter(PAIR).main(columns(pa.array(["a"]), pa.array(["no number"])))


def test_type_is_inferred_from_arrow_schema() -> None:
    schema = pa.schema([("a", pa.dictionary(pa.int32(), pa.string())), ("b", pa.float64())])
    assert type_from_schema(schema) == Types.ROW_NAMED(["a", "b"], [Types.STRING(), Types.DOUBLE()])
    assert type_from_schema(pa.schema([("f0", pa.int64())])) == Types.LONG()


NOT_FITTING = [
    (Types.INT(), pa.array([1, 3_000_000_000]), "3000000000 in f0 does not fit"),
    (Types.SHORT(), pa.array([-70_000]), "-70000 in f0 does not fit"),
    (Types.LONG(), pa.array([2**63], pa.uint64()), "9223372036854775808 in f0 does not fit"),
    (Types.FLOAT(), pa.array([1e300]), r"1e\+300 in f0 does not fit"),
    (Types.LIST(Types.INT()), pa.array([[1, 2**40]]), r"in f0\[1\] does not fit"),
    (Types.INT(), pa.array(["5"]), "'5' .* in f0 is not of type Integer"),
    (Types.BOOLEAN(), pa.array([5]), "5 .* in f0 is not of type Boolean"),
]


@pytest.mark.parametrize(("declared", "column", "words"), NOT_FITTING)
def test_incompatible_values_fail_identically_in_columns_and_rows(declared, column, words) -> None:
    convert = converter(Types.ROW([declared, Types.LONG()])).main
    batch = columns(column, pa.array([0] * len(column)))
    for same in (batch, RecordBatch.from_rows(batch.rows())):
        with pytest.raises(TypeMismatchError, match="the map") as caught:
            convert(same)
        assert re.search(words, str(caught.value)), str(caught.value)


@pytest.mark.parametrize("declared", [Types.FLOAT(), Types.DOUBLE()])
def test_integers_round_to_same_floats_in_columns_and_rows(declared) -> None:
    numbers = [1, (1 << 31) + 5, -(1 << 60) - 3]
    batch = columns(pa.array(numbers), pa.array(numbers))
    kind = Types.ROW([declared, Types.LONG()])
    as_rows = converter(kind).main(RecordBatch.from_rows(batch.rows())).rows()
    converted = converter(kind).main(columns(*batch.columns().columns))
    assert not converted.has_rows and converted.rows() == as_rows
