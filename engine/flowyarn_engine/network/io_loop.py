"""The I/O loop of a slot, which handles sockets, timers and calls from other threads.

The slot's main thread runs the loop between batches and while it is idle. Incoming records
therefore do not have to wake a second thread, which would contend with the main thread for the GIL.
A background thread takes over while the main thread is busy elsewhere, for example in user code.
This keeps serving the peers that wait for credit, connections or the remainder of a large frame.

Callbacks run on the thread that currently runs the loop, never concurrently. They must be short and
must not block.

The threads coordinate through flags and two locks of `IoLoop`. No flag is guarded by a lock, so
correctness depends on the order of reads and writes.

- `_turn` (lock): Held by the thread that runs the loop. Only the holder waits for I/O and runs
  callbacks.
- `_selecting`: Set by the thread that runs the loop. While it is set, `_interrupt_select`
  interrupts the wait for I/O.
- `_woken`: Set by any thread through `wake`. The main thread does not block until it has checked
  for work.
- `_visiting`: Set by the main thread while it runs the loop or waits to run it. The background
  thread then yields the loop.
- `_visits`: Incremented by the main thread on every run. If it is unchanged for `away_s`, the main
  thread is busy elsewhere.
- `_rest` (lock): Acquired by the background thread to sleep. Releasing the lock wakes that thread.
- `_parked`: Written by the background thread. While it is set, the main thread must wake the
  background thread on leaving the loop.
"""

from __future__ import annotations

import heapq
import itertools
import os
import select
import selectors
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Final

Callback = Callable[[], None]

_READ, _WRITE = selectors.EVENT_READ, selectors.EVENT_WRITE

#: The default of `IoLoop.away_s`, in seconds. A background thread takes over the I/O loop if the
#: main thread has not run the loop for between one and two times this interval.
AWAY_S: Final = 0.05

#: The time in seconds that `close` waits for the background thread, which may be in a callback.
_JOIN_S: Final = 5.0

#: Waits shorter than this many seconds use `select.select`, because the default selector on Linux
#: (epoll) has only millisecond resolution.
_FINE_WAIT_S: Final = 0.01


