"""Asynchronous REST operations, which are triggered and then polled until they complete."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from flowyarn.client.rest_client import RestClient
from flowyarn.errors import ClusterError

#: Exponential backoff for status polling. The interval starts at POLL_FIRST_S seconds and is
#: multiplied by POLL_GROWTH after each poll, up to POLL_LAST_S seconds. Short operations are
#: noticed quickly, and long operations put little load on the cluster.
POLL_FIRST_S = 0.01
POLL_GROWTH = 1.3
POLL_LAST_S = 0.5


def begin(rest: RestClient, path: str, body: Mapping[str, Any]) -> str:
    """Trigger an asynchronous REST operation and return the trigger ID for polling it."""
    response = rest.post(path, {name: value for name, value in body.items() if value is not None})
    return str(response.json()["request-id"])


def run_operation(
    rest: RestClient,
    path: str,
    body: Mapping[str, Any],
    status_path: str | None = None,
    sleep: Callable[[float], None] = time.sleep,
) -> dict[str, Any]:
    """Trigger an operation and wait for it to complete.

    Args:
        rest: The cluster's REST client.
        path: The REST path that triggers the operation.
        body: The request body. None values are omitted.
        status_path: The base path for status requests. Defaults to `path`.
        sleep: The function that waits between polls.

    Returns:
        The operation's result, as reported by the JobManager.

    Raises:
        FlowyarnError: If the operation cannot be triggered or fails.
    """
    return wait_done(rest, f"{status_path or path}/{begin(rest, path, body)}", sleep)


def wait_done(
    rest: RestClient, status_path: str, sleep: Callable[[float], None] = time.sleep
) -> dict[str, Any]:
    """Poll an asynchronous REST operation until it completes, and return its result.

    See `run_operation` for the result and the errors.
    """
    wait_s = POLL_FIRST_S
    while True:
        response = rest.get(status_path)
        if response["status"]["id"] == "COMPLETED":
            return _outcome(response["operation"] or {})
        sleep(wait_s)
        wait_s = min(wait_s * POLL_GROWTH, POLL_LAST_S)


def _outcome(operation: dict[str, Any]) -> dict[str, Any]:
    cause = operation.get("failure-cause")
    if cause is None:
        return operation
    message = cause.get("message") or str(cause.get("stack-trace") or "").partition("\n")[0]
    raise ClusterError(message, detail=cause.get("detail") or None, hint=cause.get("hint") or None)
