"""Tests for the source operator together with its coordinator."""

import pickle
import threading
from dataclasses import replace
from itertools import chain
from random import Random

import pytest

from flowyarn.common.time import NO_TIMESTAMP, Duration
from flowyarn.common.watermark_strategy import WatermarkGenerator, WatermarkStrategy
from flowyarn.connectors.hybrid_source import HybridSource
from flowyarn.connectors.lake.reader import LakeSplit
from flowyarn.connectors.lake.source import IncrementalScanResult, LakeEnumerator
from flowyarn.datastream.operator_specs import OperatorBlob, SourceSpec
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    InputStatus,
    Source,
    SourceReader,
    SplitBatch,
    SplitEnumerator,
)
from flowyarn.io.collection import CollectionSource
from flowyarn.io.file_source import FileSource, StreamFormat
from flowyarn.io.number_seq import NumberSequenceSource
from flowyarn.io.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.io.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.coordination.runner import create
from flowyarn_engine.operators.operator import PollStatus
from flowyarn_engine.operators.sources import events


class CoordinatorContext:
    job_id = "job"
    operator_name = "Source"
    batch = False

    def __init__(self, parallelism, shared, operator_id):
        self.parallelism = parallelism
        self.shared = shared
        self.operator_id = operator_id
        self.sent = []
        self.scheduled = []

    def send_event(self, subtask_index, payload):
        self.sent.append((subtask_index, payload))

    def call_later(self, delay_ms, action):
        self.scheduled.append((delay_ms, action))

    def fail_job(self, error):
        raise error


class Job:
    """Source subtasks and their coordinator, connected by operator events."""

    def __init__(self, source, parallelism=1, strategy=None, *, shared=None, name="0", **options):
        self.spec = SourceSpec(source=source, watermark_strategy=strategy)
        self.options = {"parallelism": parallelism, "clock": ManualClock(), **options}
        self.context = CoordinatorContext(parallelism, {} if shared is None else shared, name)
        self.coordinator = self.make_coordinator()
        self.coordinator.start(None)
        self.subtasks = [self.start(index) for index in range(parallelism)]

    def make_coordinator(self):
        return create(OperatorBlob(spec=self.spec), self.context)

    def start(self, index, restored=None):
        harness = OperatorHarness(self.spec, subtask_index=index, **self.options)
        harness.open(restored)
        self.coordinator.subtask_ready(index, 0)
        return harness

    def deliver(self):
        for index, harness in enumerate(self.subtasks):
            events, harness.events[:] = list(harness.events), []
            for _, payload in events:
                self.coordinator.handle_event(index, payload)
        self.send_to_readers()

    def send_to_readers(self):
        sent, self.context.sent = self.context.sent, []
        for index, payload in sent:
            self.subtasks[index].chain.handle_event("0" * 32, payload)

    def poll(self, index=0, rows=10):
        self.deliver()
        return self.subtasks[index].chain.poll(rows)

    def run(self, rows=10):
        open_ones = set(range(len(self.subtasks)))
        while open_ones:
            for index in list(open_ones):
                if self.poll(index, rows) == PollStatus.END:
                    open_ones.discard(index)

    @property
    def records(self):
        return [record for harness in self.subtasks for record in harness.records]


def test_collection_source_emits_in_order():
    job = Job(CollectionSource(["a", "b", "c"]))
    job.run(rows=2)
    assert job.records == ["a", "b", "c"]


def test_empty_collection_source_finishes():
    job = Job(CollectionSource([]))
    job.run()
    assert job.records == []


@pytest.mark.parametrize("parallelism", [1, 2, 3])
def test_number_sequence_is_distributed_across_subtasks(parallelism):
    job = Job(NumberSequenceSource(5, 3004), parallelism)
    job.run(rows=100)
    assert sorted(job.records) == list(range(5, 3005))
    assert all(harness.records == sorted(harness.records) for harness in job.subtasks)


