"""Tests for table and column names in generated statements."""

from __future__ import annotations

import pytest

from flowyarn.connectors.jdbc.identifiers import Identifiers


@pytest.mark.parametrize(
    ("kind", "always_quoted", "name", "expected"),
    [
        ("postgresql", False, "userId", '"userid"'),
        ("postgresql", False, "ÄB", '"Äb"'),
        ("postgresql", False, '"userId"', '"userId"'),
        ("postgresql", False, "First Name", '"First Name"'),
        ("postgresql", True, "userId", '"userId"'),
        ("oracle", False, "userId", "userId"),
        ("mysql", False, "user`Id", "`user``Id`"),
    ],
)
def test_column_name_follows_the_dialect(
    kind: str, always_quoted: bool, name: str, expected: str
) -> None:
    assert Identifiers(kind, always_quoted).column(name) == expected


@pytest.mark.parametrize(
    ("kind", "always_quoted", "name", "expected"),
    [
        ("postgresql", False, "Sales.Order", '"sales"."order"'),
        ("postgresql", False, 'sales."Order"', 'sales."Order"'),
        ("postgresql", False, "(SELECT t.a FROM t) s", "(SELECT t.a FROM t) s"),
        ("postgresql", False, "app-db.2024_orders", '"app-db"."2024_orders"'),
        ("postgresql", True, "Sales.Order", '"Sales"."Order"'),
        ("mysql", False, "shop.Order", "`shop`.`Order`"),
        ("mysql", False, "(SELECT t.a FROM t) s", "(SELECT t.a FROM t) s"),
    ],
)
def test_table_name_follows_the_dialect(
    kind: str, always_quoted: bool, name: str, expected: str
) -> None:
    assert Identifiers(kind, always_quoted).table(name) == expected
