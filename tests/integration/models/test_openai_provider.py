"""Requests and faults of the `openai` provider. test_real_models.py uses a real server."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from deadline import DEADLINE_S
from example_models import numbers_ddl, rows, session
from openai_server import KEY, OpenAiServer
from ports import free_port

from flowyarn.errors import JobFailedError
from flowyarn.system.error_text import describe

pytestmark = [pytest.mark.integration, pytest.mark.slow]


def query(config: str = "") -> str:
    return f"SELECT y FROM ML_PREDICT(TABLE t, MODEL m, DESCRIPTOR(s), MAP[{config}])"


def predictions(*statements: str, count: int = 1, config: str = "") -> list[Any]:
    return [y for (y,) in rows(session(numbers_ddl(count), *statements), query(config))]


@pytest.mark.extended
def test_chat_sends_its_options_and_emits_a_row_per_choice(server: OpenAiServer) -> None:
    numbers = dict(temperature=0, top_p=0.5, max_tokens=9, presence_penalty=-1, n=2, seed=0)
    ddl = server.ddl(system_prompt="Hi", stop="a,b", response_format="json_object", **numbers)
    assert predictions(ddl) == ["0/0", "0/1"]
    assert server.requests == [
        {
            "path": "/v1/chat/completions",
            "model": "small",
            "messages": [{"role": "system", "content": "Hi"}, {"role": "user", "content": "0"}],
            "stop": ["a", "b"],
            "response_format": {"type": "json_object"},
            **numbers,
        }
    ]


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["streaming", "batch"])
def test_embeddings_drop_a_null_input(server: OpenAiServer, mode: str) -> None:
    t_env = session(
        f"SET 'execution.runtime-mode' = '{mode}'",
        "CREATE VIEW t (s) AS VALUES ('3'), (CAST(NULL AS STRING))",
        server.ddl("embeddings?version=1", dimension=2),
    )
    assert rows(t_env, query()) == [([3.0, 0.5],)]
    [request] = server.requests
    assert (request["path"], request["dimensions"]) == ("/v1/embeddings?version=1", 2)


@pytest.mark.extended
def test_ignored_dimension_fails_the_job(server: OpenAiServer) -> None:
    with pytest.raises(JobFailedError, match="(?s)model `m`.*dimension 2 instead of 3"):
        predictions(server.ddl("embeddings", dimension=3))


@pytest.mark.extended
@pytest.mark.parametrize(("config", "limit"), [("", 12), ("'max-concurrent-operations', '3'", 3)])
def test_requests_reach_the_concurrency_limit(
    server: OpenAiServer, config: str, limit: int
) -> None:
    counts: list[int] = []
    barrier = threading.Barrier(limit, lambda: counts.append(len(server.requests)), DEADLINE_S)
    server.status = lambda text: barrier.wait() and None
    default = "SET 'table.exec.async-ml-predict.max-concurrent-operations' = '12'"
    results = predictions(default, server.ddl(), count=24, config=config)
    assert results == [f"{n}/0" for n in range(24)]
    assert counts == list(range(limit, 25, limit))


@pytest.mark.extended
def test_unordered_results_overtake_a_slow_request(server: OpenAiServer) -> None:
    server.status = lambda text: text == "0" and server.stopped.wait(DEADLINE_S) and None
    t_env = session("CREATE VIEW t (s) AS VALUES ('0'), ('1')", server.ddl())
    with t_env.execute_sql(query("'output-mode', 'ALLOW_UNORDERED'")).collect() as results:
        assert next(results)[0] == "1/0"
        server.stopped.set()
        assert [row[0] for row in results] == ["0/0"]


def test_transient_errors_are_retried(server: OpenAiServer) -> None:
    statuses = iter([429, 503, 200])
    server.status = lambda text: next(statuses)
    assert predictions(server.ddl()) == ["0/0"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("status", "options", "attempts"),
    [
        (401, {}, 1),
        (401, {"retry_fallback_strategy": "IGNORE"}, 1),
        (429, {"retry_num": 2}, 3),
        (429, {"error_handling_strategy": "failover"}, 1),
    ],
)
def test_failure_shows_the_response_without_the_key(
    server: OpenAiServer, status: int, options: dict[str, Any], attempts: int
) -> None:
    server.status = lambda text: status
    with pytest.raises(JobFailedError, match=rf"(?s)model `m`.*{status}.*rejected \*") as raised:
        predictions(server.ddl(**options))
    assert KEY not in describe(raised.value, verbose=True)
    assert len(server.requests) == attempts


@pytest.mark.extended
@pytest.mark.parametrize(
    ("option", "attempts"), [("error_handling_strategy", 1), ("retry_fallback_strategy", 2)]
)
def test_ignore_drops_only_the_failed_row(server: OpenAiServer, option: str, attempts: int) -> None:
    server.status = {"1": 500}.get
    assert predictions(server.ddl(retry_num=1, **{option: "IGNORE"}), count=3) == ["0/0", "2/0"]
    assert len(server.requests) == 2 + attempts


@pytest.mark.extended
def test_timeout_names_its_option(server: OpenAiServer) -> None:
    server.status = lambda text: server.stopped.wait(DEADLINE_S) and None
    option = "table.exec.async-ml-predict.timeout"
    with pytest.raises(JobFailedError, match=f"(?s)model `m`.*within 50 ms.*{option}"):
        predictions(f"SET '{option}' = '50 ms'", server.ddl())


@pytest.mark.extended
def test_timeout_reports_why_the_retries_failed(server: OpenAiServer) -> None:
    ddl = server.ddl(endpoint=f"http://127.0.0.1:{free_port()}/chat/completions")
    with pytest.raises(JobFailedError, match="(?s)ConnectError.*'timeout' in CONFIG"):
        predictions(ddl, config="'timeout', '3 s'")
