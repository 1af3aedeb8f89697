"""Tests of the getters, setters and validation of DataStream configuration objects."""

from __future__ import annotations

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import Duration, Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import (
    CheckpointConfig,
    CheckpointingMode,
    CustomStateBackend,
    EmbeddedRocksDBStateBackend,
    ExternalizedCheckpointCleanup,
    ExternalizedCheckpointRetention,
    FileSystemCheckpointStorage,
    FsStateBackend,
    JobManagerCheckpointStorage,
    MemorySize,
    MemoryStateBackend,
    OutputTag,
    RocksDBStateBackend,
    SlotSharingGroup,
)
from flowyarn.datastream.functions import AggregateFunction, ReduceFunctionWrapper
from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import CountEvictor, DeltaEvictor, TimeEvictor, TimestampedValue
from flowyarn.errors import ProgramError


class TestCheckpointConfig:
    @pytest.fixture
    def config(self):
        return CheckpointConfig(Configuration())

    @pytest.mark.parametrize(
        ("name", "default", "value"),
        [
            ("checkpointing_mode", CheckpointingMode.EXACTLY_ONCE, CheckpointingMode.AT_LEAST_ONCE),
            ("checkpoint_interval", -1, 1000),
            ("checkpoint_timeout", 600_000, 1000),
            ("min_pause_between_checkpoints", 0, 1000),
            ("max_concurrent_checkpoints", 1, 2),
            ("tolerable_checkpoint_failure_number", 0, 3),
            ("alignment_timeout", Duration.of_millis(0), Duration.of_minutes(1)),
            (
                "externalized_checkpoint_retention",
                ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS,
                ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION,
            ),
        ],
    )
    def test_checkpoint_config_getters_return_the_default_until_a_value_is_set(
        self, config, name, default, value
    ):
        assert getattr(config, f"get_{name}")() == default
        assert getattr(config, f"set_{name}")(value) is config
        assert getattr(config, f"get_{name}")() == value

    def test_boolean_checkpoint_config_settings_can_be_toggled(self, config):
        assert not config.is_unaligned_checkpoints_enabled()
        assert config.enable_unaligned_checkpoints().is_unaligned_checkpoints_enabled()
        assert not config.disable_unaligned_checkpoints().is_unaligned_checkpoints_enabled()
        assert config.set_force_unaligned_checkpoints().is_force_unaligned_checkpoints()
        assert config.is_fail_on_checkpointing_errors()
        assert not config.set_fail_on_checkpointing_errors(False).is_fail_on_checkpointing_errors()
        cleanup = ExternalizedCheckpointCleanup.DELETE_ON_CANCELLATION
        config.enable_externalized_checkpoints(cleanup)
        assert config.is_externalized_checkpoints_enabled()
        assert config.get_externalized_checkpoint_cleanup() is cleanup

    def test_setting_a_checkpoint_directory_selects_file_system_checkpoint_storage(self, config):
        assert config.get_checkpoint_storage() is None
        config.set_checkpoint_storage_dir("file:///tmp/c")
        assert isinstance(config.get_checkpoint_storage(), FileSystemCheckpointStorage)
        assert config._configuration.get_string("execution.checkpointing.dir", "") == "file:/tmp/c"

    def test_checkpoint_config_rejects_an_invalid_interval_timeout_or_mode(self, config):
        with pytest.raises(ValueError, match="larger than or equal to 10"):
            config.set_checkpoint_interval(5)
        with pytest.raises(TypeError, match="must be an integer"):
            config.set_checkpoint_timeout("1 s")
        with pytest.raises(TypeError, match="CheckpointingMode"):
            config.set_checkpointing_mode("EXACTLY_ONCE")


class TestBackends:
    def test_rocksdb_backend_validates_and_applies_settings(self):
        backend = EmbeddedRocksDBStateBackend(True)
        backend.set_db_storage_paths("/a", "file:///b/")
        assert backend.get_db_storage_paths() == ["/a", "/b"]
        assert backend.is_incremental_checkpoints_enabled()
        with pytest.raises(ValueError, match="local"):
            backend.set_db_storage_paths("hdfs:///a")
        with pytest.raises(ValueError, match="must be positive"):
            backend.set_number_of_transfer_threads(0)
        configuration = Configuration()
        backend._configure(configuration)
        assert configuration.get_string("state.backend.type", None) == "rocksdb"
        assert configuration.get_string("state.backend.rocksdb.localdir", None) == "/a,/b"
        backend.set_options("a.B")
        assert backend.get_options() == "a.B"
        with pytest.raises(ProgramError, match="Java class"):
            backend._configure(configuration)

    def test_legacy_state_backends_validate_and_store_their_constructor_arguments(self):
        assert FsStateBackend("file:///a/").get_checkpoint_path() == "file:/a"
        assert MemoryStateBackend(max_state_size=5).get_max_state_size() == 5
        inner = RocksDBStateBackend("file:///a").get_checkpoint_backend()
        assert isinstance(inner, FsStateBackend)
        for make in (FsStateBackend, RocksDBStateBackend):
            with pytest.raises(ValueError, match="required"):
                make()
        with pytest.raises(ProgramError, match="no JVM"):
            CustomStateBackend()

    def test_checkpoint_storage_validates_and_applies_settings(self):
        storage = FileSystemCheckpointStorage("file:///a", 0, -1)
        assert (storage.get_min_file_size_threshold(), storage.get_write_buffer_size()) == (0, 4096)
        with pytest.raises(ValueError, match="threshold"):
            FileSystemCheckpointStorage("file:///a", 2 << 20)
        with pytest.raises(ValueError, match="checkpoint path is empty"):
            CheckpointConfig(Configuration()).set_checkpoint_storage_dir("")
        assert JobManagerCheckpointStorage().get_max_state_size() == 5 << 20
        configuration = Configuration()
        JobManagerCheckpointStorage("file:///a")._configure(configuration)
        assert configuration.get_string("execution.checkpointing.dir", None) == "file:/a"


