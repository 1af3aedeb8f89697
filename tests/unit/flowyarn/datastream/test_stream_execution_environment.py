from __future__ import annotations

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import (
    CheckpointingMode,
    HashMapStateBackend,
    RuntimeExecutionMode,
    SlotSharingGroup,
    StreamExecutionEnvironment,
    TimeCharacteristic,
)
from flowyarn.datastream.functions import ParallelSourceFunction, SourceFunction
from flowyarn.datastream.operator_specs import LegacySourceSpec, SourceSpec
from flowyarn.errors import ArgumentTypeError, ConfigurationError, ProgramError, TypeMismatchError


class Counter(SourceFunction):
    def run(self, ctx):
        ctx.collect(1)


class Counters(ParallelSourceFunction):
    def run(self, ctx):
        ctx.collect(1)


class TestParallelism:
    """Precedence of parallelism: operator, program, client, configuration, default of 1."""

    def make(self, context, **changes):
        for name, value in changes.items():
            setattr(context, name, value)
        return StreamExecutionEnvironment.get_execution_environment()

    def test_default_parallelism_is_one(self, env):
        assert env.get_parallelism() == 1
        assert env.get_max_parallelism() == -1

    def test_configured_parallelism_overrides_the_default_parallelism(self, context):
        env = self.make(context, configuration={"parallelism.default": "3"})
        assert env.get_parallelism() == 3

    def test_command_line_parallelism_overrides_the_configured_parallelism(self, context):
        env = self.make(context, configuration={"parallelism.default": "3"}, parallelism=4)
        assert env.get_parallelism() == 4

    def test_parallelism_set_in_the_program_overrides_the_command_line_parallelism(
        self, context, executor
    ):
        env = self.make(context, parallelism=4)
        env.set_parallelism(5)
        env.from_collection([1]).map(abs).print()
        env.execute()
        assert executor.pipelines[0].configuration["parallelism.default"] == "5"

    def test_operator_parallelism_overrides_the_environment_parallelism(self, env):
        env.set_parallelism(5)
        assert env.from_collection([1]).map(abs).set_parallelism(2)._transformation.parallelism == 2

    def test_operators_keep_parallelism_from_creation_time(self, env):
        env.set_parallelism(2)
        before = env.from_collection([1]).map(abs)
        sink = before.print()
        env.set_parallelism(4)
        after = before.map(abs)
        assert before._transformation.parallelism == 2
        assert sink._transformation.parallelism == 2
        assert after._transformation.parallelism is None

    @pytest.mark.parametrize("wrong", [0, -2])
    def test_out_of_range_parallelism_is_rejected(self, env, wrong):
        with pytest.raises(ValueError, match="at least one"):
            env.set_parallelism(wrong)
        with pytest.raises(ValueError, match="between 1 and"):
            env.set_max_parallelism(wrong)

    def test_local_environment_uses_explicit_or_default_local_parallelism(
        self, context, monkeypatch
    ):
        monkeypatch.setenv("FLOW_CONF_DIR", "/tmp")
        make = StreamExecutionEnvironment.create_local_environment
        assert make().get_parallelism() == 1
        assert make(3).get_parallelism() == 3
        monkeypatch.setattr(
            "flowyarn.datastream.stream_execution_environment._default_local_parallelism", None
        )
        StreamExecutionEnvironment.set_default_local_parallelism(6)
        assert StreamExecutionEnvironment.get_default_local_parallelism() == 6
        assert make().get_parallelism() == 6


