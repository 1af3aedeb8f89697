"""`flow savepoint inspect` shows the state of SQL operators as named columns."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
from old_savepoints import stop_with_savepoint
from processes import await_condition
from sql.reference_operators.comparison import VALUES

from flowyarn.common import Configuration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import StateError
from flowyarn.records.data_types import DataTypes
from flowyarn.state import SavepointReader
from flowyarn.state.sql_state import SqlState
from flowyarn.table import Schema, StreamTableEnvironment, TableDescriptor
from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.layout import Layout, to_column

pytestmark = pytest.mark.integration

#: More rows than an inline collection on RocksDB, or one snapshot entry of a map, can have.
_IDS: Final = range(600)
_TUMBLE: Final = "TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' DAY))"
_QUERIES: Final = [
    "SELECT k, COUNT(DISTINCT id), AVG(price) FROM t GROUP BY k",
    "SELECT id, k FROM t ORDER BY id DESC LIMIT 500",
    "SELECT a.id, b.price FROM t a JOIN t b ON a.k = b.k WHERE b.id = 3",
    f"SELECT MAX(id) FROM {_TUMBLE} GROUP BY window_start, window_end",
    "SELECT k, MIN(id) FROM t GROUP BY k, SESSION(ts, INTERVAL '1' SECOND)",
    "SELECT SUM(id) OVER (ORDER BY ts ROWS 2 PRECEDING) FROM t",
    "SELECT a.id, b.price FROM t a JOIN t b "
    "ON a.k = b.k AND a.ts BETWEEN b.ts AND b.ts + INTERVAL '1' SECOND",
]


def _savepoint(directory: Path, is_incremental: bool) -> SavepointReader:
    """Return a snapshot of the queries after all rows, with all windows still open."""
    (directory / "in").mkdir()
    (directory / "in" / "rows").write_text("".join(f"{n},a,-1.25\n" for n in _IDS))
    options = {"state.backend.type": "rocksdb", "execution.checkpointing.interval": "200 ms"}
    if is_incremental:
        options["execution.checkpointing.dir"] = f"{directory}/checkpoints"
        options["execution.checkpointing.externalized-checkpoint-retention"] = (
            "RETAIN_ON_CANCELLATION"
        )
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    env.set_parallelism(1)
    t_env = StreamTableEnvironment.create(env)
    t_env.get_config().set("table.local-time-zone", "UTC")
    t_env.execute_sql(f"""CREATE TABLE t (id BIGINT, k STRING, price DECIMAL(5, 2),
        ts AS TO_TIMESTAMP_LTZ(id * 2000, 3), WATERMARK FOR ts AS ts - INTERVAL '1' HOUR)
        WITH ('connector' = 'filesystem', 'path' = '{directory}/in', 'format' = 'csv',
        'source.monitor-interval' = '1 h')""")
    t_env.execute_sql(f"""CREATE TABLE progress (id BIGINT)
        WITH ('connector' = 'filesystem', 'path' = '{directory}/out', 'format' = 'csv')""")
    statements = t_env.create_statement_set()
    statements.add_insert_sql(f"INSERT INTO progress SELECT id FROM t WHERE id = {_IDS[-1]}")
    for query in _QUERIES:
        table = t_env.sql_query(query)
        schema = Schema.new_builder().from_row_data_type(table.get_schema().to_row_data_type())
        sink = TableDescriptor.for_connector("blackhole").schema(schema.build())
        statements.add_insert(sink.build(), table)
    statements.attach_as_datastream()
    client = env.execute_async()
    await_condition(lambda: list(directory.glob("out/part-*")))
    if is_incremental:
        client.cancel().result()
        await_condition(lambda: client.get_job_status().result().is_terminal_state())
        return SavepointReader.read(f"{directory}/checkpoints/{client.get_job_id()}")
    return SavepointReader.read(str(stop_with_savepoint(client, str(directory / "savepoints"))))


@pytest.mark.extended
@pytest.mark.parametrize("is_incremental", [False, True])
def test_sql_state_has_named_columns(tmp_path: Path, is_incremental: bool) -> None:
    savepoint = _savepoint(tmp_path, is_incremental)
    assert any(Path(savepoint.path).parent.glob("shared/*.sst")) == is_incremental

    def values(name: str) -> list[Any]:
        state = savepoint.state(name=name)
        assert state.to_table().num_rows == state.entries
        return [row["value"] for row in state.rows()]

    [group] = values("groups")
    assert sorted(group["accumulators"].pop("count_id")) == list(_IDS)
    assert group == {
        "accumulators": {
            "$rows": 600,
            "k": "a",
            "avg_price$count": 600,
            "avg_price$sum": "-750.00",
        },
        "result": {"k": "a", "count_id": 600, "avg_price": "-1.250000"},
    }
    assert values("rankings") == [[{"id": n, "k": "a"} for n in _IDS[:99:-1]]]
    lefts = sorted(sum(values("left"), []), key=lambda entry: entry["row"]["id"])
    assert lefts == [{"row": {"id": n, "k": "a"}, "copies": 1} for n in _IDS]
    assert values("right") == [[{"row": {"k": "a", "price": "-1.25"}, "copies": 1}]]
    assert list(savepoint.state(name="windows").rows()) == [
        {"key": 0, "window": {"end": 86_400_000}, "value": {"$rows": 600, "max_id": 599}}
    ]
    timed = [state for state in savepoint.states() if state.name == "rows"]
    lists = {name: rows for s in timed for row in s.rows() for name, rows in row["value"].items()}
    assert [row["id"] for row in lists["waiting"] + lists["left"]] == [*_IDS, *_IDS]
    assert {row["price"] for row in lists["right"]} == {"-1.25"}
    [sessions] = values("sessions")
    assert [(s["start"], s["contents"]["min_id"]) for s in sessions] == [
        (2000 * n, n) for n in _IDS
    ]


def test_packed_rows_of_every_type_are_decoded() -> None:
    types, names = list(VALUES), list(map(str, range(len(VALUES))))
    rows = [[[None, *pool][n % (len(pool) + 1)] for pool in VALUES.values()] for n in range(11)]
    columns = list(map(to_column, zip(*rows, strict=True), types))
    prefixes = to_column([b"sort key"] * len(rows), DataTypes.BYTES())
    packed = Layout(types).pack(columns, len(rows), prefixes)
    shape = json.dumps(shapes.rows(shapes.columns(names, types)))
    decoded = SqlState(list).decoded(shape, packed)
    assert canonical([list(row.values()) for row in decoded]) == canonical(rows)
    with pytest.raises(StateError, match="does not match its saved description"):
        SqlState(list).decoded(shape, [b"short"])


def test_nested_values_are_decoded_without_running_code(tmp_path: Path) -> None:
    payload = f"cos\nmkdir\n(V{tmp_path}/created\ntR.".encode()
    packed = Layout([DataTypes.BYTES()]).pack([to_column([payload], DataTypes.BYTES())], 1)
    SqlState(list).decoded(json.dumps(shapes.rows([["value", "pickle"]])), packed)
    assert not (tmp_path / "created").exists()


def test_sql_state_without_shapes_is_still_readable() -> None:
    savepoint = SavepointReader.read(str(Path(__file__).parents[2] / "sql_savepoints" / "0.1.0"))
    assert all(len(list(state.rows())) == state.entries for state in savepoint.states())
