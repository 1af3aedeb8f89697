"""Exponential backoff and rate-limited logging for connection retries."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from typing import Any, Final

#: The time to wait for an unresponsive server at job startup, in seconds. It is short so that a
#: wrong address is reported quickly.
START_RETRY_TIMEOUT_S: Final = 60.0
#: The time to wait for a server that stops responding after startup, in seconds. A crashed node
#: restarts in less time.
RETRY_TIMEOUT_S: Final = 300.0

#: The interval between log messages about an outage, in seconds.
LOG_INTERVAL_S: Final = 30.0

_FIRST_S: Final = 0.1
_LONGEST_S: Final = 5.0
#: The length of one sleep call in seconds. Cancellation takes effect only between calls.
_STEP_S: Final = 0.1


def exponential_backoff(total_s: float) -> Iterator[float]:
    """Yield delays in seconds that double up to 5 s and add up to `total_s`."""
    pause_s = _FIRST_S
    while total_s > 0:
        yield min(pause_s, total_s)
        total_s -= pause_s
        pause_s = min(2 * pause_s, _LONGEST_S)


def sleep(pause_s: float) -> None:
    """Sleep for `pause_s` seconds in short intervals, so that the task can be canceled."""
    until = time.monotonic() + pause_s
    while (left_s := until - time.monotonic()) > 0:
        time.sleep(min(left_s, _STEP_S))


class OutageLog:
    """A rate-limited logger for warnings about repeated failures."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._next_s = 0.0

    def warn(self, message: str, *arguments: Any) -> None:
        """Log a warning unless the previous one was logged less than 30 seconds ago."""
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + LOG_INTERVAL_S
            self._logger.warning(message, *arguments)
