"""The terminal progress line of an attached job, redrawn periodically and erased at the end.

    RUNNING  2/3 tasks  1,204,551 in  88,120 out  00:12
    RUNNING  stage 2/3  5/16 tasks done  4 running  1.2 GiB shuffled  1 retry  03:40

The line is drawn on standard error if that is a terminal. Restarts and the resources that the job
is waiting for are printed as ordinary lines, even without a terminal. If standard output is a
terminal too, the progress line is erased before each write so that it does not mix with the job's
output.
"""

from __future__ import annotations

import re
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TextIO

from flowyarn.common.job_client import JobClient, JobProgress, Restart, StageProgress
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn.system.text import printable

#: Progress is drawn only for jobs that take longer than this (s).
FIRST_DRAWN_S = 0.7
INTERVAL_S = 0.5
#: The number of consecutive failed progress requests (about 3 s) after which the JobManager is
#: reported as unresponsive. The delay avoids a false alarm when a single-job cluster shuts down
#: with its job.
_FAILED_POLLS_MAX = 6
#: The time in seconds that `close` waits for a progress request that is still in flight.
_LAST_POLL_TIMEOUT_S = 1.0

_WIPE = "\r\033[K"
_BEFORE_START_FAILURE = re.compile(r"^.*the last start failed: [^:]+")


class ProgressLine:
    """Reports a job's progress from a background thread until the job ends or `close` is called.

    Args:
        client: The job's client.
        stream: The standard error stream.
        width: The terminal width in columns. A longer progress line is truncated. If 0, no progress
            line is drawn, and only messages about restarts and waiting are printed.
        text_of: Formats the progress line. By default, `progress_text` is used.
        notices: Whether to print the messages about restarts and waiting.
    """

    def __init__(
        self,
        client: JobClient,
        stream: TextIO,
        width: int = 80,
        text_of: Callable[[JobProgress], str] | None = None,
        *,
        notices: bool = True,
    ) -> None:
        self._text_of = text_of or progress_text
        self._notices = notices
        self._client = client
        self._stream = stream
        self._width = width
        self._terminal = width > 0 and stream.isatty()
        self._reported_waiting = ""
        self._reported_restarts = 0
        #: The ordinal number of the last restart whose cause was printed while the restart was
        #: waiting for slots. It prevents printing the same cause twice.
        self._reported_failures = 0
        self._restarting = False
        self._failed_polls = 0
        self._closed = threading.Event()
        self._lock = threading.Lock()
        self._drawn = False
        self._stdout = sys.stdout
        if self._terminal and sys.stdout.isatty():
            sys.stdout = _WipingStream(sys.stdout, self.wipe)
        self._thread = threading.Thread(target=self._run, name="flowyarn-progress", daemon=True)
        self._thread.start()

    def final_poll(self, *, always: bool = False) -> None:
        """Poll once more to report a restart that happened shortly before the job ended.

        Args:
            always: Whether to poll even if no restart was in progress at the previous poll.
        """
        if self._restarting or always:
            self._poll()

    def close(self) -> None:
        """Stop reporting and erase the progress line. This method is idempotent."""
        self._closed.set()
        self._thread.join(_LAST_POLL_TIMEOUT_S)
        self.wipe()
        sys.stdout = self._stdout

    def wipe(self) -> None:
        """Erase the progress line until the next redraw."""
        with self._lock:
            if self._drawn:
                self._drawn = False
                self._stream.write(_WIPE)
                self._stream.flush()

    def _run(self) -> None:
        wait = FIRST_DRAWN_S
        while not self._closed.wait(wait):
            wait = INTERVAL_S
            self._poll()

    def _poll(self) -> None:
        try:
            progress = self._client.progress()
        except ClusterUnreachableError:
            self._failed_polls += 1
            if self._failed_polls == _FAILED_POLLS_MAX:
                self._report_unresponsive()
            return
        except FlowyarnError:
            return  # the code that waits for the result reports the error
        self._failed_polls = 0
        with self._lock:
            # Stop reporting if the user's program has closed the output stream. An embedded
            # (in-process) job may still be running at that point.
            if self._stream.closed:
                self._closed.set()
            if not self._closed.is_set():
                self._show(progress)

    def _report_unresponsive(self) -> None:
        with self._lock:
            if not self._closed.is_set():
                wipe = _WIPE if self._terminal else ""
                self._stream.write(f"{wipe}waiting: the JobManager is not responding\n")
                self._stream.flush()
                self._drawn = False

    def _print_notices(self, progress: JobProgress) -> None:
        wipe = _WIPE if self._terminal else ""
        if failure := failure_line(progress, self._reported_failures):
            self._reported_failures = progress.restarts
            self._stream.write(f"{wipe}{printable(failure)}\n")
        # The counts, the TaskManager and its host change with each failed start, unlike the cause.
        waiting = _BEFORE_START_FAILURE.sub("", progress.waiting)
        if waiting and waiting != self._reported_waiting:
            self._reported_waiting = waiting
            self._stream.write(f"{wipe}waiting: {printable(progress.waiting)}\n")
        for line in restart_lines(progress, self._reported_restarts):
            self._stream.write(f"{wipe}{printable(line)}\n")
        self._reported_restarts = max(self._reported_restarts, _completed_restarts(progress))
        self._restarting = self._reported_restarts < progress.restarts

    def _show(self, progress: JobProgress) -> None:
        if self._notices:
            self._print_notices(progress)
        if self._terminal:
            self._drawn = True
            self._stream.write(_WIPE + printable(self._text_of(progress))[: self._width - 1])
        self._stream.flush()
        # Stop only at a globally terminal state. A suspended job may continue on another
        # JobManager.
        if progress.status.is_globally_terminal_state():
            self._closed.set()


