"""What is wrong with a job, in words: a snapshot of figures in, lines for people out.

One function a rule. Each states its threshold, how long that has to hold, and what ends the line.
A job that starts, works off a backlog, is rescaled or takes checkpoints under load is healthy: no
rule may speak of it.

Whoever may look at a job reads them: they quote neither records nor the texts of errors, which are
for its owner.

Pure: `figures.py` takes the snapshots. Times are milliseconds since the epoch, shares 0 to 1.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final

from msgspec import Struct

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK

_MINUTE: Final = 60_000

#: A source whose event time stands still for this long, while that of others goes on, is reported.
STANDS_STILL_MS: Final = 1 * _MINUTE
#: A vertex that has waited for room for this long is reported, with the vertex it waits for. Most
#: backlogs are gone by then.
WAITS_MS: Final = 5 * _MINUTE
#: The shares of a minute from which a subtask counts as waiting for room, and as busy.
PRESSED: Final = 0.5
BUSY: Final = 0.7
#: Records count as unevenly spread if one subtask has this many times its fair share.
SKEWED: Final = 1.5
#: This many equal errors are reported, until the last of them is this old.
ERRORS_MIN: Final = 3
ERRORS_MS: Final = 10 * _MINUTE
#: A source is reported as falling behind if its backlog has grown for this long, and takes this
#: many seconds of its input. Shorter peaks catch up by themselves.
BEHIND_MS: Final = 15 * _MINUTE
BEHIND_S: Final = 60
#: The size of state is sampled at this interval. State is reported as growing without end if each
#: sample of a day is larger than the one before, the last is larger than the first by this factor,
#: and it has a relevant size. By then every window of a day has ended once.
SIZE_EVERY_MS: Final = 180 * _MINUTE
SIZES: Final = 9
GROWN: Final = 1.5
GROWN_BYTES: Final = 64 << 20
#: A checkpoint is reported as overdue if this many intervals, and at least a minute, have passed
#: since the last one.
MISSED: Final = 3
#: Late records are reported when they have been dropped for this long, and are at least this share
#: of what came meanwhile. A pause of the third length ends the count.
LATE_MS: Final = 1 * _MINUTE
LATE_SHARE: Final = 0.001
LATE_PAUSE_MS: Final = 10 * _MINUTE
#: A slot is reported when it has occupied this share of the memory that it may for this long.
MEMORY_NEAR: Final = 0.9
MEMORY_MS: Final = 1 * _MINUTE
#: A bottleneck counts as waiting for the outside if its functions do so for this share of its work.
MOSTLY_WAITS: Final = 0.7
#: A call is reported as blocked after this long.
BLOCKED_MS: Final = 1 * _MINUTE
#: Broken checkpoint storage and implausible watermarks are reported after this long.
CONFIRMED_MS: Final = 30_000
#: September 2001 in seconds. As milliseconds, later times in seconds fall into January 1970.
SECONDS_MIN: Final = 1_000_000_000
#: A watermark is in the far future if it is this much ahead of the clock.
FUTURE_MS: Final = 24 * 60 * _MINUTE
#: The share of late records from which a stalled watermark counts as the result of an outlier.
MOSTLY_LATE: Final = 0.5
#: Memory is reported as growing if it has grown steadily for the first time span, and will reach
#: the limit within the second one.
GROWTH_MS: Final = 1 * _MINUTE
GROWTH_HORIZON_MS: Final = 20 * _MINUTE


class Finding(Struct, frozen=True):
    """One thing that is wrong.

    Attributes:
        rule: which rule found it, a word for programs.
        sentence: what is wrong, and whose fault it is.
        advice: what to do.
        since_ms: since when.
    """

    rule: str
    sentence: str
    advice: str
    since_ms: int


# ------------------------------------------------------------------------------------- figures


class LateStats(Struct, frozen=True):
    """Records that a subtask has dropped as late, with no pause of LATE_PAUSE_MS between them.

    Attributes:
        dropped, taken: how many, and how many records came in that time.
        first_ms, last_ms: when the first was seen, and the last.
    """

    dropped: float
    taken: float
    first_ms: int
    last_ms: int


class MemoryStats(Struct, frozen=True):
    """A slot that occupies MEMORY_NEAR of its limit or more, and since when."""

    used_bytes: int
    limit_bytes: int
    since_ms: int


class BlockedStats(Struct, frozen=True):
    """A call that does not return. See `BlockedCall` in control.proto.

    Attributes:
        task: The name of the task that made the call, or "" if it is unknown.
    """

    task: str
    duration_ms: int
    user_frame: str = ""
    inner_frame: str = ""
    holds_gil: bool = False


class StorageStats(Struct, frozen=True):
    """A checkpoint directory that cannot be "read" or "written", and since when."""

    directory: str
    access: str
    since_ms: int


class SubtaskStats(Struct, frozen=True):
    """A subtask that runs, or has ended: then it has the last watermark, and nothing to do.

    Attributes:
        busy, pressed: shares of the last minute in which it worked, and waited for room.
        pressed_since_ms: since when `pressed` is not below PRESSED; None: it is.
        records: what came in a second, in the last minute.
        records_since_ms: when it last gave a record, or began.
        watermark: what it sent last; None: none yet.
        watermark_since_ms: when that was.
        idle: it says itself that nobody is to wait for its event time.
        awaits_event_time: it keeps timers or windows that end by a watermark.
        catches_up: a source that has less before it than when it began to wait for room.
        pending: how many records a source has not taken yet; None: it does not count them.
        least_pending, least_pending_ms: the fewest since it runs, and when that was last.
        waits: the part of `busy` in which its functions waited for the outside.
        late: None: it drops no records as late.
        memory: None: its slot has memory to spare, or no limit.
        memory_samples: (time, bytes) of its slot over the last GROWTH_MS.
        memory_limit: The slot's limit in bytes, or 0.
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
    """An edge that a vertex reads.

    Attributes:
        source: the id of the vertex at its other end.
        keyed: records go where their key belongs.
        direct: each subtask reads a part of the source's subtasks only.
    """

    source: str
    keyed: bool = False
    direct: bool = False


