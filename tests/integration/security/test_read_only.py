"""Read-only commands leave external systems unchanged."""

from __future__ import annotations

import http.server
import json
import os
import sqlite3
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from commands import flow
from database_server import DatabaseServer
from external_systems import SYSTEMS, ExternalSystem, execute, files_in, with_clause
from iceberg import catalog_in
from kafka_server import KafkaServer
from standalone import StandaloneCluster

from flowyarn.errors import ReadOnlyError
from flowyarn.table import ExplainDetail

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

HEADER = """\
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment
env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
numbers = env.from_collection([1])
"""
FOOTER = """
numbers.map(step).name("step").print()
env.execute("job")
"""
#: A failed call of the function `step`, for `flow debug`.
CASE = {
    **dict.fromkeys(("job", "operator_id", "error"), ""),
    **{"operator": "step", "function": ("step", 0), "names": ("value",), "arguments": [1]},
}
COMMANDS = ("info", "rehearse", "debug", "apply")
#: Systems whose connector is also tested with another system.
VARIANTS = ("iceberg-hive", "iceberg-rest", "jdbc-mariadb", "upsert-kafka", "opensearch")


@pytest.fixture(scope="module")
def cluster(start_cluster_of_module: Callable[..., StandaloneCluster]) -> StandaloneCluster:
    return start_cluster_of_module(task_managers=1, slots=1)


class Inspector:
    """Writes a program and runs the read-only commands on it."""

    def __init__(self, directory: Path, request: pytest.FixtureRequest) -> None:
        self.directory = directory
        self.program = directory / "job.py"
        self._request = request
        directory.mkdir()
        (directory / "jobs.yaml").write_text("jobs:\n  job: job.py\n")
        (directory / "case").write_text(repr(CASE))

    def write(self, top_level: str = "", function: str = "pass") -> None:
        step = textwrap.indent(f"{textwrap.dedent(function)}\nreturn value", "    ")
        self.program.write_text(
            f"{HEADER}{textwrap.dedent(top_level)}\ndef step(value):\n{step}{FOOTER}"
        )

    def run(self, command: str, *options: object, code: int = 0) -> str:
        if command == "apply":
            return self.apply("--dry-run", *options, code=code)
        command_options = {
            "rehearse": ("--against", self.program),
            "debug": ("--case", self.directory / "case"),
        }
        return flow(command, *command_options.get(command, ()), *options, self.program, code=code)

    def apply(self, *options: object, code: int = 0) -> str:
        address = f"localhost:{self._request.getfixturevalue('cluster').rest_port}"
        return flow("apply", "-m", address, *options, self.directory, code=code)


@pytest.fixture
def inspector(tmp_path: Path, request: pytest.FixtureRequest) -> Inspector:
    return Inspector(tmp_path / "program", request)


def sql_program(system: ExternalSystem) -> str:
    return f"""
env.get_configuration().set_string("execution.runtime-mode", "BATCH")
tables = StreamTableEnvironment.create(env)
for statement in {[*system.setup, *system.changes]!r}:
    tables.execute_sql(statement)
inserts = tables.create_statement_set()
for statement in {system.inserts!r}:
    inserts.add_insert_sql(statement)
inserts.attach_as_datastream()
{system.python}"""


def system_cases() -> Iterator[Any]:
    for name, (server, _) in SYSTEMS.items():
        for command in (*COMMANDS, "explain"):
            is_slow = server is None and (name, command) != ("iceberg-jdbc", "apply")
            marks = [pytest.mark.slow] if is_slow else []
            # CI tests every command on one system, and every connector with the command that runs
            # the whole job.
            if name in VARIANTS or (name != "iceberg-jdbc" and command != "rehearse"):
                marks.append(pytest.mark.extended)
            # The name is wrapped in a list so that it is not mistaken for a server fixture.
            yield pytest.param([name], server, command, id=f"{name}-{command}", marks=marks)


@pytest.mark.slow
@pytest.mark.parametrize("names, server, command", list(system_cases()))
def test_read_only_command_leaves_external_system_unchanged(
    names: list[str],
    server: str | None,
    command: str,
    inspector: Inspector,
    request: pytest.FixtureRequest,
    tmp_path: Path,
) -> None:
    data = request.getfixturevalue("server_directory") if server else tmp_path / "data"
    data.mkdir(exist_ok=True)
    system = SYSTEMS[names[0]][1](server and request.getfixturevalue(server), data)
    inspector.write(sql_program(system))
    before = system.contents()
    if command == "explain":
        tables = execute(*system.setup)
        for insert in system.inserts[: 1 if system.changes else None]:
            tables.execute_sql(f"EXPLAIN JSON_EXECUTION_PLAN {insert}")
    else:
        inspector.run(command)
    assert system.contents() == before
    if command == "info":  # the same program does change the system when it runs
        flow("run", "-t", "local", inspector.program)
        assert system.contents() != before


