"""Fixtures that drive sources and sinks without an engine and record submitted jobs."""

from __future__ import annotations

import pickle
import threading
from collections import deque
from contextlib import nullcontext

import pytest
from deadline import DEADLINE_S

from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.datastream import context as context_module
from flowyarn.datastream.context import ContextEnvironment, set_context
from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment
from flowyarn.io.base import InputStatus
from flowyarn.system.clock import ManualClock
from flowyarn_engine.metrics.registry import OperatorMetricGroup


class EnumeratorContext:
    """A `SplitEnumeratorContext` that records calls; `run_async` runs the pending work."""

    def __init__(self, parallelism=1, batch=False):
        self.parallelism = parallelism
        self.batch = batch
        self.generates_watermarks = True
        self.has_idle_timeout = False
        self.clock = ManualClock()
        self.watermarks = []
        self.assigned = []
        self.ended = []
        self.pending = deque()

    def registered_readers(self):
        return list(range(self.parallelism))

    def assign_split(self, split, subtask_index):
        self.assigned.append((subtask_index, split))

    def send_watermark(self, subtask_index, timestamp_ms):
        self.watermarks.append((subtask_index, timestamp_ms))

    def signal_no_more_splits(self, subtask_index):
        self.ended.append(subtask_index)

    def call_async(self, work, handler, *, delay_ms=0, period_ms=None):
        self.pending.append((work, handler, period_ms))

    def run_async(self):
        """Run each pending call once and queue the periodic calls again."""
        pending, self.pending = self.pending, deque()
        for work, handler, period_ms in pending:
            handler(work(), None)
            if period_ms is not None:
                self.pending.append((work, handler, period_ms))


class ReaderContext:
    """A fake `SourceReaderContext`; `split_requests` counts the split requests."""

    def __init__(self, parallelism=1, subtask_index=0, columns=False):
        self.parallelism = parallelism
        self.subtask_index = subtask_index
        self.configuration = {}
        self.clock = ManualClock()
        self.metric_group = OperatorMetricGroup()
        self.output_type = None
        self.prefers_columns = columns
        self.prefers_rows = not columns
        self.fields_read = None
        self.split_requests = 0
        self.woken = threading.Event()

    def send_split_request(self):
        self.split_requests += 1

    def wake(self):
        self.woken.set()


class SourceDriver:
    """A driver that reads the splits of a source sequentially until the end of input."""

    def __init__(self, source, parallelism=1, columns=False, batch=False):
        self.source = source
        self.parallelism = parallelism
        self.columns = columns
        self.output_type = source.get_produced_type()
        self.context = EnumeratorContext(parallelism, batch)
        self.enumerator = source.create_enumerator(self.context)
        self.enumerator.start()

    def splits(self):
        """Return all splits in the order in which they are assigned to reader 0."""
        while not self.context.ended:
            self.context.run_async()
            self.enumerator.handle_split_request(0)
        return [split for _, split in self.context.assigned]

    def read(self, splits, *, max_rows=1024, restore_after=None, batches=None):
        """Read `splits` with one reader, restoring it after every `restore_after` polls."""
        rows = []
        self.reader, context = self._reader(splits)
        polls = 0
        try:
            while True:
                polled = self.reader.poll_next(max_rows)
                if polled is InputStatus.END_OF_INPUT:
                    return rows
                if polled is InputStatus.NOTHING_AVAILABLE:
                    assert context.woken.wait(DEADLINE_S)
                    context.woken.clear()
                elif polled is not InputStatus.MORE_AVAILABLE and polled.batch is not None:
                    rows += polled.batch.rows()
                    if batches is not None:
                        batches.append(polled.batch)
                polls += 1
                if restore_after and polls % restore_after == 0:
                    left = self.reader.snapshot_state(1)
                    self.reader.close()
                    data = self.source.serialize_splits(left)
                    self.reader, context = self._reader(self.source.deserialize_splits(data))
        finally:
            self.reader.close()

    def _reader(self, splits):
        context = ReaderContext(self.parallelism, columns=self.columns)
        context.output_type = self.output_type
        reader = self.source.create_reader(context)
        if splits:
            reader.add_splits(splits)
        reader.start()
        reader.notify_no_more_splits()
        return reader, context

    def read_all(self, **options):
        """Return all records of the source."""
        return self.read(self.splits(), **options)


@pytest.fixture
def read_all():
    """Return a function that reads all records of a source; see `SourceDriver.read`."""

    def read(source, parallelism=1, columns=False, **options):
        source = pickle.loads(pickle.dumps(source))
        return SourceDriver(source, parallelism, columns).read_all(**options)

    return read


@pytest.fixture
def drive():
    return SourceDriver


class WriterContext:
    """A `SinkWriterContext` with a manual clock; `advance` fires the due timers."""

    def __init__(
        self,
        subtask_index=0,
        parallelism=1,
        attempt="attempt",
        input_type=None,
        bounded=True,
        checkpointed=False,
        restored=None,
    ):
        self.job_id = "job"
        self.sink_id = "job-sink"
        self.attempt_id = attempt
        self.subtask_index = subtask_index
        self.parallelism = parallelism
        self.attempt_number = 0
        self.has_run = False
        self.clock = ManualClock()
        self.metric_group = OperatorMetricGroup()
        self.input_type = input_type
        self.bounded = bounded
        self.checkpointed = checkpointed
        self.auto_commit = not (bounded or checkpointed)
        self.is_staged = False
        self.commit_requested = False
        self.restored_checkpoint_id = restored
        self.checkpoint_id = 0
        self.timers = []

    def call_later(self, delay_ms, action):
        self.timers.append((self.clock.now_ms() + delay_ms, action))

    def commit_soon(self):
        self.commit_requested = True

    def user_code(self):
        return nullcontext()

    def advance(self, by_ms):
        self.clock.advance(by_ms)
        due = [timer for timer in self.timers if timer[0] <= self.clock.now_ms()]
        self.timers = [timer for timer in self.timers if timer not in due]
        for _, action in due:
            action()


@pytest.fixture
def writer_context():
    return WriterContext


class Done:
    def __init__(self, value):
        self._value = value

    def result(self):
        return self._value


class RecordingClient:
    def __init__(self, records):
        self.job_id = JobID.generate()
        self.records = records
        self.cancelled = False

    def get_job_id(self):
        return self.job_id

    def get_job_execution_result(self):
        return Done(JobExecutionResult(self.job_id, 7))

    def collect(self, operator_id):
        return iter(self.records)

    def cancel(self):
        self.cancelled = True
        return Done(None)


class RecordingExecutor:
    """An executor that records submitted pipelines; its clients' `collect` yields `records`."""

    def __init__(self):
        self.pipelines = []
        self.attached = []
        self.records = []
        self.clients = []

    def submit(self, pipeline, *, attached):
        self.pipelines.append(pipeline)
        self.attached.append(attached)
        self.clients.append(RecordingClient(self.records))
        return self.clients[-1]

    def plan(self, pipeline):
        self.pipelines.append(pipeline)
        return "{}"


@pytest.fixture
def executor():
    return RecordingExecutor()


@pytest.fixture
def context(executor, monkeypatch):
    """Install the context that creates execution environments. Tests may modify it."""
    context = ContextEnvironment(target="local", configuration_complete=True, executor=executor)
    monkeypatch.setattr(context_module, "_context", None)
    set_context(context)
    yield context
    set_context(None)


@pytest.fixture
def env(context):
    return StreamExecutionEnvironment.get_execution_environment()
