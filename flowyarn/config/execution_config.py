"""A program's settings for its job: a face of its Configuration.

Every setting is an option and lives in the Configuration, so there is one truth. Settings that
only Java has (Kryo, Avro, type registration) are kept and given back, and change nothing.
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
    """What holds for a whole job. Setters return the object.

    Args:
        configuration: read and written; the environment's own, or a new one.
    """

    PARALLELISM_DEFAULT: Final = -1
    PARALLELISM_UNKNOWN: Final = -2

    def __init__(self, configuration: Configuration | None = None) -> None:
        self._configuration = Configuration() if configuration is None else configuration

    def _set(self, option: ConfigOption[T], value: T) -> ExecutionConfig:
        self._configuration.set(option, value)
        return self

    def _set_ms(self, option: ConfigOption[Duration], millis: int) -> ExecutionConfig:
        check_argument(millis, int, hint="write milliseconds")
        return self._set(option, Duration.of_millis(millis))

    def _get(self, option: ConfigOption[T]) -> T:
        return self._configuration.get(option)

    # ---------------------------------------------------------------------- what has an effect

    def set_parallelism(self, parallelism: int) -> ExecutionConfig:
        """Parallelism of operators that say none themselves; PARALLELISM_DEFAULT unsets it."""
        if parallelism == ExecutionConfig.PARALLELISM_DEFAULT:
            self._configuration.remove_config(options.PARALLELISM_DEFAULT.key)
            return self
        return self._set(options.PARALLELISM_DEFAULT, parallelism)

    def get_parallelism(self) -> int:
        """Parallelism of operators that say none themselves."""
        return self._get(options.PARALLELISM_DEFAULT)

    def set_max_parallelism(self, max_parallelism: int) -> ExecutionConfig:
        """Number of key groups of operators that say none themselves."""
        return self._set(options.MAX_PARALLELISM, max_parallelism)

    def get_max_parallelism(self) -> int:
        """Number of key groups of operators that say none themselves; -1: derived."""
        return self._get(options.MAX_PARALLELISM)

    def set_auto_watermark_interval(self, interval: int) -> ExecutionConfig:
        """How often periodic watermark generators are asked, in ms."""
        return self._set_ms(options.AUTO_WATERMARK_INTERVAL, interval)

    def get_auto_watermark_interval(self) -> int:
        """How often periodic watermark generators are asked, in ms."""
        return self._get(options.AUTO_WATERMARK_INTERVAL).to_millis()

    def set_latency_tracking_interval(self, interval: int) -> ExecutionConfig:
        """How often sources send latency markers, in ms; 0 never."""
        return self._set_ms(_LATENCY_INTERVAL, interval)

    def get_latency_tracking_interval(self) -> int:
        """How often sources send latency markers, in ms."""
        return self._get(_LATENCY_INTERVAL).to_millis()

    def set_restart_strategy(
        self, restart_strategy_configuration: RestartStrategyConfiguration
    ) -> ExecutionConfig:
        """What happens when the job fails."""
        set_restart_strategy(self._configuration, restart_strategy_configuration)
        return self

    def get_restart_strategy(self) -> RestartStrategyConfiguration:
        """What happens when the job fails."""
        return restart_strategy_of(self._configuration)

    def enable_object_reuse(self) -> ExecutionConfig:
        """Promise that functions change no record after they were given it, or gave it.

        Then records are not copied between functions. See `pipeline.object-reuse`.
        """
        return self._set(options.OBJECT_REUSE, True)

    def disable_object_reuse(self) -> ExecutionConfig:
        """Let functions change records as they like: others get them as they were given."""
        return self._set(options.OBJECT_REUSE, False)

    def is_object_reuse_enabled(self) -> bool:
        """Whether functions are promised to change no record that others may have."""
        return self._get(options.OBJECT_REUSE)

    def enable_generic_types(self) -> ExecutionConfig:
        """Let records of unknown type be pickled."""
        return self._set(options.GENERIC_TYPES, True)

    def disable_generic_types(self) -> ExecutionConfig:
        """Refuse records of unknown type."""
        return self._set(options.GENERIC_TYPES, False)

    def has_generic_types_disabled(self) -> bool:
        """Whether records of unknown type are refused."""
        return not self._get(options.GENERIC_TYPES)

    def enable_auto_generated_uids(self) -> ExecutionConfig:
        """Give operators without uid an id from their place in the graph."""
        return self._set(options.AUTO_GENERATE_UIDS, True)

    def disable_auto_generated_uids(self) -> ExecutionConfig:
        """Refuse operators without uid."""
        return self._set(options.AUTO_GENERATE_UIDS, False)

    def has_auto_generated_uids_enabled(self) -> bool:
        """Whether operators may go without uid."""
        return self._get(options.AUTO_GENERATE_UIDS)

    def set_global_job_parameters(self, global_job_parameters_dict: Any) -> ExecutionConfig:
        """Parameters of the program's own: a dict, or a ParameterTool."""
        given = global_job_parameters_dict
        if not hasattr(given, "to_map"):
            check_argument(given, dict, Mapping)
        parameters: Mapping[str, Any] = given if isinstance(given, Mapping) else given.to_map()
        texts = {key: str(value) for key, value in parameters.items()}
        return self._set(options.GLOBAL_JOB_PARAMETERS, texts)

    def get_global_job_parameters(self) -> dict[str, str]:
        """Parameters of the program's own."""
        return self._get(options.GLOBAL_JOB_PARAMETERS) or {}

    def set_use_snapshot_compression(self, use_snapshot_compression: bool) -> ExecutionConfig:
        """Whether checkpoints are compressed."""
        return self._set(_SNAPSHOT_COMPRESSION, use_snapshot_compression)

    def is_use_snapshot_compression(self) -> bool:
        """Whether checkpoints are compressed."""
        return self._get(_SNAPSHOT_COMPRESSION)

    # --------------------------------------------------------------------- kept without effect

    def enable_closure_cleaner(self) -> ExecutionConfig:
        """Without effect."""
        return self._set(options.CLOSURE_CLEANER, "RECURSIVE")

    def disable_closure_cleaner(self) -> ExecutionConfig:
        """Without effect."""
        return self._set(options.CLOSURE_CLEANER, "NONE")

    def is_closure_cleaner_enabled(self) -> bool:
        """What was set."""
        return self._get(options.CLOSURE_CLEANER) != "NONE"

    def set_task_cancellation_interval(self, interval: int) -> ExecutionConfig:
        """Without effect: a cancelled task is killed after `task.cancellation.grace`."""
        return self._set_ms(options.CANCELLATION_INTERVAL, interval)

    def get_task_cancellation_interval(self) -> int:
        """What was set, in ms."""
        return self._get(options.CANCELLATION_INTERVAL).to_millis()

    def set_task_cancellation_timeout(self, timeout: int) -> ExecutionConfig:
        """Without effect: a cancelled task is killed after `task.cancellation.grace`."""
        return self._set_ms(options.CANCELLATION_TIMEOUT, timeout)

    def get_task_cancellation_timeout(self) -> int:
        """What was set, in ms."""
        return self._get(options.CANCELLATION_TIMEOUT).to_millis()

    def set_execution_mode(self, execution_mode: ExecutionMode) -> ExecutionConfig:
        """Without effect: exchanges are pipelined."""
        check_argument(execution_mode, ExecutionMode)
        return self._set(options.EXECUTION_MODE, execution_mode.name)

    def get_execution_mode(self) -> ExecutionMode:
        """What was set."""
        return ExecutionMode[self._get(options.EXECUTION_MODE)]

    def set_default_input_dependency_constraint(
        self, input_dependency_constraint: InputDependencyConstraint
    ) -> ExecutionConfig:
        """Without effect: a job's tasks are scheduled together."""
        check_argument(input_dependency_constraint, InputDependencyConstraint)
        return self._set(options.INPUT_DEPENDENCY, input_dependency_constraint.name)

    def get_default_input_dependency_constraint(self) -> InputDependencyConstraint:
        """What was set."""
        return InputDependencyConstraint[self._get(options.INPUT_DEPENDENCY)]

    def enable_force_kryo(self) -> ExecutionConfig:
        """Without effect: there is no Kryo."""
        return self._set(options.FORCE_KRYO, True)

    def disable_force_kryo(self) -> ExecutionConfig:
        """Without effect: there is no Kryo."""
        return self._set(options.FORCE_KRYO, False)

    def is_force_kryo_enabled(self) -> bool:
        """What was set."""
        return self._get(options.FORCE_KRYO)

    def enable_force_avro(self) -> ExecutionConfig:
        """Without effect: there are no POJOs."""
        return self._set(options.FORCE_AVRO, True)

    def disable_force_avro(self) -> ExecutionConfig:
        """Without effect: there are no POJOs."""
        return self._set(options.FORCE_AVRO, False)

    def is_force_avro_enabled(self) -> bool:
        """What was set."""
        return self._get(options.FORCE_AVRO)

    def add_default_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> ExecutionConfig:
        """Without effect: there is no Kryo."""
        return self._add_pair(options.DEFAULT_KRYO, type_class_name, serializer_class_name)

    def get_default_kryo_serializer_classes(self) -> dict[str, str]:
        """What was added."""
        return self._get(options.DEFAULT_KRYO) or {}

    def register_type_with_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> ExecutionConfig:
        """Without effect: there is no Kryo."""
        return self._add_pair(options.KRYO_SERIALIZERS, type_class_name, serializer_class_name)

    def get_registered_types_with_kryo_serializer_classes(self) -> dict[str, str]:
        """What was registered."""
        return self._get(options.KRYO_SERIALIZERS) or {}

    def register_kryo_type(self, type_class_name: str) -> ExecutionConfig:
        """Without effect: there is no Kryo."""
        return self._add(options.KRYO_TYPES, type_class_name)

    def get_registered_kryo_types(self) -> list[str]:
        """What was registered."""
        return self._get(options.KRYO_TYPES) or []

    def register_pojo_type(self, type_class_name: str) -> ExecutionConfig:
        """Without effect: there are no POJOs."""
        return self._add(options.POJO_TYPES, type_class_name)

    def get_registered_pojo_types(self) -> list[str]:
        """What was registered."""
        return self._get(options.POJO_TYPES) or []

    def disable_auto_type_registration(self) -> ExecutionConfig:
        """Without effect: types are not registered."""
        return self._set(options.AUTO_TYPE_REGISTRATION, False)

    def is_auto_type_registration_disabled(self) -> bool:
        """What was set."""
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
