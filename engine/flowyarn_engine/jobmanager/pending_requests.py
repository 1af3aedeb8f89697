"""Matching of TaskManager and slot responses to the JobManager's pending requests.

The responses arrive on the control stream, the message stream between a TaskManager and the
JobManager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class OpenRequests(Generic[T]):
    """Matches responses of one type to their pending requests."""

    def __init__(self) -> None:
        self._waiting: dict[str, asyncio.Future[T]] = {}
        self._number = 0

    async def request(self, send: Callable[[str], None], timeout_s: float) -> T:
        """Send a request and return its response.

        Args:
            send: Sends the request, using its argument as the request ID.
            timeout_s: The time to wait for the response.

        Raises:
            TimeoutError: If no response arrives within `timeout_s`.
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

    def arrived(self, request_id: str, response: T) -> None:
        """Complete a request with its response, if the request is still pending."""
        future = self._waiting.get(request_id)
        if future is not None and not future.done():
            future.set_result(response)
