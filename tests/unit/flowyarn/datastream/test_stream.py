from __future__ import annotations

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.functions import (
    FilterFunction,
    KeyedProcessFunction,
    KeySelector,
    MapFunction,
    Partitioner,
    ProcessFunction,
    SinkFunction,
)
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.slot_sharing_group import SlotSharingGroup
from flowyarn.datastream.state import MapStateDescriptor
from flowyarn.datastream.transformations import (
    ChainingStrategy,
    FieldKey,
    FieldSelector,
    OperatorTransformation,
    PartitionerKind,
    PartitionTransformation,
    SideOutputTransformation,
    UnionTransformation,
    key_function,
)
from flowyarn.errors import ProgramError

PAIR = Types.TUPLE([Types.STRING(), Types.INT()])


class Double(MapFunction):
    def map(self, value: int) -> int:
        return value * 2


class Pass(ProcessFunction):
    def process_element(self, value, ctx):
        yield value


@pytest.fixture
def stream(env):
    return env.from_collection([("a", 1), ("b", 2)], PAIR)


def step(stream) -> OperatorTransformation:
    assert isinstance(stream._transformation, OperatorTransformation)
    return stream._transformation


@pytest.mark.parametrize(
    ("method", "function", "spec", "name"),
    [
        ("map", len, specs.MapSpec, "Map"),
        ("map", Double(), specs.MapSpec, "Map"),
        ("flat_map", iter, specs.FlatMapSpec, "FlatMap"),
        ("map", str, specs.MapSpec, "Map"),
        ("filter", lambda value: True, specs.FilterSpec, "Filter"),
        ("process", Pass(), specs.ProcessSpec, "PROCESS"),
        ("map_batches", iter, specs.MapBatchesSpec, "Map Batches"),
    ],
)
def test_each_operator_method_creates_a_transformation_holding_the_user_function(
    stream, method, function, spec, name
):
    transformation = step(getattr(stream, method)(function))
    assert isinstance(transformation.spec, spec)
    assert transformation.spec.function is function
    assert transformation.name == name
    assert transformation.inputs == (stream._transformation,)


def test_map_and_process_methods_reject_a_function_of_the_wrong_type(stream):
    for wrong in (3, None, Double, Pass()):
        with pytest.raises(TypeError):
            stream.map(wrong)
    with pytest.raises(TypeError):
        stream.process(lambda value, ctx: value)

    class Keyed(KeyedProcessFunction):
        def process_element(self, value, ctx):
            yield value

    with pytest.raises(TypeError, match="needs a keyed stream"):
        stream.process(Keyed())


def test_map_and_filter_reject_generators_and_coroutines(stream):
    def several(value):
        yield value

    async def waits(value):
        return value

    class Several(MapFunction):
        def map(self, value):
            yield value

    for method in (stream.map, stream.filter):
        with pytest.raises(TypeError, match="flat_map"):
            method(several)
        with pytest.raises(TypeError, match="AsyncDataStream"):
            method(waits)
    with pytest.raises(TypeError, match="flat_map"):
        stream.map(Several())
    stream.flat_map(several)


def test_user_function_with_a_missing_return_statement_is_rejected(stream):
    def adds(a, b):
        a + b

    def is_even(value):
        if value % 2:
            return None
        value == 0  # noqa: B015

    with pytest.raises(TypeError, match="add the missing `return` statement"):
        stream.key_by(lambda value: value).reduce(adds)
    with pytest.raises(TypeError, match="add the missing `return` statement"):
        stream.filter(is_even)
    stream.map(lambda value: print(value))  # Allowed: this lambda emits None on purpose.
    stream.filter(lambda value: None if value else True)


def test_duck_typed_function_object_is_accepted(stream):
    class Splitter:
        def flat_map(self, value):
            return [value]

    assert isinstance(step(stream.flat_map(Splitter())).spec, specs.FlatMapSpec)


