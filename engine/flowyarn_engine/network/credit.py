"""Credit-based flow control, which limits the bytes that a producer may send ahead.

This module performs no I/O. Each channel has one `SendCredit` and one `ReceiveCredit`. They
interact only through frames and credit grants, which arrive in order but with any delay.

A channel starts with credit for one frame. The producer may send a frame of any size while its
credit balance is positive, so a frame larger than the credit is not blocked. Each time the consumer
takes a frame, it chooses a *window* (a limit on in-flight bytes) based on its throughput and
memory. Granted but unconsumed bytes never exceed the window, except that credit from an earlier,
larger window stays valid. The consumer therefore buffers at most that amount plus one frame.

The protocol cannot deadlock. Whenever a frame is consumed, either more than half a window of credit
remains or the credit is topped up to a full window. A window is at least one byte. Once all frames
are consumed, the balance is therefore positive and another frame may be sent. A grant that unblocks
a channel wakes its producer.

Frames without records, such as watermarks, spend a second balance with a constant window. They take
no time to process, so they need no round trip even if a slow consumer accepts only one record.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Generic, TypeVar

from flowyarn.errors import ClusterError

F = TypeVar("F")

#: The initial credit of a channel, in bytes. It allows one frame, which is used to measure the
#: consumer's throughput.
INITIAL_BYTES: Final = 1

#: The initial credit and the window for the frames without records, in bytes.
CONTROL_BYTES: Final = 4096

#: The limit on in-flight bytes to a subtask, across all its input channels. In-flight data delays
#: checkpoint barriers and uses the slot's memory. With a per-channel limit, both costs would grow
#: with the parallelism.
GATE_BYTES: Final = 2 << 20

#: The in-flight bytes per channel if too many channels share `GATE_BYTES`. This is enough for a few
#: thousand small records.
CHANNEL_BYTES_MIN: Final = 64 << 10

#: The maximum in-flight bytes of a gate. It takes precedence over `CHANNEL_BYTES_MIN`.
WIDE_GATE_BYTES: Final = 32 << 20


def channel_bytes(channels: int, max_bytes: int) -> int:
    """Return the limit on in-flight bytes for each channel of a gate.

    Args:
        channels: The number of channels in the gate.
        max_bytes: The per-channel maximum (network.channel.credit), which applies if there are few
            channels.
    """
    channels = max(channels, 1)
    gate_bytes = min(max(GATE_BYTES, channels * CHANNEL_BYTES_MIN), WIDE_GATE_BYTES)
    return min(max_bytes, gate_bytes // channels)


class SendCredit(Generic[F]):
    """The producer's credit for one channel. Releases frames in order as credit allows."""

    __slots__ = ("_balances", "_queue")

    def __init__(self) -> None:
        #: The balances, indexed by `is_control`.
        self._balances = [INITIAL_BYTES, CONTROL_BYTES]
        self._queue: deque[tuple[F, int, bool]] = deque()

    @property
    def open(self) -> bool:
        """Whether a frame with records could be sent immediately."""
        return self._balances[False] > 0 and not self._queue

    @property
    def queued_bytes(self) -> int:
        """The total size of the frames waiting for credit."""
        return sum(size for _, size, _ in self._queue)

    def offer(self, frame: F, size: int, is_control: bool = False) -> bool:
        """Spend credit on a frame of `size` bytes and return True if it may be sent now.

        Without credit, queue the frame and return False. A later call of `grant` returns the frame.
        """
        if self._balances[is_control] > 0 and not self._queue:
            self._balances[is_control] -= size
            return True
        self._queue.append((frame, size, is_control))
        return False

    def grant(self, amount: int, is_control: bool = False) -> list[F]:
        """Add `amount` bytes of credit and return the frames that may now be sent."""
        self._balances[is_control] += amount
        leaving: list[F] = []
        while self._queue and self._balances[self._queue[0][2]] > 0:
            frame, size, is_control = self._queue.popleft()
            self._balances[is_control] -= size
            leaving.append(frame)
        return leaving

    def discard(self) -> None:
        """Drop the frames waiting for credit."""
        self._queue.clear()


class ReceiveCredit:
    """The consumer's credit accounting for one of the two balances of a channel.

    `received` and `consumed` may run on different threads, but each must be called from only one
    thread.
    """

    __slots__ = ("_consumed", "_granted", "_received")

    def __init__(self, initial_bytes: int = INITIAL_BYTES) -> None:
        self._received = 0
        self._consumed = 0
        self._granted = initial_bytes

    @property
    def held_bytes(self) -> int:
        """The number of bytes received but not yet consumed."""
        return self._received - self._consumed

    def received(self, size: int) -> None:
        """Account for a received frame of `size` bytes.

        Raises:
            ClusterError: If the producer had no credit for the frame.
        """
        if self._received >= self._granted:
            raise ClusterError(
                "a producer sent more than it had credit for",
                detail=f"{self._received} bytes were received, {self._granted} were granted",
            )
        self._received += size

    def consumed(self, size: int, window: int) -> int:
        """Account for a consumed frame and return the number of bytes to grant, possibly 0.

        Args:
            window: The number of bytes that may be in flight from now on. Must be at least 1.
        """
        assert window > 0, "the credit window must be positive"
        self._consumed += size
        owed = self._consumed + window - self._granted
        if 2 * owed < window:
            return 0
        self._granted += owed
        return owed