@pytest.mark.slow
def test_explain_does_not_create_a_missing_iceberg_table(tmp_path: Path) -> None:
    options = {"connector": "iceberg", "catalog-name": "lake", **catalog_in(tmp_path).options}
    tables = execute(f"CREATE TABLE t (id BIGINT) {with_clause(options)}")
    tables.execute_sql("EXPLAIN JSON_EXECUTION_PLAN SELECT * FROM t")
    tables.from_path("t").explain(ExplainDetail.JSON_EXECUTION_PLAN)
    assert files_in(tmp_path) == {}
    tables.execute_sql("INSERT INTO t VALUES (1)")
    assert [tuple(row) for row in tables.execute_sql("SELECT * FROM t").collect()] == [(1,)]


@pytest.mark.slow
def test_flow_apply_does_not_execute_ddl_again_for_an_unchanged_job(
    inspector: Inspector, tmp_path: Path
) -> None:
    options = {"type": "iceberg", **catalog_in(tmp_path).options}
    (inspector.directory / "jobs.yaml").write_text("jobs:\n  recreates: job.sql\n")
    (inspector.directory / "job.sql").write_text(
        f"CREATE CATALOG lake {with_clause(options)};"
        "SET 'execution.checkpointing.interval' = '1 s';"
        "DROP TABLE IF EXISTS lake.`default`.t; CREATE TABLE lake.`default`.t (id BIGINT);"
        "CREATE TABLE ticks (id BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');"
        "INSERT INTO lake.`default`.t SELECT id FROM ticks;"
    )
    inspector.apply()
    table_id = catalog_in(tmp_path).load_table("default", "t").metadata.table_uuid
    inspector.apply()
    assert catalog_in(tmp_path).load_table("default", "t").metadata.table_uuid == table_id


# ------------------------------------------------------------------------------------ user code


class WebServer(http.server.ThreadingHTTPServer):
    """An HTTP server that counts incoming requests."""

    requests = 0

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.server.requests += 1  # type: ignore[attr-defined]
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            pass