@pytest.mark.parametrize("before", range(6))
@pytest.mark.parametrize("source", [CollectionSource(range(10)), NumberSequenceSource(0, 9)])
def test_source_restores_from_snapshot_after_any_poll(source, before):
    job = Job(source)
    for _ in range(before):
        job.poll(rows=3)
    snapshot = job.subtasks[0].snapshot()
    enumerator = job.coordinator.snapshot(1)
    emitted = job.records
    job.poll(rows=3)  # discarded by the restore
    job.coordinator = job.make_coordinator()
    job.coordinator.start(enumerator)
    job.subtasks[0] = job.start(0, snapshot)
    job.run(rows=4)
    assert emitted + job.records == list(range(10))


def test_splits_are_redistributed_on_scale_down():
    job = Job(NumberSequenceSource(0, 99), 2)
    job.poll(0, 10)
    job.poll(1, 10)
    emitted = job.records
    states = [harness.snapshot()["0" * 32] for harness in job.subtasks]
    merged = list(chain.from_iterable(states))
    sequence_job = Job(NumberSequenceSource(0, 99))
    sequence_job.coordinator.close()
    sequence_job.coordinator = sequence_job.make_coordinator()
    sequence_job.coordinator.start(job.coordinator.snapshot(1))
    sequence_job.subtasks[0] = sequence_job.start(0, {"0" * 32: merged})
    sequence_job.run()
    assert sorted(emitted + sequence_job.records) == list(range(100))


def test_stopped_source_reports_end_of_input_on_the_next_poll():
    job = Job(NumberSequenceSource(0, 10**12))
    assert job.poll() == PollStatus.MORE or job.poll() == PollStatus.MORE
    job.subtasks[0].chain.stop()
    assert job.poll() == PollStatus.END


# ------------------------------------------------------------------------------ event time


class Split(SplitReader):
    def __init__(self, split):
        self.blocks = list(split.position)

    def fetch(self):
        if self.blocks[0] is None:  # the split stays open without further records
            return None
        block = self.blocks.pop(0)
        return Block(RecordBatch.from_rows(block), tuple(self.blocks), not self.blocks)


class Reader(SourceReaderBase):
    def create_split_reader(self, split):
        return Split(split)


class BlocksSource(Source):
    """A source that reads all splits concurrently. A split is a list of timestamp blocks."""

    def __init__(self, *splits):
        self.splits = splits

    def create_enumerator(self, context, restored=None):
        return FixedSplitEnumerator(
            context,
            lambda: [PositionedSplit(f"{i}", position=s) for i, s in enumerate(self.splits)],
            restored,
        )

    def create_reader(self, context):
        reader = Reader(context, concurrent=True)
        for _ in self.splits[1:]:
            context.send_split_request()
        return reader


def ascending(**idleness):
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda value, _: value
    )
    return strategy.with_idleness(Duration.of_millis(500)) if idleness else strategy


def test_watermark_follows_slowest_split():
    job = Job(BlocksSource(((100,), (200,), (900,)), ((50,), (60,), (70,))), strategy=ascending())
    harness = job.subtasks[0]
    job.poll()
    job.poll()
    harness.advance_time(200)
    assert harness.records == [100, 50]
    assert harness.watermarks == [49]
    job.poll()
    harness.advance_time(200)
    assert harness.watermarks == [49]  # only the first split advanced
    job.run()
    assert harness.watermarks == [49]
    harness.advance_time(400)
    assert harness.watermarks == [49, 69]  # the last split's, as no new split arrived
    assert [
        element.timestamp for element in harness.emitted if element.kind == "record"
    ] == harness.records


class OneByOne(BlocksSource):
    """A `BlocksSource` that reads its splits sequentially."""

    def create_reader(self, context):
        return Reader(context)


def test_watermark_of_a_finished_split_does_not_make_records_of_the_next_split_late():
    job = Job(OneByOne(((900,),), ((100,),)), strategy=ascending())
    harness = job.subtasks[0]
    job.poll()
    harness.advance_time(200)
    assert harness.records == [900] and harness.watermarks == []
    job.poll()
    assert harness.records == [900, 100]
    harness.advance_time(400)
    assert harness.watermarks == [99]


