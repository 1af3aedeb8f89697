"""Detection of task threads that are blocked in one call.

A blocked thread reports no metrics, so a watchdog thread in the slot reports it instead. If the
call holds the GIL, the watchdog cannot run either. `faulthandler` then writes the stacks to a file
without the GIL, and the TaskManager reads that file.

No signal is used, because it would interrupt the user's system calls.
"""

from __future__ import annotations

import faulthandler
import os
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from types import FrameType
from typing import Final, NamedTuple, Protocol

from flowyarn.system.clock import SystemClock
from flowyarn_engine.operators.current_task import task_of
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.code_owner import display_name, owner_of

#: The time between two checks, in seconds.
CHECK_S: Final = 5.0
#: If the watchdog thread does not run for this many seconds, another thread is assumed to be
#: holding the GIL. `faulthandler` then dumps all stacks to a file.
GIL_TIMEOUT_S: Final = 20.0

_STACKS_FILE: Final = "stacks"
_FRAME: Final = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)


class Frame(NamedTuple):
    """One call in a stack."""

    file: str
    line: int
    function: str

    def __str__(self) -> str:
        return f"{self.function} ({display_name(self.file)}:{self.line})"


class Loop(Protocol):
    """The part of a task loop that the watchdog reads from its own thread."""

    thread_id: int
    #: The number of iterations that the loop has started.
    turns: int

    def attempt_ids(self) -> list[str]:
        """Return the IDs of the loop's tasks."""
        ...


class Watchdog:
    """Reports the task loops of a slot that are stuck in one iteration.

    An idle loop is not reported, because it still iterates to update its metrics.

    Args:
        loops: The slot's loops. The list may grow.
        send: Sends a message to the TaskManager.
        work_dir: The slot's directory, or "" if the slot runs in the user's own process.
    """

    def __init__(
        self, loops: Sequence[Loop], send: Callable[[pb.FromSlot], None], work_dir: str
    ) -> None:
        self._loops = loops
        self._send = send
        self._work_dir = work_dir
        self._stopped = threading.Event()
        #: Thread ID -> the loop's iteration count at the last check.
        self._turns: dict[int, int] = {}
        #: Thread ID of a blocked task loop -> the frame that it was executing at the last check,
        #: and the time at which that frame was first seen.
        self._calls: dict[int, tuple[FrameType, float]] = {}

    def start(self) -> None:
        """Start the watchdog's thread."""
        threading.Thread(target=self._run, name="flowyarn-watchdog", daemon=True).start()

    def stop(self) -> None:
        """Signal the watchdog's thread to exit."""
        self._stopped.set()

    def check(self, now_s: float) -> None:
        """Report each loop that has not started a new iteration since the previous check."""
        calls, self._calls = self._calls, {}
        for loop in list(self._loops):
            turns, self._turns[loop.thread_id] = self._turns.get(loop.thread_id), loop.turns
            if turns != loop.turns:
                continue
            innermost, attempt_ids = sys._current_frames().get(loop.thread_id), loop.attempt_ids()
            if innermost is None or not attempt_ids:
                continue
            frames = list(
                takewhile(_is_below_loop, (f for f, _ in traceback.walk_stack(innermost)))
            )
            # Measure the duration of the current user function call, not of the loop iteration. One
            # iteration can make many calls, for example when a watermark fires timers.
            user = [frame for frame in frames if owner_of(frame.f_code.co_filename) == pb.USER]
            current = user[-1] if user else innermost
            previous, since_s = calls.get(loop.thread_id, (None, now_s))
            since_s = since_s if previous is current else now_s
            self._calls[loop.thread_id] = current, since_s
            stack = [
                Frame(frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name)
                for frame in frames or [innermost]
            ]
            call = _describe(stack, now_s - since_s + CHECK_S)
            if task := task_of(loop.thread_id):
                call.attempt_id = task.attempt_id
            self._send(pb.FromSlot(blocked=pb.Blocked(attempt_ids=attempt_ids, call=call)))

    def _run(self) -> None:
        stacks = None
        if self._work_dir:
            with suppress(OSError):
                stacks = Path(self._work_dir, _STACKS_FILE).open("ab", buffering=0)  # noqa: SIM115
            # Cancel the `faulthandler` timer before a fork. Otherwise, the child process would hang
            # at exit, waiting for a timer thread that exists only in the parent.
            os.register_at_fork(before=faulthandler.cancel_dump_traceback_later)
        while True:
            if stacks is not None:
                faulthandler.dump_traceback_later(GIL_TIMEOUT_S, file=stacks)
                stacks.truncate(0)
            if self._stopped.wait(CHECK_S):
                break
            self.check(time.monotonic())
        if stacks is not None:
            faulthandler.cancel_dump_traceback_later()
            stacks.close()


