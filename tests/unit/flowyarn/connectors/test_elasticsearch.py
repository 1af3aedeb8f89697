"""Tests for the Elasticsearch sink against a fake server with scripted responses."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from datetime import datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common import Row, Types
from flowyarn.connectors.elasticsearch.requests import (
    DeleteRequest,
    ElasticsearchEmitter,
    IndexRequest,
    Request,
    UpdateRequest,
    encoded,
)
from flowyarn.connectors.elasticsearch.sink import (
    Elasticsearch6SinkBuilder,
    Elasticsearch7SinkBuilder,
    ElasticsearchSinkBuilderBase,
    FlushBackoffType,
)
from flowyarn.connectors.elasticsearch.writer import FailedRequest
from flowyarn.connectors.opensearch.sink import OpensearchSinkBuilder
from flowyarn.errors import ConfigurationError, OutputError
from flowyarn.io.base import DeliveryGuarantee, WriteContext
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.rpc import certificates

NUMBERS = ElasticsearchEmitter.static_index("numbers")


# ------------------------------------------------------------------------------------ requests


@pytest.mark.parametrize(
    ("request_", "lines"),
    [
        (IndexRequest("a", {"n": 1}), [{"index": {"_index": "a"}}, {"n": 1}]),
        (
            IndexRequest("a", {"n": 1}, "7", {"routing": "x"}),
            [{"index": {"_index": "a", "_id": "7", "routing": "x"}}, {"n": 1}],
        ),
        (IndexRequest("a", {}, create=True), [{"create": {"_index": "a"}}, {}]),
        (
            UpdateRequest("a", "7", {"n": 1}),
            [{"update": {"_index": "a", "_id": "7", "retry_on_conflict": 3}}, {"doc": {"n": 1}}],
        ),
        (
            UpdateRequest("a", "7", {"n": 1}, upsert={"n": 0}, parameters={"retry_on_conflict": 0}),
            [
                {"update": {"_index": "a", "_id": "7", "retry_on_conflict": 0}},
                {"doc": {"n": 1}, "upsert": {"n": 0}},
            ],
        ),
        (DeleteRequest("a", "7"), [{"delete": {"_index": "a", "_id": "7"}}]),
    ],
)
def test_requests_are_encoded_as_bulk_api_lines(request_: Request, lines: list[Any]) -> None:
    assert [json.loads(line) for line in encoded(request_, {}).splitlines()] == lines


def test_non_json_values_are_converted_or_rejected() -> None:
    document = {
        "at": datetime(2026, 12, 20, 17),
        "price": Decimal("1.50"),
        "count": Decimal("3"),
        "inner": Row(a=Row(b=b"\x00")),
        "text": "é\u2028\n",
    }
    _, line = encoded(IndexRequest("a", document), {}).split(b"\n", 1)
    assert json.loads(line) == {
        "at": "2026-12-20T17:00:00",
        "price": 1.5,
        "count": 3,
        "inner": {"a": {"b": "AA=="}},
        "text": "é\u2028\n",
    }
    with pytest.raises(OutputError, match="cannot be written as JSON"):
        encoded(IndexRequest("a", {"what": object()}), {})


@pytest.mark.parametrize("record", [{"kind": "a", "n": 1}, Row(kind="a", n=1)])
def test_emitter_converts_dicts_and_rows_to_documents(record: Any) -> None:
    def emitted(emitter: ElasticsearchEmitter) -> list[Request]:
        return list(emitter.emit(record, WriteContext()))

    document = {"kind": "a", "n": 1}
    assert emitted(NUMBERS) == [IndexRequest("numbers", document)]
    by_kind = ElasticsearchEmitter.dynamic_index("kind", "n")
    assert emitted(by_kind) == [UpdateRequest("a", "1", document, doc_as_upsert=True)]
    with pytest.raises(OutputError, match="has no field id"):
        emitted(ElasticsearchEmitter.static_index("numbers", "id"))


def test_emitter_rejects_non_document_record() -> None:
    with pytest.raises(OutputError, match="must be a dict or a Row with field names, got 5"):
        NUMBERS.emit(5, WriteContext())


# ------------------------------------------------------------------------------------ configuration


def test_builder_rejects_invalid_configuration() -> None:
    def message(configure: Callable[[Elasticsearch7SinkBuilder], Any]) -> str:
        with pytest.raises(ConfigurationError) as raised:
            configure(Elasticsearch7SinkBuilder())
        return str(raised.value)

    assert "call set_emitter()" in message(lambda sink_builder: sink_builder.build())
    assert "call set_hosts()" in message(
        lambda sink_builder: sink_builder.set_emitter(NUMBERS).build()
    )
    for host in ("ftp://a:1", "a:b", "http://a/path", ":9200"):
        assert "is not a valid host" in message(
            lambda sink_builder, host=host: sink_builder.set_hosts(host)
        )
    assert "hush" not in message(lambda sink_builder: sink_builder.set_hosts("http://me:hush@a:1"))
    exactly = DeliveryGuarantee.EXACTLY_ONCE
    assert "with document IDs" in message(
        lambda sink_builder: sink_builder.set_delivery_guarantee(exactly)
    )
    assert "must be positive" in message(
        lambda sink_builder: sink_builder.set_bulk_flush_max_actions(0)
    )


def test_sink_repr_hides_credentials() -> None:
    builder = Elasticsearch7SinkBuilder().set_emitter(NUMBERS).set_hosts("a:1")
    sink = builder.set_connection_username("me").set_connection_password("hush").build()
    assert "hush" not in repr(vars(sink))
    assert "Authorization" not in repr(vars(sink))


# ------------------------------------------------------------------------------------ writing


class Server:
    """A fake server that implements the bulk API.

    Attributes:
        bulks: The parsed JSON lines of each bulk request received.
        answers: The responses to the next bulk requests. Each is either a status for the whole
            request or a list with one status per operation. If empty, requests succeed.
        headers: The headers of the last bulk request.
        may_answer: An event that blocks bulk responses while it is cleared.
    """

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.bulks: list[list[Any]] = []
        self.answers: list[int | list[int]] = []
        self.headers: Any = {}
        self.path = ""
        self.may_answer = threading.Event()
        self.may_answer.set()
        server = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                self._answer(200, {})

            def do_POST(self) -> None:
                lines = self.rfile.read(int(self.headers["Content-Length"])).splitlines()
                server.headers, server.path = self.headers, self.path
                server.bulks.append([json.loads(line) for line in lines])
                server.may_answer.wait(DEADLINE_S)
                actions = [
                    action for action in server.bulks[-1] if {"index", "update"} & action.keys()
                ]
                answer = server.answers.pop(0) if server.answers else 200
                if isinstance(answer, int) and answer != 200:
                    return self._answer(answer, {"error": {"type": "t", "reason": "because"}})
                statuses = answer if isinstance(answer, list) else [200] * len(actions)
                items = [{"index": {"status": status, **_error(status)}} for status in statuses]
                return self._answer(200, {"errors": statuses != [200] * len(items), "items": items})

            def _answer(self, status: int, content: Any) -> None:
                body = json.dumps(content).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *arguments: Any) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.address = f"127.0.0.1:{self._server.server_port}"
        # The argument is the shutdown poll interval in seconds.
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def numbers(self) -> list[list[int]]:
        """Return the `n` values of the documents in each bulk request."""
        return [[line["n"] for line in bulk if "n" in line] for bulk in self.bulks]


def _error(status: int) -> dict[str, Any]:
    cause = {"type": "u", "reason": "no number"}
    error = {"type": "t", "reason": "it failed", "caused_by": cause}
    return {"error": error} if status > 200 else {}


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.close()


class Context(SimpleNamespace):
    """A `SinkWriterContext` whose timers are fired manually."""

    def __init__(self, **fields: Any) -> None:
        self.timers: list[tuple[int, Callable[[], None]]] = []
        super().__init__(**{"subtask_index": 0, "input_type": None, "checkpointed": True, **fields})

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.timers.append((delay_ms, action))

    def fire(self) -> None:
        timers, self.timers = self.timers, []
        for _, action in timers:
            action()


def builder(server: Server, kind: Any = Elasticsearch7SinkBuilder) -> ElasticsearchSinkBuilderBase:
    sink_builder: ElasticsearchSinkBuilderBase = (
        kind().set_hosts(server.address).set_emitter(NUMBERS)
    )
    return sink_builder.set_bulk_flush_backoff_strategy(FlushBackoffType.CONSTANT, 2, 0)


def write(
    sink_builder: ElasticsearchSinkBuilderBase, numbers: range, context: Context | None = None
) -> None:
    """Write one document per number, then flush and close the writer."""
    writer = sink_builder.build().create_writer(context or Context())
    try:
        writer.write_batch(RecordBatch.from_rows([{"n": number} for number in numbers]), 0)
        writer.flush(True)
    finally:
        writer.close()


def test_bulk_requests_respect_action_and_size_limits(server: Server) -> None:
    write(builder(server).set_bulk_flush_max_actions(2), range(5))
    assert server.numbers() == [[0, 1], [2, 3], [4]]
    server.bulks.clear()
    write(builder(server).set_bulk_flush_max_actions(-1), range(5_000))
    assert server.numbers() == [list(range(5_000))]
    server.bulks.clear()
    sink = builder(server).set_bulk_flush_max_size_mb(1).build()
    writer = sink.create_writer(Context())
    writer.write_batch(RecordBatch.from_rows([{"n": n, "x": "x" * 300_000} for n in range(4)]), 0)
    writer.flush(True)
    writer.close()
    assert server.numbers() == [[0, 1, 2], [3]]


def test_only_operations_rejected_by_overloaded_server_are_retried(server: Server) -> None:
    server.answers = [503, [200, 429, 200, 429], [429, 200], [200]]
    write(builder(server), range(4))
    assert server.numbers() == [[0, 1, 2, 3], [0, 1, 2, 3], [1, 3], [1]]


@pytest.mark.parametrize("answer", [503, [429, 429]])
def test_write_fails_after_max_retries(server: Server, answer: Any) -> None:
    server.answers = [answer] * 3
    with pytest.raises(OutputError, match=f"{server.address} is temporarily rejecting documents"):
        write(builder(server), range(2))
    assert len(server.bulks) == 3


def test_rejected_document_fails_job(server: Server) -> None:
    server.answers = [[200, 400]]
    with pytest.raises(OutputError) as raised:
        write(builder(server), range(2))
    assert "rejected the request to index a document in numbers" in str(raised.value)
    assert 't: it failed; u: no number\ndocument: {"n": 1}' in str(raised.value)


def test_failure_handler_replaces_or_drops_failed_requests(server: Server) -> None:
    failures = []

    def handle(failed: FailedRequest) -> list[Request] | None:
        failures.append(failed)
        return [IndexRequest("other", {"n": 10})] if len(failures) == 1 else None

    server.answers = [[200, 400], [409]]
    write(builder(server).set_failure_handler(handle), range(2))
    assert server.numbers() == [[0, 1], [10]]
    reason = "t: it failed; u: no number"
    assert failures == [
        FailedRequest("index", "numbers", None, {"n": 1}, 400, reason),
        FailedRequest("index", "other", None, {"n": 10}, 409, reason),
    ]


def test_writer_fails_over_to_next_host(server: Server) -> None:
    sink_builder = builder(server).set_hosts(["127.0.0.1:1", server.address, "127.0.0.1:2"])
    sink_builder.set_bulk_flush_backoff_strategy(FlushBackoffType.NONE, 0, 0)
    for subtask in range(3):
        write(sink_builder, range(1), Context(subtask_index=subtask))
    assert server.numbers() == [[0]] * 3
    sink_builder.set_hosts(["127.0.0.1:1", "127.0.0.1:2"])
    with pytest.raises(OutputError, match="http://127.0.0.1:1, http://127.0.0.1:2 cannot be rea"):
        write(sink_builder, range(1))


def test_flush_interval_sends_buffered_documents(server: Server) -> None:
    context = Context()
    writer = builder(server).set_bulk_flush_interval(250).build().create_writer(context)
    writer.flush(False)  # Wait for the initial connection check.
    context.fire()
    assert context.timers == []
    writer.write({"n": 1}, WriteContext())
    assert server.bulks == []
    assert [delay for delay, _ in context.timers] == [250]
    context.fire()
    writer.flush(False)
    assert server.numbers() == [[1]]
    writer.close()


def test_failure_of_a_background_request_is_raised_even_if_no_more_records_arrive(
    server: Server,
) -> None:
    context = Context()
    server.answers = [[400]]
    writer = builder(server).set_bulk_flush_max_actions(1).build().create_writer(context)
    writer.write({"n": 1}, WriteContext())
    with pytest.raises(OutputError, match="rejected the request to index"):
        while True:
            context.fire()
    writer.close()


def test_slow_server_backpressures_writer(server: Server) -> None:
    writer = builder(server).set_bulk_flush_max_actions(10).build().create_writer(Context())
    server.may_answer.clear()
    written = []

    def work() -> None:
        for number in range(100):
            writer.write({"n": number}, WriteContext())
            written.append(number)

    thread = threading.Thread(target=work)
    thread.start()
    await_condition(lambda: len(written) == 19)  # Ten are in flight and the 20th write blocks.
    thread.join(0.05)
    assert len(written) == 19
    server.may_answer.set()
    thread.join()
    writer.flush(True)
    writer.close()
    assert server.numbers() == [list(range(n, n + 10)) for n in range(0, 100, 10)]


@pytest.mark.parametrize("checkpointed", [False, True])
def test_buffered_documents_are_sent_on_close_only_if_checkpointing_is_disabled(
    server: Server, checkpointed: bool
) -> None:
    writer = builder(server).build().create_writer(Context(checkpointed=checkpointed))
    writer.flush(False)
    writer.write({"n": 1}, WriteContext())
    writer.close()
    assert server.numbers() == ([] if checkpointed else [[1]])


def test_writer_does_not_flush_on_checkpoint_if_the_delivery_guarantee_is_none(
    server: Server,
) -> None:
    sink_builder = builder(server).set_delivery_guarantee(DeliveryGuarantee.NONE)
    writer = sink_builder.build().create_writer(Context())
    writer.write({"n": 1}, WriteContext())
    writer.flush(False)
    assert server.bulks == []
    writer.flush(True)
    assert server.numbers() == [[1]]
    writer.close()


def test_request_includes_credentials_headers_path_prefix_and_type(server: Server) -> None:
    sink_builder = builder(server, Elasticsearch6SinkBuilder).set_connection_path_prefix("search/")
    sink_builder.set_connection_username("me").set_connection_password("hush")
    write(sink_builder.set_headers({"X-One": "1"}), range(1))
    assert server.path.startswith("/search/_bulk?")
    assert server.headers["Authorization"] == "Basic bWU6aHVzaA=="
    assert server.headers["X-One"] == "1"
    assert server.bulks[0][0] == {"index": {"_type": "_doc", "_index": "numbers"}}


@pytest.mark.parametrize(
    ("status", "message"),
    [(401, "rejected the user me"), (403, "rejected the user me"), (413, "max_size_mb")],
)
def test_rejected_request_error_explains_cause(server: Server, status: int, message: str) -> None:
    server.answers = [status]
    sink_builder = builder(server, OpensearchSinkBuilder).set_connection_username("me")
    with pytest.raises(OutputError, match=message) as raised:
        write(sink_builder, range(1))
    assert raised.value.message.startswith(f"OpenSearch at http://{server.address} ")
    assert "t: because" in str(raised.value)


def test_rows_use_field_names_from_input_type(server: Server) -> None:
    context = Context(input_type=Types.ROW_NAMED(["n"], [Types.INT()]))
    writer = builder(server).build().create_writer(context)
    writer.write(Row(1), WriteContext())
    writer.flush(True)
    writer.close()
    assert server.numbers() == [[1]]


def test_tls_certificate_is_verified_unless_insecure_is_allowed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certificates, "SERVER_NAME", "localhost")
    issued = certificates.issue_certificates(b"secret")
    (tmp_path / "ca.pem").write_bytes(issued.authority)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificates.load_identity(context, issued.certificate, issued.key)
    server = Server(context)
    sink_builder = builder(server).set_hosts(
        server.address.replace("127.0.0.1", "https://localhost")
    )
    with pytest.raises(OutputError, match="the certificate of Elasticsearch at .* is not valid"):
        write(sink_builder, range(1))
    write(sink_builder.set_ca_certificates(str(tmp_path / "ca.pem")), range(1))
    write(builder(server).set_hosts(f"https://{server.address}").set_allow_insecure(True), range(2))
    assert server.numbers() == [[0], [0, 1]]
    server.close()
