"""Job diagnosis: rules that turn a snapshot of job metrics into human-readable findings.

Each rule is a function that documents its threshold, how long the condition must hold, and when the
finding is cleared. No rule may report a job that is merely starting, processing a backlog,
rescaling or checkpointing under load.

Findings are visible to everyone who can view the job. They must not contain records or error
messages, which only the job's owner may see. The exception is `excluded-host`, whose error message
the REST API removes for clients that may not read logs.

The functions are pure, and `health_monitor.py` takes the snapshots. Timestamps are in milliseconds
since the epoch, and ratios range from 0 to 1.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final

from msgspec import Struct

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import Exclusion

_MINUTE: Final = 60_000

#: A source is reported if its watermark stalls for this long while other watermarks advance.
STALL_MS: Final = 1 * _MINUTE
#: A bottleneck is reported after it has caused backpressure for this long. Most backlogs have
#: cleared by then.
WAITS_MS: Final = 5 * _MINUTE
#: A subtask counts as backpressured if it was backpressured for the fraction BACKPRESSURED of the
#: last minute. It counts as busy if it was busy for the fraction BUSY of that minute.
BACKPRESSURED: Final = 0.5
BUSY: Final = 0.7
#: Backpressure ends, and a reported bottleneck is cleared, only when the ratio falls this far below
#: its threshold. Otherwise, a ratio near the threshold would make the finding flicker.
HYSTERESIS: Final = 0.1
#: A backpressured subtask is catching up once it has gained this many seconds on its input. Smaller
#: gains are noise, because watermarks advance in steps and metrics are reported with a delay.
CATCH_UP_S: Final = 30
#: Data counts as skewed if one subtask receives this multiple of the average number of records.
SKEWED: Final = 1.5
#: A recurring error is reported once it has caused ERRORS_MIN restarts. The report is cleared
#: ERRORS_MS after the last occurrence.
ERRORS_MIN: Final = 3
ERRORS_MS: Final = 10 * _MINUTE
#: A source is reported as falling behind if its backlog of unread records has stayed above its
#: lowest observed size for LAG_MS. The backlog must also have grown by more than LAG_S seconds'
#: worth of input. Shorter peaks clear without intervention.
LAG_MS: Final = 15 * _MINUTE
LAG_S: Final = 60
#: The state size is sampled every SIZE_EVERY_MS. Unbounded growth is reported if the size increases
#: across SIZES consecutive samples. The last sample must also be at least GROWN times the first
#: sample, and at least GROWN_BYTES. The samples span a day, so every daily window has closed once.
SIZE_EVERY_MS: Final = 180 * _MINUTE
SIZES: Final = 9
GROWN: Final = 1.5
GROWN_BYTES: Final = 64 << 20
#: A checkpoint is reported as overdue if this many intervals plus one minute have passed since the
#: last completed checkpoint.
MISSED: Final = 3
#: Dropped late records are reported if the drops have continued for LATE_MS. They must also amount
#: to at least the fraction LATE_SHARE of the input in that time. The count is reset after
#: LATE_PAUSE_MS without a drop.
LATE_MS: Final = 1 * _MINUTE
LATE_SHARE: Final = 0.001
LATE_PAUSE_MS: Final = 10 * _MINUTE
#: A slot is reported if its memory usage has stayed at or above the fraction MEMORY_NEAR of its
#: limit for MEMORY_MS.
MEMORY_NEAR: Final = 0.9
MEMORY_MS: Final = 1 * _MINUTE
#: A bottleneck vertex counts as I/O-bound if its user functions spend this fraction of its busy
#: time waiting for external systems.
MOSTLY_WAITS: Final = 0.7
#: A task is reported as blocked if a function call has not returned after this long.
BLOCKED_MS: Final = 1 * _MINUTE
#: Broken checkpoint storage and implausible watermarks are reported after this long.
CONFIRMED_MS: Final = 30_000
#: The lowest watermark that is suspected of being in seconds instead of milliseconds. As seconds,
#: this value is in September 2001. As milliseconds, it is in January 1970.
SECONDS_MIN: Final = 1_000_000_000
#: A watermark is in the far future if it is this much ahead of the clock.
FUTURE_MS: Final = 24 * 60 * _MINUTE
#: If at least this fraction of the records is dropped as late, a stalled watermark is attributed to
#: a record with a far-future timestamp.
MOSTLY_LATE: Final = 0.5
#: A slot's memory usage is reported as growing if it has risen steadily for GROWTH_MS. At that
#: rate, it must also reach the slot's limit within GROWTH_HORIZON_MS.
GROWTH_MS: Final = 1 * _MINUTE
GROWTH_HORIZON_MS: Final = 20 * _MINUTE
#: The maximum number of full directories that a finding names.
DISKS_MAX: Final = 3


class Finding(Struct, frozen=True):
    """A problem detected in a job.

    Attributes:
        rule: The machine-readable name of the rule that detected the problem.
        sentence: A description of the problem and its cause.
        advice: The suggested remedy.
        since_ms: The time at which the problem began.
    """

    rule: str
    sentence: str
    advice: str
    since_ms: int


# ----------------------------------------------------------------------------------------- metrics


class LateStats(Struct, frozen=True):
    """Statistics on a subtask's current series of dropped late records.

    A series ends after LATE_PAUSE_MS without a drop.

    Attributes:
        dropped: The number of dropped records.
        received: The number of records received in the same period.
        first_ms: The time at which the first drop was observed.
        last_ms: The time at which the last drop was observed.
    """

    dropped: float
    received: float
    first_ms: int
    last_ms: int


class MemoryStats(Struct, frozen=True):
    """The memory usage of a slot that is near its memory limit.

    The usage has been at or above the fraction MEMORY_NEAR of the limit since `since_ms`.
    """

    used_bytes: int
    limit_bytes: int
    since_ms: int


class BlockedStats(Struct, frozen=True):
    """A function call in which a task's thread is stuck. See `BlockedCall` in control.proto.

    Attributes:
        task: The name of the task that made the call, or "" if it is unknown.
    """

    task: str
    duration_ms: int
    user_frame: str = ""
    inner_frame: str = ""
    holds_gil: bool = False


class StorageStats(Struct, frozen=True):
    """An access to a checkpoint directory that has been pending or failing since `since_ms`.

    `access` names the operation, as "read" or "written".
    """

    directory: str
    access: str
    since_ms: int


class SubtaskStats(Struct, frozen=True):
    """The metrics of a subtask. A finished subtask has the maximum watermark and no load.

    Attributes:
        busy: The fraction of the last minute in which the subtask was busy.
        pressed: The fraction of the last minute in which the subtask was backpressured.
        pressed_since_ms: The time at which `pressed` reached BACKPRESSURED, or None if the
            backpressure has ended.
        records: The input records per second over the last minute.
        records_since_ms: The time at which the subtask last emitted a record, or its start time.
        watermark: The last emitted watermark, or None if there has been none.
        watermark_since_ms: The time at which the watermark last changed.
        idle: Whether the subtask has marked itself as idle.
        awaits_event_time: Whether the subtask has pending event-time timers or windows.
        catches_up: Whether the subtask has gained CATCH_UP_S on its input since the backpressure
            began.
        pending: The number of records that a source has not read yet, or None if unknown.
        least_pending: The minimum of `pending` since the subtask started.
        least_pending_ms: The time at which that minimum was last observed.
        waits: The part of `busy` that user functions spent waiting for external systems.
        late: The late-record statistics, or None if the subtask is not dropping late records.
        memory: The slot's memory usage, or None if the slot has no limit or is well below it.
        memory_samples: The slot's (time, bytes) samples over the last GROWTH_MS.
        memory_limit: The slot's memory limit in bytes, or 0.
    """

    busy: float = 0.0
    pressed: float = 0.0
    pressed_since_ms: int | None = None
    records: float = 0.0
    records_since_ms: int = 0
    watermark: int | None = None
    watermark_since_ms: int = 0
    idle: bool = False
    awaits_event_time: bool = False
    catches_up: bool = False
    pending: float | None = None
    least_pending: float = 0.0
    least_pending_ms: int = 0
    waits: float = 0.0
    late: LateStats | None = None
    memory: MemoryStats | None = None
    memory_samples: tuple[tuple[int, int], ...] = ()
    memory_limit: int = 0


class Input(Struct, frozen=True):
    """An input edge of a vertex.

    Attributes:
        source: The ID of the upstream vertex.
        keyed: Whether records are partitioned by key.
        direct: Whether the edge is pointwise, so that each subtask reads from only a subset of the
            upstream subtasks.
    """

    source: str
    keyed: bool = False
    direct: bool = False


class VertexStats(Struct, frozen=True):
    """The metrics of a vertex and its subtasks."""

    id: str
    name: str
    inputs: tuple[Input, ...]
    subtasks: tuple[SubtaskStats, ...]


class ErrorStats(Struct, frozen=True):
    """An error that caused a job restart.

    Attributes:
        summary: The error class and its location in user code, such as "ValueError (job.py, line
            12)".
        record: The record that was passed to the user function, or "".
    """

    summary: str
    record: str
    at_ms: int


class CheckpointStats(Struct, frozen=True):
    """The checkpointing status of a job.

    Attributes:
        interval_ms: The time from one checkpoint until the next is due.
        last_ms: The completion time of the last checkpoint, or 0 if there is none.
        waits_for: A description of what the pending checkpoint is waiting for, or "" if no
            checkpoint is pending.
        failed: Whether the last checkpoint failed and none has completed since.
    """

    interval_ms: int
    last_ms: int = 0
    waits_for: str = ""
    failed: bool = False


class JobStats(Struct, frozen=True):
    """A snapshot of a job's metrics.

    Attributes:
        runs_since_ms: The time at which the last subtask started running. None for a BATCH job, or
            if a subtask is neither running nor finished. Most diagnosis rules are then skipped.
        restarts: The number of restarts.
        errors: The causes of the most recent restarts, newest last, excluding rescaling.
        vertices: The vertices in topological order.
        checkpoints: The checkpointing status, or None without periodic checkpoints.
        state_bytes: The state size sampled every SIZE_EVERY_MS, newest last.
        dead_letter: The number of records that were dead-lettered because a function failed.
        blocked: The function calls in which tasks are stuck.
        storage: The checkpoint storage access that the job is waiting for, or None if no request is
            outstanding.
        had_bottleneck: Whether the previous diagnosis reported a bottleneck.
        full_disks: The TaskManagers' directories without free space, as "DIRECTORY on HOST".
    """

    now_ms: int
    runs_since_ms: int | None = None
    restarts: int = 0
    errors: tuple[ErrorStats, ...] = ()
    vertices: tuple[VertexStats, ...] = ()
    checkpoints: CheckpointStats | None = None
    state_bytes: tuple[int, ...] = ()
    dead_letter: int = 0
    blocked: tuple[BlockedStats, ...] = ()
    storage: StorageStats | None = None
    had_bottleneck: bool = False
    full_disks: tuple[str, ...] = ()


def diagnose(job: JobStats) -> tuple[Finding, ...]:
    """Return the findings for a job, most severe first."""
    stalls = [*_blocked(job), *_storage(job)]
    findings = [*stalls, *_full_disk(job), *_same_error(job)]
    findings += [*dead_letters(job.dead_letter, job.now_ms)]
    if job.runs_since_ms is None:
        return tuple(findings)
    findings += [*_memory(job)] or [*_memory_growth(job)]
    # A blocked task or failing checkpoint storage would also trigger the rules below. Report only
    # the root cause and omit its symptoms.
    if not stalls:
        timestamps = [*_seconds(job), *_future_timestamp(job)]
        findings += timestamps or [*_event_time(job), *_late(job)]
        findings += [*_bottleneck(job)] or [*_growing_lag(job)]
        findings += _checkpoint(job, job.runs_since_ms)
    return (*findings, *_state(job))


# --------------------------------------------------------------------------------------- rules


def _blocked(job: JobStats) -> Iterator[Finding]:
    """Report tasks that have been stuck in a call for BLOCKED_MS, once per code location."""
    calls = sorted(job.blocked, key=lambda call: (not call.task, -call.duration_ms))
    locations = set()
    for call in calls:
        location = call.user_frame or call.inner_frame
        if call.duration_ms < BLOCKED_MS or location in locations:
            continue
        locations.add(location)
        sentence = f"{call.task or 'A task'} has been blocked for {_span(call.duration_ms)} in "
        sentence += location
        if call.user_frame and call.inner_frame:
            sentence += f", which is in {call.inner_frame}"
        advice = "add a timeout to the call, and check the system that it is waiting for"
        if call.holds_gil:
            sentence += ", in native code that holds the GIL"
            advice = "limit the work done by that call; a regular expression may be backtracking"
        yield Finding("blocked", sentence, advice, job.now_ms - call.duration_ms)


def _storage(job: JobStats) -> Iterator[Finding]:
    """Report checkpoint storage that has been failing or unresponsive for CONFIRMED_MS."""
    storage = job.storage
    if storage is not None and job.now_ms - storage.since_ms >= CONFIRMED_MS:
        yield Finding(
            "checkpoint-storage",
            f"Checkpoint storage has been failing for {_span(job.now_ms - storage.since_ms)}: "
            f"{storage.directory} cannot be {storage.access}",
            "check its file system, permissions and quota; the JobManager's log has the error",
            storage.since_ms,
        )


def _full_disk(job: JobStats) -> Iterator[Finding]:
    """Report full log and temporary directories of the job's TaskManagers, until space is freed."""
    if job.full_disks:
        more = len(job.full_disks) - DISKS_MAX
        places = ", ".join(job.full_disks[:DISKS_MAX]) + (f" and {more} more" if more > 0 else "")
        advice = (
            "free space there; logs and printed output are lost, and tasks that write files fail"
        )
        yield Finding("disk-full", f"The disk is full in {places}", advice, job.now_ms)


