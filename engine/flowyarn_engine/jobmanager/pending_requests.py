"""Questions to TaskManagers and slots, and the answers that come back on the control stream."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class OpenRequests(Generic[T]):
    """Matches answers of one kind to the requests that asked for them."""

    def __init__(self) -> None:
        self._waiting: dict[str, asyncio.Future[T]] = {}
        self._number = 0

    async def ask(self, send: Callable[[str], None], timeout_s: float) -> T:
        """Have a request sent; gives its answer.

        Args:
            send: sends it with that id.
            timeout_s: how long the answer may take.

        Raises:
            TimeoutError: it has not come by then.
        """
        self._number += 1
        request_id = str(self._number)
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = future
        try:
            send(request_id)
            return await asyncio.wait_for(future, timeout_s)
        finally:
            del self._waiting[request_id]

    def arrived(self, request_id: str, answer: T) -> None:
        """An answer has come."""
        future = self._waiting.get(request_id)
        if future is not None and not future.done():
            future.set_result(answer)
