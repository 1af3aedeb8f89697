"""A helper for tests of operations that several clients start at the same moment."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from threading import Barrier
from typing import TypeVar

from deadline import DEADLINE_S

Client = TypeVar("Client")
Result = TypeVar("Result")


def race(work: Callable[[Client], Result], clients: Sequence[Client]) -> list[Future[Result]]:
    """Call `work` concurrently for all clients, and return the finished calls."""
    start = Barrier(len(clients), timeout=DEADLINE_S)

    def call(client: Client) -> Result:
        start.wait()
        return work(client)

    with ThreadPoolExecutor(len(clients)) as threads:
        return [threads.submit(call, client) for client in clients]


def all_at_once(work: Callable[[Client], Result], clients: Sequence[Client]) -> list[Result]:
    """Call `work` concurrently for all clients, and return the results or raise an error."""
    return [call.result() for call in race(work, clients)]
