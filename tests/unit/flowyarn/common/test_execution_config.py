from datetime import timedelta

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.common.execution_config import ExecutionConfig
from flowyarn.common.execution_mode import ExecutionMode
from flowyarn.common.input_dependency_constraint import InputDependencyConstraint
from flowyarn.common.parameter_tool import ParameterTool
from flowyarn.common.restart_strategy import RestartStrategies
from flowyarn.config.check import check
from flowyarn.errors import ArgumentTypeError


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("parallelism", 4),
        ("max_parallelism", 12),
        ("auto_watermark_interval", 500),
        ("latency_tracking_interval", 1_000),
        ("task_cancellation_interval", 5),
        ("task_cancellation_timeout", 60_000),
        ("execution_mode", ExecutionMode.BATCH_FORCED),
        ("default_input_dependency_constraint", InputDependencyConstraint.ALL),
        ("global_job_parameters", {"a": "1,2", "b": "x:y"}),
        ("restart_strategy", RestartStrategies.no_restart()),
        ("restart_strategy", RestartStrategies.fixed_delay_restart(3, 500)),
        ("restart_strategy", RestartStrategies.failure_rate_restart(2, timedelta(minutes=5), 7)),
        ("restart_strategy", RestartStrategies.fall_back_restart()),
    ],
)
def test_getter_returns_value_from_setter(name, value):
    config = ExecutionConfig()
    assert getattr(config, f"set_{name}")(value) is config
    assert getattr(config, f"get_{name}")() == value


@pytest.mark.parametrize(
    ("enable", "disable", "ask"),
    [
        ("enable_object_reuse", "disable_object_reuse", "is_object_reuse_enabled"),
        ("enable_closure_cleaner", "disable_closure_cleaner", "is_closure_cleaner_enabled"),
        ("enable_force_kryo", "disable_force_kryo", "is_force_kryo_enabled"),
        ("enable_force_avro", "disable_force_avro", "is_force_avro_enabled"),
        ("disable_generic_types", "enable_generic_types", "has_generic_types_disabled"),
        (
            "enable_auto_generated_uids",
            "disable_auto_generated_uids",
            "has_auto_generated_uids_enabled",
        ),
    ],
)
def test_flags_can_be_enabled_and_disabled(enable, disable, ask):
    config = ExecutionConfig()
    getattr(config, enable)()
    assert getattr(config, ask)() is True
    getattr(config, disable)()
    assert getattr(config, ask)() is False


def test_execution_config_is_backed_by_configuration():
    configuration = Configuration()
    ExecutionConfig(configuration).set_parallelism(3).set_auto_watermark_interval(50)
    assert configuration.to_dict() == {
        "parallelism.default": "3",
        "pipeline.auto-watermark-interval": "50 ms",
    }
    ExecutionConfig(configuration).set_parallelism(ExecutionConfig.PARALLELISM_DEFAULT)
    assert ExecutionConfig(configuration).get_parallelism() == 1


def test_java_type_registrations_are_stored_and_cause_warnings():
    config = ExecutionConfig()
    config.register_kryo_type("a.B").register_kryo_type("a.B").register_pojo_type("a.C")
    config.add_default_kryo_serializer("a.B", "s.B").register_type_with_kryo_serializer("x", "y")
    config.disable_auto_type_registration()
    assert config.get_registered_kryo_types() == ["a.B"]
    assert config.get_registered_pojo_types() == ["a.C"]
    assert config.get_default_kryo_serializer_classes() == {"a.B": "s.B"}
    assert config.get_registered_types_with_kryo_serializer_classes() == {"x": "y"}
    assert config.is_auto_type_registration_disabled()
    warnings = check(config._configuration.to_dict())[1]
    assert len(warnings) == 5 and all("no effect" in text for text in warnings)


def test_execution_config_stores_snapshot_compression_and_job_parameters():
    config = ExecutionConfig().set_use_snapshot_compression(True)
    assert config.is_use_snapshot_compression()
    config.set_global_job_parameters(ParameterTool.from_args(["--a", "1"]))
    assert config.get_global_job_parameters() == {"a": "1"}
    assert config != ExecutionConfig()
    assert ExecutionConfig() == ExecutionConfig()
    assert hash(ExecutionConfig()) == hash(ExecutionConfig())


def test_restart_strategies_expose_settings_and_descriptions():
    fixed = RestartStrategies.fixed_delay_restart(3, timedelta(seconds=1))
    assert fixed == RestartStrategies.fixed_delay_restart(3, 1_000)
    assert fixed.get_restart_attempts() == 3
    assert fixed.get_delay_between_attempts_interval() == timedelta(seconds=1)
    assert "3 restart attempts" in fixed.get_description()
    rate = RestartStrategies.failure_rate_restart(1, 2, 3)
    assert rate.get_max_failure_rate() == 1
    assert rate.get_failure_interval() == timedelta(milliseconds=2)
    assert rate.get_delay_between_attempts_interval() == timedelta(milliseconds=3)
    assert len({fixed, rate, RestartStrategies.no_restart()}) == 3
    assert "interval 2 ms" in rate.get_description()
    assert RestartStrategies.no_restart().get_description() == "Restart deactivated."
    assert "default" in RestartStrategies.fall_back_restart().get_description()
    with pytest.raises(TypeError):
        RestartStrategies.fixed_delay_restart(3, "soon")


def test_setting_a_restart_strategy_clears_the_options_of_the_previous_one():
    config = ExecutionConfig()
    config.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 500))
    config.set_restart_strategy(RestartStrategies.no_restart())
    assert config._configuration.to_dict() == {"restart-strategy.type": "none"}


def test_restart_strategy_string_is_rejected_with_hint():
    with pytest.raises(ArgumentTypeError, match="not a RestartStrategyConfiguration") as raised:
        ExecutionConfig().set_restart_strategy("fixed-delay")
    assert "RestartStrategies.fixed_delay_restart(" in raised.value.hint


@pytest.mark.parametrize(
    "setter",
    ["set_auto_watermark_interval", "set_execution_mode", "set_default_input_dependency_constraint",
     "set_global_job_parameters"],
)  # fmt: skip
def test_setters_reject_wrong_argument_type(setter):
    with pytest.raises(ArgumentTypeError, match="not an? .*: 'fixed'"):
        getattr(ExecutionConfig(), setter)("fixed")
