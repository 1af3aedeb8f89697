"""Deprecated names keep working, and a plug-in that overrides one is never ignored."""

import pickle
from dataclasses import dataclass
from pathlib import Path

import pytest

from flowyarn.common import Encoder, WatermarkStrategy
from flowyarn.common.serialization import BulkWriterFactory
from flowyarn.datastream import SourceFunction
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    ConcatFileCompactor,
    FileCompactStrategy,
    FileSink,
    RollingPolicy,
)
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.operator_specs import SinkSpec
from flowyarn.datastream.timerservice import TimerService
from flowyarn.io.base import Committer, Sink, SinkWriter
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.table.expression import Expression
from flowyarn.table.expressions import col
from flowyarn.table.formats.base import MessageFormat
from flowyarn.testing import OperatorHarness

CHANGELOG = Path(__file__).parents[4] / "CHANGELOG.md"
each_sink_flag = pytest.mark.parametrize(
    ("old", "new"),
    [
        ("commits_at_once", "supports_auto_commit"),
        ("holds_back", "defers_commits"),
        ("only_reads", "supports_object_reuse"),
        ("shows_at_end", "commits_at_end_of_input"),
        ("takes_columns", "prefers_columns"),
    ],
)


class PlainSink(Sink):
    def create_writer(self, context, recovered=()):
        return SinkWriter()


def warns(old, new=""):
    return pytest.warns(DeprecationWarning, match=rf"\.{old} is deprecated: use {new}")


@each_sink_flag
def test_old_flag_reads_and_assigns_the_new_flag(old, new):
    sink, default = PlainSink(), getattr(Sink, new)
    with warns(old, new):
        assert getattr(sink, old) is default
    with warns(old, new):
        setattr(sink, old, not default)
    assert getattr(sink, new) is not default
    with warns(old, new):
        assert getattr(PlainSink, old) is default


@each_sink_flag
@pytest.mark.parametrize("place", ["body", "property", "mixin"])
def test_old_flag_overrides_the_new_flag_of_a_parent(old, new, place):
    parent = type("Parent", (PlainSink,), {new: True})
    members = {old: property(lambda self: False) if place == "property" else False}
    bases = (parent,)
    if place == "mixin":
        bases, members = (type("Mixin", (), members), parent), {}
    with warns(old, new):
        child = type("Child", bases, members)
    assert getattr(child(), new) is False
    assert getattr(parent(), new) is True
    assert getattr(type("Grandchild", (child,), {new: True})(), new) is True


def test_warning_points_to_the_line_of_the_plug_in():
    with warns("only_reads") as caught:

        class Old(PlainSink):
            only_reads = True

        Old().only_reads = False
    assert [warning.filename for warning in caught] == [__file__, __file__]


@pytest.mark.parametrize("options", [{}, {"frozen": True}, {"slots": True}])
def test_old_flag_works_as_a_dataclass_field(options):
    with warns("only_reads"):

        @dataclass(**options)
        class Old(PlainSink):
            only_reads: bool = True

        sinks = Old(), Old(only_reads=False)
    assert [sink.supports_object_reuse for sink in sinks] == [True, False]


def test_plug_in_can_define_both_names_without_a_warning():
    class Both(PlainSink):
        only_reads = supports_object_reuse = True

    class BothCommitter(Committer):
        def commit(self, committables):
            return ()

        def hurry(self):
            return "skipped"

        def skip_slow_work(self):
            return self.hurry()

    assert Both().supports_object_reuse
    assert BothCommitter().skip_slow_work() == "skipped"


def test_old_method_can_call_super():
    class Current(Committer):
        def commit(self, committables):
            return ()

        def skip_slow_work(self):
            return ["current"]

    with warns("hurry", "skip_slow_work"):

        class Old(Current):
            def hurry(self):
                return [*super().hurry(), "old"]

        class Older(Old):
            def hurry(self):
                return [*super().hurry(), "older"]

        assert Older().skip_slow_work() == Older().hurry() == ["current", "old", "older"]


