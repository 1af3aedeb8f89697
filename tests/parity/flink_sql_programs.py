"""Runs the test programs of Flink's SQL planner and compares the results with Flink's.

    python tests/parity/flink_sql_programs.py [PROGRAM ...]

The programs belong to Apache Flink and are not in this repository. Maven downloads them in a Flink
test jar, which requires Java, 300 MB, and network access on the first run. Each program should
produce the same changelog, produce the same final table, or be rejected explicitly as unsupported.
Results that involve processing time or late rows depend on timing.
"""

from __future__ import annotations

import datetime
import json
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any

from flowyarn.common.java_format import to_java_string
from flowyarn.common.time import Instant
from flowyarn.common.types import Row, RowKind
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.records.data_types import DataType, DataTypes, RowType
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.binder.tables import with_schema
from flowyarn.table.plan.ordering import ChangelogNormalize
from flowyarn.table.plan.relations import Relation, StreamScan
from flowyarn.table.schema import Schema
from flowyarn.table.session.catalogs import View
from flowyarn.table.session.insert_binder import InsertBinder
from flowyarn.table.session.sink_planning import sink_rows
from flowyarn.table.sql.nodes import CreateTable, Insert, Query
from flowyarn.table.sql.statements import parse_statement
from flowyarn.table.sql.tokens import SqlText

JAVA = Path(__file__).parent / "flink_sql"
CACHE = Path.home() / ".cache" / "flowyarn" / "flink-sql"
EPOCH = datetime.datetime(1970, 1, 1)
KINDS = {kind.short_string: kind for kind in RowKind}

Step = dict[str, Any]


def programs() -> Iterator[dict[str, Any]]:
    """Yield all programs, extracting them from the jar on first use."""
    cache_file = CACHE / "programs.jsonl"
    if not cache_file.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        copy = f"-DoutputDirectory={CACHE}/lib"
        subprocess.run(["mvn", "-q", "dependency:copy-dependencies", copy], cwd=JAVA, check=True)
        jar = next((CACHE / "lib").glob("flink-table-planner*-tests.jar"))
        command = ["java", "-cp", f"{CACHE}/lib/*", str(JAVA / "Programs.java"), str(jar)]
        text = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
        cache_file.write_text(text)
    yield from map(json.loads, cache_file.read_text().splitlines())