class TestTypes:
    def test_transformation_records_that_its_output_type_was_given_explicitly(self, stream):
        transformation = step(stream.map(len, Types.INT()))
        assert (transformation.output_type, transformation.declared) == (Types.INT(), True)

    def test_output_type_given_as_a_list_of_types_becomes_a_row_type(self, stream):
        transformation = step(stream.map(len, [Types.INT(), Types.STRING()]))
        assert transformation.output_type == Types.ROW([Types.INT(), Types.STRING()])

    def test_output_type_is_inferred_from_type_hint(self, stream):
        transformation = step(stream.map(Double()))
        assert (transformation.output_type, transformation.declared) == (Types.LONG(), False)

    def test_unknown_output_type_defaults_to_pickle(self, stream):
        mapped = stream.map(lambda value: value)
        assert step(mapped).output_type is None
        assert mapped.get_type() == Types.PICKLED_BYTE_ARRAY()

    def test_filter_repartitioning_and_union_preserve_the_record_type(self, stream):
        assert stream.filter(lambda value: True).get_type() == PAIR
        assert stream.rebalance().get_type() == PAIR
        assert stream.union(stream.shuffle()).get_type() == PAIR
        assert step(stream.filter(lambda value: True)).declared is False

    def test_invalid_output_type_is_rejected(self, stream):
        with pytest.raises(TypeError, match="output_type must be"):
            stream.map(len, "int")


class TestPartitioning:
    @pytest.mark.parametrize(
        ("method", "kind"),
        [
            ("shuffle", PartitionerKind.SHUFFLE),
            ("rebalance", PartitionerKind.REBALANCE),
            ("rescale", PartitionerKind.RESCALE),
            ("forward", PartitionerKind.FORWARD),
            ("broadcast", PartitionerKind.BROADCAST),
            ("global_", PartitionerKind.GLOBAL),
        ],
    )
    def test_each_partitioning_method_selects_the_matching_partitioner(self, stream, method, kind):
        transformation = getattr(stream, method)()._transformation
        assert isinstance(transformation, PartitionTransformation)
        assert transformation.partitioner.kind is kind

    def test_partition_custom_uses_partitioner_and_key(self, stream):
        class Mine(Partitioner):
            def partition(self, key, num_partitions):
                return key % num_partitions

        transformation = stream.partition_custom(Mine(), lambda value: value[1])._transformation
        assert transformation.partitioner.kind is PartitionerKind.CUSTOM
        assert transformation.partitioner.custom(5, 3) == 2
        assert key_function(transformation.partitioner.key)(("a", 7)) == 7
        assert stream.partition_custom(max, 1)._transformation.partitioner.key == FieldKey((1,))
        with pytest.raises(TypeError, match="partitioner"):
            stream.partition_custom("mine", 1)

    def test_setting_a_name_or_uid_directly_after_rebalance_is_rejected(self, stream):
        for setting in ("name", "uid"):
            with pytest.raises(ProgramError, match="not supported"):
                getattr(stream.rebalance(), setting)("x")


class TestKeys:
    @pytest.mark.parametrize(
        ("arguments", "fields"),
        [((0,), (0,)), (("f0",), ("f0",)), ((["a", 1],), ("a", 1)), (("a", "b", 2), ("a", "b", 2))],
    )
    def test_key_by_accepts_field_positions_and_names(self, stream, arguments, fields):
        assert stream.key_by(*arguments)._key == FieldKey(fields)

    def test_key_by_accepts_selectors_and_callables(self, stream):
        class First(KeySelector):
            def get_key(self, value):
                return value[0]

        assert stream.key_by(First())._key(("a", 1)) == "a"
        keyed = stream.key_by(lambda value: value[1] + 1, key_type=Types.INT())
        assert keyed._key(("a", 1)) == 2
        assert keyed._key_type == Types.INT()
        rekeyed = keyed.key_by(lambda value: value[0], key_type_info=Types.LONG())
        assert rekeyed._key_type == Types.LONG()

    @pytest.mark.parametrize(
        ("records", "function", "field", "is_field_key"),
        [
            (Types.TUPLE([Types.STRING(), Types.INT()]), lambda record: record[1], 1, True),
            (Types.ROW_NAMED(["id"], [Types.STRING()]), lambda record: record["id"], "id", True),
            (
                Types.ROW_NAMED(["id"], [Types.STRING()]),
                lambda record: record["name"],
                "name",
                False,
            ),
            (Types.ROW([Types.STRING()]), lambda record: record[1], 1, False),
            (Types.STRING(), lambda record: record[0], 0, False),
            (Types.PICKLED_BYTE_ARRAY(), lambda record: record[0], 0, False),
        ],
    )
    def test_key_by_replaces_a_lambda_that_reads_a_declared_field_with_a_field_reference(
        self, stream, records, function, field, is_field_key
    ):
        key = stream.map(lambda record: record, output_type=records).key_by(function)._key
        assert key == (FieldKey((field,)) if is_field_key else FieldSelector(function, field))

    def test_key_selector_with_an_open_method_is_rejected(self, stream):
        class Opened(KeySelector):
            def open(self, runtime_context):
                self.x = 1

            def get_key(self, value):
                return value

        with pytest.raises(ProgramError, match="open"):
            stream.key_by(Opened())

    @pytest.mark.parametrize("wrong", [None, 1.5, KeySelector, [], [1.5], True])
    def test_invalid_key_selector_is_rejected(self, stream, wrong):
        with pytest.raises(TypeError, match="key_selector"):
            stream.key_by(wrong)