class IoLoop:
    """An event loop that runs callbacks for ready file descriptors and expired timers.

    Only the main thread may call `run`. Any thread may call the other methods.

    Args:
        name: The name of the background thread, which starts when the loop first receives work.
        on_error: Called with any exception that a callback raises. The loop continues.
    """

    def __init__(self, name: str, on_error: Callable[[Exception], None]) -> None:
        self.away_s = AWAY_S
        self._name = name
        self._on_error = on_error
        self._soon: deque[Callback] = deque()
        self._timers: list[tuple[float, int, Callback]] = []
        self._sequence = itertools.count()
        self._selector: selectors.DefaultSelector | None = None
        self._interest: dict[int, dict[int, Callback]] = {}
        self._wakeup_pipe: tuple[int, int] = (-1, -1)
        self._opening = threading.Lock()
        self._thread: threading.Thread | None = None
        self._closed = False
        #: `_turn` is the lock that a thread holds while it runs the loop. `_runner` is the ID of
        #: that thread.
        self._turn = threading.Lock()
        self._runner: int | None = None
        #: Whether the loop's thread is waiting for I/O or is about to wait. While this is true, a
        #: thread that adds work must call `_interrupt_select` to end the wait.
        self._selecting = False
        #: Whether `wake` was called, in which case the main thread must check for work.
        self._woken = False
        #: `_visiting` is true while the main thread runs the loop or waits to run it. `_visits`
        #: counts how often the main thread has run the loop.
        self._visiting = False
        self._visits = 0
        #: The background thread sleeps by blocking on the `_rest` lock, normally for `away_s`
        #: seconds. If `_parked` is set, it sleeps until the main thread leaves the loop.
        self._rest = threading.Lock()
        self._rest.acquire()
        self._parked = False

    # --------------------------------------------------------------------------------- main thread

    def run(self, timeout_s: float | None) -> None:
        """Run one iteration of the I/O loop on the main thread.

        If no callback is ready, first wait until a callback becomes ready, `wake` is called, or
        `timeout_s` expires. Then run the ready callbacks.
        """
        if self._selector is None:
            if timeout_s == 0.0:
                self._woken = False
                return  # the loop has never received any work
            self._open()
        self._visiting = True
        try:
            if not self._turn.acquire(blocking=False):
                self._interrupt_select()
                self._turn.acquire()
            try:
                self._runner = threading.get_ident()
                self._step(timeout_s)
            finally:
                self._runner = None
                self._turn.release()
        finally:
            self._visits += 1
            self._visiting = False
            if self._parked:
                self._wake_background()
        # Clearing the flag cannot lose a wakeup. The main thread checks for work right after this
        # method returns, so it sees the work of all earlier `wake` calls.
        self._woken = False

    # ---------------------------------------------------------------------------------- any thread

    def wake(self) -> None:
        """Make the current or next `run` return at once, so the main thread checks for work."""
        self._woken = True
        if self._selecting and self._visiting:
            self._interrupt_select()

    def call_soon(self, callback: Callback) -> None:
        """Schedule `callback` in the loop, in FIFO order. It is dropped after `close`."""
        if self._thread is None:
            self._start()
        self._soon.append(callback)
        if self._selecting:
            self._interrupt_select()

    def call_later(self, delay_ms: float, callback: Callback) -> None:
        """Run `callback` in the loop in `delay_ms` milliseconds."""
        due = time.monotonic() + delay_ms / 1000
        self._in_loop(lambda: heapq.heappush(self._timers, (due, next(self._sequence), callback)))

    def add_reader(self, fd: int, callback: Callback) -> None:
        """Call `callback` whenever `fd` is readable or at end of file."""
        self._in_loop(lambda: self._watch(fd, _READ, callback))

    def remove_reader(self, fd: int) -> None:
        """Stop watching `fd` for readability. Call this before closing `fd`."""
        self._in_loop(lambda: self._watch(fd, _READ, None))

    def add_writer(self, fd: int, callback: Callback) -> None:
        """Call `callback` whenever `fd` is writable."""
        self._in_loop(lambda: self._watch(fd, _WRITE, callback))

    def remove_writer(self, fd: int) -> None:
        """Stop watching `fd` for writability. Call this before closing `fd`."""
        self._in_loop(lambda: self._watch(fd, _WRITE, None))

    @property
    def started(self) -> bool:
        """Whether the loop has ever received work."""
        return self._thread is not None

    def is_current(self) -> bool:
        """Return whether the calling thread is currently running the loop."""
        return self._runner == threading.get_ident()

    def close(self) -> None:
        """Run pending `call_soon` callbacks and stop the loop. Do not call from a callback."""
        with self._opening:
            if self._closed:
                return
            self._closed = True
        if self._thread is not None:
            self._interrupt_select()
            self._wake_background()
            self._thread.join(_JOIN_S)
        # The `_turn` lock is never released if a callback hangs or if Ctrl-C interrupted the main
        # thread inside `run`, so wait with a timeout. After a timeout, the file descriptors stay
        # open until the process exits.
        if self._turn.acquire(timeout=_JOIN_S):
            self._runner = threading.get_ident()
            while self._soon:
                self._call(self._soon.popleft())
            self._runner = None
            if self._selector is not None:
                self._selector.close()
                self._selector = None
                wakeup_pipe, self._wakeup_pipe = self._wakeup_pipe, (-1, -1)
                for fd in wakeup_pipe:
                    os.close(fd)
            self._turn.release()

    # ------------------------------------------------------------------------------------ the loop

    def _open(self) -> None:
        with self._opening:
            if self._selector is not None or self._closed:
                return
            self._wakeup_pipe = os.pipe()
            for fd in self._wakeup_pipe:
                os.set_blocking(fd, False)
            self._selector = selectors.DefaultSelector()
            self._watch(self._wakeup_pipe[0], _READ, self._drain_wakeup_pipe)

    def _step(self, timeout_s: float | None) -> None:
        """Run one iteration: wait for events, then run the due callbacks."""
        self._selecting = True
        # Check for pending work only after setting `_selecting`, to avoid a lost-wakeup race. This
        # check sees any work that was added earlier. A thread that adds work later sees
        # `_selecting` and interrupts the wait through the wakeup pipe.
        if self._soon or self._closed or (self._visiting and self._woken):
            timeout_s = 0.0
        elif self._timers:
            left_s = max(0.0, self._timers[0][0] - time.monotonic())
            timeout_s = left_s if timeout_s is None else min(timeout_s, left_s)
        events = self._select(timeout_s)
        self._selecting = False
        for key, mask in events:
            for event in (_READ, _WRITE):
                callback = key.data.get(event)
                if mask & event and callback is not None:
                    self._call(callback)
        for _ in range(len(self._soon)):
            self._call(self._soon.popleft())
        if self._timers:
            now = time.monotonic()
            while self._timers and self._timers[0][0] <= now:
                self._call(heapq.heappop(self._timers)[2])

    def _select(self, timeout_s: float | None) -> list[tuple[selectors.SelectorKey, int]]:
        assert self._selector is not None, "the loop must be open"
        if timeout_s and timeout_s < _FINE_WAIT_S:
            try:
                select.select((self._selector,), (), (), timeout_s)
                timeout_s = 0.0
            except ValueError:
                pass  # `select` accepts only the first 1024 file descriptors of a process
        return self._selector.select(timeout_s)

    def _call(self, callback: Callback) -> None:
        try:
            callback()
        # The loop serves every connection of the slot, so it must survive an error in any of them.
        except Exception as error:
            self._on_error(error)

    def _in_loop(self, action: Callback) -> None:
        if self.is_current():
            action()
        else:
            self.call_soon(action)

    def _watch(self, fd: int, event: int, callback: Callback | None) -> None:
        selector = self._selector
        if selector is None:
            return
        callbacks = self._interest.setdefault(fd, {})
        is_registered = bool(callbacks)
        if callback is None:
            callbacks.pop(event, None)
        else:
            callbacks[event] = callback
        if callbacks:
            change = selector.modify if is_registered else selector.register
            change(fd, sum(callbacks), callbacks)
        else:
            del self._interest[fd]
            if is_registered:
                selector.unregister(fd)

    def _interrupt_select(self) -> None:
        """Interrupt the wait for I/O by writing to the wakeup pipe."""
        self._selecting = False
        try:
            os.write(self._wakeup_pipe[1], b"\0")
        except OSError:
            pass  # the pipe is full (a wakeup is already pending) or closed (no thread waits)

    def _drain_wakeup_pipe(self) -> None:
        try:
            os.read(self._wakeup_pipe[0], 4096)
        except BlockingIOError:
            pass

    # --------------------------------------------------------------------------- background thread

    def _start(self) -> None:
        self._open()
        with self._opening:
            if self._thread is None and not self._closed:
                self._thread = threading.Thread(
                    target=self._run_in_background, name=self._name, daemon=True
                )
                self._thread.start()

    def _run_in_background(self) -> None:
        """Run the loop whenever the main thread has not run it for `away_s` seconds."""
        last_visits = 0
        while not self._closed:
            if self._visits != last_visits:
                last_visits = self._visits
                self._rest.acquire(timeout=self.away_s)
            elif self._visiting:
                # The main thread is waiting for I/O itself, so sleep until it leaves the loop.
                self._parked = True
                if self._visiting and not self._closed:
                    self._rest.acquire()
                self._parked = False
            else:
                with self._turn:
                    self._runner = threading.get_ident()
                    while not (self._visiting or self._closed):
                        self._step(None)
                    self._runner = None

    def _wake_background(self) -> None:
        """Wake the background thread."""
        try:
            self._rest.release()
        except RuntimeError:
            pass  # already released, so a wakeup is pending
