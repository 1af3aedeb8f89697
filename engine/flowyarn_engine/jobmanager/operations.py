"""What clients want that takes longer than a request: it is begun, and they ask how it stands."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable
from typing import Any, Final

#: The outcomes of this many ended operations are kept. A client that has not asked for one by then
#: will not ask any more.
ENDED_MAX: Final = 100

#: Names an operation: the id of its job (or ""), and the id that the client has given it.
Key = tuple[str, str]


class Operations:
    """The operations of one JobManager, on its loop."""

    def __init__(self) -> None:
        self._running: dict[Key, asyncio.Task[None]] = {}
        self._outcomes: dict[Key, dict[str, Any]] = {}
        self._unseen: set[Key] = set()
        self._seen = asyncio.Event()

    def begin(self, key: Key, work: Awaitable[dict[str, Any]]) -> None:
        """Do `work`, which raises nothing: its result is the outcome."""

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

    def known(self, key: Key) -> bool:
        """Whether there is such an operation."""
        return key in self._running or key in self._outcomes

    def outcome(self, key: Key) -> dict[str, Any] | None:
        """What came of an operation that is known; None while it runs."""
        outcome = self._outcomes.get(key)
        if outcome is not None:
            self._unseen.discard(key)
            self._seen.set()
        return outcome

    async def wait_seen(self, retry_timeout_s: float) -> None:
        """Wait until every outcome was asked for; not for ever."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(retry_timeout_s):
                while self._running or self._unseen:
                    self._seen.clear()
                    await self._seen.wait()
