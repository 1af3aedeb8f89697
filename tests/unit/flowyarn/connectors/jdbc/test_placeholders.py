from __future__ import annotations

import pytest

from flowyarn.connectors.jdbc.placeholders import count_placeholders, is_ordered, with_placeholders


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("INSERT INTO t VALUES (?, ?)", "INSERT INTO t VALUES (%s, %s)"),
        (
            "SELECT '?', \"?\", `?`, 'it''s ?' -- ?\n, ?",
            "SELECT '?', \"?\", `?`, 'it''s ?' -- ?\n, %s",
        ),
        ("/* ? */ SELECT $a$ ? $a$, $$?$$, ?", "/* ? */ SELECT $a$ ? $a$, $$?$$, %s"),
        ("SELECT a % 2, b LIKE 'x%' WHERE c = ?", "SELECT a %% 2, b LIKE 'x%%' WHERE c = %s"),
        ("SELECT j ?? 'key' WHERE c = ?", "SELECT j ? 'key' WHERE c = %s"),
    ],
)
def test_question_marks_in_quotes_and_comments_are_not_treated_as_placeholders(
    sql: str, expected: str
) -> None:
    assert with_placeholders(sql, "duckdb", "format") == expected
    assert count_placeholders(sql, "duckdb") == expected.count("%s")


def test_placeholders_follow_driver_paramstyle() -> None:
    assert with_placeholders("VALUES (?, ?, '%')", "sqlite", "qmark") == "VALUES (?, ?, '%')"
    assert with_placeholders("VALUES (?, ?)", "oracle", "named") == "VALUES (:1, :2)"
    assert with_placeholders("VALUES (?, ?)", "postgresql", "numeric_dollar") == "VALUES ($1, $2)"


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("SELECT a FROM t order\nby a", True),
        ("(SELECT a FROM t) UNION (SELECT ')(' FROM u) ORDER /* ( */ BY 1;", True),
        ("SELECT a FROM t WHERE a IN (SELECT a FROM u ORDER BY a LIMIT 9)", False),
        ("SELECT v$a$b FROM t ORDER BY v$a$b", True),
        ("SELECT RANK() OVER (ORDER BY a), ARRAY_AGG(f(a) ORDER BY a) FROM t", False),
        ("SELECT 'ORDER BY', \"order by\" FROM t -- ORDER BY a", False),
    ],
)
@pytest.mark.parametrize("kind", ["mssql", "mysql", "oracle", "postgresql", "sqlite"])
def test_only_the_outermost_order_by_orders_the_result(sql: str, expected: bool, kind: str) -> None:
    assert is_ordered(sql, kind) is expected


def test_number_sign_of_an_unknown_database_hides_only_order_by_at_the_start_of_a_line() -> None:
    assert is_ordered("SELECT a # 1 FROM t\n# 1) comment\nORDER BY a", "other")
    assert not is_ordered("SELECT a FROM t\n  #ORDER BY a", "other")
    assert count_placeholders("SELECT a\n # ? FROM t", "other") == 1


@pytest.mark.parametrize("string", ["q'[it's ?]'", "Nq'!it's ?!'", "Q'<it's ?>'", "seq'[?'"])
def test_oracle_strings_with_custom_delimiters(string: str) -> None:
    sql = f"SELECT {string} FROM t WHERE a = ? AND b = ']'"
    assert with_placeholders(sql, "oracle", "named") == sql.replace("= ?", "= :1")


@pytest.mark.parametrize(
    ("sql", "kinds"),
    [
        (r"SELECT '\' FROM t ORDER BY ? -- '", {"mssql", "postgresql", "sqlite"}),
        (r"SELECT E'\' FROM t ORDER BY ? -- '", {"mssql", "sqlite"}),
        (r"SELECT E'a''\' FROM t ORDER BY ? -- '", {"mssql", "sqlite"}),
        (r"SELECT name'\' FROM t ORDER BY ? -- '", {"mssql", "postgresql", "sqlite"}),
        (r'SELECT "\"" FROM t ORDER BY ? -- "', {"mysql"}),
        ("SELECT a FROM t /* /* */ ORDER BY ? -- */", {"mysql", "sqlite"}),
        ("SELECT a FROM t /* /* */ */ ORDER BY ?", {"mssql", "mysql", "postgresql", "sqlite"}),
        ("SELECT a # 1 FROM t ORDER BY ?", {"mssql", "postgresql", "sqlite"}),
        ("SELECT a FROM t # it's (\nORDER BY ? -- '", {"mysql"}),
        ("SELECT a FROM t /* ORDER BY ?", set()),
        ("SELECT a FROM t -- comment\rORDER BY ?", {"postgresql"}),
        ("SELECT 1--1 FROM t ORDER BY ?", {"mysql"}),
        ("SELECT a [ ORDER BY ? ] FROM t", {"mysql", "postgresql"}),
        ("SELECT $$ ORDER BY ? $$", {"mssql", "mysql", "sqlite"}),
    ],
)
def test_quotes_and_comments_follow_the_kind_of_database(sql: str, kinds: set[str]) -> None:
    """`kinds` are the databases for which `ORDER BY ?` is code."""
    for kind in ("mssql", "mysql", "postgresql", "sqlite"):
        is_code = kind in kinds
        assert is_ordered(sql, kind) == count_placeholders(sql, kind) == is_code, kind
        assert with_placeholders(sql, kind, "format") == sql.replace("?", "%s" if is_code else "?")