class TestMaking:
    def test_create_remote_environment_configures_the_target_address_and_dependencies(
        self, monkeypatch, executor
    ):
        monkeypatch.setenv("FLOW_CONF_DIR", "/tmp")
        env = StreamExecutionEnvironment.create_remote_environment(
            "h", 6123, "a.py", "b.jar", parallelism=2
        )
        options = env.get_configuration().to_dict()
        assert options["execution.target"] == "remote"
        assert (options["rest.address"], options["rest.port"]) == ("h", "6123")
        assert env._python_files == ["a.py"]
        assert options["pipeline.jars"] == "b.jar"
        assert env.get_parallelism() == 2

    def test_program_configuration_overrides_client_configuration(self, context):
        context.configuration = {"pipeline.name": "client", "pipeline.max-parallelism": "9"}
        configuration = Configuration().set_string("pipeline.name", "program")
        env = StreamExecutionEnvironment.get_execution_environment(configuration)
        assert env.get_configuration().get_string("pipeline.name", None) == "program"
        assert env.get_max_parallelism() == 9


class TestExecute:
    def test_execute_submits_pipeline_and_returns_result(self, env, executor):
        sink = env.from_collection([1]).print()
        result = env.execute("mine")
        assert result.get_net_runtime() == 7
        (pipeline,) = executor.pipelines
        assert pipeline.name == "mine"
        assert pipeline.sinks == [sink._transformation]
        assert executor.attached == [True]

    def test_job_name_is_taken_from_the_argument_the_configuration_or_the_default(
        self, env, executor
    ):
        for name in (None, "given"):
            env.from_collection([1]).print()
            env.execute(name)
        env.get_configuration().set_string("pipeline.name", "configured")
        env.from_collection([1]).print()
        env.execute()
        names = [pipeline.name for pipeline in executor.pipelines]
        assert names == ["Flink Streaming Job", "given", "configured"]

    def test_execute_clears_transformations(self, env, executor):
        env.from_collection([1]).print()
        env.execute()
        with pytest.raises(ProgramError, match="no operators defined"):
            env.execute()

    def test_job_with_only_source_is_rejected(self, env):
        env.from_collection([1])
        with pytest.raises(ProgramError, match="no operators defined"):
            env.execute()

    def test_operator_without_sink_is_executed(self, env, executor):
        mapped = env.from_collection([1]).map(abs)
        env.execute()
        assert executor.pipelines[0].sinks == [mapped._transformation]

    def test_only_terminal_operators_are_pipeline_sinks(self, env, executor):
        mapped = env.from_collection([1]).map(abs)
        first = mapped.print()
        second = mapped.key_by(abs).reduce(max)
        env.execute()
        assert executor.pipelines[0].sinks == [first._transformation, second._transformation]

    def test_get_execution_plan_preserves_transformations(self, env, executor):
        env.from_collection([1]).print()
        assert env.get_execution_plan() == "{}"
        env.execute()
        assert len(executor.pipelines) == 2

    def test_execute_async_submits_the_job_in_detached_mode(self, env, executor):
        env.from_collection([1]).print()
        client = env.execute_async("mine")
        assert executor.attached == [False]
        assert client is executor.clients[0]

    def test_detached_execute_returns_immediately(self, env, context, executor):
        context.attached = False
        env.from_collection([1]).print()
        result = env.execute()
        assert executor.attached == [False]
        assert result.get_job_id() == executor.clients[0].job_id

    def test_setting_execution_attached_to_false_detaches_remote_but_not_local_jobs(
        self, env, executor
    ):
        env.get_configuration().set_string("execution.attached", "false")
        for target in ("local", "remote"):
            env.get_configuration().set_string("execution.target", target)
            env.from_collection([1]).print()
            env.execute()
        assert executor.attached == [True, False]

    def test_single_job_cluster_rejects_second_execute(self, env, context):
        context.single_job = True
        env.from_collection([1]).print()
        env.execute()
        assert len(context.job_ids) == 1
        env.from_collection([1]).print()
        with pytest.raises(ProgramError, match="more than once"):
            env.execute()

    def test_close_clears_transformations(self, env):
        env.from_collection([1]).print()
        env.close()
        with pytest.raises(ProgramError, match="no operators defined"):
            env.execute()


