"""Generators of queries that need no time attribute."""

from __future__ import annotations

from dataclasses import replace

from .expressions import SPECIAL
from .pieces import NOTHING, TRUE, Rows, piece
from .queries import Queries, columns_of, kind_of_queries, selected, shown, special_of


@kind_of_queries("projections", 3)
def projections(make: Queries, depth: int) -> Rows | None:
    """Generate a SELECT with an optional WHERE clause."""
    rows, a = make.rows(depth - 1), make.alias()
    items = [*special_of(rows, a), *make.computed({a: rows})]
    return selected(
        rows,
        items,
        piece(
            "rows",
            f"(SELECT {{items}} FROM {{rows}} AS {a}{{where}})",
            items=shown(items),
            rows=rows.sql,
            where=make.where({a: rows}),
        ),
    )


@kind_of_queries("groups", 4)
def groups(make: Queries, depth: int) -> Rows | None:
    """Generate a GROUP BY with an optional HAVING clause."""
    rows, a = make.rows(depth - 1), make.alias()
    scope = {a: rows}
    keys = make.keys(scope)
    if not keys:
        return None
    items = [*keys, *make.aggregates(scope, [name for name, _ in keys])]
    having = make.aggregate(scope)
    sql = piece(
        "rows",
        f"(SELECT {{items}} FROM {{rows}} AS {a}{{where}} GROUP BY {{keys}}{{having}})",
        items=shown(items),
        rows=rows.sql,
        where=make.where(scope, 0.3),
        keys=piece("keys", ", ".join([column.text for _, column in keys])),
        having=piece("clause", " HAVING {int} > 1", int=having)
        if having.kind == "int" and make.maybe(0.5)
        else NOTHING,
    )
    return Rows(sql, tuple([name for name, _ in items]), updating=True)


@kind_of_queries("grouping sets", 1)
def grouping_sets(make: Queries, depth: int) -> Rows | None:
    """Generate a ROLLUP, CUBE or GROUPING SETS aggregation."""
    rows, a = make.rows(depth - 1), make.alias()
    keys = [make.column({a: rows}, kind) for kind in ("int", "text")]
    if None in keys:
        return None
    items = [
        *[(name, key) for name, key in zip(["i0", "s0"], keys, strict=True) if key is not None],
        *make.aggregates({a: rows}, ["i0", "s0"]),
    ]
    sets = make.chance.choice(
        ["ROLLUP ({int}, {text})", "CUBE ({int}, {text})", "GROUPING SETS (({int}), ({text}))"]
    )
    text = f"(SELECT {{items}} FROM {{rows}} AS {a} GROUP BY {sets}"
    sql = piece(
        "rows",
        f"{text})",
        f"{text} HAVING COUNT(*) > 0)",  # an empty stream has no grand total row
        items=shown(items),
        rows=rows.sql,
        int=items[0][1],
        text=items[1][1],
    )
    return Rows(sql, tuple([name for name, _ in items]), updating=True)


@kind_of_queries("distinct", 1)
def distinct(make: Queries, depth: int) -> Rows | None:
    """Generate a SELECT DISTINCT."""
    rows, a = make.rows(depth - 1), make.alias()
    items = make.computed({a: rows})
    text = f"(SELECT DISTINCT {{items}} FROM {{rows}} AS {a})"
    sql = piece("rows", text, items=shown(items), rows=rows.sql)
    return Rows(sql, tuple([name for name, _ in items]), updating=True)


@kind_of_queries("joins", 4)
def joins(make: Queries, depth: int) -> Rows | None:
    """Generate a regular join."""
    left, right = make.rows(depth - 1), make.rows(make.chance.randrange(max(1, depth)))
    a, b = make.alias(), make.alias()
    join = make.chance.choice(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "JOIN"])
    on = make.equality({a: left}, {b: right}, more=join != "FULL JOIN")
    if on is None:
        return None
    scope = {a: left, b: right}
    items = make.computed(scope, 2)
    sql = piece(
        "rows",
        f"(SELECT {{items}} FROM {{left}} AS {a} {join} {{right}} AS {b} ON {{on}}{{where}})",
        items=shown(items),
        left=left.sql,
        right=right.sql,
        on=on,
        where=make.where(scope, 0.2),
    )
    updating = join != "JOIN" or left.updating or right.updating
    return Rows(sql, tuple([name for name, _ in items]), updating)


