"""Asynchronous operations, which a client starts with one request and then polls for the result."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable
from typing import Any, Final

#: The number of completed operations whose outcomes are retained. A client that has not fetched an
#: outcome by the time it is evicted is assumed to have stopped polling.
ENDED_MAX: Final = 100

#: The key of an asynchronous operation: the job ID ("" if there is no job) and the trigger ID of
#: the REST API.
Key = tuple[str, str]


class Operations:
    """The asynchronous operations of a JobManager, which run on its event loop."""

    def __init__(self) -> None:
        self._running: dict[Key, asyncio.Task[None]] = {}
        self._outcomes: dict[Key, dict[str, Any]] = {}
        self._unseen: set[Key] = set()
        self._seen = asyncio.Event()

    def begin(self, key: Key, work: Awaitable[dict[str, Any]]) -> None:
        """Run `work` in the background and store its result under `key`. `work` must not raise."""

        async def run() -> None:
            outcome = await work
            del self._running[key]
            self._outcomes[key] = outcome
            self._unseen.add(key)
            while len(self._outcomes) > ENDED_MAX:
                oldest = next(iter(self._outcomes))
                del self._outcomes[oldest]
                self._unseen.discard(oldest)

        self._running[key] = asyncio.get_running_loop().create_task(run())

    def exists(self, key: Key) -> bool:
        """Return whether an operation is running or has a retained outcome."""
        return key in self._running or key in self._outcomes

    def outcome(self, key: Key) -> dict[str, Any] | None:
        """Return the outcome of an existing operation, or None if it is still running."""
        outcome = self._outcomes.get(key)
        if outcome is not None:
            self._unseen.discard(key)
            self._seen.set()
        return outcome

    async def wait_seen(self, retry_timeout_s: float) -> None:
        """Wait until all operations have completed and clients have fetched their outcomes.

        After `retry_timeout_s` seconds, the method returns without raising.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(retry_timeout_s):
                while self._running or self._unseen:
                    self._seen.clear()
                    await self._seen.wait()