def test_split_holds_back_watermark_before_its_first_record():
    job = Job(BlocksSource(((100,), (200,)), ((50,), (60,))), strategy=ascending())
    harness = job.subtasks[0]
    job.poll()
    harness.advance_time(200)
    assert harness.records == [100] and harness.watermarks == []
    job.poll()
    harness.advance_time(200)
    assert harness.watermarks == [49]


def test_idle_split_does_not_hold_back_watermark():
    job = Job(BlocksSource(((100,), (200,), None), ((50,), None)), strategy=ascending(idle=1))
    harness = job.subtasks[0]
    job.poll()
    job.poll()
    harness.advance_time(200)
    job.poll()  # reads the first split
    job.poll()  # finds no records in either split
    harness.advance_time(600)
    assert harness.records == [100, 50, 200]
    assert harness.watermarks == [49]
    harness.advance_time(200)
    assert harness.watermarks == [49, 199]
    harness.advance_time(600)
    assert [element.value for element in harness.emitted if element.kind == "status"] == [True]


@pytest.mark.parametrize("hybrid", [False, True])
@pytest.mark.parametrize("rows", [1, 10])
def test_split_with_pending_records_is_not_idle_however_slowly_the_job_reads(rows, hybrid):
    source = BlocksSource(((100, 200, 300), (400, 500)), ((10, 20, 30), (40, 50)))
    job = Job(HybridSource([source]) if hybrid else source, strategy=ascending(idle=1))
    harness = job.subtasks[0]
    while len(job.records) < 10:
        job.poll(rows=rows)
        if 0 < len(job.records) < 10:
            harness.advance_time(5000)
    assert not late_records(harness) and not statuses(harness)


def test_reader_without_splits_becomes_idle():
    job = Job(BlocksSource(((100,), (200,))), strategy=ascending(idle=1))
    harness = job.subtasks[0]
    job.send_to_readers()  # the split request stays undelivered
    harness.advance_time(1000)
    assert [(element.kind, element.value) for element in harness.emitted] == [("status", True)]
    job.poll()  # the reader receives its split
    assert [element.value for element in harness.emitted] == [True, False, 100]


class Punctuated(WatermarkGenerator):
    def on_event(self, event, event_timestamp, output):
        if event % 10 == 0:
            output.emit_watermark(event)

    def on_periodic_emit(self, output):
        pass


def test_punctuated_watermarks_are_interleaved_with_records():
    job = Job(
        BlocksSource(((1, 10, 11), (20,))), strategy=WatermarkStrategy.for_generator(Punctuated)
    )
    job.run()
    emitted = [(element.kind, element.value) for element in job.subtasks[0].emitted]
    assert emitted == [
        ("record", 1),
        ("record", 10),
        ("watermark", 10),
        ("record", 11),
        ("record", 20),
        ("watermark", 20),
    ]


def test_source_emits_no_watermarks_in_batch_mode():
    job = Job(BlocksSource(((1, 10),)), strategy=ascending(), batch=True)
    job.run()
    assert job.subtasks[0].watermarks == []
    assert [element.timestamp for element in job.subtasks[0].emitted] == [1, 10]


# ------------------------------------------------------------------------------- alignment


def aligned(drift_ms, **idleness):
    """Return a strategy that aligns sources in one group, with a 10 ms update interval."""
    drift, interval = Duration.of_millis(drift_ms), Duration.of_millis(10)
    return ascending(**idleness).with_watermark_alignment("group", drift, interval)


def let_time_pass(*jobs, by_ms=10):
    """Advance time and run one round of watermark alignment between readers and coordinators."""
    for job in jobs:
        for harness in job.subtasks:
            harness.advance_time(by_ms)
        job.deliver()
    for job in jobs:
        scheduled, job.context.scheduled = job.context.scheduled, []
        for _, action in scheduled:
            action()
        job.deliver()


def poll_all(job):
    """Poll until no more records are available, and return the last status."""
    while (status := job.poll(rows=1)) == PollStatus.MORE:
        pass
    return status