@kind_of_queries("subqueries", 4)
def subqueries(make: Queries, depth: int) -> Rows | None:
    """Generate a filter with [NOT] IN, [NOT] EXISTS or a scalar subquery."""
    rows, others = make.rows(depth - 1), make.rows(make.chance.randrange(max(1, depth)))
    a, b = make.alias(), make.alias()
    kind = make.chance.choice(["int", "text", "dec"])
    value, among = make.column({a: rows}, kind), make.column({b: others}, kind)
    if value is None or among is None:
        return None
    no = make.chance.choice(["", "", "NOT "])
    texts = [
        f"{{value}} {no}IN (SELECT {{among}} FROM {{others}} AS {b}{{where}})",
        f"{no}EXISTS (SELECT 1 FROM {{others}} AS {b} WHERE {{among}} = {{value}} AND {{both}})",
        f"{{value}} >= (SELECT MIN({{among}}) FROM {{others}} AS {b}{{where}})",
        f"{{value}} <= (SELECT MAX({{among}}) FROM {{others}} AS {b} WHERE {{among}} = {{value}})",
    ]
    both = make.expression({a: rows, b: others}, "bool") if make.maybe(0.3) else TRUE
    test = piece(
        "bool",
        make.chance.choice(texts),
        value=value,
        among=among,
        others=others.sql,
        where=make.where({b: others}, 0.4),
        both=both,
    )
    if make.maybe(0.2):
        test = piece("bool", "({test} OR {b})", test=test, b=make.expression({a: rows}, "bool", 0))
    text = f"(SELECT {a}.* FROM {{rows}} AS {a} WHERE {{test}})"
    sql = piece("rows", text, rows=rows.sql, test=test)
    return replace(rows, sql=sql, updating=True, timed=False)


