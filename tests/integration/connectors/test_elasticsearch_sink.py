"""The sink for Elasticsearch and OpenSearch on real servers."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from services import SearchServer

from flowyarn.common import RestartStrategies, Types, WatermarkStrategy
from flowyarn.connectors.elasticsearch.client import BulkClient
from flowyarn.connectors.elasticsearch.requests import Request
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import WriteContext
from flowyarn.datastream.connectors.elasticsearch import (
    DeleteRequest,
    Elasticsearch7SinkBuilder,
    ElasticsearchEmitter,
    ElasticsearchSinkBuilderBase,
    FailedRequest,
    FlushBackoffType,
    IndexRequest,
    UpdateRequest,
)
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.connectors.opensearch import OpensearchSinkBuilder
from flowyarn.errors import JobFailedError
from flowyarn.table import TableEnvironment

pytestmark = pytest.mark.integration

COUNT = 5_000


def sink(
    server: SearchServer,
    emitter: ElasticsearchEmitter,
    kind: type[ElasticsearchSinkBuilderBase] = Elasticsearch7SinkBuilder,
) -> ElasticsearchSinkBuilderBase:
    return kind().set_hosts(server.address).set_emitter(emitter)


def numbers(env: StreamExecutionEnvironment, calm: Path, failed: Path) -> DataStream:
    """Return a stream of documents that is throttled until the file `calm` exists.

    The map function fails once, on the last number.
    """
    paths = str(calm), str(failed)

    def document(number: int) -> dict[str, int]:
        import time

        if number % 50 == 0 and not os.path.exists(paths[0]):
            time.sleep(0.02)
        if number == COUNT - 1 and not os.path.exists(paths[1]):
            open(paths[1], "w").close()
            raise ValueError("not yet")
        return {"n": number, "square": number * number}

    source = NumberSequenceSource(0, COUNT - 1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    return stream.map(document, output_type=Types.PICKLED_BYTE_ARRAY())


@pytest.mark.extended
def test_documents_are_written_once_despite_server_and_function_failures(
    elasticsearch: SearchServer, tmp_path: Path
) -> None:
    index = elasticsearch.new_index(n="integer", square="long")
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    env.enable_checkpointing(100)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 50))
    emitter = ElasticsearchEmitter.static_index(index, key_field="n")
    documents = numbers(env, tmp_path / "calm", tmp_path / "failed")
    documents.sink_to(sink(elasticsearch, emitter).set_bulk_flush_interval(20).build())
    job = env.execute_async()
    await_condition(lambda: len(elasticsearch.documents(index)) > 100)
    elasticsearch.kill()
    elasticsearch.start()
    (tmp_path / "calm").touch()
    job.get_job_execution_result().result(DEADLINE_S)
    assert (tmp_path / "failed").exists()
    written = elasticsearch.documents(index)
    assert written == {str(n): {"n": n, "square": n * n} for n in range(COUNT)}


class Changes(ElasticsearchEmitter):
    """An emitter for `(action, fields)` records."""

    def __init__(self, index: str) -> None:
        self._index = index

    def emit(self, element: tuple[str, dict[str, Any]], context: WriteContext) -> Iterable[Request]:
        action, fields = element
        key = str(fields["id"])
        if action == "index":
            yield IndexRequest(self._index, fields, key)
        elif action == "delete":
            yield DeleteRequest(self._index, key)
        else:
            yield UpdateRequest(self._index, key, fields, doc_as_upsert=action == "upsert")


CHANGES = [
    ("index", {"id": 1, "a": 1}),
    ("index", {"id": 1, "b": 2}),  # replaces the document
    ("upsert", {"id": 2, "a": 1}),
    ("upsert", {"id": 2, "b": 2}),  # merges into the document
    ("update", {"id": 2, "a": 3}),
    ("index", {"id": 3}),
    ("delete", {"id": 3}),
    ("delete", {"id": 4}),  # the document never existed
]


def change(server: SearchServer, kind: type[ElasticsearchSinkBuilderBase]) -> dict[str, Any]:
    """Apply `CHANGES` to a new index and return the resulting documents."""
    index = server.new_index(id="integer")
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection(CHANGES).sink_to(sink(server, Changes(index), kind).build())
    env.execute()
    return server.documents(index)


def test_elasticsearch_applies_index_update_upsert_and_delete(elasticsearch: SearchServer) -> None:
    expected = {"1": {"id": 1, "b": 2}, "2": {"id": 2, "a": 3, "b": 2}}
    assert change(elasticsearch, Elasticsearch7SinkBuilder) == expected


@pytest.mark.slow
def test_opensearch_applies_index_update_upsert_and_delete(opensearch: SearchServer) -> None:
    expected = {"1": {"id": 1, "b": 2}, "2": {"id": 2, "a": 3, "b": 2}}
    assert change(opensearch, OpensearchSinkBuilder) == expected


def test_retry_preserves_the_order_of_changes_to_a_document(
    elasticsearch: SearchServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    index, full = elasticsearch.new_index(id="integer"), elasticsearch.new_index()
    elasticsearch.ask("PUT", f"{full}/_settings", {"index.blocks.read_only_allow_delete": True})
    exchange = BulkClient._exchange
    bodies: list[bytes] = []

    def reject_first_changes(client: BulkClient, method: str, path: str, body: bytes) -> Any:
        """Redirect the first 3 operations to the blocked index, which responds with 429."""
        if body:
            bodies.append(body)
            body = body.replace(index.encode(), full.encode(), 3 if len(bodies) == 1 else 0)
        return exchange(client, method, path, body)

    monkeypatch.setattr(BulkClient, "_exchange", reject_first_changes)
    changes = [
        *[("index", {"id": key, "a": 1}) for key in (1, 2, 3, 4)],
        ("index", {"id": 1, "a": 2}),
        ("delete", {"id": 2}),
        ("update", {"id": 3, "a": 2}),  # fails with 404 in the first attempt
        ("update", {"id": 4, "a": 2}),
    ]
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)  # the job runs in this process
    builder = sink(elasticsearch, Changes(index)).set_bulk_flush_interval(-1)
    env.from_collection(changes).sink_to(builder.set_failure_handler(lambda _: None).build())
    env.execute()
    assert elasticsearch.documents(index) == {str(key): {"id": key, "a": 2} for key in (1, 3, 4)}
    assert [body.count(b'"_id":"4"') for body in bodies] == [2, 0]


def test_decimals_are_written_with_all_digits(elasticsearch: SearchServer) -> None:
    amount = Decimal("12345678901234567890.123456789012345678")
    index, strict = elasticsearch.new_index(), elasticsearch.new_index(amount="boolean")
    tables = TableEnvironment.create()
    tables.execute_sql(f"""
        CREATE TABLE amounts (id STRING PRIMARY KEY NOT ENFORCED, amount DECIMAL(38, 18)) WITH (
            'connector' = 'elasticsearch-7', 'hosts' = '{elasticsearch.address}',
            'index' = '{index}')""")
    tables.execute_sql(f"INSERT INTO amounts VALUES ('sql', {amount})").wait()

    def redirect(failed: FailedRequest) -> list[Request]:
        assert failed.document is not None
        return [IndexRequest(index, failed.document, "handler")]

    builder = sink(elasticsearch, ElasticsearchEmitter.static_index(strict))
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([{"amount": amount}]).sink_to(builder.set_failure_handler(redirect).build())
    env.execute()
    for key in ("sql", "handler"):
        with urlopen(f"http://{elasticsearch.address}/{index}/_source/{key}") as response:
            assert json.load(response, parse_float=Decimal)["amount"] == amount


@pytest.mark.parametrize(("key", "old_documents"), [("k", ["1"]), ("k, n", [])])
def test_dynamic_index_deletes_a_moved_document_only_if_its_primary_key_changes(
    elasticsearch: SearchServer, key: str, old_documents: list[str]
) -> None:
    prefix = elasticsearch.new_index()
    for suffix in (1, 2):
        elasticsearch.ask("PUT", f"{prefix}-{suffix}", {"settings": {"number_of_replicas": 0}})
    tables = TableEnvironment.create()
    tables.get_config().set("table.exec.mini-batch.enabled", "false")  # emit every change
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, PRIMARY KEY ({key}) NOT ENFORCED) WITH (
            'connector' = 'elasticsearch-7', 'hosts' = '{elasticsearch.address}',
            'index' = '{prefix}-{{n}}')""")
    query = "SELECT k, COUNT(*) FROM (VALUES (1), (1)) AS t (k) GROUP BY k"
    tables.execute_sql(f"INSERT INTO counts {query}").wait()
    assert list(elasticsearch.documents(f"{prefix}-2").values()) == [{"k": 1, "n": 2}]
    assert list(elasticsearch.documents(f"{prefix}-1")) == old_documents


