"""Tests for parsing request bodies and the query parameters that Flink clients send."""

from __future__ import annotations

import asyncio

import pytest
from starlette.requests import Request

from flowyarn_engine.rest import requests

PARTS = [{"a": 1.0, "b": 5.0}, {"a": 3.0, "b": 5.0}]


def asked(query: str) -> Request:
    return Request({"type": "http", "query_string": query.encode(), "headers": []})


def test_list_valued_query_parameter_can_be_comma_separated_or_repeated() -> None:
    """Clients generated from Flink's OpenAPI specification repeat the parameter."""
    assert requests.requested_metrics(asked("get=a,b&get=c")) == ["a", "b", "c"]
    assert requests.requested_metrics(asked("agg=sum")) is None, "None requests the metric names"
    assert requests.requested_metrics(asked("get=")) == []


def test_aggregation_names_are_case_insensitive() -> None:
    assert requests.combined_metrics(asked("get=a&get=b&agg=MAX&agg=sum"), PARTS) == [
        {"id": "a", "max": 3.0, "sum": 4.0},
        {"id": "b", "max": 5.0, "sum": 10.0},
    ]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", [0, 1, 2, 3, 4, 5]),
        ("subtasks=1", [1]),
        ("subtasks=0,3-4", [0, 3, 4]),
        ("subtasks=0&subtasks=4-99", [0, 4, 5]),
        ("subtasks=x,2", [2]),
        ("subtasks=-1", []),
    ],
)
def test_subtasks_parameter_accepts_indexes_and_ranges(query: str, expected: list[int]) -> None:
    chosen = requests.subtask_filter(asked(query))
    assert [index for index in range(6) if chosen(index)] == expected


@pytest.mark.parametrize("digits", ["9" * 19, "9" * 5000])
def test_oversized_numbers_in_query_parameters_are_rejected(digits: str) -> None:
    with pytest.raises(requests.RestError, match="maxExceptions"):
        requests.number(asked(f"maxExceptions={digits}"), "maxExceptions", 1)
    assert not requests.subtask_filter(asked(f"subtasks={digits}"))(1)


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"", 400),
        (b"\xff", 400),
        (b"{", 400),
        (b"[1]", 400),
        (b"[" * 1000, 400),
        (b'{"position": -1}', 400),
        (b'{"position": true}', 400),
        (b'{"position": 1.5}', 400),
        (b'{"position": 1' + b" " * 9000 + b"}", 413),
    ],
)
def test_request_body_without_a_valid_position_field_is_rejected(body: bytes, status: int) -> None:
    async def receive() -> dict[str, object]:
        return {"type": "http.request", "body": body, "more_body": False}

    request = Request({"type": "http", "headers": []}, receive)  # type: ignore[arg-type]
    with pytest.raises(requests.RestError) as caught:
        asyncio.run(requests.position_of(request))
    assert caught.value.status == status
