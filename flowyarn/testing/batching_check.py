"""A randomized check that an operator's output does not depend on batching.

A script is a sequence of records, watermarks and processing time advances. Running it one record at
a time produces the expected output. The output must be the same with random batch boundaries,
watermarks inside batches, random backpressure, and snapshots that are written during processing and
then restored. Keyed operators are also run as several subtasks that are rescaled on restore. That
run is slow, so only a fraction of the checks include it.
"""

from __future__ import annotations

import io
import random
from array import array
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.records.batch import RecordBatch
from flowyarn.testing.harness import OperatorHarness, read_snapshot
from flowyarn.testing.output import Emitted
from flowyarn.testing.rescaling import Subtasks, results
from flowyarn_engine.state.snapshot import write_snapshot

#: The fraction of checks of keyed operators that also test rescaling.
RESCALED_SHARE: Final = 0.25

#: The fraction of batches that `check_operator` passes to functions one record at a time. A real
#: task does the same when function calls may be slow.
SINGLE_RECORD_SHARE: Final = 0.25


@dataclass
class Script:
    """A sequence of input events for `check_operator`.

    The methods append events and return the script, so calls can be chained.

    Args:
        steps: The initial events, as `(kind, value, timestamp, input index)` tuples. Empty by
            default.

    Example:
        >>> from flowyarn.testing import Script
        >>> script = Script().record("a", timestamp=1000).watermark(2000).time(500)
        >>> [step[0] for step in script.steps]
        ['record', 'watermark', 'time']
    """

    steps: list[tuple[str, Any, int | None, int]] = field(default_factory=list)

    def record(self, value: Any, timestamp: int | None = None, input: int = 0) -> Script:
        """Append a record.

        Args:
            value: The record.
            timestamp: The event time in milliseconds, or None for no timestamp.
            input: The zero-based index of the input that receives the record.
        """
        self.steps.append(("record", value, timestamp, input))
        return self

    def records(self, values: Sequence[Any], input: int = 0) -> Script:
        """Append several records without timestamps.

        Args:
            values: The records, in order.
            input: The zero-based index of the input that receives the records.
        """
        for value in values:
            self.record(value, None, input)
        return self

    def watermark(self, timestamp_ms: int) -> Script:
        """Append a watermark that applies to all inputs.

        Args:
            timestamp_ms: The timestamp of the watermark in milliseconds.
        """
        self.steps.append(("watermark", timestamp_ms, None, 0))
        return self

    def time(self, by_ms: int) -> Script:
        """Append an advance of processing time.

        Args:
            by_ms: The number of milliseconds to advance by.
        """
        self.steps.append(("time", by_ms, None, 0))
        return self