def test_watermark_alignment_makes_sources_wait_for_the_slowest_in_their_group():
    shared = {}
    times = range(0, 1000, 10)
    fast, slow = (
        Job(
            BlocksSource(tuple((time,) for time in times)),
            strategy=aligned(50),
            shared=shared,
            name=name,
        )
        for name in ("fast", "slow")
    )
    slow.poll()
    fast.poll()
    status = PollStatus.MORE
    while status != PollStatus.END:
        let_time_pass(fast, slow)
        assert poll_all(fast) != PollStatus.END or slow.records[-1] >= 930
        ahead = fast.records[-1] - slow.records[-1]
        assert ahead == min(60, 990 - slow.records[-1]), "expected the drift plus one record"
        status = slow.poll(rows=1)
    assert slow.records == fast.records == list(times)


def test_watermark_alignment_ignores_finished_and_idle_sources():
    shared = {}
    ahead = Job(
        BlocksSource(((1,), (500,), (900,), (950,))), strategy=aligned(10), shared=shared, name="1"
    )
    ends = Job(BlocksSource(((5,),)), strategy=aligned(10), shared=shared, name="2")
    rests = Job(BlocksSource(((7,), None)), strategy=aligned(10, idle=1), shared=shared, name="3")
    for job in (ahead, ends, rests, rests):
        job.poll(rows=1)
    let_time_pass(ahead, ends, rests)
    assert poll_all(ahead) == PollStatus.NOTHING and ahead.records == [1, 500]
    assert poll_all(ends) == PollStatus.END
    let_time_pass(ahead, ends, rests)
    assert poll_all(ahead) == PollStatus.NOTHING and ahead.records == [1, 500]
    let_time_pass(ahead, ends, rests, by_ms=1000)
    assert poll_all(ahead) == PollStatus.NOTHING and ahead.records == [1, 500, 900], (
        "own drift limit"
    )
    let_time_pass(ahead, ends, rests)
    assert poll_all(ahead) == PollStatus.END and ahead.records == [1, 500, 900, 950]


def test_watermark_alignment_limits_drift_between_splits_of_the_same_reader():
    quick, steady = range(0, 1000, 100), range(0, 1000, 10)
    job = Job(
        BlocksSource(*(tuple((time,) for time in times) for times in (quick, steady))),
        strategy=aligned(150, idle=1),
    )
    status = job.poll()
    while status != PollStatus.END:
        let_time_pass(job)
        harness = job.subtasks[0]
        assert not [element for element in harness.emitted if element.kind == "status"], (
            "paused is not idle"
        )
        for _ in range(4):
            status = job.poll(rows=1)
    records = job.records
    assert sorted(records) == sorted([*quick, *steady])
    for index, record in enumerate(records):
        if record % 100 == 0 and record not in records[:index]:  # from the fast split
            earlier = [record for record in records[:index] if record % 100]
            assert record - max(earlier, default=0) <= 150 + 100 + 20


def test_watermark_alignment_fails_if_the_reader_cannot_pause_splits(monkeypatch):
    monkeypatch.setattr(
        Reader, "pause_or_resume_splits", SourceReader.pause_or_resume_splits, raising=False
    )
    job = Job(BlocksSource(((1,), (2,)), ((900,), (950,))), strategy=aligned(10))
    job.poll()
    job.poll()
    let_time_pass(job)
    with pytest.raises(ConfigurationError, match="cannot pause individual splits"):
        job.poll()


def test_newly_registered_reader_receives_the_maximum_allowed_watermark():
    job = Job(BlocksSource(((5,), (6,))), strategy=aligned(10))
    job.poll()
    let_time_pass(job)
    job.coordinator.subtask_ready(1, 0)
    assert job.context.sent == [(1, events.encode_time(events.LIMIT, 14))]


# ------------------------------------------------------------------------------- source interfaces


class TalkingSource(Source):
    """A source without splits whose reader and enumerator exchange custom events."""

    def create_enumerator(self, context, restored=None):
        return TalkingEnumerator(context)

    def create_reader(self, context):
        return TalkingReader(context)