class TestOptions:
    def options(self, env, executor):
        env.from_collection([1]).print()
        env.execute()
        return executor.pipelines[-1].configuration

    def test_environment_setters_write_their_values_to_the_job_configuration(self, env, executor):
        env.set_runtime_mode(RuntimeExecutionMode.BATCH)
        env.set_buffer_timeout(20).disable_operator_chaining().set_max_parallelism(7)
        options = self.options(env, executor)
        assert options["execution.runtime-mode"] == "BATCH"
        assert options["execution.buffer-timeout.interval"] == "20 ms"
        assert options["pipeline.operator-chaining.enabled"] == "false"
        assert options["pipeline.max-parallelism"] == "7"
        assert env.get_buffer_timeout() == 20
        assert env.is_chaining_enabled() is False
        assert env.set_buffer_timeout(-1).get_buffer_timeout() == -1

    @pytest.mark.parametrize(("bounded", "mode"), [(True, "BATCH"), (False, "STREAMING")])
    def test_automatic_runtime_mode_selects_batch_or_streaming_by_source_boundedness(
        self, env, executor, bounded, mode
    ):
        env.set_runtime_mode(RuntimeExecutionMode.AUTOMATIC)
        if not bounded:
            env.add_source(Counter()).print()
        assert self.options(env, executor)["execution.runtime-mode"] == mode

    def test_enable_checkpointing_writes_job_options(self, env, executor):
        env.enable_checkpointing(1000, CheckpointingMode.AT_LEAST_ONCE)
        assert env.get_checkpoint_interval() == 1000
        assert env.get_checkpointing_mode() is CheckpointingMode.AT_LEAST_ONCE
        options = self.options(env, executor)
        assert options["execution.checkpointing.interval"] == "1000 ms"
        assert options["execution.checkpointing.mode"] == "AT_LEAST_ONCE"

    @pytest.mark.parametrize("text", ["AT_LEAST_ONCE", "at-least-once", "at_least_once"])
    def test_enum_options_accept_all_flink_spellings(self, env, executor, caplog, text):
        retention = "execution.checkpointing.externalized-checkpoint-retention"
        conf = Configuration().set_string("execution.checkpointing.mode", text)
        env.configure(conf.set_string(retention, "retain-on-cancellation"))
        config = env.get_checkpoint_config()
        assert config.get_checkpointing_mode() is CheckpointingMode.AT_LEAST_ONCE
        assert config.is_externalized_checkpoints_enabled()
        options = self.options(env, executor)
        assert options["execution.checkpointing.mode"] == "AT_LEAST_ONCE"
        assert options[retention] == "RETAIN_ON_CANCELLATION"
        assert caplog.text == ""

    def test_job_without_sink_logs_warning(self, env, executor, caplog):
        stream = env.from_collection([1, 2]).map(lambda number: number + 1)
        env.execute()
        assert "The job has no sink" in caplog.text
        caplog.clear()
        stream.print()
        env.execute()
        assert caplog.text == ""

    @pytest.mark.parametrize(
        ("key", "intended"),
        [
            ("execution.checkpointing.intervall", "execution.checkpointing.interval"),
            ("execution.checkpoint.interval", "execution.checkpointing.interval"),
            ("execution.checkpointing.minPause", "execution.checkpointing.min-pause"),
            ("state.checkpoint.dir", "execution.checkpointing.dir"),
            ("execution.state_recovery.path", "execution.state-recovery.path"),
        ],
    )
    def test_misspelled_fault_tolerance_key_is_rejected(self, env, executor, key, intended):
        env.configure(Configuration().set_string(key, "1 s"))
        with pytest.raises(ConfigurationError, match=f"unknown configuration key {key}") as caught:
            self.options(env, executor)
        assert caught.value.hint == f"did you mean {intended}?"

    def test_flink_key_that_resembles_a_supported_key_is_only_dropped(self, env, executor):
        key = "execution.checkpointing.create-subdir"
        env.configure(Configuration().set_string(key, "true"))
        assert key not in self.options(env, executor)

    def test_unsupported_option_is_dropped_and_logged_once(self, env, executor, caplog):
        env.configure(Configuration().set_string("execution.checkpointing.max-async", "1"))
        options = self.options(env, executor)
        assert "execution.checkpointing.max-async" not in options
        assert "these checkpointing options are not supported yet" in caplog.text
        caplog.clear()
        self.options(env, executor)
        assert caplog.text == "", "the warning was repeated for the second job"

    @pytest.mark.parametrize(
        ("key", "value", "reason"),
        [
            ("state.backend", "filesystem", "state is stored in memory"),
            (
                "state.backend.changelog.enabled",
                "true",
                "these state backend options are not supported",
            ),
        ],
    )
    def test_unsupported_state_option_is_dropped_and_the_reason_is_logged(
        self, env, executor, caplog, key, value, reason
    ):
        env.configure(Configuration().set_string("state.backend.type", "rocksdb"))
        env.configure(Configuration().set_string(key, value))
        assert key not in self.options(env, executor)
        assert caplog.text.count(reason) == 1

    def test_enabling_incremental_checkpoints_without_rocksdb_logs_a_warning(
        self, env, executor, caplog
    ):
        env.configure(Configuration().set_string("state.backend.incremental", "true"))
        assert self.options(env, executor)["execution.checkpointing.incremental"] == "true"
        assert "hashmap writes all state" in caplog.text
        caplog.clear()
        env.configure(Configuration().set_string("state.backend.type", "rocksdb"))
        self.options(env, executor)
        assert "all state" not in caplog.text

    def test_invalid_option_value_is_rejected(self, env, executor):
        env.configure(Configuration().set_string("pipeline.max-parallelism", "many"))
        with pytest.raises(ConfigurationError, match="max-parallelism"):
            self.options(env, executor)

    @pytest.mark.parametrize(
        "setter",
        ["configure", "register_slot_sharing_group", "set_buffer_timeout", "set_restart_strategy",
         "set_runtime_mode", "set_state_backend", "set_stream_time_characteristic"],
    )  # fmt: skip
    def test_setters_reject_wrong_argument_type(self, env, setter):
        with pytest.raises(ArgumentTypeError, match="not an? .*: 'fixed'"):
            getattr(env, setter)("fixed")

    def test_job_with_ingestion_time_is_rejected(self, env, executor):
        env.set_stream_time_characteristic(TimeCharacteristic.IngestionTime)
        with pytest.raises(ConfigurationError, match="IngestionTime is not supported"):
            self.options(env, executor)

    def test_deprecated_option_keys_are_accepted(self, env):
        conf = Configuration().set_string("pipeline.operator-chaining", "false")
        conf.set_string("execution.buffer-timeout", "1 min")
        conf.set_string("pipeline.time-characteristic", "IngestionTime")
        env.configure(conf)
        assert env.is_chaining_enabled() is False
        assert env.get_buffer_timeout() == 60_000
        assert env.get_stream_time_characteristic() is TimeCharacteristic.IngestionTime

    def test_set_state_backend_writes_backend_option(self, env, executor):
        assert env.get_state_backend() is None
        backend = HashMapStateBackend()
        assert env.set_state_backend(backend).get_state_backend() is backend
        assert self.options(env, executor)["state.backend.type"] == "hashmap"

    def test_dependencies_and_cached_files_are_added_to_pipeline(self, env, executor, tmp_path):
        (tmp_path / "f").write_text("x")
        env.add_python_file("a.py")
        env.add_python_file("b.py")
        env.add_python_archive("c.zip", "data")
        env.add_python_archive("venv.zip#venv")
        env.add_python_archive("d.zip")
        env.set_python_requirements("r.txt", "cache")
        env.register_cached_file(str(tmp_path / "f"), "f")
        self.options(env, executor)
        pipeline = executor.pipelines[0]
        assert pipeline.python_files == ("b.py", "a.py")
        archives = (("c.zip", "data"), ("venv.zip", "venv"), ("d.zip", None))
        assert pipeline.python_archives == archives
        assert pipeline.python_requirements == ("r.txt", "cache")
        assert pipeline.cached_files["f"].path == str(tmp_path / "f")
        with pytest.raises(ValueError, match="already registered"):
            env.register_cached_file(str(tmp_path / "f"), "f")
        with pytest.raises(ProgramError, match="does not exist"):
            env.register_cached_file(str(tmp_path / "g"), "g")

    def test_adding_jars_or_classpaths_logs_a_warning_that_they_have_no_effect(
        self, env, executor, caplog
    ):
        env.add_jars("file:///kafka.jar")
        env.add_jars("file:///jdbc.jar", "file:///json.jar")
        env.add_classpaths("file:///kafka.jar")
        options = self.options(env, executor)
        assert options["pipeline.jars"] == "file:///kafka.jar;file:///jdbc.jar;file:///json.jar"
        assert "pipeline.jars has no effect: flowyarn has no JVM" in caplog.text
        assert "pipeline.classpaths has no effect" in caplog.text

    def test_java_type_registrations_are_stored_in_config(self, env):
        env.register_type("a.B")
        env.add_default_kryo_serializer("a.B", "s.B")
        env.register_type_with_kryo_serializer("x", "y")
        config = env.get_config()
        assert config.get_registered_pojo_types() == ["a.B"]
        assert config.get_default_kryo_serializer_classes() == {"a.B": "s.B"}
        assert config.get_registered_types_with_kryo_serializer_classes() == {"x": "y"}

    def test_registering_a_slot_sharing_group_warns_that_its_resources_are_not_enforced(
        self, env, caplog
    ):
        group = SlotSharingGroup.builder("g").set_cpu_cores(1).set_task_heap_memory_mb(9).build()
        env.register_slot_sharing_group(group)
        assert "not enforced" in caplog.text


