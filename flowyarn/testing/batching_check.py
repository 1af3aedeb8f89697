"""One answer whatever the batching: the test that every operator has to pass.

A *script* is what happens to an operator: records, watermarks, time that passes. Played record by
record it gives the expected output. Played again with records cut into batches at random, with
watermarks inside of batches, with an output that refuses at random, and with snapshots between any
two, written while it goes on and then gone back to, it must give the same. So it must, now and then
(it takes its time), where the records of a keyed operator are shared by several subtasks, of which
there are more or fewer after each restore.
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

#: How many of the checks of keyed operators change the parallelism, too.
RESCALED_SHARE: Final = 0.25

#: How many batches are given to functions record by record, as where a call may take long.
SINGLE_RECORD_SHARE: Final = 0.25


@dataclass
class Script:
    """What happens to an operator, in order."""

    steps: list[tuple[str, Any, int | None, int]] = field(default_factory=list)

    def record(self, value: Any, timestamp: int | None = None, input: int = 0) -> Script:
        """A record of an input."""
        self.steps.append(("record", value, timestamp, input))
        return self

    def records(self, values: Sequence[Any], input: int = 0) -> Script:
        """Records without timestamps."""
        for value in values:
            self.record(value, None, input)
        return self

    def watermark(self, timestamp_ms: int) -> Script:
        """A watermark."""
        self.steps.append(("watermark", timestamp_ms, None, 0))
        return self

    def time(self, by_ms: int) -> Script:
        """Processing time passes."""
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
    """Play a script record by record and in random batches; both must emit the same.

    Args:
        make: makes a fresh harness; is given `room=` (see `OperatorHarness`) and must pass it on.
        script: what happens.
        seed: of the random cuts.
        input_types: where given, records of that input have a type, and come as columns now and
            then.
        watermarks: put watermarks into batches (only for operators with one input).
        end: end the inputs at the end of the script.
        side_outputs: tags to compare too.
        checkpoints: take snapshots and restore from them now and then; BATCH mode has none.
        compare: applied to both outputs before they are compared (sort, say).

    Returns:
        What was emitted, record by record.
    """
    with make(room=None) as harness:
        for step in script.steps:
            _play(harness, [step], None, input_types)
        if end:
            harness.end_input()
        expected = _coalesced(harness.emitted)
        expected_sides = {tag: _coalesced(harness.side_emitted(tag)) for tag in side_outputs}
    rng = random.Random(seed)
    refuse = rng.random() < 0.5
    with make(room=lambda: not (refuse and rng.random() < 0.3)) as harness:
        groups = _cut(script.steps, rng, watermarks)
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
            found, wanted = subtasks.results(output), results(emitted)
            # A record for all subtasks (of a broadcast side) may be answered by each of them.
            if None in harness.keys:
                found, wanted = Counter(set(found)), Counter(set(wanted))
            lost, more = wanted - found, found - wanted
            assert not lost and not more, f"seed {seed}, rescaled: lost {lost}, too much {more}"
    return expected


def _play_rescaled(
    template: OperatorHarness,
    script: Script,
    rng: random.Random,
    input_types: Sequence[TypeInformation | None],
    end: bool,
) -> Subtasks:
    """Play a script with several subtasks, now and then with more or fewer after a checkpoint."""
    subtasks = Subtasks(template, rng.randint(1, 3))
    for group in _cut(script.steps, rng, watermarks=False):
        for index, subtask in enumerate(subtasks.running):
            own = [
                step
                for step in group
                if step[0] != "record" or index in subtasks.of_record(step[1], step[3])
            ]
            if own:
                _play(subtask, own, rng, input_types)
        if rng.random() < 0.2:
            subtasks.rescale(rng.randint(1, 3))
    for subtask in subtasks.running:
        if end:
            subtask.end_input()
        subtask.chain.close()
    return subtasks


def _coalesced(emitted: Sequence[Emitted]) -> list[Emitted]:
    """Of watermarks with nothing in between only the last says something."""
    kept: list[Emitted] = []
    for one in emitted:
        if kept and one.kind == kept[-1].kind == "watermark":
            kept.pop()
        kept.append(one)
    return kept


class _Checkpoint:
    """A snapshot that is written while the script goes on."""

    def __init__(self, harness: OperatorHarness, step: int) -> None:
        self.step = step
        self.time_ms = harness.clock.now_ms()
        self._harness = harness
        self._file = io.BytesIO()
        pieces = harness.start_snapshot()
        self._position = harness.position()
        self._writing = write_snapshot(self._file, pieces)

    def write(self, pieces_max: int) -> bool:
        """Write some pieces; whether these were the last."""
        return len(list(islice(self._writing, pieces_max))) < pieces_max

    def fail(self) -> int:
        """Everything after the barrier is lost; the step to go on with."""
        self._harness.restore(read_snapshot(self._file), self._position)
        return self.step


def _play_with_failures(
    harness: OperatorHarness, groups: Sequence[Any], play: Callable[[Any], None], rng: random.Random
) -> None:
    """Play all groups, taking checkpoints and going back to them now and then."""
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


def _cut(
    steps: list[tuple[str, Any, int | None, int]], rng: random.Random, watermarks: bool
) -> list[list[tuple[str, Any, int | None, int]]]:
    """Steps in groups: each a batch of one input, with watermarks inside if `watermarks`."""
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
