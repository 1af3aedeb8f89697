import pytest

from flowyarn.common.time import Duration
from flowyarn.common.watermark_strategy import (
    AssignerWithPeriodicWatermarksWrapper,
    TimestampAssigner,
    WatermarkAlignment,
    WatermarkGenerator,
    WatermarkStrategy,
)
from flowyarn.system.cloudpickle_io import dumps, loads


class Output:
    def __init__(self):
        self.emitted = []

    def emit_watermark(self, timestamp_ms):
        self.emitted.append(timestamp_ms)

    def mark_idle(self):
        self.emitted.append("idle")

    def mark_active(self):
        self.emitted.append("active")


class FirstField(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[0]


def run(strategy, timestamps):
    generator, output = strategy.create_watermark_generator(), Output()
    generator.on_periodic_emit(output)
    for timestamp in timestamps:
        generator.on_event(None, timestamp, output)
        generator.on_periodic_emit(output)
    return output.emitted


def test_bounded_out_of_orderness_watermark_trails_the_highest_timestamp():
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(10))
    assert run(strategy, [100, 50, 200]) == [-(2**63), 89, 89, 189]
    assert strategy.max_out_of_orderness_ms == 10


def test_monotonous_watermark_trails_timestamp_by_one_ms():
    assert run(WatermarkStrategy.for_monotonous_timestamps(), [5]) == [-(2**63), 4]


def test_no_watermarks_strategy_emits_nothing():
    assert run(WatermarkStrategy.no_watermarks(), [5]) == []


def test_each_subtask_gets_separate_generator():
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    assert strategy.create_watermark_generator() is not strategy.create_watermark_generator()


def test_strategies_are_immutable():
    plain = WatermarkStrategy.for_monotonous_timestamps()
    full = (
        plain.with_timestamp_assigner(FirstField())
        .with_idleness(Duration.of_minutes(1))
        .with_watermark_alignment("group", Duration.of_seconds(20))
    )
    assert (plain.timestamp_assigner, plain.idle_timeout_ms, plain.alignment) == (None, None, None)
    assert full.timestamp_assigner.extract_timestamp((7,), 0) == 7
    assert full.idle_timeout_ms == 60_000
    assert full.alignment == WatermarkAlignment("group", 20_000, 1_000)
    assert full.max_out_of_orderness_ms == 0
    copy = loads(dumps(full, "the strategy"))
    assert copy.idle_timeout_ms == 60_000 and run(copy, [5])[-1] == 4


def test_callable_is_accepted_as_timestamp_assigner():
    strategy = WatermarkStrategy.no_watermarks().with_timestamp_assigner(lambda r, t: r + t)
    assert strategy.timestamp_assigner.extract_timestamp(1, 2) == 3


class Punctuated(WatermarkGenerator):
    def on_event(self, event, event_timestamp, output):
        output.emit_watermark(event_timestamp)

    def on_periodic_emit(self, output):
        pass


def test_custom_generator_emits_watermarks():
    strategy = WatermarkStrategy.for_generator(Punctuated)
    assert strategy.max_out_of_orderness_ms is None
    assert run(strategy, [5, 6]) == [5, 6]


def test_legacy_periodic_assigner_is_supported():
    class Old:
        seen = None

        def extract_timestamp(self, element, previous):
            Old.seen = element
            return element

        def get_current_watermark(self):
            return Old.seen

    strategy = AssignerWithPeriodicWatermarksWrapper(Old())
    assert run(strategy, []) == []
    strategy.timestamp_assigner.extract_timestamp(9, 0)
    assert run(strategy, []) == [9]


@pytest.mark.parametrize(
    "wrong",
    [
        lambda: WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(-1)),
        lambda: WatermarkStrategy.no_watermarks().with_idleness(Duration.of_millis(0)),
    ],
)
def test_negative_out_of_orderness_and_zero_idleness_are_rejected(wrong):
    with pytest.raises(ValueError):
        wrong()


def test_invalid_timestamp_assigner_is_rejected():
    with pytest.raises(TypeError):
        WatermarkStrategy.no_watermarks().with_timestamp_assigner(5)