def failure_line(progress: JobProgress, last_reported: int) -> str:
    """Format a message with the cause of a restart that is still waiting for slots.

    The cause is reported before the restart completes, because the slots may never become
    available.

    Args:
        progress: The job's progress.
        last_reported: The ordinal number of the last restart whose cause was already reported.

    Returns:
        The message, or "" if there is nothing to report.
    """
    in_progress = max(last_reported, _completed_restarts(progress)) < progress.restarts
    if not (progress.waiting and in_progress):
        return ""
    return f"will restart when enough slots are available: {progress.last_restarts[-1].cause}"


def restart_lines(progress: JobProgress, last_reported: int) -> list[str]:
    """Return the output lines for the completed restarts that were not reported yet.

    `last_reported` is the number of restarts that were already reported. Only the restarts in
    `progress.last_restarts` are included, because the causes of older restarts are unknown.

    Each restart produces one line, followed by the detail and the traceback. A detail is omitted
    if a recent restart had the same detail, and a traceback if a recent restart had the same cause.
    """
    first = progress.restarts - len(progress.last_restarts) + 1
    lines: list[str] = []
    details: set[str] = set()
    causes: set[str] = set()
    for number, restart in enumerate(progress.last_restarts, first):
        if last_reported < number <= _completed_restarts(progress):
            event = "recovered" if progress.stages else f"restarted{_origin(restart)}"
            lines.append(f"{event} ({_ordinal(number)} time): {restart.cause}")
            if restart.detail not in details:
                lines += [f"  {line}" for line in restart.detail.splitlines()]
            if restart.cause not in causes:
                lines += restart.traceback.splitlines()
        details.add(restart.detail)
        causes.add(restart.cause)
    return lines


def _completed_restarts(progress: JobProgress) -> int:
    """Return the number of completed restarts.

    The latest restart does not count until the checkpoint that it restores is known or the job has
    terminated.
    """
    last = progress.last_restarts[-1:]
    in_progress = last and last[0].checkpoint_id is None
    if in_progress and not progress.status.is_globally_terminal_state():
        return progress.restarts - 1
    return progress.restarts


def _origin(restart: Restart) -> str:
    if restart.checkpoint_id is None:
        return ""
    number = restart.checkpoint_id
    return f" from checkpoint {number}" if number else " from the beginning"


def _ordinal(number: int) -> str:
    last = 0 if number % 100 in (11, 12, 13) else number % 10
    return f"{number}{ {1: 'st', 2: 'nd', 3: 'rd'}.get(last, 'th') }"


def progress_text(progress: JobProgress) -> str:
    """Format the progress line for the current state of a job."""
    if progress.waiting:
        return f"{progress.status.value}  {progress.waiting}  {_clock(progress.duration_ms)}"
    if progress.status is JobStatus.RESTARTING and progress.last_restarts:
        return f"RESTARTING  {progress.last_restarts[-1].cause}  {_clock(progress.duration_ms)}"
    if progress.stages:
        parts = progress.status.value, *_stage_parts(progress.stages), _clock(progress.duration_ms)
        return "  ".join(parts)
    vertices = progress.vertices
    running = sum(vertex.parallelism for vertex in vertices if vertex.status == "RUNNING")
    total = sum(vertex.parallelism for vertex in vertices)
    records_out = sum(vertex.records_out for vertex in vertices if "Sink: " in vertex.name)
    return (
        f"{progress.status.value}  {running}/{total} tasks  "
        f"{records_read(progress):,} in  {records_out:,} out  {_clock(progress.duration_ms)}"
    )


def _stage_parts(stages: Sequence[StageProgress]) -> Iterator[str]:
    """Describe the first unfinished stage, and the totals of all stages."""
    unfinished = (n for n, stage in enumerate(stages, 1) if stage.finished != stage.parallelism)
    number = next(unfinished, len(stages))
    current = stages[number - 1]
    yield f"stage {number}/{len(stages)}"
    yield f"{current.finished}/{current.parallelism or '?'} tasks done"
    yield f"{sum(stage.running for stage in stages)} running"
    if size := sum(stage.bytes_out for stage in stages):
        yield f"{_size(size)} shuffled"
    if retries := sum(stage.retries for stage in stages):
        yield f"{retries} {'retry' if retries == 1 else 'retries'}"


def _size(size: float) -> str:
    for unit in ("KiB", "MiB", "GiB", "TiB"):  # noqa: B007 (the last unit is used)
        size /= 1024
        if size < 1000:
            break
    return f"{size:.1f} {unit}"


def records_read(progress: JobProgress) -> int:
    """Return the number of records that a job's sources have read."""
    sources = [vertex for vertex in progress.vertices if vertex.name.startswith("Source: ")]
    return sum(vertex.records_in for vertex in sources)


def _clock(duration_ms: int) -> str:
    """Format a duration as `MM:SS`, or as `H:MM:SS` if it is at least an hour."""
    seconds = duration_ms // 1000
    clock = f"{seconds // 60 % 60:02}:{seconds % 60:02}"
    return f"{seconds // 3600}:{clock}" if seconds >= 3600 else clock


class _WipingStream:
    """A text stream wrapper that erases the progress line before each write."""

    def __init__(self, stream: TextIO, wipe: Any) -> None:
        self._stream = stream
        self._wipe = wipe

    def write(self, text: str) -> int:
        """Erase the progress line, then write the string."""
        self._wipe()
        return self._stream.write(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Erase the progress line, then write the lines."""
        self._wipe()
        self._stream.writelines(lines)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
