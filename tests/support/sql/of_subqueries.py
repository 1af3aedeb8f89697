"""Generators of nested subqueries that are correlated with any enclosing query."""

from __future__ import annotations

from .pieces import Piece, Rows, Scope, piece
from .queries import Queries, kind_of_queries, shown

_COMPARISONS = ["=", "=", "=", "<", ">=", "<>", "IS NOT DISTINCT FROM"]


@kind_of_queries("correlated subqueries", 1)
def correlated_subqueries(make: Queries, depth: int) -> Rows | None:
    """Generate a query with correlated subqueries in SELECT, WHERE, HAVING or LATERAL."""
    rows, a = make.rows(depth - 1), make.alias()
    scope, levels = {a: rows}, make.chance.choice([0, 0, 1])
    key = make.column(scope, "int")
    if key is None:
        return None
    items, clause = [("i0", key)], piece("clause", "")
    match make.chance.choice(["select", "where", "where", "having", "lateral"]):
        case "select":
            items.append(("i1", _scalar(make, scope, levels)))
            items.append(("b0", _test(make, scope, 0)))
        case "where":
            clause = piece("clause", " WHERE {bool}", bool=_test(make, scope, levels))
        case "having":
            test = _test(make, {a: Rows(rows.sql, (key.text.partition(".")[2],))}, levels)
            items.append(("i1", piece("int", "COUNT(*)")))
            clause = piece("groups", " GROUP BY {key} HAVING {bool}", key=key, bool=test)
        case _:
            b, join = make.alias(), make.chance.choice(["JOIN", "LEFT JOIN"])
            items.append(("i1", piece("int", f"{b}.i0")))
            text = f" {join} LATERAL ({{query}}) AS {b} ON TRUE"
            clause = piece("join", text, query=_query(make, scope, levels))
    text = f"(SELECT {{items}} FROM {{rows}} AS {a}{{clause}})"
    sql = piece("rows", text, items=shown(items), rows=rows.sql, clause=clause)
    return Rows(sql, tuple([name for name, _ in items]), updating=True)


def _test(make: Queries, outer: Scope, levels: int) -> Piece:
    """Return a condition on a subquery that contains `levels` more levels of subqueries."""
    value = make.expression(outer, "int", 0)
    if make.maybe(0.2):
        return piece("bool", "({int} <= {of})", int=value, of=_scalar(make, outer, levels))
    operator = make.chance.choice(["IN", "NOT IN", "> ALL", "<= ANY", "EXISTS", "NOT EXISTS"])
    query = _query(make, outer, levels)
    if operator.endswith("EXISTS"):
        test = piece("bool", f"({operator} ({{query}}))", query=query)
    else:
        test = piece("bool", f"({{int}} {operator} ({{query}}))", int=value, query=query)
    if make.maybe(0.2):
        return piece("bool", "({test} OR {b})", test=test, b=make.expression(outer, "bool"))
    return test


def _scalar(make: Queries, outer: Scope, levels: int) -> Piece:
    inner, source = _source(make, outer, levels)
    value = make.expression(inner, "int", 0)
    if make.maybe(0.25):
        text = "(SELECT {int} + {other} {source} ORDER BY 1 NULLS LAST LIMIT 1)"
    else:
        call = make.chance.choice(["COUNT({int})", "MIN({int})", "MAX({int})"])
        text = f"(SELECT {call} + {{other}} {{source}})"
    return piece("int", text, int=value, other=make.expression(outer, "int", 0), source=source)


def _query(make: Queries, outer: Scope, levels: int) -> Piece:
    """Return a correlated query with the integer column `i0`."""
    inner, source = _source(make, outer, levels)
    column = make.column(inner, "int")
    value = make.expression({**outer, **inner} if make.maybe(0.2) else inner, "int", 0)
    form = make.chance.choice(["rows", "rows", "rows", "groups", "limit", "union"])
    if form == "groups" and column is not None:
        text = "SELECT COUNT(*) AS i0 {source} GROUP BY {key}"
        return piece("query", text, source=source, key=piece("key", column.text))
    query = piece("query", "SELECT {int} AS i0 {source}", int=value, source=source)
    if form == "limit":
        return piece("limited", "{query} ORDER BY 1 DESC NULLS LAST LIMIT 2", query=query)
    if form == "union":
        others, source = _source(make, outer, 0)
        text = "{query} UNION ALL SELECT {int} {source}"
        value = make.expression(others, "int", 0)
        return piece("union", text, query=query, int=value, source=source)
    return query


def _source(make: Queries, outer: Scope, levels: int) -> tuple[Scope, Piece]:
    """Return the scope and the FROM and WHERE clauses of a correlated subquery."""
    rows, b = make.rows(int(make.maybe(0.2))), make.alias()
    inner = {b: rows}
    condition = _comparison(make, inner, outer)
    if levels or make.maybe(0.4):
        more = _comparison(make, inner, outer)
        if levels:
            more = _test(make, {**outer, **inner}, levels - 1)
        text = f"({{one}} {make.chance.choice(['AND', 'AND', 'OR'])} {{other}})"
        condition = piece("bool", text, one=condition, other=more)
    text = f"FROM {{rows}} AS {b} WHERE {{bool}}"
    return inner, piece(f"source {b}", text, rows=rows.sql, bool=condition)


def _comparison(make: Queries, inner: Scope, outer: Scope) -> Piece:
    kind = make.chance.choice(["int", "int", "text", "dec"])
    first, other = make.expression(inner, kind, 0), make.expression(outer, kind, 0)
    text = f"({{one}} {make.chance.choice(_COMPARISONS)} {{other}})"
    return piece("bool", text, one=first, other=other)