def _watermark_origins(job: JobStats, vertex: VertexStats) -> list[_Part]:
    """Return the subtask that generates the watermark of a vertex, as a list of at most one."""
    upstream = _watermark_path(vertex, {other.id: other for other in job.vertices})
    slowest = [
        (vertex, min(vertex.subtasks, key=lambda subtask: _event_time_of((vertex, subtask))))
    ]
    parts = [*(level[0] for level in reversed(upstream)), *slowest]
    return [part for part in parts if part[1].watermark not in (None, MAX_WATERMARK)][:1]


def _seconds(job: JobStats) -> Iterator[Finding]:
    """Report timestamps that appear to be in seconds instead of milliseconds.

    Only watermarks that windows or timers are waiting for are checked.
    """
    assert job.runs_since_ms is not None, "only running jobs have watermarks"
    if job.now_ms - job.runs_since_ms < CONFIRMED_MS:
        return
    for vertex in job.vertices:
        if not any(subtask.awaits_event_time for subtask in vertex.subtasks):
            continue
        for origin, subtask in _watermark_origins(job, vertex):
            if SECONDS_MIN <= (subtask.watermark or 0) <= (job.now_ms + FUTURE_MS) // 1000:
                yield Finding(
                    "timestamps-in-seconds",
                    f"The timestamps of {origin.name} look like seconds: its watermark is "
                    f"{_date(subtask.watermark or 0)}, so windows last 1,000 times too long",
                    "return milliseconds from the timestamp assigner; in SQL, use "
                    "TO_TIMESTAMP_LTZ(seconds, 0)",
                    job.runs_since_ms,
                )
                return


