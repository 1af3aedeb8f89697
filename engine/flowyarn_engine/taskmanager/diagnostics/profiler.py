"""Where a slot's time goes: what its threads are at, looked at a hundred times a second.

A thread of the slot's own does that, since containers often forbid it to other processes. It is
there only while somebody wants to know.

What a thread is at gets the time that has passed since the look before. So a function that keeps
Python's lock, and the profiler waiting, gets all its time. Whether it computes or waits is seen
from the thread's processor time in the moment before.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Final

from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.current_task import task_of
from flowyarn_engine.operators.sources.legacy import Handoff
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.code_owner import display_name, owner_of
from flowyarn_engine.taskmanager.task.task import Task
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop

#: The time between two samples (s).
INTERVAL_S: Final = 0.01
#: Each sample is preceded by this moment (s), in which the processor time of the threads is
#: measured: it tells whether a thread computes or waits.
MOMENT_S: Final = 0.000_5
#: While profiling, Python's threads hand over the GIL after this time (s). With the usual 5 ms, a
#: function that waits now and then would mostly be sampled while it waits, since it releases the
#: GIL there.
SWITCH_S: Final = 0.000_05
_USUAL_SWITCH_S: Final = sys.getswitchinterval()
#: Stacks are cut to this many outermost calls: recursion may go deep.
CALLS_MAX: Final = 200
#: This many different stacks are counted apart; any further one counts for its outermost call.
STACKS_MAX: Final = 10_000

#: Files whose frames begin a stack: what a task's loop, or a thread, calls.
_OUTSIDE: Final = {Task.run_slice.__code__.co_filename, TaskLoop.run.__code__.co_filename}
#: The file whose frames pass records from one operator to the next; they are left out.
_PASSES_ON: Final = Chain.process_batch.__code__.co_filename
_THREAD: Final = threading.Thread.run.__code__

_FOR_ROOM: Final = Handoff._wait_for_task.__code__

#: A counted stack: vertex and subtask, or else the name of a thread; and the calls, as indices into
#: the list of lines.
_Key = tuple[str, int, str, tuple[int, ...]]


def begin(request: pb.Profile, send: Callable[[pb.FromSlot], None]) -> None:
    """Profile this process for so long, beside all else; `send` gets the answer."""

    def run() -> None:
        profile = Profile()
        sys.setswitchinterval(SWITCH_S)
        try:
            until_s = time.perf_counter() + request.duration_ms / 1000
            while time.perf_counter() < until_s:
                time.sleep(INTERVAL_S - MOMENT_S)
                profile.prepare()
                time.sleep(MOMENT_S)
                profile.look()
        finally:
            sys.setswitchinterval(_USUAL_SWITCH_S)
        send(pb.FromSlot(profiled=profile.told(request.request_id)))

    threading.Thread(target=run, name="flowyarn-profiler", daemon=True).start()


class Profile:
    """What the threads of this process were at since it was made."""

    def __init__(self) -> None:
        self._looked_s = self._prepared_s = time.perf_counter()
        #: Thread id -> its result of `_times` when `prepare` was called.
        self._times: dict[int, tuple[float, float]] = {}
        self._spent_s: dict[_Key, tuple[float, float]] = {}
        #: (file, function, line) of a call -> its index.
        self._lines: dict[tuple[str, str, int], int] = {}

    def prepare(self) -> None:
        """Note how long the threads have computed; `look` follows in a moment."""
        self._prepared_s = time.perf_counter()
        self._times = {_ident(one): _times(one) for one in threading.enumerate()}

    def look(self) -> None:
        """See what the threads are at now, but for the one that looks."""
        now_s = time.perf_counter()
        passed_s, self._looked_s = now_s - self._looked_s, now_s
        frames = sys._current_frames()
        moment_s = now_s - self._prepared_s
        for thread in threading.enumerate():
            frame = frames.get(_ident(thread))
            if frame is None or thread is threading.current_thread():
                continue
            cpu_s = passed_s * min(1.0, self._computed_s(thread) / moment_s)
            task = task_of(_ident(thread))
            if task is not None and not _waits_for_room(frame):
                self._add(task.vertex_id, task.subtask_index, "", frame, passed_s, cpu_s)
            elif task is None and cpu_s:
                # A thread without a task that computes nothing just waits for work.
                self._add("", 0, thread.name, frame, cpu_s, cpu_s)

    def _computed_s(self, thread: threading.Thread) -> float:
        """How long a thread has computed since `prepare`, or was ready to."""
        times = _times(thread)
        before = self._times.get(_ident(thread), times)
        # A time that could not be read, now or then, is 0.
        return sum(now - then for now, then in zip(times, before, strict=True) if now and then)

    def _add(
        self,
        vertex_id: str,
        subtask_index: int,
        thread: str,
        frame: FrameType,
        wall_s: float,
        cpu_s: float,
    ) -> None:
        calls = self._calls(frame)
        key = (vertex_id, subtask_index, thread, calls)
        if key not in self._spent_s and len(self._spent_s) >= STACKS_MAX:
            key = (vertex_id, subtask_index, thread, calls[:1])
        before = self._spent_s.get(key, (0.0, 0.0))
        self._spent_s[key] = (before[0] + wall_s, before[1] + cpu_s)

    def _calls(self, innermost: FrameType) -> tuple[int, ...]:
        calls = [self._line(innermost)]
        frame = innermost.f_back
        while frame is not None and not _is_outside(frame.f_code):
            if frame.f_code.co_filename != _PASSES_ON:
                calls.append(self._line(frame))
            frame = frame.f_back
        return tuple(reversed(calls[-CALLS_MAX:]))

    def _line(self, frame: FrameType) -> int:
        code = frame.f_code
        file = code.co_filename
        line = (frame.f_lineno or code.co_firstlineno) if owner_of(file) == pb.USER else 0
        return self._lines.setdefault((file, code.co_qualname, line), len(self._lines))

    def told(self, request_id: str) -> pb.Profiled:
        """All of it, as an answer to that request."""
        answer = pb.Profiled(request_id=request_id)
        for file, function, line in self._lines:
            answer.lines.add(
                function=function.rpartition("<locals>.")[2],
                file=display_name(file),
                line=line,
                owner=owner_of(file),
            )
        for (vertex_id, index, thread, calls), (wall_s, cpu_s) in self._spent_s.items():
            answer.stacks.add(
                vertex_id=vertex_id,
                subtask_index=index,
                thread=thread,
                lines=calls,
                wall_ms=wall_s * 1000,
                cpu_ms=cpu_s * 1000,
            )
        return answer


def _ident(thread: threading.Thread) -> int:
    return thread.ident or 0


def _times(thread: threading.Thread) -> tuple[float, float]:
    """How long a thread has computed; and for how long it could have, but others had the processor.

    The latter is 0 where no task runs: it costs more than all the rest.
    """
    # After a fork, the main thread's `native_id` is still that of the parent; the process id is the
    # right one.
    main = thread is threading.main_thread()
    native_id = os.getpid() if main else thread.native_id or 0
    try:
        # This is how Linux numbers the clocks of threads. `time.pthread_getcpuclockid` would crash
        # if the thread ends meanwhile.
        computed_s = time.clock_gettime(~native_id << 3 | 6)
        if task_of(_ident(thread)) is None:
            return computed_s, 0.0
        with open(f"/proc/self/task/{native_id}/schedstat", "rb", buffering=0) as file:
            return computed_s, int(file.read(64).split()[1]) / 1e9
    except OSError:
        return 0.0, 0.0


def _waits_for_room(innermost: FrameType) -> bool:
    """Whether a source function could go on if its task were not behind."""
    caller = innermost.f_back
    return caller is not None and caller.f_code is _FOR_ROOM


def _is_outside(code: CodeType) -> bool:
    return code is _THREAD or code.co_filename in _OUTSIDE