class TestSettings:
    def test_name_uid_parallelism_and_other_setters_configure_the_transformation(self, stream):
        mapped = stream.map(len).name("n").uid("u").set_parallelism(3).set_max_parallelism(8)
        mapped.set_description("d").slot_sharing_group("g").set_buffer_timeout(5)
        transformation = step(mapped)
        assert (
            transformation.name,
            transformation.uid,
            transformation.parallelism,
            transformation.max_parallelism,
        ) == ("n", "u", 3, 8)
        assert (
            transformation.description,
            transformation.slot_sharing_group,
            transformation.buffer_timeout_ms,
        ) == ("d", "g", 5)
        assert mapped.get_name() == "n"

    def test_chaining_methods_set_chaining_strategy(self, stream):
        assert step(stream.map(len)).chaining is ChainingStrategy.ALWAYS
        assert step(stream.map(len).start_new_chain()).chaining is ChainingStrategy.HEAD
        assert step(stream.map(len).disable_chaining()).chaining is ChainingStrategy.NEVER

    def test_slot_sharing_group_accepts_group_object(self, stream):
        mapped = stream.map(len).slot_sharing_group(SlotSharingGroup.builder("mine").build())
        assert step(mapped).slot_sharing_group == "mine"

    @pytest.mark.parametrize("wrong", [0, -1])
    def test_parallelism_below_one_is_rejected(self, stream, wrong):
        with pytest.raises(ValueError, match="at least one"):
            stream.map(len).set_parallelism(wrong)

    @pytest.mark.parametrize("wrong", [0, -3, 32769])
    def test_max_parallelism_out_of_range_is_rejected(self, stream, wrong):
        with pytest.raises(ValueError, match="between 1 and 32768"):
            stream.map(len).set_max_parallelism(wrong)

    @pytest.mark.parametrize("wrong", ["2", 1.0, True, None])
    def test_non_integer_parallelism_is_rejected(self, stream, wrong):
        with pytest.raises(TypeError):
            stream.map(len).set_parallelism(wrong)

    def test_non_parallel_source_rejects_higher_parallelism(self, stream):
        assert step(stream.set_parallelism(1)).parallelism == 1
        with pytest.raises(ValueError, match="non-parallel"):
            stream.set_parallelism(2)

    def test_force_non_parallel_fixes_parallelism_at_one(self, stream):
        mapped = stream.map(len).force_non_parallel()
        assert (step(mapped).parallelism, step(mapped).max_parallelism) == (1, 1)
        with pytest.raises(ValueError, match="non-parallel"):
            mapped.set_max_parallelism(4)

    def test_uid_hash_is_validated_and_lowercased(self, stream):
        mapped = stream.map(len).set_uid_hash("AB" * 16)
        assert step(mapped).uid_hash == "ab" * 16
        with pytest.raises(ValueError, match="32 hex digits"):
            stream.set_uid_hash("xyz")

    def test_buffer_timeout_below_minus_one_is_rejected(self, stream):
        with pytest.raises(ValueError, match="at least -1"):
            stream.set_buffer_timeout(-2)