@kind_of_queries("set operations", 3)
def set_operations(make: Queries, depth: int) -> Rows | None:
    """Generate a UNION, INTERSECT or EXCEPT."""
    left, right = make.rows(depth - 1), make.rows(make.chance.randrange(max(1, depth)))
    names = [name for name in left.columns if name in right.columns and "window" not in name]
    ways = ["UNION", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"]
    way = make.chance.choice([*["UNION ALL"] * 4, *ways])
    if way != "UNION ALL":
        names = [name for name in names if name not in SPECIAL][:3]
    if not names:
        return None
    a, b = make.alias(), make.alias()
    sql = piece(
        "rows",
        f"(SELECT {{ones}} FROM {{left}} AS {a} {way} SELECT {{others}} FROM {{right}} AS {b})",
        ones=shown(columns_of(a, names)),
        left=left.sql,
        others=shown(columns_of(b, names)),
        right=right.sql,
    )
    updating = left.updating or right.updating or way != "UNION ALL"
    timed = left.timed and right.timed and "ts" in names
    return Rows(sql, tuple(names), updating, timed=timed)


@kind_of_queries("top n", 4)
def top_n(make: Queries, depth: int) -> Rows | None:
    """Generate a Top-N query with ROW_NUMBER."""
    rows, a, b = make.rows(depth - 1), make.alias(), make.alias()
    names = [name for name in rows.columns if name != "ts"]
    if not names:
        return None
    key = make.column({a: rows}, make.chance.choice(["int", "text", "bool"]))
    by = NOTHING
    if key is not None and make.maybe(0.8):
        by = piece("clause", "PARTITION BY {key} ", key=key)
    places = make.chance.choice(["= 1", "= 1", "<= 2", "<= 3", "<= 5", "= 2", "BETWEEN 2 AND 3"])
    items = columns_of(b, names)
    if make.maybe(0.4):
        items.append(("i9", piece("int", f"{b}.rn")))
    scope = {b: replace(rows, columns=tuple(names))}
    sql = piece(
        "rows",
        f"(SELECT {{items}} FROM (SELECT *, ROW_NUMBER() OVER ({{by}}ORDER BY "
        f"{make.order(rows, a, names)}) AS rn FROM {{rows}} AS {a}) AS {b} "
        f"WHERE rn {places}{{more}})",
        items=shown(items),
        by=by,
        rows=rows.sql,
        more=piece("clause", " AND {bool}", bool=make.expression(scope, "bool"))
        if make.maybe(0.2)
        else NOTHING,
    )
    columns = tuple([name for name, _ in items])
    return Rows(sql, columns, updating=True, unique=rows.unique)


@kind_of_queries("limits", 1)
def limits(make: Queries, depth: int) -> Rows | None:
    """Generate an ORDER BY with LIMIT."""
    rows, a = make.rows(depth - 1), make.alias()
    names = [name for name in rows.columns if name != "ts"]
    if not names:
        return None
    count = make.chance.choice(["1", "3", "7", "3 OFFSET 2"])
    sql = piece(
        "rows",
        f"(SELECT {{items}} FROM {{rows}} AS {a} ORDER BY {make.order(rows, a, names)} "
        f"LIMIT {count})",
        items=shown(columns_of(a, names)),
        rows=rows.sql,
    )
    return Rows(sql, tuple(names), updating=True, unique=rows.unique)


@kind_of_queries("sorted", 2)
def sorted_rows(make: Queries, depth: int) -> Rows | None:
    """Generate a subquery with an ORDER BY, which must not affect the rows or their traits."""
    rows, a = make.rows(depth - 1), make.alias()
    column = make.chance.choice([name for name in rows.columns if name != "ts"] or ["ts"])
    text = f"(SELECT * FROM {{rows}} AS {a} ORDER BY {column})"
    return replace(rows, sql=piece("rows", text, rows=rows.sql))


@kind_of_queries("table functions", 2)
def table_functions(make: Queries, depth: int) -> Rows | None:
    """Generate a lateral join with a table function that emits the characters of a string."""
    rows, a, b = make.rows(depth - 1), make.alias(), make.alias()
    text = make.column({a: rows}, "text")
    if text is None:
        return None
    join, on = make.chance.choice([("JOIN", ""), ("LEFT JOIN", " ON TRUE")])
    items = [*make.computed({a: rows}), ("s9", piece("text", f"{b}.letter"))]
    special = special_of(replace(rows, columns=tuple([c for c in rows.columns if c != "id"])), a)
    call = "letters({text})) AS {b}(letter)"
    flink = ", LATERAL TABLE(" + call if not on else f" {join} LATERAL TABLE({call}{on}"
    duck = (
        f" {join} LATERAL (SELECT unnest(string_split({{text}}, '')) AS letter "
        f"WHERE {{text}} <> '') AS {b} ON TRUE"
    )
    sql = piece(
        "rows",
        f"(SELECT {{items}} FROM {{rows}} AS {a}{flink.replace('{b}', b)})",
        f"(SELECT {{items}} FROM {{rows}} AS {a}{duck})",
        items=shown([*special, *items]),
        rows=rows.sql,
        text=text,
    )
    columns = tuple([name for name, _ in [*special, *items]])
    return Rows(sql, columns, rows.updating, timed=rows.timed)


@kind_of_queries("random values", 1)
def random_values(make: Queries, depth: int) -> Rows | None:
    """Generate a query with UUID(), where a retraction must carry the value of the original row."""
    rows, a, b = make.rows(depth - 1), make.alias(), make.alias()
    key = make.column({a: rows}, make.chance.choice(["int", "text"]))
    if key is None:
        return None
    name = "i0" if key.kind == "int" else "s0"
    sql = piece(
        "rows",
        f"(SELECT {b}.k AS {name}, COUNT(DISTINCT {b}.u) AS i1, COUNT({b}.u) AS i2 "
        f"FROM (SELECT {{key}} AS k, UUID() AS u FROM {{rows}} AS {a}) AS {b} GROUP BY {b}.k)",
        key=key,
        rows=rows.sql,
    )
    return Rows(sql, (name, "i1", "i2"), updating=True)