def check_operator(
    make: Callable[..., OperatorHarness],
    script: Script,
    seed: int = 0,
    *,
    input_types: Sequence[TypeInformation | None] = (),
    watermarks: bool = True,
    end: bool = True,
    side_outputs: Sequence[str] = (),
    checkpoints: bool = True,
    compare: Callable[[list[Emitted]], Any] = list,
) -> list[Emitted]:
    """Check that an operator emits the same output for single records and random batches.

    The batched run adds random backpressure, snapshots and restores. For some seeds, a keyed
    operator is also run with changing parallelism.

    Args:
        make: A factory that creates a new harness. It is called with the keyword argument `room`,
            which it must pass to `OperatorHarness`.
        script: The input events.
        seed: The seed for batch boundaries and all other random choices.
        input_types: The record type of each input, or None for an untyped input. Batches of a typed
            input are randomly passed in columnar form.
        watermarks: Whether to embed watermarks in batches. Only valid for operators with one input.
        end: Whether to end the inputs after the script.
        side_outputs: The tags of side outputs to compare as well.
        checkpoints: Whether to take and restore snapshots at random. BATCH mode has no snapshots.
        compare: A function applied to both outputs before the comparison, for example to sort them.

    Returns:
        The main output of the record-by-record run, with consecutive watermarks merged.

    Raises:
        AssertionError: If the outputs differ.

    Example:
        >>> from flowyarn.testing import OperatorHarness, Script, check_operator
        >>> doubled = env.from_collection([0]).map(lambda n: n * 2)
        >>> def make(room):
        ...     return OperatorHarness.of(doubled, room=room)
        >>> emitted = check_operator(make, Script().records([1, 2, 3]))
        >>> [element.value for element in emitted if element.kind == "record"]
        [2, 4, 6]
    """
    with make(room=None) as harness:
        for step in script.steps:
            _play(harness, [step], None, input_types)
        if end:
            harness.end_input()
        expected = _coalesced(harness.emitted)
        expected_sides = {tag: _coalesced(harness.side_emitted(tag)) for tag in side_outputs}
    rng = random.Random(seed)
    backpressure = rng.random() < 0.5
    with make(room=lambda: not (backpressure and rng.random() < 0.3)) as harness:
        groups = _group_steps(script.steps, rng, watermarks)
        if checkpoints and not harness.batch:
            _play_with_failures(
                harness, groups, lambda group: _play(harness, group, rng, input_types), rng
            )
        else:
            for group in groups:
                _play(harness, group, rng, input_types)
        if end:
            harness.end_input()
        actual = _coalesced(harness.emitted)
        assert compare(actual) == compare(expected), f"seed {seed}: {actual} != {expected}"
        for tag, emitted in expected_sides.items():
            side = _coalesced(harness.side_emitted(tag))
            assert compare(side) == compare(emitted), f"side output {tag}: {side} != {emitted}"
    keyed = bool(harness.keys) and harness.keys[0] is not None
    if checkpoints and keyed and not harness.batch and rng.random() < RESCALED_SHARE:
        subtasks = _play_rescaled(make(room=None), script, rng, input_types, end)
        for output, emitted in [(None, expected), *expected_sides.items()]:
            actual_counts, expected_counts = subtasks.results(output), results(emitted)
            # Every subtask receives a broadcast record, and each may emit output for it.
            if None in harness.keys:
                actual_counts, expected_counts = (
                    Counter(set(actual_counts)),
                    Counter(set(expected_counts)),
                )
            lost, extra = expected_counts - actual_counts, actual_counts - expected_counts
            assert not lost and not extra, f"seed {seed}, rescaled: lost {lost}, unexpected {extra}"
    return expected


def _play_rescaled(
    template: OperatorHarness,
    script: Script,
    rng: random.Random,
    input_types: Sequence[TypeInformation | None],
    end: bool,
) -> Subtasks:
    """Run a script on several subtasks, rescaling them at random points."""
    subtasks = Subtasks(template, rng.randint(1, 3))
    for group in _group_steps(script.steps, rng, watermarks=False):
        for index, subtask in enumerate(subtasks.running):
            subtask_steps = [
                step
                for step in group
                if step[0] != "record" or index in subtasks.target_indexes(step[1], step[3])
            ]
            if subtask_steps:
                _play(subtask, subtask_steps, rng, input_types)
        if rng.random() < 0.2:
            subtasks.rescale(rng.randint(1, 3))
    for subtask in subtasks.running:
        if end:
            subtask.end_input()
        subtask.chain.close()
    return subtasks


def _coalesced(emitted: Sequence[Emitted]) -> list[Emitted]:
    """Collapse each run of consecutive watermarks to its last watermark."""
    result: list[Emitted] = []
    for element in emitted:
        if result and element.kind == result[-1].kind == "watermark":
            result.pop()
        result.append(element)
    return result