@pytest.fixture
def web() -> Iterator[WebServer]:
    with WebServer(("127.0.0.1", 0), WebServer.Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def request_to(web: WebServer) -> str:
    return f"import urllib.request; urllib.request.urlopen('http://127.0.0.1:{web.server_port}')"


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.slow
def test_module_level_code_can_connect_only_to_hosts_named_in_the_allow_option(
    command: str, inspector: Inspector, web: WebServer
) -> None:
    inspector.write(request_to(web))
    output = inspector.run(command, code=1)
    assert "the program would connect to 127.0.0.1 (job.py, line 6)" in output
    assert "--allow 127.0.0.1" in output
    assert web.requests == 0
    inspector.run(command, "--allow", "localhost")
    assert web.requests > 0


@pytest.mark.slow
def test_function_run_by_flow_debug_cannot_open_network_connections(
    inspector: Inspector, web: WebServer
) -> None:
    inspector.write(function=request_to(web))
    assert "step() would connect to 127.0.0.1" in inspector.run("debug", code=1)
    assert web.requests == 0


@pytest.mark.slow
def test_dry_run_prevents_the_program_from_executing_a_job_in_a_local_environment(
    inspector: Inspector, tmp_path: Path
) -> None:
    inspector.write(
        f"""
        local = StreamExecutionEnvironment.create_local_environment(1)
        local.from_collection([1]).write_as_text({str(tmp_path / "out")!r})
        local.execute()
        """
    )
    assert "cannot run a job" in inspector.run("apply", code=1)
    assert not (tmp_path / "out").exists()


def attempt(directory: Path, statements: dict[str, str], *allowed: str) -> dict[str, bool]:
    """Execute statements in a read-only process, and return which of them were blocked."""
    script = directory / "attempt.py"
    script.write_text(
        f"""
import asyncio, concurrent.futures, json, multiprocessing, os, pathlib, shutil, socket, sqlite3
import subprocess, sys, tempfile, threading, urllib.request
from flowyarn.system import read_only
if __name__ == "__main__":
    read_only.enter_read_only_mode({allowed!r})
    results = {{}}
    for name, statement in {statements!r}.items():
        read_only._guard.blocked.clear()
        try:
            exec(compile(statement, __file__, "exec"))
        except Exception:
            if not read_only.blocked_effects():
                raise
        results[name] = bool(read_only.blocked_effects())
    print(json.dumps(results))
"""
    )
    done = subprocess.run([sys.executable, script], cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    results: dict[str, bool] = json.loads(done.stdout)
    return results


def test_read_only_mode_blocks_network_connections_and_subprocesses(
    web: WebServer, tmp_path: Path
) -> None:
    url, address = f"'http://127.0.0.1:{web.server_port}'", f"('127.0.0.1', {web.server_port})"
    statements = {
        "pool": "concurrent.futures.ThreadPoolExecutor()"
        f".submit(urllib.request.urlopen, {url}).result()",
        "thread": f"t = threading.Thread(target=urllib.request.urlopen, args=[{url}])\n"
        "t.start(); t.join()",
        "asyncio": f"asyncio.run(asyncio.open_connection(*{address}))",
        "connect_ex": f"socket.socket().connect_ex({address})",
        "udp": f"socket.socket(type=socket.SOCK_DGRAM).sendmsg([b'x'], [], 0, {address})",
        "subprocess": "subprocess.run(['touch', 'marker'])",
        "system": "os.system('touch marker')",
        "spawn": "multiprocessing.get_context('spawn').Process(target=os.mkdir, args=['marker'])"
        ".start()",
        "hdfs": "import hdfs_native; hdfs_native.Client('hdfs://127.0.0.1:1').delete('/', True)",
    }
    assert attempt(tmp_path, statements) == dict.fromkeys(statements, True)
    assert web.requests == 0
    assert not (tmp_path / "marker").exists()


@pytest.mark.slow
def test_read_only_mode_protects_existing_files_but_allows_creating_new_ones(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    (data / "empty").mkdir(parents=True)
    (data / "file").write_text("rows")
    (tmp_path / "link").symlink_to(data / "file")
    with closing(sqlite3.connect(data / "db")) as database:
        database.execute("CREATE TABLE t (id)")
    before = files_in(data)
    destructive = {
        "rmtree": "shutil.rmtree('data', ignore_errors=True)",
        "unlink": "pathlib.Path('data/file').unlink()",
        "rmdir": "os.rmdir('empty', dir_fd=os.open('data', os.O_RDONLY))",
        "overwrite": "open('data/file', 'w')",
        "update": "open('link', 'r+')",
        "truncate": "os.truncate('data/file', 0)",
        "move": "shutil.move('data', 'moved')",
        "replace": "open('new', 'w'); os.replace('new', 'data/file')",
        "sqlite": "sqlite3.connect('data/db').execute('DROP TABLE t')",
        "attach": "sqlite3.connect('').executescript('ATTACH \"data/db\" AS o; DROP TABLE t')",
    }
    harmless = {
        "read": "open('data/file').read(); sqlite3.connect('data/db').execute('SELECT * FROM t')",
        "temporary": "with tempfile.TemporaryDirectory() as d: pathlib.Path(d, 'x').touch()",
        "rewrite": "open('own', 'w'); open('own', 'w'); os.remove('own')",
        "pragma": "sqlite3.connect('data/db').executescript('PRAGMA user_version = 7')",
        "system": "import ctypes.util as u, platform; platform.processor(); u.find_library('c')",
        "null": "open(os.devnull, 'w')",
    }
    expected = dict.fromkeys(destructive, True) | dict.fromkeys(harmless, False)
    assert attempt(tmp_path, destructive | harmless) == expected
    assert files_in(data) == before
    assert attempt(tmp_path, {"allowed": destructive["unlink"]}, "data") == {"allowed": False}


def test_read_only_mode_blocks_connections_by_postgresql_clients(
    postgresql: DatabaseServer, tmp_path: Path
) -> None:
    login = f"host=127.0.0.1 port={postgresql.port} user=flow password={postgresql.password}"
    statements = {
        "psycopg": f"import psycopg; psycopg.connect({login!r})",
        "async": f"import psycopg; asyncio.run(psycopg.AsyncConnection.connect({login!r}))",
        "psycopg2": f"import psycopg2; psycopg2.connect({login!r})",
    }
    assert attempt(tmp_path, statements) == dict.fromkeys(statements, True)
    assert attempt(tmp_path, statements, "127.0.0.1") == dict.fromkeys(statements, False)


def test_user_function_cannot_write_to_kafka_during_a_dry_run(
    kafka: KafkaServer, inspector: Inspector
) -> None:
    topic = kafka.new_topic()
    inspector.write(
        "from confluent_kafka import Producer",
        f"""
        producer = Producer({{"bootstrap.servers": "127.0.0.1:{kafka.port}"}})
        producer.produce({topic!r}, b"x")
        producer.flush()
        """,
    )
    assert "step() would connect to 127.0.0.1" in inspector.run("rehearse", code=1)
    assert kafka.read(topic) == []
    inspector.run("rehearse", "--allow", "127.0.0.1")
    assert len(kafka.read(topic)) == 3


def test_jdbc_source_query_cannot_modify_the_database_during_a_dry_run(
    database: DatabaseServer, inspector: Inspector
) -> None:
    table = database.new_table("id BIGINT")
    database.query(f"INSERT INTO {table} VALUES (1)")
    inspector.write(
        f"""
        from flowyarn.common import WatermarkStrategy
        from flowyarn.connectors.jdbc.source import JdbcSource
        builder = JdbcSource.builder().set_db_url({database.url!r}).set_username("flow")
        builder.set_password({database.password!r}).set_sql("DELETE FROM {table} RETURNING id")
        env.from_source(builder.build(), WatermarkStrategy.no_watermarks(), "queue").print()
        """
    )
    assert "read" in inspector.run("rehearse", code=1).lower().partition("only")[0]
    assert database.query(f"SELECT id FROM {table}") == [(1,)]


# ------------------------------------------------------------------------------------- plug-ins

PLUGIN = """
import os, urllib.request
from flowyarn.table.connectors.base import Connector

class Planner(Connector):
    name = "planner"
    side_effect_free = "DECLARED" in os.environ

    def write(self, rows, table, name):
        urllib.request.urlopen(os.environ["URL"])
        return rows.print()

class Catalog:
    side_effect_free = "DECLARED" in os.environ

    def __init__(self, options):
        urllib.request.urlopen(os.environ["URL"])

    def databases(self):
        urllib.request.urlopen(os.environ["URL"])
        return ["default"]
"""


@pytest.fixture
def plugin(web: WebServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = tmp_path / "packages" / "plugin-1.dist-info"
    package.mkdir(parents=True)
    (package / "METADATA").write_text("Name: plugin\nVersion: 1\n")
    (package / "entry_points.txt").write_text(
        "[flowyarn.connectors]\nplanner = planner_plugin:Planner\n"
        "[flowyarn.catalogs]\nplanner = planner_plugin:Catalog\n"
    )
    (package.parent / "planner_plugin.py").write_text(PLUGIN)
    monkeypatch.setenv("PYTHONPATH", str(package.parent), prepend=os.pathsep)
    monkeypatch.setenv("URL", f"http://127.0.0.1:{web.server_port}")
    monkeypatch.syspath_prepend(package.parent)


@pytest.mark.usefixtures("plugin")
@pytest.mark.parametrize("kind", ["connector", "catalog type"])
@pytest.mark.slow
def test_plugin_runs_only_if_it_declares_no_side_effects(
    kind: str, web: WebServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    catalog = "CREATE CATALOG c WITH ('type' = 'planner');" if kind != "connector" else ""
    script = tmp_path / "job.sql"
    script.write_text(
        f"{catalog} CREATE TABLE t (n INT) WITH ('connector' = 'planner');INSERT INTO t VALUES (1);"
    )
    assert f"{kind} 'planner' cannot be used in read-only mode" in flow("info", script, code=1)
    assert web.requests == 0
    flow("info", "--allow", "planner", script)
    monkeypatch.setenv("DECLARED", "1")
    flow("info", script)
    assert web.requests > 0


@pytest.mark.usefixtures("plugin")
def test_explain_statement_rejects_a_connector_not_declared_free_of_side_effects() -> None:
    tables = execute("CREATE TABLE t (n INT) WITH ('connector' = 'planner')")
    with pytest.raises(ReadOnlyError, match="connector 'planner' cannot be used"):
        tables.execute_sql("EXPLAIN INSERT INTO t VALUES (1)")


@pytest.mark.slow
def test_dry_run_reads_a_bounded_source_only_if_it_declares_no_side_effects(
    inspector: Inspector, web: WebServer
) -> None:
    source = f"""
        from flowyarn.common import WatermarkStrategy
        from flowyarn.io.number_seq import NumberSequenceSource
        class Queue(NumberSequenceSource):
            side_effect_free = DECLARED
            def create_reader(self, context):
                {request_to(web)}
                return super().create_reader(context)
        env.from_source(Queue(1, 3), WatermarkStrategy.no_watermarks(), "queue").print()
    """
    inspector.write(source.replace("DECLARED", "False"))
    assert "source Queue cannot be used in read-only mode" in inspector.run("rehearse", code=1)
    assert web.requests == 0
    inspector.write(source.replace("DECLARED", "True"))
    inspector.run("rehearse")
    assert web.requests == 3