def value_of(value: Any, kind: DataType) -> Any:
    """Convert a JSON value to the record representation of its data type."""
    if value is None:
        return None
    if isinstance(kind, RowType):
        fields = zip(value[1:], kind.field_types(), strict=True)
        return Row(*[value_of(*field) for field in fields])
    if kind.name in ("ARRAY", "MAP"):
        inner = kind.parameters[-1]
        if kind.name == "ARRAY":
            return [value_of(item, inner) for item in value]
        return {value_of(k, kind.parameters[0]): value_of(v, inner) for k, v in value.items()}
    if kind.name == "TIMESTAMP_LTZ":
        if isinstance(value, int):
            return Instant.of_epoch_milli(value)
        since = datetime.datetime.fromisoformat(value.rstrip("Z")) - EPOCH
        return Instant(since // datetime.timedelta(seconds=1), since.microseconds * 1000)
    if kind.name == "DECIMAL":
        return Decimal(str(value)).quantize(Decimal(1).scaleb(-kind.parameters[1]))
    readers = {
        "TIMESTAMP": datetime.datetime.fromisoformat,
        "DATE": datetime.date.fromisoformat,
        "TIME": datetime.time.fromisoformat,
        "FLOAT": float,
        "DOUBLE": float,
    }
    return readers[kind.name](value) if kind.name in readers else value


def declared(step: Step, connector: str) -> tuple[str, Schema]:
    """Return the CREATE TABLE statement and the schema of a source or sink."""
    columns = ", ".join(step["schemaComponents"])
    text = f"CREATE TABLE `{step['name']}` ({columns}) WITH ('connector' = '{connector}')"
    node = parse_statement(text)
    assert isinstance(node, CreateTable)
    return text, Schema(node.columns, node.watermark, node.primary_key)


def add_source(tables: StreamTableEnvironment, step: Step) -> None:
    """Register the rows of a source as a view."""
    text, schema = declared(step, "values")
    fields = schema.read_fields
    types = [field.data_type for field in fields]
    rows = [
        Row.of_kind(KINDS[kind], *map(value_of, values, types))
        for kind, *values in (step["dataBeforeRestore"] or []) + (step["dataAfterRestore"] or [])
    ]
    kinds = {row.get_row_kind() for row in rows}
    stream = tables._env.from_collection(rows, DataTypes.ROW(fields).to_type_info())
    relation: Relation = StreamScan(stream, fields, kinds != {RowKind.INSERT})
    if kinds != {RowKind.INSERT} and schema.primary_key and RowKind.UPDATE_BEFORE not in kinds:
        keys = tuple([relation.names.index(name) for name in schema.primary_key])
        relation = ChangelogNormalize(relation, keys)
    view = with_schema(
        relation, schema.columns, schema.watermark, tables._catalogs, SqlText(text), each_row=True
    )
    tables._catalogs.put([step["name"]], View(view), replaces=True)


def plain(text: str) -> str:
    """Round the decimal numbers in a formatted row to six significant digits."""
    return re.sub(r"-?\d+\.\d+(E-?\d+)?", lambda match: f"{float(match[0]):.6g}", text)


def expected(sink: Step) -> list[str]:
    """Return the changelog that Flink's program expects."""
    changes: list[str] = []
    for part in ("expectedBeforeRestore", "expectedAfterRestore"):
        changes += sink.get(f"{part}Strings") or [
            f"{kind}[{', '.join(map(java_text, values))}]" for kind, *values in sink[part] or []
        ]
    return [plain(change) for change in changes]


def java_text(value: Any) -> str:
    """Format a value as Java prints it."""
    if isinstance(value, dict):
        return f"{{{', '.join([f'{key}={java_text(item)}' for key, item in value.items()])}}}"
    return (
        "null" if value is None else str(value).lower() if isinstance(value, bool) else str(value)
    )


def table_of(changes: Sequence[str], keys: Sequence[int]) -> Any:
    """Materialize a changelog. With a key, keep only the latest row per key."""
    if not keys:
        rows: Counter[str] = Counter()
        for change in changes:
            rows[change[2:]] += -1 if change.startswith(("-U", "-D")) else 1
        return {row: count for row, count in rows.items() if count}
    latest: dict[Any, str] = {}
    for change in changes:
        values = change[3:-1].split(", ")
        key = tuple([values[place] for place in keys])
        if change.startswith("-D"):
            latest.pop(key, None)
        elif not change.startswith("-U"):
            latest[key] = change[2:]
    return latest


def run(statements: Sequence[str], sources: Sequence[Step], sink: Step) -> list[str]:
    """Run a program on flowyarn and return its changelog."""
    tables = StreamTableEnvironment.create()
    tables._env.set_parallelism(1)
    tables.get_config().set_local_timezone("UTC")
    for step in sources:
        add_source(tables, step)
    tables.execute_sql(declared(sink, "print")[0])
    for statement in statements[:-1]:
        tables.execute_sql(statement)
    node, text = parse_statement(statements[-1]), SqlText(statements[-1])
    if isinstance(node, Insert):
        insertion = InsertBinder(tables._session, text).insertion(node)
        relation, table, name = insertion.relation, insertion.table, insertion.name
    else:
        assert isinstance(node, Query), "a program must end with a query or an INSERT"
        relation = tables._session.bound(node, text)
        table, name = InsertBinder(tables._session).named_target(sink["name"])
    relation = sink_rows(relation, table, name)
    with tables._session.own_job():
        rows = tables._session.translation().rows(relation, local_times=True).set_parallelism(1)
        kind = rows.get_type()
        return [plain(to_java_string(row, kind)) for row in rows.execute_and_collect()]


def outcome(program: dict[str, Any]) -> tuple[str, str] | None:
    """Return a program's verdict and details, or None if it cannot be checked with SQL alone."""
    by_kind: dict[str, list[Step]] = {}
    for step in program["steps"]:
        by_kind.setdefault(step["step"], []).append(step)
    statements = [step["sql"] for step in by_kind.get("SqlTestStep", [])]
    sinks = by_kind.get("SinkTestStep", [])
    others = {"FunctionTestStep", "TemporalFunctionTestStep"} & by_kind.keys()
    if others or not statements or not sinks or not expected(sinks[0]):
        return None
    sink, expected_changes = sinks[0], expected(sinks[0])
    _, schema = declared(sink, "print")
    names = [column.name for column in schema.columns]
    keys = [names.index(name) for name in schema.primary_key]
    try:
        actual = run(statements, by_kind.get("SourceTestStep", []), sink)
    except FlowyarnError as error:
        is_refusal = isinstance(error, SqlError) and "not supported" in str(error)
        return "refused" if is_refusal else "error", str(error).partition("\n")[0]
    if keys and not any(change.startswith("-U") for change in expected_changes):
        actual = [change for change in actual if not change.startswith("-U")]
    if Counter(actual) == Counter(expected_changes):
        return "same changes", ""
    if table_of(actual, keys) == table_of(expected_changes, keys):
        return "same table", ""
    return "other result", f"{sorted(actual)[:5]}, and Flink's {sorted(expected_changes)[:5]}"


def main() -> None:
    """Print each program that fails or differs from Flink, and the count of each verdict."""
    counts: Counter[str] = Counter()
    for program in programs():
        if sys.argv[1:] and program["id"] not in sys.argv[1:]:
            continue
        result = outcome(program)
        if result is not None:
            counts[result[0]] += 1
            if result[1]:
                print(f"{program['id']}: {result[0]}: {result[1]}", flush=True)
    print(f"{counts.total()} programs:", dict(counts.most_common()))


if __name__ == "__main__":
    main()