def _future_timestamp(job: JobStats) -> Iterator[Finding]:
    """Report a watermark that a far-future timestamp has pushed ahead of the other records.

    The watermark must have stalled for CONFIRMED_MS while records were still being emitted.
    """
    for vertex in job.vertices:
        late = [subtask.late for subtask in vertex.subtasks if subtask.late is not None]
        dropped = sum(stats.dropped for stats in late)
        is_mostly_late = (
            dropped >= MOSTLY_LATE * sum(stats.received for stats in late)
            and max((f.last_ms - f.first_ms for f in late), default=0) >= CONFIRMED_MS
        )
        if not (is_mostly_late or any(edge.keyed for edge in vertex.inputs)):
            continue
        for origin, subtask in _watermark_origins(job, vertex):
            watermark, since_ms = subtask.watermark or 0, subtask.watermark_since_ms
            is_stalled = subtask.records_since_ms - since_ms >= CONFIRMED_MS
            if is_stalled and (is_mostly_late or watermark > job.now_ms + FUTURE_MS):
                yield Finding(
                    "future-timestamp",
                    f"A far-future timestamp has moved the watermark of {origin.name} to "
                    f"{_date(watermark)}, so later records are late"
                    + (f": {vertex.name} has dropped {dropped:,.0f}" if dropped else ""),
                    "filter implausible timestamps before the watermark strategy, and restart "
                    "from a savepoint that precedes that record",
                    since_ms,
                )
                return


