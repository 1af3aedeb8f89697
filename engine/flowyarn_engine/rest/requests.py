"""Parsing of query parameters and request bodies, and the error for invalid requests."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from starlette.requests import Request

from flowyarn_engine.rest import metrics

#: Maximum number of digits of an integer query parameter. Python cannot parse very long integers.
DIGITS_MAX: Final = 18
#: Default maximum size of a JSON request body in bytes, large enough for a body that contains a
#: file path. Job submissions and the SQL gateway have their own limits.
BODY_BYTES_MAX: Final = 8192


class RestError(Exception):
    """A request failure with an HTTP status code and a message."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def query_list(request: Request, name: str) -> list[str] | None:
    """Return the values of a comma-separated or repeated query parameter, or None if absent."""
    params = request.query_params.getlist(name)
    return [value for part in params for value in part.split(",") if value] if params else None


def requested_metrics(request: Request) -> list[str] | None:
    """Return the metric names in the `get` query parameter, or None if it is absent.

    A request without `get` asks for the list of available metric names.
    """
    return query_list(request, "get")


def subtask_filter(request: Request) -> Callable[[int], bool]:
    """Return a predicate for the subtask indexes in the `subtasks` parameter, such as `0,3-5`.

    Without the parameter, all subtasks match. Non-numeric entries are ignored, as in Flink.
    """
    entries = query_list(request, "subtasks")
    if entries is None:
        return lambda _: True
    spans = [
        (int(match[1]), int(match[2] or match[1])) for match in map(_SPAN.match, entries) if match
    ]
    return lambda index: any(first <= index <= last for first, last in spans)


_SPAN = re.compile(r"(\d{1,18})(?:-(\d{1,18}))?$", re.ASCII)


def combined_metrics(request: Request, parts: list[dict[str, float]]) -> list[metrics.Json]:
    """Aggregate metrics over several subtasks, jobs or TaskManagers, as the request specifies.

    `parts` has one dict of metrics for each of them. The query parameter `get` selects the metrics,
    and `agg` selects the aggregations.

    Raises:
        RestError: If an aggregation is unknown.
    """
    kinds = [aggregation.lower() for aggregation in query_list(request, "agg") or ()]
    if unknown := [aggregation for aggregation in kinds if aggregation not in metrics.AGGREGATIONS]:
        raise RestError(400, f"Unknown aggregation {unknown[0]!r}.")
    return metrics.aggregated_metrics(parts, requested_metrics(request), kinds)


def number(request: Request, name: str, default: int) -> int:
    """Return a query parameter as a non-negative integer, or `default` if it is absent.

    Raises:
        RestError: If the value is not a non-negative integer or has too many digits.
    """
    value = request.query_params.get(name)
    if value is None:
        return default
    if not value.isdecimal() or len(value) > DIGITS_MAX:
        raise RestError(400, f"Cannot resolve query parameter ({name}) from value {value!r}.")
    return int(value)


async def fields_of(request: Request, bytes_max: int = BODY_BYTES_MAX) -> dict[str, Any]:
    """Parse the request body as a JSON object. An empty body results in an empty dict.

    Args:
        request: The request to read.
        bytes_max: The maximum body size in bytes.

    Raises:
        RestError: If the body is too large or is not a JSON object.
    """
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > bytes_max:
            raise RestError(413, f"The body is longer than {bytes_max} bytes.")
    try:
        fields = json.loads(body or b"{}")
    except (ValueError, RecursionError):
        fields = None
    if not isinstance(fields, dict):
        raise RestError(400, "The body is not a JSON object.")
    return fields


async def position_of(request: Request) -> int:
    """Return the position from a request body of the form `{"position": n}`.

    Raises:
        RestError: If the body has no valid position.
    """
    position = (await fields_of(request)).get("position")
    if type(position) is not int or position < 0:
        raise RestError(400, "The body must be {'position': n} with an integer n >= 0.")
    return position