def test_old_methods_implement_an_abstract_format():
    with warns("(reading|writing)"):

        class Old(MessageFormat):
            def reading(self, options, fields):
                return "deserializer"

            def writing(self, options, fields, row, subject):
                return "serializer"

    assert Old().create_deserializer_with_metadata({}, (), ()) == "deserializer"
    assert Old().create_serializer({}, (), None, "") == "serializer"


def test_flag_that_is_patched_into_a_class_takes_effect_in_a_job():
    class Patched(PlainSink):
        supports_object_reuse = True

    # cloudpickle restores a class of the main module in the same way.
    Patched.only_reads = False
    with warns("only_reads"):
        assert not SinkSpec(sink=Patched()).sink.supports_object_reuse


def test_sink_pickled_by_0_1_0_keeps_its_flags(tmp_path):
    strategy = FileCompactStrategy.builder().enable_compaction_on_checkpoint(2).build()
    builder = FileSink.for_row_format(str(tmp_path), Encoder.simple_string_encoder())
    spec = SinkSpec(sink=builder.enable_compact(strategy, ConcatFileCompactor()).build())
    attributes = vars(spec.sink)
    attributes["holds_back"] = attributes.pop("defers_commits")
    with warns("holds_back"):
        assert loads(pickle.dumps(spec)).sink.defers_commits


def test_engine_copies_records_for_a_sink_that_clears_only_reads():
    class Reusing(PlainSink):
        supports_object_reuse = True

    class Clearing(SinkWriter):
        def write(self, value, context):
            value.clear()

    with warns("only_reads"):

        class Old(Reusing):
            only_reads = False

            def create_writer(self, context, recovered=()):
                return Clearing()

    record = [1]
    OperatorHarness(SinkSpec(sink=loads(dumps(Old(), "the sink")))).open().process_elements(record)
    assert record == [1]


def test_writer_context_provides_at_once():
    class Old(PlainSink):
        def create_writer(self, context, recovered=()):
            assert context.at_once is context.auto_commit
            return SinkWriter()

    with warns("at_once", "auto_commit"):
        OperatorHarness(SinkSpec(sink=Old())).open()


def test_file_sink_calls_the_old_method_of_an_unpickled_bucket_assigner(tmp_path):
    class Old(BucketAssigner):
        def get_bucket_id(self, element, processing_time_ms):
            return "unused"

    def spread(self, batch, processing_time_ms):
        raise ValueError("the old method was called")

    Old.spread = spread
    builder = FileSink.for_row_format(str(tmp_path), Encoder.simple_string_encoder())
    with warns("spread", "group_by_bucket"):
        harness = OperatorHarness(SinkSpec(sink=builder.with_bucket_assigner(Old()).build())).open()
    with pytest.raises(Exception, match="the old method was called"):
        harness.process_elements("a")


def test_timer_service_provides_over():
    class Report(KeyedProcessFunction):
        def process_element(self, value, ctx):
            yield ctx.timer_service().over

    harness = OperatorHarness.keyed_process(Report(), lambda value: value).open()
    with warns("over", "end_of_input"):
        harness.process_elements(1)
    assert harness.records == [False]


def test_other_old_names_of_the_api():
    with warns("made", "with_node"):
        assert col("a").made(col("b").node).node == col("b").node
    with warns("more_names", "extra_names"):
        assert col("a").alias("b", "c").more_names == ("c",)
    with warns("makes_watermarks", "generates_watermarks"):
        assert WatermarkStrategy.for_monotonous_timestamps().makes_watermarks
    with warns("ends_by_itself", "is_bounded_source"):

        class Old(SourceFunction):
            def run(self, ctx):
                pass

            def ends_by_itself(self):
                return True

    assert Old().is_bounded_source()


@pytest.mark.parametrize(
    "cls",
    [
        BucketAssigner,
        BulkWriterFactory,
        Committer,
        Expression,
        RollingPolicy,
        MessageFormat,
        Sink,
        SourceFunction,
        TimerService,
        WatermarkStrategy,
    ],
)
def test_changelog_names_each_replacement(cls):
    lines = CHANGELOG.read_text().splitlines()
    for old, new in cls._deprecated_names.items():
        assert hasattr(cls, new)
        assert any(f"`{cls.__name__}.{old}`" in line and f"`{new}`" in line for line in lines)
