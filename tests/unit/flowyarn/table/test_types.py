import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.table import DataTypes, RowType
from flowyarn.table.functions.type_rules import common_type, comparable_type

CASES = [
    (DataTypes.TINYINT(), "TINYINT", Types.BYTE()),
    (DataTypes.SMALLINT(), "SMALLINT", Types.SHORT()),
    (DataTypes.INT(), "INT", Types.INT()),
    (DataTypes.BIGINT(False), "BIGINT NOT NULL", Types.LONG()),
    (DataTypes.FLOAT(), "FLOAT", Types.FLOAT()),
    (DataTypes.DOUBLE(), "DOUBLE", Types.DOUBLE()),
    (DataTypes.DECIMAL(10, 2), "DECIMAL(10, 2)", Types.BIG_DEC()),
    (DataTypes.BOOLEAN(), "BOOLEAN", Types.BOOLEAN()),
    (DataTypes.CHAR(3), "CHAR(3)", Types.STRING()),
    (DataTypes.VARCHAR(3), "VARCHAR(3)", Types.STRING()),
    (DataTypes.STRING(), "STRING", Types.STRING()),
    (DataTypes.BINARY(3), "BINARY(3)", Types.PRIMITIVE_ARRAY(Types.BYTE())),
    (DataTypes.VARBINARY(3), "VARBINARY(3)", Types.PRIMITIVE_ARRAY(Types.BYTE())),
    (DataTypes.BYTES(), "BYTES", Types.PRIMITIVE_ARRAY(Types.BYTE())),
    (DataTypes.DATE(), "DATE", Types.SQL_DATE()),
    (DataTypes.TIME(), "TIME(0)", Types.SQL_TIME()),
    (DataTypes.TIMESTAMP(3), "TIMESTAMP(3)", Types.SQL_TIMESTAMP()),
    (DataTypes.TIMESTAMP_LTZ(3), "TIMESTAMP_LTZ(3)", Types.INSTANT()),
    (DataTypes.ARRAY(DataTypes.INT()), "ARRAY<INT>", Types.LIST(Types.INT())),
    (
        DataTypes.MAP(DataTypes.STRING(), DataTypes.INT()),
        "MAP<STRING, INT>",
        Types.MAP(Types.STRING(), Types.INT()),
    ),
]


@pytest.mark.parametrize("data_type,text,type_info", CASES, ids=[case[1] for case in CASES])
def test_data_type_has_expected_name_and_type_info(data_type, text, type_info):
    assert str(data_type) == text
    assert data_type.to_type_info() == type_info
    assert str(data_type.not_null()).endswith("NOT NULL")


def test_row_type_exposes_fields_and_type_info():
    row = DataTypes.ROW(
        [DataTypes.FIELD("a", DataTypes.INT()), DataTypes.FIELD("b", DataTypes.DATE())]
    )
    assert isinstance(row, RowType)
    assert str(row) == "ROW<`a` INT, `b` DATE>"
    assert row.field_names() == ["a", "b"] and len(row) == 2
    assert [field.name for field in row] == ["a", "b"]
    assert row.to_type_info() == Types.ROW_NAMED(["a", "b"], [Types.INT(), Types.SQL_DATE()])
    assert row.to_type_info().get_field_names() == ["a", "b"]
    assert row == DataTypes.ROW(list(row)) and row != row.not_null()
    assert DataTypes.DATE().bridged_to("java.sql.Date") == DataTypes.DATE()


def test_common_decimal_type_follows_calcite():
    """UNION, CASE and VALUES follow Calcite's rule. Comparisons keep the larger scale."""
    total, price = DataTypes.DECIMAL(38, 1), DataTypes.DECIMAL(10, 2)
    assert common_type([price, total]) == total
    assert common_type([price, DataTypes.DECIMAL(12, 3)]) == DataTypes.DECIMAL(12, 3)
    assert comparable_type(price, total) == DataTypes.DECIMAL(38, 2)