class VertexStats(Struct, frozen=True):
    """A vertex with all its subtasks."""

    id: str
    name: str
    inputs: tuple[Input, ...]
    subtasks: tuple[SubtaskStats, ...]


class ErrorStats(Struct, frozen=True):
    """Why a job was restarted.

    Attributes:
        what: its class and the user's line: "ValueError (job.py, line 12)".
        record: what the user's function was called with, or empty.
    """

    what: str
    record: str
    at_ms: int


class CheckpointStats(Struct, frozen=True):
    """How a job takes checkpoints.

    Attributes:
        interval_ms: how long after one the next is due.
        last_ms: when the last was complete; 0: there was none.
        waits_for: whom the one under way waits for; empty: none is under way.
        failed: the last one failed, and none was complete after it.
    """

    interval_ms: int
    last_ms: int = 0
    waits_for: str = ""
    failed: bool = False


class JobStats(Struct, frozen=True):
    """A job at one moment.

    Attributes:
        runs_since_ms: since when all its subtasks run; None: some do not. Then little can be said.
        restarts: how many there were.
        errors: why, the newest last; not all are remembered.
        vertices: those before a vertex come before it.
        checkpoints: None: it takes none by itself.
        state_bytes: how large its state was, every SIZE_EVERY_MS, the newest last.
        dead_letter: how many records are put aside because functions fail on them.
        blocked: The calls that do not return.
        storage: None if no request to the checkpoint storage is outstanding.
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


def diagnose(job: JobStats) -> tuple[Finding, ...]:
    """What is wrong with a job, the gravest first."""
    stalls = [*_blocked(job), *_storage(job)]
    findings = [*stalls, *_same_error(job), *_dead_letter(job)]
    if job.runs_since_ms is None:
        return tuple(findings)
    findings += [*_memory(job)] or [*_memory_growth(job)]
    # A cause replaces its symptoms.
    if not stalls:
        timestamps = [*_seconds(job), *_future_timestamp(job)]
        findings += timestamps or [*_event_time(job), *_late(job)]
        findings += [*_bottleneck(job)] or [*_falls_behind(job)]
        findings += _checkpoint(job, job.runs_since_ms)
    return (*findings, *_state(job))


# --------------------------------------------------------------------------------------- rules


def _blocked(job: JobStats) -> Iterator[Finding]:
    """A call has not returned for BLOCKED_MS. Each location is reported once."""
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
        advice = "give the call a timeout, and check the system that it waits for"
        if call.holds_gil:
            sentence += ", in native code that holds the GIL"
            advice = "bound the work of that call; a regular expression may be backtracking"
        yield Finding("blocked", sentence, advice, job.now_ms - call.duration_ms)


def _storage(job: JobStats) -> Iterator[Finding]:
    """The checkpoint storage has failed or not answered for CONFIRMED_MS."""
    storage = job.storage
    if storage is not None and job.now_ms - storage.since_ms >= CONFIRMED_MS:
        yield Finding(
            "checkpoint-storage",
            f"Checkpoint storage has been failing for {_span(job.now_ms - storage.since_ms)}: "
            f"{storage.directory} cannot be {storage.access}",
            "check its file system, permissions and quota; the JobManager's log has the error",
            storage.since_ms,
        )


def _watermark_origins(job: JobStats, vertex: VertexStats) -> list[_Part]:
    """Return the subtask that generates the watermark of a vertex, as a list of at most one."""
    upstream = _parts_behind(vertex, {other.id: other for other in job.vertices})
    own = [(vertex, min(vertex.subtasks, key=lambda subtask: _event_time_of((vertex, subtask))))]
    parts = [*(level[0] for level in reversed(upstream)), *own]
    return [part for part in parts if part[1].watermark not in (None, MAX_WATERMARK)][:1]


def _seconds(job: JobStats) -> Iterator[Finding]:
    """Windows or timers wait for a watermark that is a plausible time in seconds."""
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
    """A watermark has jumped ahead of the records, and has not moved for CONFIRMED_MS."""
    for vertex in job.vertices:
        late = [subtask.late for subtask in vertex.subtasks if subtask.late is not None]
        dropped = sum(figures.dropped for figures in late)
        is_mostly_late = (
            dropped >= MOSTLY_LATE * sum(figures.taken for figures in late)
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
    """A slot's memory grows steadily toward its limit. The first such slot is named."""
    for vertex in job.vertices:
        for index, subtask in enumerate(vertex.subtasks):
            samples = subtask.memory_samples
            if len(samples) < 4 or samples[-1][0] - samples[0][0] < GROWTH_MS:
                continue
            (since_ms, first), (last_ms, used) = samples[0], samples[-1]
            thirds = [samples[part * (len(samples) - 1) // 3][1] for part in range(4)]
            # A warm-up levels off, and a step grows only once.
            if used <= first or any(5 * (b - a) < used - first for a, b in pairwise(thirds)):
                continue
            bytes_per_ms = (used - first) / (last_ms - since_ms)
            left_ms = int((subtask.memory_limit - used) / bytes_per_ms)
            if left_ms <= GROWTH_HORIZON_MS:
                yield Finding(
                    "memory-grows",
                    f"Memory is growing by {bytes_per_ms * _MINUTE / (1 << 20):,.0f} MiB per "
                    f"minute: the slot of subtask {index + 1} uses {used >> 20:,} of "
                    f"{subtask.memory_limit >> 20:,} MiB, and will be killed in about "
                    f"{_span(max(left_ms, 0))}",
                    "if the checkpoints do not grow too, look for a list or cache in your "
                    "functions; otherwise set a state TTL or use `state.backend.type: rocksdb`",
                    since_ms,
                )
                return


def _same_error(job: JobStats) -> Iterator[Finding]:
    """The job was restarted ERRORS_MIN times for one error.

    Ends ERRORS_MS after the last of them, or with another error.
    """
    if not job.errors or job.now_ms - job.errors[-1].at_ms > ERRORS_MS:
        return
    last = job.errors[-1]
    same = [one for one in job.errors if one.what == last.what]
    if len(same) < ERRORS_MIN:
        return
    told = f"Restarted {job.restarts} times"
    if len(same) < job.restarts:
        told += f", {len(same)} of the last {len(job.errors)}"
    told += f" for the same error: {last.what}"
    advice = "its Exceptions and `flow logs` say more"
    if last.record:
        if all(one.record == last.record for one in same):
            told += ", with the same record each time"
            advice = "let the function take that record, or drop it: no restart helps"
        else:
            advice = "let the function take such records, or drop them"
    yield Finding("same-error", told, advice, same[0].at_ms)


def _dead_letter(job: JobStats) -> Iterator[Finding]:
    """Records are put aside. Does not end: somebody has to look at them."""
    if job.dead_letter:
        records = "1 record is" if job.dead_letter == 1 else f"{job.dead_letter:,} records are"
        yield Finding(
            "put-aside",
            f"{records} put aside: a function fails on them",
            "`flow debug` opens the last one, and `flow debug --list` shows all",
            job.now_ms,
        )


def _event_time(job: JobStats) -> Iterator[Finding]:
    """Timers or windows wait for event time, which stands still for STANDS_STILL_MS.

    That of others must go on, or records come, and then it takes WAITS_MS: old files are not in
    order. Else all are silent, as at night. One that waits for room itself is not to blame.
    Ends when event time goes on, or nobody has to wait for whom it waited for.
    """
    by_id = {vertex.id: vertex for vertex in job.vertices}
    told = set()
    for vertex in job.vertices:
        if not any(one.awaits_event_time for one in vertex.subtasks):
            continue
        parts = _parts_behind(vertex, by_id)
        if not parts:
            continue
        source, subtask = parts[-1][0]
        still_ms = job.now_ms - subtask.watermark_since_ms
        others = [one for beside in parts for _, one in beside[1:]]
        if any(job.now_ms - one.watermark_since_ms < STANDS_STILL_MS for one in others):
            is_told = still_ms >= STANDS_STILL_MS
        else:
            is_told = still_ms >= WAITS_MS and not _is_silent(job, subtask)
        if is_told and subtask.pressed < PRESSED and source.id not in told:
            told.add(source.id)
            yield _held_back(job, source, subtask)


_Part = tuple[VertexStats, SubtaskStats]


def _parts_behind(vertex: VertexStats, by_id: dict[str, VertexStats]) -> list[list[_Part]]:
    """The way from a vertex to the source that its event time waits for.

    Each step has those whose watermarks are combined, the one that is behind first.
    """
    way: list[list[_Part]] = []
    while parts := sorted(_parts(vertex, by_id), key=_event_time_of):
        vertex, subtask = parts[0]
        if way and (subtask.watermark is None) != (way[-1][0][1].watermark is None):
            break  # the next vertex makes watermarks of its own, by a WatermarkStrategy
        way.append(parts)
    return way


def _parts(vertex: VertexStats, by_id: dict[str, VertexStats]) -> list[_Part]:
    """The subtasks whose watermarks a vertex combines; of a direct edge the one that is behind."""
    found: list[_Part] = []
    for edge in vertex.inputs:
        source = by_id[edge.source]
        counted = [
            (source, one)
            for one in source.subtasks
            if one.watermark != MAX_WATERMARK and not one.idle
        ]
        found += [min(counted, key=_event_time_of)] if edge.direct and counted else counted
    return found


def _event_time_of(part: _Part) -> tuple[int, int]:
    """Its watermark; of equal ones the last that came there is behind."""
    _, one = part
    return NO_TIMESTAMP if one.watermark is None else one.watermark, -one.watermark_since_ms


def _is_silent(job: JobStats, subtask: SubtaskStats) -> bool:
    return job.now_ms - subtask.records_since_ms >= STANDS_STILL_MS


def _held_back(job: JobStats, source: VertexStats, subtask: SubtaskStats) -> Finding:
    since_ms = subtask.watermark_since_ms
    told = f"Event time stands still for {_span(job.now_ms - since_ms)}: it waits for {source.name}"
    if len(source.subtasks) > 1:
        told += f" ({source.subtasks.index(subtask) + 1}/{len(source.subtasks)})"
    advice = "give its WatermarkStrategy `.with_idleness(...)`: then nobody waits for a silent one"
    if _is_silent(job, subtask):
        told += ", which gives no records"
    elif subtask.watermark is None:
        told += ", which gives records and no watermarks"
        advice = "give it a WatermarkStrategy, `.with_idleness(...)` if a part of it may be silent"
    else:
        told += ", whose records bring no later time (a part of it may give none)"
    return Finding("event-time", told, advice, since_ms)


def _bottleneck(job: JobStats) -> Iterator[Finding]:
    """A vertex waits for room for WAITS_MS, and one behind it is busy and does not wait itself.

    Ends when the former waits no more. Not told while a source catches up.
    """
    if any(one.catches_up for vertex in job.vertices for one in vertex.subtasks):
        return
    pressed = {
        vertex.id: min(times)
        for vertex in job.vertices
        if (times := [t for one in vertex.subtasks if (t := one.pressed_since_ms) is not None])
    }
    for vertex in job.vertices:
        waiting = [pressed[edge.source] for edge in vertex.inputs if edge.source in pressed]
        if not waiting or vertex.id in pressed:
            continue
        since_ms = min(waiting)
        busiest = max(vertex.subtasks, key=lambda one: one.busy)
        if busiest.busy < BUSY or job.now_ms - since_ms < WAITS_MS:
            continue
        share, advice = _skew(vertex, busiest)
        told = f"{vertex.name} holds up all before it for {_span(job.now_ms - since_ms)}"
        yield Finding("bottleneck", f"{told}: {share}", advice, since_ms)


def _skew(vertex: VertexStats, busiest: SubtaskStats) -> tuple[str, str]:
    """How the load is spread, and what helps."""
    number, total = vertex.subtasks.index(busiest) + 1, len(vertex.subtasks)
    records = sum(one.records for one in vertex.subtasks)
    busy = f"subtask {number}/{total} is {busiest.busy:.0%} busy"
    if total == 1 or not records or busiest.records * total < SKEWED * records:
        if busiest.waits >= MOSTLY_WAITS * busiest.busy:
            return (
                f"{busy}, mostly with waiting for something outside",
                "let it wait for many records at once: an asynchronous function, a sink that "
                "writes batches, or more subtasks by `flow rescale`",
            )
        return busy, "`flow rescale` gives it more subtasks; or let its function do less per record"
    uneven = f"{busy} and gets {busiest.records / records:.0%} of the records"
    if any(edge.keyed for edge in vertex.inputs):
        return (
            f"{uneven}: most have one key, or few",
            "more subtasks do not help: divide large keys, and sum up their parts in a second step",
        )
    return uneven, "put `.rebalance()` before it"


def _falls_behind(job: JobStats) -> Iterator[Finding]:
    """More waits for a source than ever in BEHIND_MS, by what comes in within BEHIND_S.

    Ends when there is less again: a source that works off a backlog has the least all the time.
    """
    for vertex in job.vertices:
        late = [
            one
            for one in vertex.subtasks
            if one.pending is not None and job.now_ms - one.least_pending_ms >= BEHIND_MS
        ]
        pending = sum(one.pending or 0.0 for one in late)
        more = pending - sum(one.least_pending for one in late)
        if not late or more <= BEHIND_S * sum(one.records for one in late):
            continue
        since_ms = min(one.least_pending_ms for one in late)
        span = _span(job.now_ms - since_ms)
        yield Finding(
            "falls-behind",
            f"{vertex.name} falls behind for {span}: {pending:,.0f} records wait, {more:,.0f} more "
            "than then",
            "`flow rescale` gives it more subtasks, up to one a partition; or let the functions "
            "behind it do less per record",
            since_ms,
        )


def _late(job: JobStats) -> Iterator[Finding]:
    """A vertex has dropped LATE_SHARE of its records as late, over LATE_MS or more.

    Ends LATE_PAUSE_MS after the last one, or when their share is smaller.
    """
    for vertex in job.vertices:
        late = [one.late for one in vertex.subtasks if one.late is not None]
        if not late:
            continue
        dropped, taken = sum(one.dropped for one in late), sum(one.taken for one in late)
        since_ms = min(one.first_ms for one in late)
        if max(one.last_ms for one in late) - since_ms < LATE_MS or dropped < LATE_SHARE * taken:
            continue
        yield Finding(
            "late-records",
            f"{vertex.name} drops records that come late: {dropped:,.0f} in "
            f"{_span(job.now_ms - since_ms)}, {dropped / max(taken, dropped):.1%} of its input",
            "let the WatermarkStrategy allow more disorder, or keep them: `allowed_lateness`, "
            "`side_output_late_data`",
            since_ms,
        )


def _memory(job: JobStats) -> Iterator[Finding]:
    """A slot has occupied MEMORY_NEAR of its limit for MEMORY_MS; the fullest one is named.

    Ends when it occupies less.
    """
    near = [
        (one.memory, index)
        for vertex in job.vertices
        for index, one in enumerate(vertex.subtasks)
        if one.memory is not None and job.now_ms - one.memory.since_ms >= MEMORY_MS
    ]
    if near:
        memory, index = max(near, key=lambda slot: slot[0].used_bytes / slot[0].limit_bytes)
        yield Finding(
            "memory",
            f"Memory is near its limit: the slot of subtask {index + 1} occupies "
            f"{memory.used_bytes >> 20:,} of {memory.limit_bytes >> 20:,} MiB, and is killed "
            "above it",
            "raise taskmanager.memory.process.size, or keep state on disk: `state.backend.type: "
            "rocksdb`",
            memory.since_ms,
        )


def _state(job: JobStats) -> Iterator[Finding]:
    """State has grown all day: it was more each time, and is GROWN times as much.

    Ends with the first time that it is not more than before.
    """
    sizes = job.state_bytes
    if len(sizes) < SIZES or sizes[-1] < max(GROWN_BYTES, GROWN * sizes[0]):
        return
    if any(later <= before for before, later in pairwise(sizes)):
        return
    since_ms = job.now_ms - (SIZES - 1) * SIZE_EVERY_MS
    yield Finding(
        "state-grows",
        f"State has grown for {_span(job.now_ms - since_ms)} without a break, from "
        f"{sizes[0] >> 20:,} to {sizes[-1] >> 20:,} MiB",
        "its Checkpoints say which step has it; give that state a time to live, or clear() it when "
        "its key is done",
        since_ms,
    )


def _checkpoint(job: JobStats, runs_since_ms: int) -> Iterator[Finding]:
    """None was complete for a minute and the time in which MISSED are due.

    Ends with the next one that is complete. A restart begins anew.
    """
    checkpoints = job.checkpoints
    if checkpoints is None:
        return
    since_ms = max(checkpoints.last_ms, runs_since_ms)
    passed_ms = job.now_ms - since_ms
    if passed_ms < _MINUTE + MISSED * checkpoints.interval_ms:
        return
    told = f"No checkpoint was complete for {_span(passed_ms)}"
    if checkpoints.waits_for:
        told += f": the next waits for {checkpoints.waits_for}"
    elif checkpoints.failed:
        told += ": the last one failed"
    advice = "a restart would do all since then again: see what its Checkpoints say"
    yield Finding("checkpoint", told, advice, since_ms)


def _date(timestamp_ms: int) -> str:
    try:
        return f"{datetime.fromtimestamp(timestamp_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC"
    except (ValueError, OverflowError, OSError):
        return f"{timestamp_ms} ms"


def _span(duration_ms: int) -> str:
    """A duration in its largest unit: "42 s", "5 min"."""
    for size, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min")):
        if duration_ms >= size:
            return f"{duration_ms // size} {unit}"
    return f"{duration_ms // 1000} s"