class TestSources:
    def test_from_collection_creates_non_parallel_source(self, env):
        stream = env.from_collection(iter(["a", "b"]))
        step = stream._transformation
        assert isinstance(step.spec, SourceSpec)
        assert list(step.spec.source.elements) == ["a", "b"]
        assert (stream.get_name(), step.parallelism) == ("Collection Source", 1)

    def test_from_collection_immediately_converts_elements_to_the_declared_type(self, env):
        stream = env.from_collection([1, 2.5], Types.DOUBLE())
        assert repr(list(stream._transformation.spec.source.elements)) == "[1.0, 2.5]"

    def test_from_collection_reports_element_of_wrong_type(self, env):
        with pytest.raises(TypeMismatchError) as caught:
            env.from_collection([("a", 1), ("b", "x")], Types.TUPLE([Types.STRING(), Types.INT()]))
        assert "element 1 of the collection" in caught.value.message
        assert "('b', 'x')" in str(caught.value)

    def test_generate_sequence_creates_a_parallel_source_of_type_long(self, env):
        stream = env.generate_sequence(1, 3)
        assert stream.get_type() == Types.LONG()
        assert stream._transformation.fixed_parallelism is False

    def test_add_source_accepts_source_functions(self, env):
        transformation = env.add_source(Counter(), "c", Types.INT())._transformation
        assert isinstance(transformation.spec, LegacySourceSpec)
        assert (
            transformation.name,
            transformation.parallelism,
            transformation.fixed_parallelism,
        ) == ("c", 1, True)
        assert (transformation.output_type, transformation.declared) == (Types.INT(), True)
        assert env.add_source(Counters())._transformation.fixed_parallelism is False
        with pytest.raises(TypeError, match="from_source"):
            env.add_source("source")
        with pytest.raises(TypeError, match="add_source"):
            env.from_source(Counter(), None, "c")

    def test_from_elements_requires_at_least_one_element(self, env):
        assert list(env.from_elements(1, 2)._transformation.spec.source.elements) == [1, 2]
        with pytest.raises(ValueError, match="at least one"):
            env.from_elements()
