"""`ExecutionConfig`, a view of a job's `Configuration`.

Every setting is stored as an option in the `Configuration`, which is the single source of truth.
Java-only settings (Kryo, Avro, type registration) are stored and returned but have no effect.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, TypeVar

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.configuration import Configuration
from flowyarn.common.execution_mode import ExecutionMode
from flowyarn.common.input_dependency_constraint import InputDependencyConstraint
from flowyarn.common.restart_strategy import (
    RestartStrategyConfiguration,
    restart_strategy_of,
    set_restart_strategy,
)
from flowyarn.common.time import Duration
from flowyarn.config import options
from flowyarn.errors import check_argument

__all__ = ["ExecutionConfig"]

T = TypeVar("T")

_LATENCY_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "metrics.latency.interval", OptionType.DURATION, Duration.of_millis(0)
)
_SNAPSHOT_COMPRESSION: ConfigOption[bool] = ConfigOption(
    "execution.checkpointing.snapshot-compression", OptionType.BOOLEAN, False
)


class ExecutionConfig:
    """Job-wide execution settings. Setters return this object for chaining.

    Args:
        configuration: The configuration to read and modify, usually the execution environment's
            configuration. If None, a new configuration is created.
    """

    PARALLELISM_DEFAULT: Final = -1
    PARALLELISM_UNKNOWN: Final = -2

    def __init__(self, configuration: Configuration | None = None) -> None:
        self._configuration = Configuration() if configuration is None else configuration

    def _set(self, option: ConfigOption[T], value: T) -> ExecutionConfig:
        self._configuration.set(option, value)
        return self

    def _set_ms(self, option: ConfigOption[Duration], millis: int) -> ExecutionConfig:
        check_argument(millis, int, hint="pass the time in milliseconds")
        return self._set(option, Duration.of_millis(millis))

    def _get(self, option: ConfigOption[T]) -> T:
        return self._configuration.get(option)

    # ---------------------------------------------------------------------------- general settings

    def set_parallelism(self, parallelism: int) -> ExecutionConfig:
        """Set the default parallelism of operators.

        Args:
            parallelism: The number of subtasks per operator, or `PARALLELISM_DEFAULT` to unset the
                option.

        Raises:
            ConfigurationError: If `parallelism` is less than 1 and not `PARALLELISM_DEFAULT`.
        """
        if parallelism == ExecutionConfig.PARALLELISM_DEFAULT:
            self._configuration.remove_config(options.PARALLELISM_DEFAULT.key)
            return self
        return self._set(options.PARALLELISM_DEFAULT, parallelism)

    def get_parallelism(self) -> int:
        """Return the default parallelism of operators."""
        return self._get(options.PARALLELISM_DEFAULT)

    def set_max_parallelism(self, max_parallelism: int) -> ExecutionConfig:
        """Set the default maximum parallelism of operators.

        Args:
            max_parallelism: The number of key groups, or -1 to derive it from the parallelism.
        """
        return self._set(options.MAX_PARALLELISM, max_parallelism)

    def get_max_parallelism(self) -> int:
        """Return the default number of key groups, or -1 if it is derived from the parallelism."""
        return self._get(options.MAX_PARALLELISM)

    def set_auto_watermark_interval(self, interval: int) -> ExecutionConfig:
        """Set the interval between calls to periodic watermark generators.

        By default, the generators are called every 200 ms and after each burst of records. Setting
        an interval disables the calls after bursts.

        Args:
            interval: The interval in milliseconds. 0 disables the periodic calls.

        Raises:
            ArgumentTypeError: If `interval` is not an int.
        """
        return self._set_ms(options.AUTO_WATERMARK_INTERVAL, interval)

    def get_auto_watermark_interval(self) -> int:
        """Return the interval between calls to periodic watermark generators, in milliseconds."""
        return self._get(options.AUTO_WATERMARK_INTERVAL).to_millis()

    def set_latency_tracking_interval(self, interval: int) -> ExecutionConfig:
        """Set the interval of latency markers. flowyarn does not support latency tracking.

        Any value other than 0 causes a `ConfigurationError` when the job is submitted.

        Args:
            interval: The interval in milliseconds. 0 disables latency tracking.

        Raises:
            ArgumentTypeError: If `interval` is not an int.
        """
        return self._set_ms(_LATENCY_INTERVAL, interval)

    def get_latency_tracking_interval(self) -> int:
        """Return the latency tracking interval in milliseconds. Only 0 (off) is supported."""
        return self._get(_LATENCY_INTERVAL).to_millis()

    def set_restart_strategy(
        self, restart_strategy_configuration: RestartStrategyConfiguration
    ) -> ExecutionConfig:
        """Set the strategy for restarting the job after a failure.

        Args:
            restart_strategy_configuration: A strategy created with `RestartStrategies`.
        """
        set_restart_strategy(self._configuration, restart_strategy_configuration)
        return self

    def get_restart_strategy(self) -> RestartStrategyConfiguration:
        """Return the strategy for restarting the job after a failure."""
        return restart_strategy_of(self._configuration)

    def enable_object_reuse(self) -> ExecutionConfig:
        """Enable object reuse, so that records are not copied between functions.

        Functions must then not modify a record after receiving or emitting it. See
        `pipeline.object-reuse`.
        """
        return self._set(options.OBJECT_REUSE, True)

    def disable_object_reuse(self) -> ExecutionConfig:
        """Disable object reuse, so that functions can modify records without affecting each
        other.
        """
        return self._set(options.OBJECT_REUSE, False)

    def is_object_reuse_enabled(self) -> bool:
        """Return whether object reuse is enabled."""
        return self._get(options.OBJECT_REUSE)

    def enable_generic_types(self) -> ExecutionConfig:
        """Allow records of unknown type, which are serialized with pickle."""
        return self._set(options.GENERIC_TYPES, True)

    def disable_generic_types(self) -> ExecutionConfig:
        """Reject operators that emit records of unknown type."""
        return self._set(options.GENERIC_TYPES, False)

    def has_generic_types_disabled(self) -> bool:
        """Return whether records of unknown type are rejected."""
        return not self._get(options.GENERIC_TYPES)

    def enable_auto_generated_uids(self) -> ExecutionConfig:
        """Derive the ID of an operator without a `uid` from its position in the job graph."""
        return self._set(options.AUTO_GENERATE_UIDS, True)

    def disable_auto_generated_uids(self) -> ExecutionConfig:
        """Reject operators that have no `uid`."""
        return self._set(options.AUTO_GENERATE_UIDS, False)

    def has_auto_generated_uids_enabled(self) -> bool:
        """Return whether IDs are generated for operators that have no `uid`."""
        return self._get(options.AUTO_GENERATE_UIDS)

    def set_global_job_parameters(self, global_job_parameters_dict: Any) -> ExecutionConfig:
        """Set user-defined parameters that all functions of the job can read.

        Args:
            global_job_parameters_dict: A mapping or a `ParameterTool`. Values are converted to
                strings.

        Raises:
            ArgumentTypeError: If the argument is not a mapping and has no `to_map` method.
        """
        source = global_job_parameters_dict
        if not hasattr(source, "to_map"):
            check_argument(source, dict, Mapping)
        parameters: Mapping[str, Any] = source if isinstance(source, Mapping) else source.to_map()
        string_parameters = {key: str(value) for key, value in parameters.items()}
        return self._set(options.GLOBAL_JOB_PARAMETERS, string_parameters)

    def get_global_job_parameters(self) -> dict[str, str]:
        """Return the user-defined job parameters."""
        return self._get(options.GLOBAL_JOB_PARAMETERS) or {}

    def set_use_snapshot_compression(self, use_snapshot_compression: bool) -> ExecutionConfig:
        """Enable or disable checkpoint compression. Has no effect in flowyarn.

        The setting is ignored with a warning when the job is submitted.

        Args:
            use_snapshot_compression: The value to store.
        """
        return self._set(_SNAPSHOT_COMPRESSION, use_snapshot_compression)

    def is_use_snapshot_compression(self) -> bool:
        """Return whether checkpoint compression was requested. The setting has no effect."""
        return self._get(_SNAPSHOT_COMPRESSION)

    # ------------------------------------------------------------------ settings without an effect

    def enable_closure_cleaner(self) -> ExecutionConfig:
        """Enable the closure cleaner. Has no effect in flowyarn."""
        return self._set(options.CLOSURE_CLEANER, "RECURSIVE")

    def disable_closure_cleaner(self) -> ExecutionConfig:
        """Disable the closure cleaner. Has no effect in flowyarn."""
        return self._set(options.CLOSURE_CLEANER, "NONE")

    def is_closure_cleaner_enabled(self) -> bool:
        """Return whether the closure cleaner is enabled. The setting has no effect."""
        return self._get(options.CLOSURE_CLEANER) != "NONE"

    def set_task_cancellation_interval(self, interval: int) -> ExecutionConfig:
        """Set the interval between attempts to interrupt a canceled task.

        This setting has no effect. A canceled task is killed after `task.cancellation.grace`.

        Args:
            interval: The interval in milliseconds.

        Raises:
            ArgumentTypeError: If `interval` is not an int.
        """
        return self._set_ms(options.CANCELLATION_INTERVAL, interval)

    def get_task_cancellation_interval(self) -> int:
        """Return the task cancellation interval in milliseconds. The setting has no effect."""
        return self._get(options.CANCELLATION_INTERVAL).to_millis()

    def set_task_cancellation_timeout(self, timeout: int) -> ExecutionConfig:
        """Set the timeout for canceling a task.

        This setting has no effect. A canceled task is killed after `task.cancellation.grace`.

        Args:
            timeout: The timeout in milliseconds.

        Raises:
            ArgumentTypeError: If `timeout` is not an int.
        """
        return self._set_ms(options.CANCELLATION_TIMEOUT, timeout)

    def get_task_cancellation_timeout(self) -> int:
        """Return the task cancellation timeout in milliseconds. The setting has no effect."""
        return self._get(options.CANCELLATION_TIMEOUT).to_millis()

    def set_execution_mode(self, execution_mode: ExecutionMode) -> ExecutionConfig:
        """Set the data exchange mode. Has no effect. Use `execution.batch-shuffle-mode`.

        Args:
            execution_mode: The mode to store.

        Raises:
            ArgumentTypeError: If `execution_mode` is not an `ExecutionMode`.
        """
        check_argument(execution_mode, ExecutionMode)
        return self._set(options.EXECUTION_MODE, execution_mode.name)

    def get_execution_mode(self) -> ExecutionMode:
        """Return the configured data exchange mode. The setting has no effect."""
        return ExecutionMode[self._get(options.EXECUTION_MODE)]

    def set_default_input_dependency_constraint(
        self, input_dependency_constraint: InputDependencyConstraint
    ) -> ExecutionConfig:
        """Set the default input dependency constraint for scheduling.

        This setting has no effect, because the shuffle mode determines when tasks start.

        Args:
            input_dependency_constraint: The constraint to store.

        Raises:
            ArgumentTypeError: If the argument is not an `InputDependencyConstraint`.
        """
        check_argument(input_dependency_constraint, InputDependencyConstraint)
        return self._set(options.INPUT_DEPENDENCY, input_dependency_constraint.name)

    def get_default_input_dependency_constraint(self) -> InputDependencyConstraint:
        """Return the default input dependency constraint. The setting has no effect."""
        return InputDependencyConstraint[self._get(options.INPUT_DEPENDENCY)]

    def enable_force_kryo(self) -> ExecutionConfig:
        """Force Kryo serialization. Has no effect, because flowyarn does not use Kryo."""
        return self._set(options.FORCE_KRYO, True)

    def disable_force_kryo(self) -> ExecutionConfig:
        """Stop forcing Kryo serialization. Has no effect, because flowyarn does not use Kryo."""
        return self._set(options.FORCE_KRYO, False)

    def is_force_kryo_enabled(self) -> bool:
        """Return whether Kryo serialization is forced. The setting has no effect."""
        return self._get(options.FORCE_KRYO)

    def enable_force_avro(self) -> ExecutionConfig:
        """Force Avro serialization of POJOs. Has no effect, because flowyarn has no POJOs."""
        return self._set(options.FORCE_AVRO, True)

    def disable_force_avro(self) -> ExecutionConfig:
        """Stop forcing Avro serialization of POJOs. Has no effect in flowyarn."""
        return self._set(options.FORCE_AVRO, False)

    def is_force_avro_enabled(self) -> bool:
        """Return whether Avro serialization is forced. The setting has no effect."""
        return self._get(options.FORCE_AVRO)

    def add_default_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> ExecutionConfig:
        """Add a default Kryo serializer. Has no effect, because flowyarn does not use Kryo.

        Args:
            type_class_name: The Java class name of the type.
            serializer_class_name: The Java class name of the serializer.
        """
        return self._add_pair(options.DEFAULT_KRYO, type_class_name, serializer_class_name)

    def get_default_kryo_serializer_classes(self) -> dict[str, str]:
        """Return the class names of the default Kryo serializers, keyed by type name."""
        return self._get(options.DEFAULT_KRYO) or {}

    def register_type_with_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> ExecutionConfig:
        """Register a type with a Kryo serializer. Has no effect in flowyarn.

        Args:
            type_class_name: The Java class name of the type.
            serializer_class_name: The Java class name of the serializer.
        """
        return self._add_pair(options.KRYO_SERIALIZERS, type_class_name, serializer_class_name)

    def get_registered_types_with_kryo_serializer_classes(self) -> dict[str, str]:
        """Return the class names of the registered Kryo serializers, keyed by type name."""
        return self._get(options.KRYO_SERIALIZERS) or {}

    def register_kryo_type(self, type_class_name: str) -> ExecutionConfig:
        """Register a type with Kryo. Has no effect, because flowyarn does not use Kryo.

        Args:
            type_class_name: The Java class name of the type.
        """
        return self._add(options.KRYO_TYPES, type_class_name)

    def get_registered_kryo_types(self) -> list[str]:
        """Return the class names passed to `register_kryo_type`."""
        return self._get(options.KRYO_TYPES) or []

    def register_pojo_type(self, type_class_name: str) -> ExecutionConfig:
        """Register a POJO type. Has no effect, because flowyarn has no POJOs.

        Args:
            type_class_name: The Java class name of the type.
        """
        return self._add(options.POJO_TYPES, type_class_name)

    def get_registered_pojo_types(self) -> list[str]:
        """Return the class names passed to `register_pojo_type`."""
        return self._get(options.POJO_TYPES) or []

    def disable_auto_type_registration(self) -> ExecutionConfig:
        """Disable automatic type registration. Has no effect, because types are never
        registered.
        """
        return self._set(options.AUTO_TYPE_REGISTRATION, False)

    def is_auto_type_registration_disabled(self) -> bool:
        """Return whether automatic type registration is disabled. The setting has no effect."""
        return not self._get(options.AUTO_TYPE_REGISTRATION)

    def _add(self, option: ConfigOption[list[str] | None], name: str) -> ExecutionConfig:
        names = self._get(option) or []
        return self if name in names else self._set(option, [*names, name])

    def _add_pair(
        self, option: ConfigOption[dict[str, str] | None], key: str, value: str
    ) -> ExecutionConfig:
        pairs = self._get(option)
        return self._set(option, {**(pairs or {}), key: value})

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ExecutionConfig) and self._configuration == other._configuration

    def __hash__(self) -> int:
        return hash(self._configuration)