class TestSlotSharingGroup:
    def test_slot_sharing_group_builder_stores_cpu_memory_and_external_resources(self):
        group = (
            SlotSharingGroup.builder("g")
            .set_cpu_cores(2)
            .set_task_heap_memory_mb(10)
            .set_external_resource("gpu", 1)
            .build()
        )
        assert group.get_cpu_cores() == 2.0
        assert group.get_task_heap_memory() == MemorySize.of_mebi_bytes(10)
        assert group.get_managed_memory() == MemorySize(0)
        assert group.get_external_resources() == {"gpu": 1.0}

    def test_slot_sharing_group_builder_rejects_invalid_resources(self):
        with pytest.raises(ValueError, match="together"):
            SlotSharingGroup.builder("g").set_cpu_cores(2).build()
        with pytest.raises(ValueError, match="positive"):
            SlotSharingGroup.builder("g").set_cpu_cores(0)

    def test_memory_size_converts_units(self):
        size = MemorySize(bytes_size=3 << 30)
        assert (size.get_gibi_bytes(), size.get_mebi_bytes(), size.get_tebi_bytes()) == (3, 3072, 0)
        assert MemorySize(1) < MemorySize(2)
        with pytest.raises(ValueError, match="negative"):
            MemorySize(-1)


class TestDescriptors:
    def test_state_descriptors_derive_their_type_info_from_the_element_types(self):
        assert ValueStateDescriptor("v", [Types.INT()]).type_info == Types.ROW([Types.INT()])
        assert ListStateDescriptor("l", Types.INT()).type_info == Types.LIST(Types.INT())
        types = (Types.STRING(), Types.INT())
        assert MapStateDescriptor("m", *types).type_info == Types.MAP(*types)

    def test_state_descriptors_reject_an_invalid_function_or_an_empty_name(self):
        reducing = ReducingStateDescriptor("r", lambda a, b: a + b, Types.INT())
        assert isinstance(reducing.get_reduce_function(), ReduceFunctionWrapper)
        assert reducing.get_reduce_function().reduce(1, 2) == 3
        with pytest.raises(TypeError, match="ReduceFunction"):
            ReducingStateDescriptor("r", 3, Types.INT())
        with pytest.raises(TypeError, match="AggregateFunction"):
            AggregatingStateDescriptor("a", AggregateFunction, Types.INT())
        with pytest.raises(TypeError, match="non-empty"):
            ValueStateDescriptor("", Types.INT())

    def test_ttl_builder_stores_settings(self):
        config = (
            StateTtlConfig.new_builder(Time.seconds(5))
            .update_ttl_on_read_and_write()
            .return_expired_if_not_cleaned_up()
            .cleanup_full_snapshot()
            .cleanup_incrementally(3, True)
            .build()
        )
        assert config.is_enabled()
        assert config.get_update_type() is StateTtlConfig.UpdateType.OnReadAndWrite
        strategies = config.get_cleanup_strategies()
        assert strategies.in_full_snapshot()
        assert strategies.get_incremental_cleanup_strategy().get_cleanup_size() == 3
        rocksdb = strategies.get_rocksdb_compact_filter_cleanup_strategy()
        assert rocksdb.get_query_time_after_num_entries() == 1000
        descriptor = ValueStateDescriptor("v", Types.INT())
        descriptor.enable_time_to_live(config)
        assert descriptor.ttl_config is config


class TestOutputTag:
    def test_output_tags_with_the_same_id_are_equal(self):
        assert OutputTag("a", Types.INT()) == OutputTag("a")
        assert OutputTag("a", [Types.INT()]).type_info == Types.ROW([Types.INT()])

    @pytest.mark.parametrize("wrong", ["", None, 3])
    def test_output_tag_id_must_be_a_non_empty_string(self, wrong):
        with pytest.raises(TypeError, match="tag_id"):
            OutputTag(wrong)

    def test_output_tag_rejects_invalid_type_info(self):
        with pytest.raises(TypeError, match="type_info"):
            OutputTag("a", "INT")


@pytest.mark.parametrize(
    ("evictor", "left"),
    [
        (CountEvictor.of(2), [30, 25]),
        (TimeEvictor.of(Time.milliseconds(10)), [30, 25]),
        (DeltaEvictor.of(4, lambda value, last: abs(value - last)), [25]),
    ],
)
def test_evictors_evict_before_window_function_by_default(evictor, left):
    elements = [TimestampedValue(n, n) for n in (5, 30, 25)]
    evictor.evict_after(elements, 3, None, None)
    assert len(elements) == 3
    evictor.evict_before(elements, 3, None, None)
    assert [element.value for element in elements] == left
