"""Typical PyFlink programs and their expected results."""

from __future__ import annotations

import json

import pytest

from flowyarn.common import Row, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import OutputTag, RuntimeExecutionMode
from flowyarn.datastream.functions import (
    AggregateFunction,
    BroadcastProcessFunction,
    CoFlatMapFunction,
    CoMapFunction,
    FilterFunction,
    FlatMapFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    KeySelector,
    MapFunction,
    ParallelSourceFunction,
    Partitioner,
    ProcessFunction,
    ProcessWindowFunction,
    ReduceFunction,
    RichMapFunction,
    SinkFunction,
    SourceFunction,
    WindowFunction,
)
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import (
    CountEvictor,
    CountTrigger,
    EventTimeSessionWindows,
    GlobalWindows,
    PurgingTrigger,
    SlidingEventTimeWindows,
    TimeWindow,
    TumblingEventTimeWindows,
)
from flowyarn.errors import JobFailedError, TypeMismatchError

LINES = ["to be or not to be", "that is the question", "", "to be"]
WORD = Types.TUPLE([Types.STRING(), Types.INT()])
READINGS = [("s1", 1, 20.0), ("s2", 2, 35.5), ("s1", 3, 31.0), ("s2", 9, 10.0), ("s1", 12, 5.0)]
READING = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])