class TalkingEnumerator(SplitEnumerator):
    def __init__(self, context):
        self.context = context
        self.requests = []

    def start(self):
        self.context.call_async(lambda: 1 / 0, self.failed)

    def failed(self, result, error):
        self.error = error

    def handle_split_request(self, subtask_index):
        self.requests.append(subtask_index)

    def handle_source_event(self, subtask_index, event):
        self.context.send_event(subtask_index, event * 2)

    def snapshot_state(self, checkpoint_id):
        return None


class TalkingReader(SourceReader):
    def __init__(self, context):
        self.context = context
        self.heard = None

    def start(self):
        self.context.send_event(21)

    def poll_next(self, max_rows):
        if self.heard is None:
            return InputStatus.NOTHING_AVAILABLE
        batch = RecordBatch.from_rows([self.heard])
        self.heard = None
        return SplitBatch("0", batch)

    def handle_source_event(self, event):
        self.heard = event

    def add_splits(self, splits):
        raise AssertionError("unexpected call to add_splits")

    def notify_no_more_splits(self):
        raise AssertionError("unexpected call to notify_no_more_splits")

    def snapshot_state(self, checkpoint_id):
        return []


def test_split_enumerator_can_use_custom_source_events_and_call_async():
    job = Job(TalkingSource())
    assert job.poll() == PollStatus.MORE
    assert job.records == [42]
    assert job.poll() == PollStatus.NOTHING
    while not job.context.scheduled:  # the thread posts its result within microseconds
        pass
    ((delay_ms, action),) = job.context.scheduled
    action()
    assert delay_ms == 0
    assert isinstance(job.coordinator._enumerator.error, ZeroDivisionError)
    assert pickle.loads(job.coordinator.snapshot(1)) is None


def test_reader_supports_side_output_and_metrics():
    class Reader(TalkingReader):
        def start(self):
            """Do not send the initial event."""

        def poll_next(self, max_rows):
            polls = self.context.metric_group.counter("polls")
            polls.inc()
            side = "bad", RecordBatch([3, 4], None)
            return SplitBatch("0", RecordBatch([polls.get_count()], None), side=side)

    class Numbers(CollectionSource):
        def create_reader(self, context):
            return Reader(context)

    job = Job(Numbers([]), side_outputs=["bad"])
    assert job.poll() == PollStatus.MORE
    assert job.records == [1]
    assert job.subtasks[0].side_output("bad") == [3, 4]


# --------------------------------------------------------------------------- enumerator watermarks

DELAY_MS = 10


class TableSource(BlocksSource):
    """A source for a table that grows with `commit`. A file is a list of timestamp blocks."""

    def __init__(self, by_time, is_bounded=False):
        self.by_time = by_time
        self.interval_ms = None if is_bounded else 1

    def __reduce__(self):
        return TableSource, (self.by_time, self.interval_ms is None)

    def create_enumerator(self, context, restored=None):
        context.call_async = lambda work, handler, **_: LOOKS.append(lambda: handler(work(), None))
        return LakeEnumerator(context, self, self.interval_ms, self.by_time, restored)

    def uses_enumerator_watermarks(self, split):
        return True

    def since(self, seen):
        return IncrementalScanResult(len(COMMITS), COMMITS[seen or 0 :])

    def create_reader(self, context):
        return FileReader(context)


class FileReader(SourceReaderBase):
    def create_split_reader(self, split):
        return Split(replace(split, position=split.position or split.constants["blocks"]))


#: The table's files by commit, and one callback per enumerator that discovers them.
COMMITS, LOOKS = [], []


@pytest.fixture
def table():
    yield
    COMMITS.clear()
    LOOKS.clear()


def commit(*files):
    COMMITS.append(
        [
            LakeSplit(
                f"{len(COMMITS)}/{index}",
                constants={"blocks": tuple([(time,) for time in times])},
                earliest_ms=min(times),
            )
            for index, times in enumerate(files)
        ]
    )


def delayed():
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(DELAY_MS))
    return strategy.with_timestamp_assigner(lambda value, _: value)


def settle(job):
    """Discover and read all committed files."""
    LOOKS[-1]()
    for _ in range(3 * sum(map(len, COMMITS)) * 5 + 5):
        for index in range(len(job.subtasks)):
            job.poll(index)


