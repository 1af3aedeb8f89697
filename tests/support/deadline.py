"""Time limits for tests that must pass on a heavily loaded machine."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

#: The limit for every wait whose expiry means that the test failed.
DEADLINE_S = 120

#: A duration that outlasts every deadline. Use it for a sleep or a fallback timeout that must not
#: be the reason why a wait ends.
HOUR_S = 3600

_PAUSE_PER_CHECK = 4
_PAUSE_MAX_S = 0.25


def poll(condition: Callable[[], T], timeout_s: float, pause_s: float) -> T:
    """Return the first true result of `condition`, or its last result after `timeout_s`.

    A slow check, such as a REST request, lengthens the pause beyond `pause_s`. Polling would
    otherwise take the CPU from the processes that the test is waiting for.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        started = time.monotonic()
        result = condition()
        now = time.monotonic()
        if result or now >= deadline:
            return result
        time.sleep(max(pause_s, min(_PAUSE_PER_CHECK * (now - started), _PAUSE_MAX_S)))
