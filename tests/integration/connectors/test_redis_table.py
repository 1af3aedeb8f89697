"""Tests of the `redis` table connector against a real server, which redis-py reads and writes."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest
from deadline import DEADLINE_S
from external_systems import with_clause
from ports import free_port
from processes import await_condition
from redis import Redis
from services import Service

from flowyarn.common import Configuration, Row, RowKind, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors import NumberSequenceSource
from flowyarn.errors import JobFailedError
from flowyarn.table import Schema, StreamTableEnvironment

pytestmark = pytest.mark.integration

KEY = "id INT PRIMARY KEY NOT ENFORCED"
HASH, JSON = {"mode": "HASH"}, {"format": "json"}
CACHES = {
    "none": {},
    "partial": {"lookup.cache": "PARTIAL", "lookup.partial-cache.max-rows": 20},
    "full": {"lookup.cache": "FULL", "lookup.full-cache.periodic-reload.interval": "1 h"},
}
RESTARTS = {
    "execution.checkpointing.interval": "100 ms",
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "2",
    "restart-strategy.fixed-delay.delay": "0 s",
}


class Tables:
    """A session that declares Redis tables."""

    def __init__(self, server: Service, parallelism: int = 1, **settings: str) -> None:
        self._server = server
        self.env = StreamExecutionEnvironment.get_execution_environment(Configuration(settings))
        self.env.set_parallelism(parallelism)
        self.session = StreamTableEnvironment.create(self.env)
        self.session.get_config().set("table.local-time-zone", "Asia/Tokyo")

    def create(self, name: str, columns: str, *options: dict[str, Any]) -> None:
        merged = {"connector": "redis", "host": "127.0.0.1", "port": self._server.port}
        merged |= {"password": self._server.password, "key-prefix": f"{name}:"}
        for part in options:
            merged |= part
        self.session.execute_sql(f"CREATE TABLE {name} ({columns}) {with_clause(merged)}")

    def insert(self, statement: str) -> None:
        self.session.execute_sql(f"INSERT INTO {statement}").wait()

    def look_up(self, select: str, keys: str, on: str = "t.id = k", hint: str = "") -> list[Any]:
        """Join the values `keys` as the column `k` with the table `t`."""
        query = f"""SELECT {hint} {select}
            FROM (SELECT k, PROCTIME() AS p FROM (VALUES {keys}) AS v(k)) AS e
            JOIN t FOR SYSTEM_TIME AS OF e.p ON {on}"""
        with self.session.execute_sql(query).collect() as rows:
            return [tuple(row) for row in rows]


@pytest.fixture
def tables(redis: Service) -> Tables:
    return Tables(redis)


@pytest.fixture
def client(redis: Service) -> Iterator[Any]:
    with Redis(port=redis.port, password=redis.password) as client:
        client.flushall()
        yield client


#: A type, a value in SQL, the bytes that the sink writes, and other bytes for the same value.
VALUES = [
    ("STRING", "'é:\\'", "é:\\".encode(), None),
    ("STRING", "''", b"", None),
    ("CHAR(2)", "'ab'", b"ab", None),
    ("BYTES", "x'00ff'", b"\x00\xff", None),
    ("BOOLEAN", "TRUE", b"true", b"1"),
    ("TINYINT", "-128", b"-128", None),
    ("SMALLINT", "300", b"300", None),
    ("INT", "0", b"0", None),
    ("BIGINT", "9223372036854775807", b"9223372036854775807", None),
    ("FLOAT", "0.1", b"0.1", b"1e-1"),
    ("DOUBLE", "1E10", b"1.0E10", b"10000000000"),
    ("DOUBLE", "'-Infinity'", b"-Infinity", b"-inf"),
    ("DECIMAL(10, 2)", "12.5", b"12.50", b"12.495"),
    ("DECIMAL(38, 10)", "0.0000000001", b"0.0000000001", b"1E-10"),
    ("DATE", "DATE '1969-12-31'", b"1969-12-31", None),
    ("TIME(3)", "TIME '12:30:10.25'", b"12:30:10.25", b"12:30:10.250"),
    ("TIME", "TIME '12:30:00'", b"12:30:00", b"12:30"),
    (
        "TIMESTAMP(3)",
        "'2026-01-31 12:30:00.25'",
        b"2026-01-31 12:30:00.25",
        b"2026-01-31T12:30:00.2509",
    ),
    (
        "TIMESTAMP_LTZ(6)",
        "'2026-01-31 09:00:00'",
        b"2026-01-31 00:00:00Z",
        b"2026-01-31T01:00+01:00",
    ),
    ("ARRAY<DECIMAL(5, 1)>", "ARRAY[100.0, NULL]", b"[100,null]", b"[99.96, null]"),
    ("MAP<STRING, INT>", "MAP['a', 1]", b'{"a":1}', None),
    (
        "ROW<n INT, ts TIMESTAMP_LTZ(3)>",
        "ROW(1, TO_TIMESTAMP_LTZ(1500, 3))",
        b'{"n":1,"ts":"1970-01-01 00:00:01.5Z"}',
        b'{"ts": "1970-01-01 00:00:01.500Z", "n": 1}',
    ),
]
COLUMNS = ", ".join([f"c{n} {case[0]}" for n, case in enumerate(VALUES)])
LITERALS = ", ".join([f"CAST({value} AS {data_type})" for data_type, value, *_ in VALUES])


def test_sink_writes_the_documented_form_of_every_type(tables: Tables, client: Any) -> None:
    tables.create("t", f"{KEY}, {COLUMNS}", HASH)
    tables.insert(f"t SELECT 1, {LITERALS}")
    assert client.hgetall("t:1") == {b"c%d" % n: case[2] for n, case in enumerate(VALUES)}


@pytest.mark.parametrize("cache", ["none", "full"])
def test_lookup_reads_the_documented_forms_of_every_type(
    cache: str, tables: Tables, client: Any
) -> None:
    client.hset("t:1", mapping={f"c{n}": case[2] for n, case in enumerate(VALUES)})
    client.hset("t:2", mapping={f"c{n}": case[3] or case[2] for n, case in enumerate(VALUES)})
    client.hset("t:3", "other", "x")
    tables.create("t", f"{KEY}, {COLUMNS}", HASH, CACHES[cache])
    (expected,) = tables.session.execute_sql(f"SELECT {LITERALS}").collect()
    rows = tables.look_up("t.*", "(1), (2), (3), (4)")
    assert [row[1:] for row in rows] == [tuple(expected)] * 2


@pytest.mark.parametrize("cache", ["none", "full"])
def test_key_consists_of_the_escaped_key_columns(cache: str, tables: Tables, client: Any) -> None:
    columns = (
        "v INT, d DECIMAL(4, 1), s STRING, ts TIMESTAMP_LTZ(3), PRIMARY KEY (s, ts, d) NOT ENFORCED"
    )
    tables.create("t", columns, {"key-prefix": "[t]*"}, CACHES[cache])
    moment = "TO_TIMESTAMP_LTZ(0, 3)"
    tables.insert(f"t VALUES (5, 2, 'a:\\', {moment})")
    assert client.mget(rb"[t]*a\:\\:1970-01-01 00\:00\:00Z:2.0") == [b"5"]
    client.mset({"[t]*other": "x", "t": "x"})
    on = f"d = k AND ts = {moment} AND 'a:\\' = s"
    assert tables.look_up("k, v", "(1), (2), (99999)", on) == [(2, 5)]


def test_lookup_join_evaluates_equalities_outside_the_key(tables: Tables, client: Any) -> None:
    client.mset({"t:1": "1", "t:2": "7", "t:3": "3"})
    tables.create("t", f"{KEY}, n BIGINT")
    keys = "(1.0), (2.0), (3.5), (99999999999.0)"
    assert tables.look_up("id", keys, "n = k AND id = k") == [(1,)]


@pytest.mark.parametrize("cache", ["NONE", "FULL"])
def test_lookup_key_can_be_a_constant(cache: str, tables: Tables, client: Any) -> None:
    client.mset({"t:1": "10", "t:2": "20"})
    reload = {"lookup.full-cache.periodic-reload.interval": "1 h"} if cache == "FULL" else {}
    tables.create("t", f"{KEY}, n BIGINT", {"lookup.cache": cache}, reload)
    assert sorted(tables.look_up("k, n", "(5), (6)", "id = 2")) == [(5, 20), (6, 20)]
    assert tables.look_up("k, n", "(5), (6)", "id = 3") == []


@pytest.mark.parametrize(
    ("form", "stored"),
    [
        ("json", b'{"price":1.5,"ts":"1970-01-01 00:00:01.5Z"}'),
        ("csv", b'1.5,"1970-01-01 00:00:01.5Z"'),
    ],
)
def test_format_stores_the_columns_outside_the_key(
    form: str, stored: bytes, tables: Tables, client: Any
) -> None:
    tables.create(
        "t", f"price DECIMAL(4, 1), {KEY}, ts TIMESTAMP_LTZ(3)", {"format": form, "ttl": 900}
    )
    tables.insert("t VALUES (1.5, 1, TO_TIMESTAMP_LTZ(1500, 3))")
    assert client.get("t:1") == stored
    assert 0 < client.ttl("t:1") <= 900
    client.set("t:2", stored.replace(b"1.5,", b"2.46,"))
    rows = tables.look_up("price, CAST(ts AS STRING)", "(2)")
    assert rows == [(Decimal("2.5"), "1970-01-01 09:00:01.500")]


def test_ttl_never_expires_the_other_fields_of_a_hash(tables: Tables, client: Any) -> None:
    client.hset("t:1", "b", "old")
    client.hset("t:2", "other", "x")
    tables.create("t", f"{KEY}, a INT, b STRING", HASH, {"ttl": 900})
    tables.insert("t VALUES (1, 5, CAST(NULL AS STRING))")
    assert client.hgetall("t:1") == {b"a": b"5"}
    if client.execute_command("COMMAND LIST", "FILTERBY", "PATTERN", "hexpire"):
        tables.insert("t VALUES (2, 5, 'b')")
        assert [ttl > 0 for ttl in client.httl("t:2", "a", "b", "other")] == [True, True, False]
    else:
        assert 0 < client.ttl("t:1") <= 900
        with pytest.raises(
            JobFailedError, match="would also expire fields of the Redis hash 't:2'"
        ):
            tables.insert("t VALUES (2, 5, 'b')")
        assert client.hgetall("t:2") == {b"other": b"x"}
    assert client.ttl("t:2") == -1


@pytest.mark.parametrize(
    ("options", "value"),
    [({}, "1"), ({}, "NULL"), (HASH, "1"), ({**HASH, "ttl": 5}, "1")],
    ids=["set", "delete", "hash", "expiring-hash"],
)
def test_sink_leaves_a_key_of_another_type_unchanged(
    options: dict[str, Any], value: str, tables: Tables, client: Any
) -> None:
    client.rpush("t:1", "x")
    tables.create("t", f"{KEY}, n INT", options)
    with pytest.raises(JobFailedError, match=r"(?s)key 't:1' is not a .* 'n'.*key-prefix"):
        tables.insert(f"t VALUES (1, CAST({value} AS INT))")
    assert (client.lrange("t:1", 0, -1), client.ttl("t:1")) == ([b"x"], -1)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "key 't:1' has the value '1.5' for column 'n', which is not a valid INT.*TRY_CAST"),
        (HASH, "key 't:1' is not a hash, so it cannot store 'n'.*set 'mode'"),
        (JSON, "key 't:1' is not a row with the columns 'n' in the format json.*correct the value"),
        ({"password": "wrong"}, "authentication with Redis .* failed.*'password'"),
    ],
    ids=["value", "type", "format", "password"],
)
def test_lookup_error_names_its_cause_and_remedy(
    options: dict[str, Any], message: str, tables: Tables, client: Any
) -> None:
    client.set("t:1", "1.5")
    tables.create("t", f"{KEY}, n INT", options)
    with pytest.raises(JobFailedError, match=f"(?s){message}"):
        tables.look_up("n", "(1)")


def test_table_reports_an_unreachable_server_after_its_retries(tables: Tables) -> None:
    retries = {"lookup.max-retries": 1, "sink.max-retries": 1}
    tables.create("t", f"{KEY}, n INT", {"port": free_port()}, retries)
    with pytest.raises(JobFailedError, match="cannot reach Redis"):
        tables.look_up("n", "(1)")
    with pytest.raises(JobFailedError, match="cannot reach Redis"):
        tables.insert("t VALUES (1, 1)")


def test_table_connects_with_tls_as_a_user(redis: Service, tables: Tables, client: Any) -> None:
    tls = {
        "port": redis.port + 1,
        "ssl": True,
        "ssl.ca-certificates": redis.directory / "data/ca.pem",
    }
    tables.create("t", f"{KEY}, n INT", tls, {"username": "flow", "database": 2})
    tables.insert("t VALUES (1, 5)")
    assert tables.look_up("n", "(1)") == [(5,)]
    assert list(client.info("keyspace")) == ["db2"]


def test_lookup_retry_finds_a_key_that_was_cached_as_missing(tables: Tables, client: Any) -> None:
    tables.create("t", f"{KEY}, n INT", CACHES["partial"])
    tables.create("copy", f"{KEY}, n INT")
    client.config_resetstat()
    result = tables.session.execute_sql("""INSERT INTO copy
        SELECT /*+ LOOKUP('table' = 't', 'retry-predicate' = 'lookup_miss',
            'retry-strategy' = 'fixed_delay', 'fixed-delay' = '20 ms', 'max-attempts' = '9999') */
            t.*
        FROM (SELECT 1 AS k, PROCTIME() AS p) AS e JOIN t FOR SYSTEM_TIME AS OF e.p ON id = k""")
    await_condition(lambda: client.info("stats")["keyspace_misses"] >= 2)
    # The next attempt finds that the server has closed its connection.
    client.client_kill_filter(_type="normal", skipme=True)
    client.set("t:1", 5)
    result.wait()
    assert client.get("copy:1") == b"5"


# ------------------------------------------------------------------------------------- recovery

#: Parts of keys. Without escaping, different pairs of them would have the same Redis key.
PARTS = ["a", "a:", ":a", "", ":", "\\", "a\\", "\\:"]


def redis_key(*parts: str) -> bytes:
    escaped = ["".join([f"\\{c}" if c in ":\\" else c for c in part]) for part in parts]
    return f"totals:{':'.join(escaped)}".encode()


@pytest.mark.extended(except_for=["0"])
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(9))
def test_random_changes_are_joined_and_upserted_despite_a_failure(
    seed: int, redis: Service, client: Any, tmp_path: Path
) -> None:
    random, marker = Random(seed), tmp_path / "failed"
    layout = [HASH, JSON, {}][seed % 3]
    cache = list(CACHES.values())[(seed + 1 + seed // 3) % 3]
    tables = Tables(redis, 1 + (seed + 2 * (seed // 3) + 1) % 3, **RESTARTS)

    prices = {item: random.choice([None, random.randrange(1, 500)]) for item in range(40)}
    for item, cents in prices.items():
        client.hset(
            f"items:{item}", mapping={"name": "x", **({"price": cents / 100} if cents else {})}
        )
    orders: dict[int, tuple[int, str, str, int]] = {}
    changes = []
    for _ in range(1500):
        number = random.randrange(120)
        if number in orders:
            changes.append(Row.of_kind(RowKind.DELETE, *orders.pop(number)))
        if random.random() < 0.6:
            orders[number] = number, *random.choices(PARTS, k=2), random.randrange(45)
            changes.append(Row(*orders[number]))

    contents: dict[bytes, Any] = {}
    for x in PARTS:
        for y in PARTS:
            key = redis_key(x, y)
            items = [order[3] for order in orders.values() if order[1:3] == (x, y)]
            matches = [prices.get(item) for item in items if item in prices]
            cents = sum(filter(None, matches))
            total = f"{cents // 100}.{cents % 100:02}".encode() if cents else None
            if layout is HASH:
                fields = {b"n": b"%d" % len(matches) if matches else None, b"total": total}
                if random.random() < 0.3:
                    fields[b"other"] = b"x"
                    client.hset(key, "other", "x")
                contents[key] = {name: value for name, value in fields.items() if value}
            elif layout is JSON:
                contents[key] = matches and {"n": len(matches), "total": cents / 100 or None}
            else:
                contents[key] = total

    def fail_once(position: int) -> int:
        if not marker.exists():
            time.sleep(0.0005)  # lets checkpoints complete, and makes the replay's batches larger
            if position == len(changes) * 2 // 3:
                marker.touch()
                raise OSError("injected failure")
        return position

    row_type = Types.ROW_NAMED(
        ["id", "x", "y", "item"], [Types.INT(), Types.STRING(), Types.STRING(), Types.INT()]
    )
    positions = tables.env.from_source(NumberSequenceSource(0, len(changes) - 1), None, "positions")
    stream = positions.set_parallelism(1).map(lambda n: changes[fail_once(n)], row_type)
    schema = Schema.new_builder().column_by_expression("p", "PROCTIME()").build()
    view = tables.session.from_changelog_stream(stream.set_parallelism(1), schema)
    tables.session.create_temporary_view("orders", view)
    tables.create("items", f"{KEY}, name STRING, price DECIMAL(6, 2)", HASH, cache)
    count, column = ("COUNT(*),", "n BIGINT,") if layout else ("", "")
    columns = f"x STRING, y STRING, {column} total DECIMAL(10, 2), PRIMARY KEY (x, y) NOT ENFORCED"
    tables.create("totals", columns, layout)
    tables.insert(f"""totals SELECT x, y, {count} SUM(price)
        FROM orders JOIN items FOR SYSTEM_TIME AS OF orders.p ON items.id = item GROUP BY x, y""")

    assert marker.exists()
    read = client.hgetall if layout is HASH else client.get
    stored = {key: read(key) for key in client.keys("totals:*")}
    if layout is JSON:
        stored = {key: json.loads(value) for key, value in stored.items()}
    assert stored == {key: value for key, value in contents.items() if value}


def test_replay_deletes_the_rows_that_a_failed_attempt_wrote(
    redis: Service, client: Any, tmp_path: Path
) -> None:
    marker, count = tmp_path / "failed", 400
    tables = Tables(redis, **{**RESTARTS, "execution.checkpointing.interval": "1 h"})

    def change(number: int) -> Row:
        """Insert and then delete all keys. The replay is fast enough to fit in one mini-batch."""
        if not marker.exists():
            time.sleep(0.003)
            if number == count:
                marker.touch()
                raise OSError("injected failure")
        return Row.of_kind(RowKind.INSERT if number < count else RowKind.DELETE, number % count)

    numbers = tables.env.from_source(NumberSequenceSource(0, 2 * count - 1), None, "numbers")
    changes = numbers.map(change, Types.ROW_NAMED(["id"], [Types.INT()]))
    tables.session.create_temporary_view("v", tables.session.from_changelog_stream(changes))
    tables.create("t", f"{KEY}, n BIGINT")
    tables.insert("t SELECT id, COUNT(*) FROM v GROUP BY id")
    assert marker.exists()
    assert client.keys() == []


@pytest.mark.extended
def test_cached_lookup_join_and_upsert_sink_survive_a_killed_slot(
    redis: Service, client: Any, tmp_path: Path
) -> None:
    count, groups, items = 40_000, 500, 70
    released, slot = tmp_path / "released", tmp_path / "slot"
    checkpoints = {"execution.checkpointing.dir": (tmp_path / "checkpoints").as_uri()}
    tables = Tables(redis, 2, **RESTARTS, **checkpoints)
    client.mset({f"prices:{item}": item * 3 for item in range(1, items)})

    def paced(number: int) -> int:
        """Report the process of this subtask, and keep the job running until it was killed."""
        if not slot.is_symlink() and number < count // 2:
            slot.symlink_to(str(os.getpid()))
        if not released.exists():
            time.sleep(0.001)
        return number

    numbers = tables.env.from_source(NumberSequenceSource(0, count - 1), None, "numbers")
    schema = Schema.new_builder().column_by_expression("p", "PROCTIME()").build()
    view = tables.session.from_data_stream(numbers.map(paced, Types.LONG()), schema)
    tables.session.create_temporary_view("numbers", view)
    cache = {**CACHES["partial"], "lookup.partial-cache.max-rows": items}
    tables.create("prices", f"{KEY}, price BIGINT", cache)
    tables.create("totals", "g BIGINT PRIMARY KEY NOT ENFORCED, n BIGINT, total BIGINT", HASH)
    client.config_resetstat()
    # HAVING deletes a row and inserts it again as its count grows.
    result = tables.session.execute_sql(f"""INSERT INTO totals
        SELECT MOD(f0, {groups}), COUNT(*), SUM(price)
        FROM numbers JOIN prices FOR SYSTEM_TIME AS OF numbers.p ON id = MOD(f0, {items})
        GROUP BY MOD(f0, {groups}) HAVING MOD(COUNT(*), 3) > 0""")

    def latest_checkpoint() -> int:
        paths = tmp_path.glob("checkpoints/*/chk-*/_metadata")
        return max([int(path.parent.name.removeprefix("chk-")) for path in paths], default=0)

    def writes() -> int:
        return client.info("commandstats").get("cmdstat_hset", {"calls": 0})["calls"]

    await_condition(lambda: slot.is_symlink() and writes())
    before = latest_checkpoint()
    await_condition(lambda: latest_checkpoint() > before + 1)
    checkpointed = writes()
    await_condition(lambda: writes() > checkpointed)
    os.kill(int(os.readlink(slot)), signal.SIGKILL)
    released.touch()
    result.wait(round(DEADLINE_S * 1000))

    expected = {}
    for group in range(groups):
        prices = [n % items * 3 for n in range(group, count, groups) if n % items]
        if len(prices) % 3:
            expected[b"totals:%d" % group] = {
                b"n": b"%d" % len(prices),
                b"total": b"%d" % sum(prices),
            }
    assert 0 < len(expected) < groups
    assert {key: client.hgetall(key) for key in client.keys("totals:*")} == expected
    # Each subtask fetched each key at most once per attempt, and there was a second attempt.
    assert 2 * items < client.info("commandstats")["cmdstat_get"]["calls"] <= 4 * items