def test_mapping_error_fails_job_or_calls_failure_handler(elasticsearch: SearchServer) -> None:
    readings, refused = (elasticsearch.new_index(t=kind) for kind in ("float", "keyword"))
    documents = [{"id": "a", "t": 1.5}, {"id": "b", "t": "warm"}, {"id": "c", "t": 2.5}]

    def write(builder: ElasticsearchSinkBuilderBase) -> None:
        env = StreamExecutionEnvironment.get_execution_environment()
        env.from_collection(documents).sink_to(builder.build())
        env.execute()

    builder = sink(elasticsearch, ElasticsearchEmitter.static_index(readings, "id"))
    with pytest.raises(JobFailedError) as raised:
        write(builder)
    assert f"rejected the request to update document b in {readings}" in str(raised.value)
    assert "failed to parse field [t] of type [float]" in str(raised.value)

    def keep(failed: FailedRequest) -> list[Request]:
        assert failed.document is not None
        return [IndexRequest(refused, failed.document, failed.id)]

    write(builder.set_failure_handler(keep))
    assert set(elasticsearch.documents(readings)) == {"a", "c"}
    assert elasticsearch.documents(refused) == {"b": documents[1]}


def test_sink_retries_while_server_disk_is_full(elasticsearch: SearchServer) -> None:
    index = elasticsearch.new_index(n="integer")

    def set_full(full: bool | None) -> None:
        """Set or clear the write block that Elasticsearch applies when its disk is full."""
        setting = {"index.blocks.read_only_allow_delete": full}
        elasticsearch.ask("PUT", f"{index}/_settings", setting)

    env = StreamExecutionEnvironment.get_execution_environment()
    records = env.from_collection([{"n": n} for n in range(10)])
    records.sink_to(sink(elasticsearch, ElasticsearchEmitter.static_index(index)).build())
    set_full(True)
    job = env.execute_async()

    def has_refused() -> bool:
        stats = elasticsearch.ask("GET", "_nodes/stats/http")["nodes"].values()
        return any(node["http"]["total_opened"] > opened for node in stats)

    stats = elasticsearch.ask("GET", "_nodes/stats/http")["nodes"].values()
    opened = max(node["http"]["total_opened"] for node in stats)
    await_condition(has_refused)
    set_full(None)
    job.get_job_execution_result().result(DEADLINE_S)
    assert sorted(document["n"] for document in elasticsearch.documents(index).values()) == list(
        range(10)
    )


def test_wrong_credentials_fail_the_job_with_an_error_naming_the_user(
    elasticsearch: SearchServer,
) -> None:
    builder = sink(elasticsearch, ElasticsearchEmitter.static_index("any"))
    builder.set_connection_username("me").set_connection_password("wrong")
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([{"n": 1}]).sink_to(builder.build())
    with pytest.raises(JobFailedError, match=f"{elasticsearch.address} rejected the user me"):
        env.execute()


def test_unreachable_server_fails_job() -> None:
    address = f"127.0.0.1:{free_port()}"
    builder = Elasticsearch7SinkBuilder().set_hosts(address)
    builder.set_emitter(ElasticsearchEmitter.static_index("any"))
    builder.set_bulk_flush_backoff_strategy(FlushBackoffType.EXPONENTIAL, 3, 1)
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([{"n": 1}]).sink_to(builder.build())
    with pytest.raises(JobFailedError, match=f"{address} cannot be reached") as raised:
        env.execute()
    assert "Connection refused" in str(raised.value)