class Seconds(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[1] * 1000


@pytest.fixture
def words(env):
    lines = env.from_collection(LINES, Types.STRING())
    return lines.flat_map(lambda line: line.split()).map(lambda word: (word, 1), output_type=WORD)


@pytest.fixture
def readings(env):
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(Seconds())
    return env.from_collection(READINGS, READING).assign_timestamps_and_watermarks(strategy)


class TestWordCount:
    RUNNING = [("be", 1), ("be", 2), ("be", 3), ("to", 1), ("to", 2), ("to", 3)]

    def check(self, counts):
        assert [count for count in counts if count[0] in ("to", "be")] == self.RUNNING

    def test_reduce_with_a_lambda_emits_running_word_counts(self, words, collect):
        by_word = words.key_by(lambda pair: pair[0], Types.STRING())
        self.check(collect(by_word.reduce(lambda a, b: (a[0], a[1] + b[1]))))

    def test_reduce_with_a_reduce_function_class_emits_running_word_counts(self, words, collect):
        class Add(ReduceFunction):
            def reduce(self, value1, value2):
                return value1[0], value1[1] + value2[1]

        self.check(collect(words.key_by(0).reduce(Add())))

    def test_keyed_sum_emits_running_word_counts(self, words, collect):
        self.check(collect(words.key_by(0).sum(1)))

    def test_key_by_and_sum_methods_accept_row_field_names(self, words, collect):
        named = Types.ROW_NAMED(["word", "count"], [Types.STRING(), Types.INT()])
        rows = words.map(lambda pair: Row(*pair), output_type=named)
        counts = collect(rows.key_by("word").sum("count"))
        self.check([(row.word, row["count"]) for row in counts])

    def test_keyed_process_function_keeps_running_word_counts_in_value_state(self, words, collect):
        class Count(KeyedProcessFunction):
            def open(self, runtime_context):
                self.count = runtime_context.get_state(ValueStateDescriptor("n", Types.INT()))

            def process_element(self, value, ctx):
                count = (self.count.value() or 0) + value[1]
                self.count.update(count)
                yield ctx.get_current_key(), count

        self.check(collect(words.key_by(lambda pair: pair[0]).process(Count(), WORD)))

    def test_batch_mode_emits_only_final_counts(self, env, words, collect):
        env.set_runtime_mode(RuntimeExecutionMode.BATCH)
        counts = dict(collect(words.key_by(0).sum(1)))
        assert counts["to"] == counts["be"] == 3
        assert len(counts) == 8

    def test_map_batches_method_applies_a_function_to_arrow_record_batches(self, words, collect):
        def upper(batch):
            import pyarrow.compute as pc

            return batch.set_column(0, batch.schema.names[0], pc.utf8_upper(batch.column(0)))

        results = collect(words.map_batches(upper, output_type=WORD))
        assert results.count(("TO", 1)) == 3


class TestRecordByRecord:
    def test_dicts_parsed_from_json_pass_through_map_and_filter_operators(self, env, collect):
        texts = [json.dumps({"id": n, "tel": {"number": n * 10}}) for n in range(4)]

        def add_one(text):
            data = json.loads(text)
            data["id"] += 1
            return data

        stream = env.from_collection(texts).map(add_one).filter(lambda data: data["id"] > 2)
        assert collect(stream.map(lambda data: data["tel"]["number"])) == [20, 30]

    def test_user_function_classes_keep_their_constructor_arguments(self, env, collect):
        class Times(MapFunction):
            def __init__(self, factor):
                self.factor = factor

            def map(self, value):
                return value * self.factor

        class AtLeast(FilterFunction):
            def __init__(self, limit):
                self.limit = limit

            def filter(self, value):
                return value >= self.limit

        class Twice(FlatMapFunction):
            def flat_map(self, value):
                yield value
                yield value

        numbers = env.from_collection([1, 2, 3], Types.INT())
        assert collect(numbers.map(Times(factor=10)).filter(AtLeast(20)).flat_map(Twice())) == [
            20,
            20,
            30,
            30,
        ]

    def test_rich_function_has_runtime_context(self, env, parallelism, collect):
        class Where(RichMapFunction):
            def open(self, runtime_context):
                super().open(runtime_context)
                self.opened = True

            def map(self, value):
                context = self.get_runtime_context()
                assert self.opened
                return (
                    context.get_index_of_this_subtask() < context.get_number_of_parallel_subtasks(),
                    context.get_number_of_parallel_subtasks(),
                    context.get_attempt_number(),
                )

        results = collect(env.from_collection(range(20)).rebalance().map(Where()))
        assert results == [(True, parallelism, 0)] * 20

    @pytest.mark.parametrize(
        ("declared", "value"),
        [
            (Types.INT(), 3_000_000_000),
            (Types.SHORT(), 70_000),
            (Types.LONG(), 2**63),
            (Types.TUPLE([Types.STRING(), Types.INT()]), ("id", 3_000_000_000)),
        ],
    )
    def test_number_too_large_for_declared_type_fails(self, env, collect, declared, value):
        with pytest.raises(JobFailedError, match="does not fit") as caught:
            collect(env.from_collection([0]).map(lambda _: value, output_type=declared))
        assert "operator 'Map'" in str(caught.value)
        with pytest.raises(TypeMismatchError, match="does not fit"):
            env.from_collection([value], type_info=declared)

    def test_project_method_selects_and_reorders_tuple_fields(self, env, collect):
        stream = env.from_collection(
            [("a", 1, 2.0)], Types.TUPLE([Types.STRING(), Types.INT(), Types.DOUBLE()])
        )
        assert collect(stream.project(2, 0)) == [(2.0, "a")]

    def test_select_on_a_split_stream_returns_only_records_with_the_given_output_name(
        self, readings, collect
    ):
        split = readings.split(lambda reading: "high" if reading[2] > 30 else "low")
        assert [reading[0] for reading in collect(split.select("high"))] == ["s1", "s2"]

    def test_records_yielded_with_an_output_tag_reach_the_side_output(self, env, collect):
        odd = OutputTag("odd", Types.INT())

        class Even(ProcessFunction):
            def process_element(self, value, ctx):
                if value % 2:
                    yield odd, value * 100
                else:
                    yield value

        main = env.from_collection(range(5), Types.INT()).process(Even(), Types.INT())
        assert collect(main.get_side_output(odd)) == [100, 300]

    def test_min_by_emits_the_record_with_the_smallest_value_so_far_per_key(
        self, readings, collect
    ):
        results = collect(readings.key_by(lambda reading: reading[0]).min_by(2))
        assert results.count(("s1", 12, 5.0)) == 1
        assert results.count(("s1", 1, 20.0)) == 2

    def test_aggregate_method_computes_count_min_and_max_per_key_in_one_call(
        self, env, readings, collect
    ):
        env.set_runtime_mode(RuntimeExecutionMode.BATCH)
        stream = readings.key_by(0).aggregate([("count", None), ("min", 2), ("max", 2)])
        assert collect(stream) == [("s1", 3, 5.0, 31.0), ("s2", 2, 10.0, 35.5)]


class TestDeclaredTypes:
    """`output_type` is often inaccurate. PyFlink checks it only where records leave Python."""

    TEXTS = Types.MAP(Types.STRING(), Types.STRING())

    @pytest.fixture
    def parsed(self, env):
        lines = [json.dumps({"id": f"v{i}", "at": {"x": i}, "delay": i}) for i in range(20)]
        return env.from_collection(lines).map(json.loads, output_type=self.TEXTS)

    def test_functions_receive_records_that_violate_declared_type(
        self, parsed, collect, capfd, caplog
    ):
        row = Types.ROW_NAMED(["id", "delay"], [Types.STRING(), Types.FLOAT()])
        late = (
            parsed.filter(lambda record: record["at"]["x"] > 17)
            .map(lambda record: Row(record["id"], record["delay"] + 0.1), output_type=row)
            .filter(lambda record: record[1] == 18.1 or record[1] == 19.1)
            .key_by(lambda record: record[0])
            .map(lambda record: (record.id, round(record.delay, 3)))
        )
        assert collect(late) == [("v18", 18.1), ("v19", 19.1)]
        output = caplog.text + capfd.readouterr().err
        assert output.count("records that are not of its declared type") == 1

    def test_number_too_large_for_its_declared_type_passes_through_map_but_fails_in_sum(
        self, env, collect
    ):
        numbers = env.from_collection([3_000_000_000] * 2).map(lambda n: n, output_type=Types.INT())
        assert collect(numbers.map(lambda n: n + 1)) == [3_000_000_001] * 2
        assert collect(numbers.rebalance().map(lambda n: n + 1)) == [3_000_000_001] * 2
        with pytest.raises(JobFailedError, match="3000000000 does not fit"):
            collect(numbers.key_by(lambda n: 0).sum())

    def test_sink_enforces_type_declared_by_upstream_operator(self, parsed, collect):
        with pytest.raises(JobFailedError, match="operator 'Map' emitted a record") as caught:
            collect(parsed.filter(lambda record: True))
        assert "(dict) in [1] is not of type String" in str(caught.value)


class TestPartitioning:
    def test_custom_partitioner_chooses_the_subtask_of_each_record(self, env, collect):
        class ByValue(Partitioner):
            def partition(self, key, num_partitions):
                return key % num_partitions

        class Index(MapFunction):
            def open(self, runtime_context):
                self.index = runtime_context.get_index_of_this_subtask()
                self.number = runtime_context.get_number_of_parallel_subtasks()

            def map(self, value):
                return self.index == value % self.number

        numbers = env.from_collection(range(10), Types.INT())
        assert all(collect(numbers.partition_custom(ByValue(), abs).map(Index())))

    @pytest.mark.parametrize("method", ["shuffle", "rebalance", "rescale", "global_"])
    def test_repartitioning_loses_no_records(self, env, collect, method):
        numbers = env.from_collection(range(100), Types.INT())
        results = collect(getattr(numbers, method)().map(lambda n: n))
        assert sorted(results) == list(range(100))

    def test_broadcast_reaches_all_subtasks(self, env, parallelism, collect):
        results = collect(env.from_collection([1, 2]).broadcast().map(lambda n: n))
        assert results == [1] * parallelism + [2] * parallelism

    def test_key_by_accepts_a_key_selector_instance(self, env, collect):
        class Last(KeySelector):
            def get_key(self, value):
                return value[-1]

        stream = env.from_collection(["xa", "yb", "za"]).key_by(Last()).reduce(lambda a, b: a + b)
        assert collect(stream) == ["xa", "xaza", "yb"]


class TestState:
    def test_list_state_map_state_and_reducing_state_accumulate_values_per_key(self, env, collect):
        class All(KeyedProcessFunction):
            def open(self, runtime_context):
                strings, ints = Types.STRING(), Types.INT()
                self.list = runtime_context.get_list_state(ListStateDescriptor("l", ints))
                self.map = runtime_context.get_map_state(MapStateDescriptor("m", strings, ints))
                self.sum = runtime_context.get_reducing_state(
                    ReducingStateDescriptor("s", lambda a, b: a + b, ints)
                )

            def process_element(self, value, ctx):
                self.list.add(value[1])
                self.map.put(str(value[1]), value[1])
                self.sum.add(value[1])
                yield value[0], list(self.list), sorted(self.map.keys()), self.sum.get()

        pairs = env.from_collection([("a", 1), ("b", 5), ("a", 2)])
        assert collect(pairs.key_by(lambda pair: pair[0]).process(All())) == [
            ("a", [1, 2], ["1", "2"], 3),
            ("a", [1], ["1"], 1),
            ("b", [5], ["5"], 5),
        ]

    def test_keyed_map_can_use_state(self, env, collect):
        class Number(MapFunction):
            def open(self, runtime_context):
                self.last = runtime_context.get_state(ValueStateDescriptor("n", Types.INT()))

            def map(self, value):
                number = (self.last.value() or 0) + 1
                self.last.update(number)
                return value, number

        stream = env.from_collection("abca").key_by(lambda letter: letter).map(Number())
        assert collect(stream) == [("a", 1), ("a", 2), ("b", 1), ("c", 1)]

    def test_event_time_timers_fire_with_their_registered_key_and_timestamp(
        self, readings, collect
    ):
        class After(KeyedProcessFunction):
            def process_element(self, value, ctx):
                ctx.timer_service().register_event_time_timer(ctx.timestamp() + 1500)

            def on_timer(self, timestamp, ctx):
                yield ctx.get_current_key(), timestamp, ctx.time_domain().name

        results = collect(readings.key_by(lambda reading: reading[0]).process(After()))
        assert results == [
            ("s1", 13500, "EVENT_TIME"),
            ("s1", 2500, "EVENT_TIME"),
            ("s1", 4500, "EVENT_TIME"),
            ("s2", 10500, "EVENT_TIME"),
            ("s2", 3500, "EVENT_TIME"),
        ]


class TestTwoStreams:
    def test_union_emits_the_records_of_both_streams(self, env, collect):
        first, second = (
            env.from_collection([1, 2], Types.INT()),
            env.from_collection([3], Types.INT()),
        )
        assert collect(first.union(second).map(lambda n: n + 1)) == [2, 3, 4]

    def test_co_map_and_co_flat_map_functions_handle_each_input_with_its_own_method(
        self, env, collect
    ):
        class Both(CoMapFunction):
            def map1(self, value):
                return f"int {value}"

            def map2(self, value):
                return f"str {value}" if value else None

        class Flat(CoFlatMapFunction):
            def flat_map1(self, value):
                yield from range(value)

            def flat_map2(self, value):
                return None

        ints, strings = env.from_collection([2], Types.INT()), env.from_collection(["x", ""])
        assert collect(ints.connect(strings).map(Both())) == ["int 2", "str x"]
        assert collect(ints.connect(strings).flat_map(Flat())) == [0, 1]

    def test_keyed_co_process_function_shares_state_between_its_two_inputs(self, env, collect):
        class Match(KeyedCoProcessFunction):
            def open(self, runtime_context):
                self.seen = runtime_context.get_list_state(
                    ListStateDescriptor("seen", Types.STRING())
                )

            def process_element1(self, value, ctx):
                self.seen.add("left")
                yield from self.both(ctx)

            def process_element2(self, value, ctx):
                self.seen.add("right")
                yield from self.both(ctx)

            def both(self, ctx):
                if sorted(self.seen) == ["left", "right"]:
                    yield ctx.get_current_key()

        left, right = env.from_collection([1, 2, 3]), env.from_collection(["aa", "bbb", "cccc"])
        stream = left.connect(right).key_by(lambda n: n, len).process(Match())
        assert collect(stream) == [2, 3]

    def test_broadcast_process_function_can_access_broadcast_state_from_both_inputs(
        self, env, collect
    ):
        rules = MapStateDescriptor("rules", Types.STRING(), Types.INT())

        class Apply(BroadcastProcessFunction):
            def process_element(self, value, ctx):
                yield value, ctx.get_broadcast_state(rules).get("limit") in (None, 5)

            def process_broadcast_element(self, value, ctx):
                ctx.get_broadcast_state(rules).put(*value)

        limits = env.from_collection([("limit", 5)]).broadcast(rules)
        stream = env.from_collection([1, 2]).connect(limits).process(Apply())
        assert collect(stream) == [(1, True), (2, True)]

    def test_window_join_co_group_and_interval_join_match_records_by_key_and_time(
        self, env, collect
    ):
        strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(Seconds())

        def timed(records):
            return env.from_collection(records).assign_timestamps_and_watermarks(strategy)

        left = timed([("a", 1, "l1"), ("a", 6, "l2"), ("b", 7, "l3")])
        right = timed([("a", 2, "r1"), ("b", 8, "r2"), ("b", 9, "r3")])
        five = TumblingEventTimeWindows.of(Time.seconds(5))
        joined = left.join(right).where(0).equal_to(0).window(five).apply(lambda a, b: a[2] + b[2])
        assert collect(joined) == ["l1r1", "l3r2", "l3r3"]
        groups = left.co_group(right).where(0).equal_to(0).window(five)
        stream = groups.apply(lambda a, b: [(len(list(a)), len(list(b)))])
        assert collect(stream) == [(1, 0), (1, 1), (1, 2)]
        near = left.key_by(0).interval_join(right.key_by(0))
        pairs = near.between(Time.seconds(0), Time.seconds(1)).process(lambda a, b: a[2] + b[2])
        assert collect(pairs) == ["l1r1", "l3r2"]


class TestWindows:
    @pytest.fixture
    def keyed(self, readings):
        return readings.key_by(lambda reading: reading[0], key_type=Types.STRING())

    def test_process_window_function_receives_the_key_bounds_and_elements_of_each_window(
        self, keyed, collect
    ):
        class Mean(ProcessWindowFunction):
            def process(self, key, context, elements):
                window = context.window()
                values = [element[2] for element in elements]
                yield key, window.start, window.end, sum(values) / len(values)

            def clear(self, context):
                pass

        stream = keyed.window(TumblingEventTimeWindows.of(Time.seconds(5))).process(Mean())
        assert collect(stream) == [
            ("s1", 0, 5000, 25.5),
            ("s1", 10000, 15000, 5.0),
            ("s2", 0, 5000, 35.5),
            ("s2", 5000, 10000, 10.0),
        ]

    def test_window_function_is_applied_to_each_overlapping_sliding_window(self, keyed, collect):
        class Size(WindowFunction[tuple, tuple, str, TimeWindow]):
            def apply(self, key, window, inputs):
                return [(key, window.start, len(list(inputs)))]

        ten_by_five = SlidingEventTimeWindows.of(Time.seconds(10), Time.seconds(5))
        results = collect(keyed.window(ten_by_five).apply(Size()))
        assert ("s1", -5000, 2) in results
        assert ("s1", 0, 2) in results
        assert ("s1", 5000, 1) in results

    def test_session_windows_support_reduce_and_aggregate_functions(self, keyed, collect):
        class Count(AggregateFunction):
            def create_accumulator(self):
                return 0

            def add(self, value, accumulator):
                return accumulator + 1

            def get_result(self, accumulator):
                return accumulator

            def merge(self, acc_a, acc_b):
                return acc_a + acc_b

        sessions = keyed.window(EventTimeSessionWindows.with_gap(Time.seconds(3)))
        assert collect(sessions.aggregate(Count())) == [1, 1, 1, 2]
        hottest = sessions.reduce(lambda a, b: a if a[2] >= b[2] else b)
        assert ("s1", 3, 31.0) in collect(hottest)

    def test_count_based_windows_triggers_and_evictors_select_the_expected_elements(
        self, keyed, collect
    ):
        class Values(WindowFunction):
            def apply(self, key, window, inputs):
                return [(key, [reading[1] for reading in inputs])]

        assert collect(keyed.count_window(2).apply(Values())) == [("s1", [1, 3]), ("s2", [2, 9])]
        every = keyed.window(GlobalWindows.create()).trigger(PurgingTrigger.of(CountTrigger.of(2)))
        assert collect(every.apply(Values())) == [("s1", [1, 3]), ("s2", [2, 9])]
        last = keyed.window(GlobalWindows.create()).trigger(CountTrigger.of(1))
        results = collect(last.evictor(CountEvictor.of(1)).apply(Values()))
        assert ("s1", [12]) in results
        assert all(len(values) == 1 for _, values in results)

    def test_sum_over_non_keyed_windows_adds_up_the_records_of_all_keys(self, readings, collect):
        five = TumblingEventTimeWindows.of(Time.seconds(5))
        results = collect(readings.window_all(five).sum(2))
        assert sorted(result[2] for result in results) == [5.0, 10.0, 86.5]


class TestSourcesAndSinks:
    def test_source_function_runs_once_but_parallel_source_function_runs_in_every_subtask(
        self, env, parallelism, collect
    ):
        class Three(SourceFunction):
            def run(self, ctx):
                for n in range(3):
                    ctx.collect(n)

        class Each(ParallelSourceFunction):
            def run(self, ctx):
                ctx.collect("each")

        assert collect(env.add_source(Three())) == [0, 1, 2]
        assert collect(env.add_source(Each())) == ["each"] * parallelism

    def test_from_sequence_source_emits_every_number_in_the_inclusive_range(self, env, collect):
        assert sorted(collect(env.from_sequence(1, 50))) == list(range(1, 51))

    def test_job_reads_a_text_file_and_writes_csv_and_text_files(self, env, tmp_path):
        (tmp_path / "in").write_text("one two\ntwo\n", encoding="utf-8")
        lines = env.read_text_file(str(tmp_path / "in"))
        pairs = lines.flat_map(lambda line: [(word, 1) for word in line.split()], WORD)
        pairs.key_by(0).sum(1).set_parallelism(1).write_as_csv(
            str(tmp_path / "out")
        ).set_parallelism(1)
        lines.write_as_text(str(tmp_path / "copy")).set_parallelism(1)
        env.execute()
        written = (tmp_path / "out").read_text().splitlines()
        assert sorted(written) == ["one,1", "two,1", "two,2"]
        assert sorted((tmp_path / "copy").read_text().splitlines()) == ["one two", "two"]

    def test_sink_function_is_invoked_for_every_record(self, env, tmp_path):
        class Append(SinkFunction):
            def __init__(self, path):
                self.path = path

            def invoke(self, value, context):
                with open(self.path, "a", encoding="utf-8") as file:
                    file.write(f"{value}\n")

        path = str(tmp_path / "out")
        env.from_collection([1, 2, 3]).add_sink(Append(path))
        result = env.execute("sink")
        with open(path, encoding="utf-8") as file:
            assert sorted(file.read().split()) == ["1", "2", "3"]
        assert result.get_net_runtime() >= 0