def _memory_growth(job: JobStats) -> Iterator[Finding]:
    """Report the first slot whose memory usage is growing steadily toward its limit."""
    for vertex in job.vertices:
        for index, subtask in enumerate(vertex.subtasks):
            samples = subtask.memory_samples
            if len(samples) < 4 or samples[-1][0] - samples[0][0] < GROWTH_MS:
                continue
            (since_ms, first), (last_ms, used) = samples[0], samples[-1]
            thirds = [samples[part * (len(samples) - 1) // 3][1] for part in range(4)]
            # Require growth in each third of the sampled period, so that a warm-up or a one-time
            # jump is not reported.
            if used <= first or any(5 * (b - a) < used - first for a, b in pairwise(thirds)):
                continue
            bytes_per_ms = (used - first) / (last_ms - since_ms)
            left_ms = int((subtask.memory_limit - used) / bytes_per_ms)
            if left_ms <= GROWTH_HORIZON_MS:
                yield Finding(
                    "memory-grows",
                    f"Memory is growing by {bytes_per_ms * _MINUTE / (1 << 20):,.0f} MiB per "
                    f"minute: the slot of subtask {index} uses {used >> 20:,} of "
                    f"{subtask.memory_limit >> 20:,} MiB, and will be killed in about "
                    f"{_span(max(left_ms, 0))}",
                    "if the checkpoints do not grow too, look for a list or cache in your "
                    "functions; otherwise set a state TTL or use `state.backend.type: rocksdb`",
                    since_ms,
                )
                return


def _same_error(job: JobStats) -> Iterator[Finding]:
    """Report a job that has been restarted ERRORS_MIN times because of the same error.

    The finding is cleared ERRORS_MS after the last occurrence, or when a different error occurs.
    """
    if not job.errors or job.now_ms - job.errors[-1].at_ms > ERRORS_MS:
        return
    last = job.errors[-1]
    repeats = [error for error in job.errors if error.summary == last.summary]
    if len(repeats) < ERRORS_MIN:
        return
    sentence = f"Restarted {job.restarts} times"
    if len(repeats) < job.restarts:
        sentence += f", {len(repeats)} of the last {len(job.errors)}"
    sentence += f" for the same error: {last.summary}"
    advice = "see Exceptions in the web UI, or run `flow logs`"
    if last.record:
        if all(error.record == last.record for error in repeats):
            sentence += ", with the same record each time"
            advice = "handle that record in the function or filter it out; restarting does not help"
        else:
            advice = "handle such records in the function or filter them out"
    yield Finding("same-error", sentence, advice, repeats[0].at_ms)


def dead_letters(count: int, now_ms: int) -> Iterator[Finding]:
    """Report dead-lettered records. The finding is never cleared, because they need review."""
    if count:
        records = "1 record was" if count == 1 else f"{count:,} records were"
        yield Finding(
            "dead-letters",
            f"{records} dead-lettered because a function failed",
            "run `flow debug` to open the last record, or `flow debug --list` to list all records",
            now_ms,
        )


def excluded_hosts(exclusions: Iterable[Exclusion], now_ms: int) -> Iterator[Finding]:
    """Report the hosts that a job avoids, with the reason and the remaining time."""
    for exclusion in exclusions:
        yield Finding(
            "excluded-host",
            f"Host {exclusion.host} is excluded for another "
            f"{_span(max(0, exclusion.until_ms - now_ms))} after {exclusion.reason}",
            f"check {exclusion.host}; the job restarts there only if no other host has free slots",
            exclusion.since_ms,
        )


def _event_time(job: JobStats) -> Iterator[Finding]:
    """Report a source whose stalled watermark keeps timers or windows from firing.

    If other watermarks are advancing, the source is reported after STALL_MS. If no other watermark
    advances but the source still emits records, it is reported after WAITS_MS. That threshold is
    longer because historical files may be read out of order.

    Nothing is reported if the source is backpressured, or if all sources are quiet, for example at
    night. The finding is cleared when the watermark advances or the source no longer holds it back.
    """
    by_id = {vertex.id: vertex for vertex in job.vertices}
    reported = set()
    for vertex in job.vertices:
        if not any(candidate.awaits_event_time for candidate in vertex.subtasks):
            continue
        parts = _watermark_path(vertex, by_id)
        if not parts:
            continue
        source, subtask = parts[-1][0]
        stalled_ms = job.now_ms - subtask.watermark_since_ms
        others = [candidate for level in parts for _, candidate in level[1:]]
        if any(job.now_ms - candidate.watermark_since_ms < STALL_MS for candidate in others):
            is_stalled = stalled_ms >= STALL_MS
        else:
            is_stalled = stalled_ms >= WAITS_MS and not _is_silent(job, subtask)
        if is_stalled and subtask.pressed < BACKPRESSURED and source.id not in reported:
            reported.add(source.id)
            yield _held_back(job, source, subtask)


_Part = tuple[VertexStats, SubtaskStats]


def _watermark_path(vertex: VertexStats, by_id: dict[str, VertexStats]) -> list[list[_Part]]:
    """Trace a vertex's watermark upstream to the source that holds it back.

    The result has one list per upstream level of the job graph. Each list contains the (vertex,
    subtask) pairs whose watermarks are combined at that level, lowest watermark first.
    """
    path: list[list[_Part]] = []
    while parts := sorted(_parts(vertex, by_id), key=_event_time_of):
        vertex, subtask = parts[0]
        if path and (subtask.watermark is None) != (path[-1][0][1].watermark is None):
            break  # the downstream vertex generates watermarks with a WatermarkStrategy
        path.append(parts)
    return path


def _parts(vertex: VertexStats, by_id: dict[str, VertexStats]) -> list[_Part]:
    """Return the upstream subtasks whose watermarks a vertex combines.

    For a pointwise edge, only the subtask with the lowest watermark is included.
    """
    parts: list[_Part] = []
    for edge in vertex.inputs:
        source = by_id[edge.source]
        counted = [
            (source, subtask)
            for subtask in source.subtasks
            if subtask.watermark != MAX_WATERMARK and not subtask.idle
        ]
        parts += [min(counted, key=_event_time_of)] if edge.direct and counted else counted
    return parts


def _event_time_of(part: _Part) -> tuple[int, int]:
    """Return a key that sorts subtasks by watermark, lowest first.

    Among subtasks with equal watermarks, the subtask whose watermark changed most recently sorts
    first.
    """
    _, subtask = part
    return (
        NO_TIMESTAMP if subtask.watermark is None else subtask.watermark,
        -subtask.watermark_since_ms,
    )


def _is_silent(job: JobStats, subtask: SubtaskStats) -> bool:
    return job.now_ms - subtask.records_since_ms >= STALL_MS


def _held_back(job: JobStats, source: VertexStats, subtask: SubtaskStats) -> Finding:
    since_ms = subtask.watermark_since_ms
    sentence = (
        f"Event time has stalled for {_span(job.now_ms - since_ms)}: waiting for {source.name}"
    )
    if len(source.subtasks) > 1:
        sentence += f" ({source.subtasks.index(subtask) + 1}/{len(source.subtasks)})"
    advice = (
        "add `.with_idleness(...)` to its WatermarkStrategy so that idle inputs do not hold "
        "back the watermark"
    )
    if _is_silent(job, subtask):
        sentence += ", which emits no records"
    elif subtask.watermark is None:
        sentence += ", which emits records but no watermarks"
        advice = "assign a WatermarkStrategy, with `.with_idleness(...)` if some splits may be idle"
    else:
        sentence += ", whose records do not advance the watermark (a split may be idle)"
    return Finding("event-time", sentence, advice, since_ms)


def _bottleneck(job: JobStats) -> Iterator[Finding]:
    """Report a busy vertex that has backpressured an upstream vertex for WAITS_MS.

    The reported vertex is not backpressured itself. The finding is cleared when the backpressure
    ends, and is suppressed while a source is catching up.
    """
    if any(subtask.catches_up for vertex in job.vertices for subtask in vertex.subtasks):
        return
    pressed = {
        vertex.id: min(times)
        for vertex in job.vertices
        if (
            times := [
                t for subtask in vertex.subtasks if (t := subtask.pressed_since_ms) is not None
            ]
        )
    }
    busy_min = BUSY - HYSTERESIS if job.had_bottleneck else BUSY
    for vertex in job.vertices:
        waiting = [pressed[edge.source] for edge in vertex.inputs if edge.source in pressed]
        if not waiting or vertex.id in pressed:
            continue
        since_ms = min(waiting)
        busiest = max(vertex.subtasks, key=lambda subtask: subtask.busy)
        if busiest.busy < busy_min or job.now_ms - since_ms < WAITS_MS:
            continue
        share, advice = _skew(vertex, busiest)
        sentence = f"{vertex.name} has been causing backpressure for {_span(job.now_ms - since_ms)}"
        yield Finding("bottleneck", f"{sentence}: {share}", advice, since_ms)


def _skew(vertex: VertexStats, busiest: SubtaskStats) -> tuple[str, str]:
    """Return a description of a vertex's load distribution and the matching advice."""
    index, total = vertex.subtasks.index(busiest), len(vertex.subtasks)
    records = sum(subtask.records for subtask in vertex.subtasks)
    busy = f"subtask {index} is {busiest.busy:.0%} busy"
    if total == 1 or not records or busiest.records * total < SKEWED * records:
        if busiest.waits >= MOSTLY_WAITS * busiest.busy:
            return (
                f"{busy}, mostly waiting for an external system",
                "overlap the waits: use an async function or a batching sink, or raise the "
                "parallelism with `flow rescale`",
            )
        return busy, "raise its parallelism with `flow rescale`, or reduce the work per record"
    uneven = f"{busy} and receives {busiest.records / records:.0%} of the records"
    if any(edge.keyed for edge in vertex.inputs):
        return (
            f"{uneven}: a few keys dominate",
            "a higher parallelism does not help; split the hot keys and combine the partial "
            "results in a second aggregation",
        )
    return uneven, "add `.rebalance()` before this operator"


def _growing_lag(job: JobStats) -> Iterator[Finding]:
    """Report a source that is falling behind, based on its backlog of unread records.

    The backlog must have stayed above its lowest observed size for LAG_MS. It must exceed that size
    by more than LAG_S seconds' worth of input. The finding is cleared when the backlog shrinks to
    within that margin. A source that is catching up keeps reaching a new lowest size, so it is not
    reported.
    """
    for vertex in job.vertices:
        lagging = [
            subtask
            for subtask in vertex.subtasks
            if subtask.pending is not None and job.now_ms - subtask.least_pending_ms >= LAG_MS
        ]
        pending = sum(subtask.pending or 0.0 for subtask in lagging)
        increase = pending - sum(subtask.least_pending for subtask in lagging)
        if not lagging or increase <= LAG_S * sum(subtask.records for subtask in lagging):
            continue
        since_ms = min(subtask.least_pending_ms for subtask in lagging)
        span = _span(job.now_ms - since_ms)
        yield Finding(
            "falls-behind",
            f"{vertex.name} has been falling behind for {span}: {pending:,.0f} records are "
            f"pending, an increase of {increase:,.0f}",
            "raise its parallelism with `flow rescale`, up to one subtask per partition, or "
            "reduce the work per record downstream",
            since_ms,
        )


def _late(job: JobStats) -> Iterator[Finding]:
    """Report a vertex that keeps dropping late records.

    The drops must have continued for LATE_MS and amount to at least the fraction LATE_SHARE of the
    input. The finding is cleared LATE_PAUSE_MS after the last drop, or when the fraction falls
    below LATE_SHARE.
    """
    for vertex in job.vertices:
        late = [item.late for item in vertex.subtasks if item.late is not None]
        if not late:
            continue
        dropped, received = sum(item.dropped for item in late), sum(item.received for item in late)
        since_ms = min(item.first_ms for item in late)
        if (
            max(item.last_ms for item in late) - since_ms < LATE_MS
            or dropped < LATE_SHARE * received
        ):
            continue
        yield Finding(
            "late-records",
            f"{vertex.name} is dropping late records: {dropped:,.0f} in "
            f"{_span(job.now_ms - since_ms)}, {dropped / max(received, dropped):.1%} of its input",
            "allow more out-of-orderness in the WatermarkStrategy, or keep late records with "
            "`allowed_lateness` or `side_output_late_data`",
            since_ms,
        )


def _memory(job: JobStats) -> Iterator[Finding]:
    """Report the slot that is closest to its memory limit, if it has stayed near that limit.

    The usage must have been at or above the fraction MEMORY_NEAR of the limit for MEMORY_MS. The
    finding is cleared when the usage falls below that fraction.
    """
    near = [
        (subtask.memory, index)
        for vertex in job.vertices
        for index, subtask in enumerate(vertex.subtasks)
        if subtask.memory is not None and job.now_ms - subtask.memory.since_ms >= MEMORY_MS
    ]
    if near:
        memory, index = max(near, key=lambda slot: slot[0].used_bytes / slot[0].limit_bytes)
        yield Finding(
            "memory",
            f"Memory is near its limit: the slot of subtask {index} uses "
            f"{memory.used_bytes >> 20:,} of {memory.limit_bytes >> 20:,} MiB, and is killed if "
            "it exceeds the limit",
            "raise taskmanager.memory.process.size, or keep state on disk: `state.backend.type: "
            "rocksdb`",
            memory.since_ms,
        )


def _state(job: JobStats) -> Iterator[Finding]:
    """Report a job whose state size has grown steadily for a day.

    Every sample must be larger than the previous sample, and the size must have grown by a total
    factor of at least GROWN. The finding is cleared by the first sample that shows no growth.
    """
    sizes = job.state_bytes
    if len(sizes) < SIZES or sizes[-1] < max(GROWN_BYTES, GROWN * sizes[0]):
        return
    if any(current <= previous for previous, current in pairwise(sizes)):
        return
    since_ms = job.now_ms - (SIZES - 1) * SIZE_EVERY_MS
    yield Finding(
        "state-grows",
        f"State has grown continuously for {_span(job.now_ms - since_ms)}, from "
        f"{sizes[0] >> 20:,} to {sizes[-1] >> 20:,} MiB",
        "find the operator under Checkpoints in the web UI; set a state TTL, or clear() the "
        "state when a key is no longer needed",
        since_ms,
    )


def _checkpoint(job: JobStats, runs_since_ms: int) -> Iterator[Finding]:
    """Report that no checkpoint has completed for MISSED checkpoint intervals plus a minute.

    The finding is cleared by the next completed checkpoint. After a job restart, the time is
    measured from the restart.
    """
    checkpoints = job.checkpoints
    if checkpoints is None:
        return
    since_ms = max(checkpoints.last_ms, runs_since_ms)
    passed_ms = job.now_ms - since_ms
    if passed_ms < _MINUTE + MISSED * checkpoints.interval_ms:
        return
    sentence = f"No checkpoint has completed for {_span(passed_ms)}"
    if checkpoints.waits_for:
        sentence += f": the pending checkpoint is waiting for {checkpoints.waits_for}"
    elif checkpoints.failed:
        sentence += ": the last one failed"
    advice = (
        "a restart would repeat all work since the last checkpoint; see Checkpoints in the web UI"
    )
    yield Finding("checkpoint", sentence, advice, since_ms)


def _date(timestamp_ms: int) -> str:
    try:
        return f"{datetime.fromtimestamp(timestamp_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC"
    except (ValueError, OverflowError, OSError):
        return f"{timestamp_ms} ms"


def _span(duration_ms: int) -> str:
    """Format a duration in its largest whole unit, such as "42 s" or "5 min"."""
    for size, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min")):
        if duration_ms >= size:
            return f"{duration_ms // size} {unit}"
    return f"{duration_ms // 1000} s"