class _Checkpoint:
    """A snapshot that is written incrementally while the script continues."""

    def __init__(self, harness: OperatorHarness, step: int) -> None:
        self.step = step
        self.time_ms = harness.clock.now_ms()
        self._harness = harness
        self._file = io.BytesIO()
        pieces = harness.start_snapshot()
        self._position = harness.position()
        self._writing = write_snapshot(self._file, pieces)

    def write(self, pieces_max: int) -> bool:
        """Write up to `pieces_max` chunks of state; return whether the snapshot is complete."""
        return len(list(islice(self._writing, pieces_max))) < pieces_max

    def fail(self) -> int:
        """Simulate a failure by restoring this snapshot, and return the script position to resume
        at.
        """
        self._harness.restore(read_snapshot(self._file), self._position)
        return self.step


def _play_with_failures(
    harness: OperatorHarness, groups: Sequence[Any], play: Callable[[Any], None], rng: random.Random
) -> None:
    """Play each group of script steps, taking and restoring checkpoints at random."""
    step, checkpoint = 0, None
    while step < len(groups):
        play(groups[step])
        step += 1
        if checkpoint is None and rng.random() < 0.3:
            checkpoint = _Checkpoint(harness, step)
        if checkpoint is not None and checkpoint.write(rng.choice((0, 0, 1, 100))):
            if checkpoint.time_ms == harness.clock.now_ms() and rng.random() < 0.5:
                # Only if no time has passed: a restore does not turn back processing time.
                step = checkpoint.fail()
            else:
                harness.notify_complete()
            checkpoint = None


def _group_steps(
    steps: list[tuple[str, Any, int | None, int]], rng: random.Random, watermarks: bool
) -> list[list[tuple[str, Any, int | None, int]]]:
    """Split script steps into random groups, each with the records of at most one input.

    If `watermarks` is true, a group of records may also contain watermarks.
    """
    groups: list[list[tuple[str, Any, int | None, int]]] = []
    for step in steps:
        last = groups[-1] if groups else None
        joins = (
            last is not None
            and step[0] != "time"
            and last[0][0] == "record"
            and (step[0] == "record" or watermarks)
            and (step[0] == "watermark" or step[3] == last[0][3])
            and rng.random() < 0.8
        )
        if joins and last is not None:
            last.append(step)
        else:
            groups.append([step])
    return groups


def _play(
    harness: OperatorHarness,
    group: list[tuple[str, Any, int | None, int]],
    rng: random.Random | None = None,
    input_types: Sequence[TypeInformation | None] = (),
) -> None:
    kind, value, _, input_index = group[0]
    if rng is not None:
        harness.chain.single_record_mode = rng.random() < SINGLE_RECORD_SHARE
    if kind == "watermark":
        harness.process_watermark(value)
    elif kind == "time":
        harness.advance_time(value)
    else:
        harness.process_batch(_batch(group, rng, input_types, input_index), input_index)


def _batch(
    group: list[tuple[str, Any, int | None, int]],
    rng: random.Random | None,
    input_types: Sequence[TypeInformation | None],
    input_index: int,
) -> RecordBatch:
    rows = [value for kind, value, _, _ in group if kind == "record"]
    stamps = [stamp for kind, _, stamp, _ in group if kind == "record"]
    watermarks: list[tuple[int, int]] = []
    offset = 0
    for kind, value, _, _ in group:
        if kind == "record":
            offset += 1
        else:
            watermarks.append((offset, value))
    timestamps = None
    if any(stamp is not None for stamp in stamps):
        timestamps = array("q", [NO_TIMESTAMP if stamp is None else stamp for stamp in stamps])
    type_info = input_types[input_index] if input_index < len(input_types) else None
    if type_info is not None and rng is not None and rng.random() < 0.5:
        from flowyarn.records.arrow import columns_from_rows

        columns = columns_from_rows(rows, type_info)
        return RecordBatch(
            None, columns, timestamps, type_info=type_info, watermarks=tuple(watermarks)
        )
    return RecordBatch(rows, None, timestamps, type_info=type_info, watermarks=tuple(watermarks))
