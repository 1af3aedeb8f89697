"""The sink for Elasticsearch and OpenSearch on real servers."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from services import SearchServer

from flowyarn.common import RestartStrategies, Types, WatermarkStrategy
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
        what, fields = element
        key = str(fields["id"])
        if what == "index":
            yield IndexRequest(self._index, fields, key)
        elif what == "delete":
            yield DeleteRequest(self._index, key)
        else:
            yield UpdateRequest(self._index, key, fields, doc_as_upsert=what == "upsert")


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
    wanted = {"1": {"id": 1, "b": 2}, "2": {"id": 2, "a": 3, "b": 2}}
    assert change(elasticsearch, Elasticsearch7SinkBuilder) == wanted


@pytest.mark.slow
def test_opensearch_applies_index_update_upsert_and_delete(opensearch: SearchServer) -> None:
    wanted = {"1": {"id": 1, "b": 2}, "2": {"id": 2, "a": 3, "b": 2}}
    assert change(opensearch, OpensearchSinkBuilder) == wanted


def test_mapping_error_fails_job_or_calls_failure_handler(elasticsearch: SearchServer) -> None:
    readings, refused = (elasticsearch.new_index(t=kind) for kind in ("float", "keyword"))
    documents = [{"id": "a", "t": 1.5}, {"id": "b", "t": "warm"}, {"id": "c", "t": 2.5}]

    def write(made: ElasticsearchSinkBuilderBase) -> None:
        env = StreamExecutionEnvironment.get_execution_environment()
        env.from_collection(documents).sink_to(made.build())
        env.execute()

    made = sink(elasticsearch, ElasticsearchEmitter.static_index(readings, "id"))
    with pytest.raises(JobFailedError) as raised:
        write(made)
    assert f"rejected the request to update document b in {readings}" in str(raised.value)
    assert "failed to parse field [t] of type [float]" in str(raised.value)

    def keep(failed: FailedRequest) -> list[Request]:
        assert failed.document is not None
        return [IndexRequest(refused, failed.document, failed.id)]

    write(made.set_failure_handler(keep))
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
        return any(one["http"]["total_opened"] > opened for one in stats)

    stats = elasticsearch.ask("GET", "_nodes/stats/http")["nodes"].values()
    opened = max(one["http"]["total_opened"] for one in stats)
    await_condition(has_refused)
    set_full(None)
    job.get_job_execution_result().result(DEADLINE_S)
    assert sorted(one["n"] for one in elasticsearch.documents(index).values()) == list(range(10))


def test_wrong_credentials_fail_the_job_with_an_error_naming_the_user(
    elasticsearch: SearchServer,
) -> None:
    made = sink(elasticsearch, ElasticsearchEmitter.static_index("any"))
    made.set_connection_username("me").set_connection_password("wrong")
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([{"n": 1}]).sink_to(made.build())
    with pytest.raises(JobFailedError, match=f"{elasticsearch.address} rejected the user me"):
        env.execute()


def test_unreachable_server_fails_job() -> None:
    address = f"127.0.0.1:{free_port()}"
    made = Elasticsearch7SinkBuilder().set_hosts(address)
    made.set_emitter(ElasticsearchEmitter.static_index("any"))
    made.set_bulk_flush_backoff_strategy(FlushBackoffType.EXPONENTIAL, 3, 1)
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([{"n": 1}]).sink_to(made.build())
    with pytest.raises(JobFailedError, match=f"{address} cannot be reached") as raised:
        env.execute()
    assert "Connection refused" in str(raised.value)