def late_records(harness):
    """Return the records that a reader emitted at or below its own current watermark."""
    watermark, late = NO_TIMESTAMP, []
    for element in harness.emitted:
        if element.kind == "watermark":
            watermark = element.value
        elif element.kind == "record" and element.value <= watermark:
            late.append(element.value)
    return late


@pytest.mark.extended(except_for=["0-*", "1-*", "2-*", "3-*"])
@pytest.mark.parametrize("by_time", [False, True])
@pytest.mark.parametrize("seed", range(40))
def test_lake_table_source_emits_no_late_rows_however_files_are_assigned_to_readers(
    table, seed, by_time
):
    """Files within a commit overlap far more than the delay. Commits overlap at most the delay."""
    rng, times, records = Random(seed), [0], []
    job = Job(TableSource(by_time), rng.randint(1, 3), delayed())

    def grow():
        begin = max(times) - DELAY_MS
        files = [
            [rng.randint(begin, begin + 200) for _ in range(rng.randint(1, 4))]
            for _ in range(rng.randint(1, 4))
        ]
        times.extend(chain(*files))
        commit(*files)

    def restart():
        # events sent before the coordinator's snapshot precede the readers' snapshots
        job.deliver()
        state = job.coordinator.snapshot(1)
        pieces = [piece for subtask in job.subtasks for piece in subtask.snapshot()["0" * 32]]
        assert not any(map(late_records, job.subtasks))
        records.extend(job.records)
        job.coordinator = job.make_coordinator()
        job.coordinator.start(state)
        # Restore all splits to one reader in random order, as after rescaling.
        rng.shuffle(pieces)
        job.subtasks = [
            job.start(index, None if index else {"0" * 32: pieces})
            for index in range(len(job.subtasks))
        ]

    def poll():
        index = rng.randrange(len(job.subtasks))
        job.poll(index)
        job.subtasks[index].advance_time(200)

    for step in rng.choices([grow, lambda: LOOKS[-1](), poll, restart], [4, 4, 40, 1], k=150):
        step()
    times.append(max(times) + 1)
    commit(times[-1:])
    settle(job)
    assert sorted(records + job.records) == sorted(times[1:])
    assert not any(map(late_records, job.subtasks))
    # Readers without a file do not hold back the watermark.
    assert {subtask.watermarks[-1] for subtask in job.subtasks} == {times[-1] - DELAY_MS - 1}


def test_lake_table_source_advances_the_watermark_between_files_of_the_same_commit(table):
    commit([300, 390], [100, 190], [200, 290])
    job = Job(TableSource(by_time=True), strategy=delayed())
    settle(job)
    assert job.records == [100, 190, 200, 290, 300, 390]
    assert job.subtasks[0].watermarks == [179, 279, 379]


def test_lake_table_source_derives_watermarks_from_file_timestamps_without_a_strategy(table):
    commit([300, 390], [100, 190])
    job = Job(TableSource(by_time=True), 2, WatermarkStrategy.no_watermarks())
    settle(job)
    assert [subtask.watermarks for subtask in job.subtasks] == [[99, 299], [299]]


def test_watermark_alignment_does_not_stall_a_reader_in_the_middle_of_a_file(table):
    commit([100])
    drift = Duration.of_millis(5)
    job = Job(TableSource(False), 2, delayed().with_watermark_alignment("all", drift, drift))
    settle(job)
    commit([200, 300, 400])
    LOOKS[-1]()
    for _ in range(8):
        let_time_pass(job)
        job.poll(0), job.poll(1)
    assert sorted(job.records) == [100, 200, 300, 400]


def test_lake_table_source_readers_stay_idle_until_a_new_file_is_committed(table):
    commit([100])
    job = Job(TableSource(False), strategy=delayed().with_idleness(Duration.of_millis(500)))
    harness = job.subtasks[0]
    for times, expected in (([], [True]), ([200], [True, False, True])):
        if times:
            commit(times)
        settle(job)
        harness.advance_time(200)
        assert statuses(harness) == expected[:-1]
        for _ in range(5):
            harness.advance_time(200)
        assert statuses(harness) == expected