def call_holding_gil(work_dir: str) -> pb.BlockedCall | None:
    """Return the call that is holding the GIL in a slot process, or None if there is none.

    The call is inferred from the stack dump that `faulthandler` writes to `work_dir` when the
    slot's watchdog thread cannot run.
    """
    path = Path(work_dir, _STACKS_FILE)
    try:
        dump, dumped_s = path.read_text(errors="replace"), path.stat().st_mtime
    except OSError:
        return None
    stacks = [
        [Frame(file, int(line), function) for file, line, function in _FRAME.findall(thread)]
        for thread in dump.split("\n\n")
    ]

    # The dump does not show which thread holds the GIL, so guess. Prefer a stack that contains user
    # code, then a task thread over a source function's own thread. Finally, prefer a stack whose
    # innermost frame is user code, because threads that wait for the GIL are usually in a library's
    # blocking call.
    def suspicion(stack: list[Frame]) -> tuple[bool, bool, bool]:
        owners = [owner_of(frame.file) for frame in stack]
        is_task = any(frame.file.endswith("task_loop.py") for frame in stack)
        return pb.USER in owners, is_task, owners[:1] == [pb.USER]

    stack = max(stacks, key=suspicion)
    if not stack:
        return None
    call = _describe(
        stack, max(SystemClock().now_ms() / 1000 - dumped_s, 0) + GIL_TIMEOUT_S - CHECK_S
    )
    call.holds_gil = True
    return call


def mark_blocked(metrics: pb.TaskMetrics, call: pb.BlockedCall) -> None:
    """Update a blocked task's last reported metrics to show the task as 100% busy."""
    metrics.io.busy_ms += max(call.duration_ms - metrics.blocked.duration_ms, 0)
    metrics.blocked.CopyFrom(call)
    for name in metrics.values:
        # Always reset the time-per-second metrics. Reset the record rates only if one call has
        # lasted more than two check intervals, because a task whose calls still return is
        # processing records.
        if name.endswith("PerSecond" if call.duration_ms > 2000 * CHECK_S else "MsPerSecond"):
            metrics.values[name] = 0.0
    part = "Computing" if call.holds_gil else "Waiting"
    metrics.values["busyTimeMsPerSecond"] = metrics.values[f"busy{part}TimeMsPerSecond"] = 1000.0


def _is_below_loop(frame: FrameType) -> bool:
    # Stop at the task loop's `_turn` frame. If the slot runs in the user's own process, the outer
    # frames belong to the main program and would be mistaken for a user function.
    return frame.f_code.co_name != "_turn" or not frame.f_code.co_filename.endswith("task_loop.py")


def _describe(stack: Sequence[Frame], duration_s: float) -> pb.BlockedCall:
    """Summarize a blocked call by its duration, innermost user frame and innermost frame.

    `stack` must be ordered innermost frame first.
    """
    user = next((frame for frame in stack if owner_of(frame.file) == pb.USER), None)
    return pb.BlockedCall(
        duration_ms=int(duration_s * 1000),
        user_frame=str(user or ""),
        inner_frame="" if stack[0] is user else str(stack[0]),
    )