class TestSeveralStreams:
    def test_union_combines_all_inputs(self, env, stream):
        other = env.from_collection([1])
        transformation = stream.union(other, other)._transformation
        assert isinstance(transformation, UnionTransformation)
        assert len(transformation.inputs) == 3
        assert transformation.output_type is None

    def test_union_rejects_stream_of_other_environment(self, stream, context):
        from flowyarn.datastream import StreamExecutionEnvironment

        other = StreamExecutionEnvironment.get_execution_environment().from_collection([1])
        with pytest.raises(ProgramError, match="two environments"):
            stream.union(other)

    def test_side_output_has_type_of_tag(self, stream):
        side = stream.process(Pass()).get_side_output(OutputTag("late", Types.INT()))
        transformation = side._transformation
        assert isinstance(transformation, SideOutputTransformation)
        assert (transformation.tag, transformation.output_type, transformation.declared) == (
            "late",
            Types.INT(),
            True,
        )
        with pytest.raises(TypeError, match="OutputTag"):
            stream.get_side_output("late")

    def test_select_method_of_a_split_stream_returns_the_named_outputs(self, stream):
        split = stream.split(lambda value: ["high"] if value[1] > 1 else "low")
        high = split.select("high")._transformation
        assert (high.tag, high.inputs[0]) == ("high", split._transformation)
        both = step(split.select("high", "low"))
        assert isinstance(both.spec, specs.FilterSpec)
        assert [both.spec.function(("a", n)) for n in (1, 2)] == [True, True]
        transformation = step(split.select("high", "other"))
        assert [transformation.spec.function(("a", n)) for n in (1, 2)] == [False, True]

    def test_broadcast_accepts_only_map_state_descriptors(self, stream):
        rules = MapStateDescriptor("rules", Types.STRING(), Types.INT())
        broadcast = stream.broadcast(rules)
        assert broadcast.broadcast_state_descriptors == [rules]
        with pytest.raises(TypeError, match="MapStateDescriptor"):
            stream.broadcast("rules")


class TestProject:
    def test_project_method_keeps_only_the_given_tuple_fields(self, stream):
        projected = stream.project(1)
        assert step(projected).spec == specs.ProjectSpec(fields=(1,))
        assert projected.get_type() == Types.TUPLE([Types.INT()])

    def test_project_method_requires_a_tuple_type_and_valid_field_positions(self, env, stream):
        with pytest.raises(ProgramError, match="only Tuple"):
            env.from_collection([1]).project(0)
        with pytest.raises(ValueError, match="positions"):
            stream.project(2)


class TestSinks:
    def test_print_creates_print_sink(self, env, stream):
        stream.print("id")
        stream.print_to_err()
        out, err = env._transformations
        assert out.spec == specs.PrintSpec(sink_identifier="id")
        assert err.spec == specs.PrintSpec(to_error=True)
        assert out.is_sink
        assert out.name == "Print to Std. Out"

    def test_add_sink_requires_sink_function(self, env, stream):
        class Mine(SinkFunction):
            def invoke(self, value, context):
                pass

        function = Mine()
        sink = stream.add_sink(function).name("mine").set_parallelism(2)
        assert step(sink).spec == specs.LegacySinkSpec(function=function)
        with pytest.raises(TypeError, match="SinkFunction"):
            stream.add_sink("mine")
        with pytest.raises(TypeError, match="add_sink"):
            stream.sink_to(function)

    def test_write_as_text_and_csv_create_file_sinks(self, env, stream, tmp_path):
        stream.write_as_text(str(tmp_path / "t"))
        stream.write_as_csv(str(tmp_path / "c"), field_delimiter=";")
        text, csv = (transformation.spec.sink for transformation in env._transformations)
        assert text.path == str(tmp_path / "t")
        assert csv.field_delimiter == ";"

    def test_cache_is_not_supported(self, stream):
        with pytest.raises(ProgramError, match="cache"):
            stream.cache()


class TestCollect:
    def test_execute_and_collect_returns_all_records_through_a_non_parallel_sink(
        self, stream, executor
    ):
        executor.records = [1, 2]
        with stream.execute_and_collect("mine") as records:
            assert list(records) == [1, 2]
        (pipeline,) = executor.pipelines
        (sink,) = pipeline.sinks
        assert pipeline.name == "mine"
        assert sink.spec == specs.CollectSpec()
        assert (sink.parallelism, len(sink.uid_hash)) == (1, 32)
        assert executor.clients[0].cancelled is False

    def test_execute_and_collect_with_a_limit_returns_a_list_and_cancels_the_job(
        self, stream, executor
    ):
        executor.records = [1, 2, 3]
        assert stream.execute_and_collect(limit=2) == [1, 2]
        assert executor.clients[0].cancelled is True
        with pytest.raises(ValueError, match="greater than 0"):
            stream.execute_and_collect(limit=0)


def test_filter_accepts_filter_function(stream):
    class Big(FilterFunction):
        def filter(self, value):
            return value[1] > 1

    assert isinstance(step(stream.filter(Big())).spec.function, Big)