class SlowDiscoverySource(BlocksSource):
    """A source whose split discovery finishes when the test runs the coordinator's callbacks."""

    def create_enumerator(self, context, restored):
        context.call_async(lambda: None, lambda result, error: None, period_ms=1000)
        return FixedSplitEnumerator(context, list, restored)

    def create_reader(self, context):
        return Reader(context)


def test_reader_is_not_idle_before_the_initial_splits_are_discovered(monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", threading.Thread.run)
    job = Job(SlowDiscoverySource(), strategy=ascending(idle=True))
    harness = job.subtasks[0]

    def exceed_idle_timeout():
        job.deliver()
        for _ in range(6):
            harness.advance_time(200)

    exceed_idle_timeout()
    assert statuses(harness) == []
    [(_, finish_discovery)] = job.context.scheduled
    finish_discovery()
    exceed_idle_timeout()
    assert statuses(harness) == [True]


def statuses(harness):
    return [element.value for element in harness.emitted if element.kind == "status"]


def test_hybrid_source_emits_no_late_records_when_a_split_enumerator_provides_watermarks(table):
    commit([100, 190], [110, 180])
    then = BlocksSource(((200,), (300,), (400,)))
    job = Job(HybridSource([TableSource(False, is_bounded=True), then]), strategy=delayed())
    harness = job.subtasks[0]
    LOOKS[-1]()
    while job.poll() != PollStatus.END:
        harness.advance_time(200)
    assert job.records == [100, 190, 110, 180, 200, 300, 400]
    assert not late_records(harness)
    assert 289 in harness.watermarks


# ------------------------------------------------------------------------------- overlapping files


class OverlappingFiles(FileSource):
    """A source of text files with one timestamp per line. `LOOKS` triggers its scans."""

    def __init__(self, directory, interval_ms):
        super().__init__(StreamFormat.text_line_format(), (str(directory),), interval_ms)
        self.files_overlap = True

    def create_enumerator(self, context, restored=None):
        context.call_async = lambda work, handler, **_: LOOKS.append(lambda: handler(work(), None))
        return super().create_enumerator(context, restored)


def file_job(directory, parallelism, interval_ms):
    strategy = ascending(idle=1).with_timestamp_assigner(lambda line, _: int(line))
    return Job(OverlappingFiles(directory, interval_ms), parallelism, strategy)


def read_new_files(job, directory, **files):
    for name, times in files.items():
        (directory / name).write_text("".join(f"{time}\n" for time in times))
    LOOKS[-1]()
    for _ in range(20):
        for index, harness in enumerate(job.subtasks):
            job.poll(index, rows=1)
            harness.advance_time(200)


@pytest.mark.parametrize("interval_ms", [None, 1])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_overlapping_files_have_no_late_records(table, tmp_path, parallelism, interval_ms):
    job = file_job(tmp_path, parallelism, interval_ms)
    read_new_files(job, tmp_path, a=[10, 500, 900], b=[20, 400, 800], c=[30, 300, 700])
    assert len(job.records) == 9
    for harness in job.subtasks:
        harness.emitted[:] = [
            element._replace(value=int(element.value)) for element in harness.emitted
        ]
        assert not late_records(harness)


@pytest.mark.parametrize("parallelism", [1, 3])
def test_watermark_of_a_monitored_directory_reaches_the_newest_file(table, tmp_path, parallelism):
    job = file_job(tmp_path, parallelism, 1)
    read_new_files(job, tmp_path, a=[10, 900], b=[20, 800])
    assert {harness.watermarks[-1] for harness in job.subtasks} == {899}
    state = job.coordinator.snapshot(1)
    job.coordinator = job.make_coordinator()
    job.coordinator.start(state)
    job.subtasks = [job.start(index) for index in range(parallelism)]
    job.deliver()
    assert {harness.watermarks[-1] for harness in job.subtasks} == {899}


def test_watermark_advances_within_the_last_file(table, tmp_path):
    job = file_job(tmp_path, 1, None)
    read_new_files(job, tmp_path, a=[10, 900], b=[20, 30, 40])
    assert job.subtasks[0].watermarks[:2] == [19, 29]
