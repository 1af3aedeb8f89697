"""A sampling profiler that records the stacks of a slot's threads 100 times per second.

The profiler runs on a thread inside the slot process, because containers often forbid inspecting
other processes. The thread exists only while a profile is being recorded.

Each sample is weighted by the time since the previous sample. A function that holds the GIL and
delays the profiler is therefore still counted with its full duration. The CPU time that a thread
uses just before a sample determines whether the thread counts as computing or waiting.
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

#: The time between two samples, in seconds.
INTERVAL_S: Final = 0.01
#: The period before each sample, in seconds, during which the CPU time of each thread is measured
#: to determine whether it is computing or waiting.
MOMENT_S: Final = 0.000_5
#: The GIL switch interval during profiling, in seconds. The profiler needs the GIL to take a
#: sample. With Python's default of 5 ms, it would mostly get the GIL when a function releases it to
#: wait, so waiting would be overrepresented.
SWITCH_S: Final = 0.000_05
_USUAL_SWITCH_S: Final = sys.getswitchinterval()
#: Stacks are truncated to this number of outermost calls, because recursion can be deep.
CALLS_MAX: Final = 200
#: The maximum number of distinct stacks in a profile. Once it is reached, new stacks are truncated
#: to their outermost call.
STACKS_MAX: Final = 10_000

#: The source files of the engine's task loop. Their frames and all outer frames are omitted from
#: sampled stacks.
_OUTSIDE: Final = {Task.run_slice.__code__.co_filename, TaskLoop.run.__code__.co_filename}
#: The file whose frames forward records between operators. These frames are omitted.
_CHAIN_FILE: Final = Chain.process_batch.__code__.co_filename
_THREAD: Final = threading.Thread.run.__code__

_BACKPRESSURE_WAIT_CODE: Final = Handoff._wait_for_task.__code__

#: The key of a sampled stack: (vertex ID, subtask index, thread name, calls). The thread name is
#: set only for a thread that runs no task. Each call is an index into the profile's list of source
#: locations.
_Key = tuple[str, int, str, tuple[int, ...]]


def begin(request: pb.Profile, send: Callable[[pb.FromSlot], None]) -> None:
    """Profile this process in the background and pass the result to `send`."""

    def run() -> None:
        profile = Profile()
        sys.setswitchinterval(SWITCH_S)
        try:
            until_s = time.perf_counter() + request.duration_ms / 1000
            while time.perf_counter() < until_s:
                time.sleep(INTERVAL_S - MOMENT_S)
                profile.prepare()
                time.sleep(MOMENT_S)
                profile.sample()
        finally:
            sys.setswitchinterval(_USUAL_SWITCH_S)
        send(pb.FromSlot(profiled=profile.to_message(request.request_id)))

    threading.Thread(target=run, name="flowyarn-profiler", daemon=True).start()


class Profile:
    """The stack samples of this process's threads, accumulated since the object was created."""

    def __init__(self) -> None:
        self._looked_s = self._prepared_s = time.perf_counter()
        #: Thread ID -> (CPU time, time spent waiting for a CPU) in seconds, as of the last
        #: `prepare` call.
        self._times: dict[int, tuple[float, float]] = {}
        self._spent_s: dict[_Key, tuple[float, float]] = {}
        #: Source location (file, function, line) -> the index by which sampled stacks refer to it.
        self._lines: dict[tuple[str, str, int], int] = {}

    def prepare(self) -> None:
        """Record the CPU time of each thread. Call this shortly before `sample`."""
        self._prepared_s = time.perf_counter()
        self._times = {_ident(thread): _times(thread) for thread in threading.enumerate()}

    def sample(self) -> None:
        """Sample the stacks of all threads except the calling thread."""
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
            if task is not None and not _is_backpressured(frame):
                self._add(task.vertex_id, task.subtask_index, "", frame, passed_s, cpu_s)
            elif task is None and cpu_s:
                # Record a thread that runs no task only while it uses CPU. Otherwise, it is idle.
                self._add("", 0, thread.name, frame, cpu_s, cpu_s)

    def _computed_s(self, thread: threading.Thread) -> float:
        """Return the time for which a thread was running or runnable since `prepare`."""
        times = _times(thread)
        before = self._times.get(_ident(thread), times)
        # `_times` returns 0 for a value that it could not read. Skip a value that is 0 in either
        # measurement.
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
            if frame.f_code.co_filename != _CHAIN_FILE:
                calls.append(self._line(frame))
            frame = frame.f_back
        return tuple(reversed(calls[-CALLS_MAX:]))

    def _line(self, frame: FrameType) -> int:
        code = frame.f_code
        file = code.co_filename
        line = (frame.f_lineno or code.co_firstlineno) if owner_of(file) == pb.USER else 0
        return self._lines.setdefault((file, code.co_qualname, line), len(self._lines))

    def to_message(self, request_id: str) -> pb.Profiled:
        """Return the collected samples as the Protobuf response to a profiling request."""
        response = pb.Profiled(request_id=request_id)
        for file, function, line in self._lines:
            response.lines.add(
                function=function.rpartition("<locals>.")[2],
                file=display_name(file),
                line=line,
                owner=owner_of(file),
            )
        for (vertex_id, index, thread, calls), (wall_s, cpu_s) in self._spent_s.items():
            response.stacks.add(
                vertex_id=vertex_id,
                subtask_index=index,
                thread=thread,
                lines=calls,
                wall_ms=wall_s * 1000,
                cpu_ms=cpu_s * 1000,
            )
        return response


def _ident(thread: threading.Thread) -> int:
    return thread.ident or 0


def _times(thread: threading.Thread) -> tuple[float, float]:
    """Return a thread's CPU time and its time spent waiting for a CPU, in seconds.

    The waiting time is 0 for a thread without a task, because reading it costs more than the rest
    of the sampling.
    """
    # After a fork, the main thread's `native_id` is still that of the parent, so use the process
    # ID.
    main = thread is threading.main_thread()
    native_id = os.getpid() if main else thread.native_id or 0
    try:
        # Compute the ID that Linux assigns to the thread's CPU clock. `time.pthread_getcpuclockid`
        # would crash if the thread exited concurrently.
        computed_s = time.clock_gettime(~native_id << 3 | 6)
        if task_of(_ident(thread)) is None:
            return computed_s, 0.0
        with open(f"/proc/self/task/{native_id}/schedstat", "rb", buffering=0) as file:
            return computed_s, int(file.read(64).split()[1]) / 1e9
    except OSError:
        return 0.0, 0.0


def _is_backpressured(innermost: FrameType) -> bool:
    """Return whether a source function's thread is waiting for its task.

    The thread waits during backpressure and while a snapshot is pending.
    """
    caller = innermost.f_back
    return caller is not None and caller.f_code is _BACKPRESSURE_WAIT_CODE


def _is_outside(code: CodeType) -> bool:
    return code is _THREAD or code.co_filename in _OUTSIDE
