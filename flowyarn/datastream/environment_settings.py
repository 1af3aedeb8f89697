"""The configuration methods of `StreamExecutionEnvironment`.

Settings are stored as configuration options, under the same keys as in flow-conf.yaml. Values from
the program, from `-D` and from the file therefore follow one order of precedence.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Self

from flowyarn.config import options
from flowyarn.datastream.checkpointing_mode import CheckpointingMode
from flowyarn.datastream.execution_mode import RuntimeExecutionMode
from flowyarn.datastream.executor import CachedFile
from flowyarn.datastream.stream_settings import check_max_parallelism, check_parallelism
from flowyarn.datastream.time_characteristic import TimeCharacteristic
from flowyarn.datastream.utils import ArgumentValueError
from flowyarn.errors import ProgramError, check_argument

if TYPE_CHECKING:
    from flowyarn.common.configuration import Configuration
    from flowyarn.common.restart_strategy import RestartStrategyConfiguration
    from flowyarn.config.execution_config import ExecutionConfig
    from flowyarn.datastream.checkpoint_config import CheckpointConfig
    from flowyarn.datastream.slot_sharing_group import SlotSharingGroup
    from flowyarn.datastream.state_backend import StateBackend
    from flowyarn.datastream.transformations import Transformation

log = logging.getLogger(__name__)

#: Flink's legacy option for the default time domain of windows. It is not part of a job's
#: configuration.
TIME_CHARACTERISTIC = "pipeline.time-characteristic"


class EnvironmentSettings:
    """The settings of a StreamExecutionEnvironment."""

    _python_files: list[str]
    _python_archives: list[tuple[str, str | None]]
    _python_requirements: tuple[str, str | None] | None
    _cached_files: dict[str, CachedFile]

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration
        self._slot_sharing_groups: dict[str, SlotSharingGroup] = {}
        self._state_backend: StateBackend | None = None

    def _recorded_transformations(self) -> list[Transformation]:
        raise AssertionError("implemented by the environment")

    # ------------------------------------------------------------------- configuration

    def get_config(self) -> ExecutionConfig:
        """Return the job's execution config.

        Changes to the returned object apply to this environment.
        """
        from flowyarn.config.execution_config import ExecutionConfig

        return ExecutionConfig(self._configuration)

    def get_configuration(self) -> Configuration:
        """Return the current options, merged from the file, the client and the program."""
        return self._configuration

    def configure(self, configuration: Configuration) -> None:
        """Apply all options of a configuration, overriding earlier values.

        Args:
            configuration: A `Configuration` or a mapping of option keys to values.

        Raises:
            ArgumentTypeError: If `configuration` has another type.
        """
        from flowyarn.common.configuration import Configuration

        check_argument(configuration, Configuration, Mapping)
        self._keep_parallelism()
        self._configuration.add_all(configuration)

    # ------------------------------------------------------------------- parallelism and chains

    def set_parallelism(self, parallelism: int) -> Self:
        """Set the default parallelism of operators.

        If a default parallelism was already configured, existing operators keep that value.
        Otherwise, the new value also applies to them.

        Args:
            parallelism: The number of subtasks of each operator that does not set its own
                parallelism.

        Raises:
            ArgumentTypeError: If `parallelism` is not an integer.
            ArgumentValueError: If `parallelism` is less than 1.
        """
        check_parallelism(parallelism)
        self._keep_parallelism()
        self._configuration.set_string("parallelism.default", str(parallelism))
        return self

    def get_parallelism(self) -> int:
        """Return the parallelism of operators that do not set their own."""
        return self._configuration.get(options.PARALLELISM_DEFAULT)

    def _keep_parallelism(self) -> None:
        """Pin existing operators to the current default parallelism, if one is configured."""
        if not self._configuration.contains_key("parallelism.default"):
            return
        for transformation in self._recorded_transformations():
            if transformation.parallelism is None:
                transformation.parallelism = self.get_parallelism()

    def set_max_parallelism(self, max_parallelism: int) -> Self:
        """Set the max parallelism, which is the upper limit for rescaling operators.

        Args:
            max_parallelism: The number of key groups, from 1 to 32768.

        Raises:
            ArgumentTypeError: If `max_parallelism` is not an integer.
            ArgumentValueError: If `max_parallelism` is out of range.
        """
        check_max_parallelism(max_parallelism)
        self._configuration.set_string("pipeline.max-parallelism", str(max_parallelism))
        return self

    def get_max_parallelism(self) -> int:
        """Return the max parallelism, or -1 if it is derived from the parallelism."""
        return self._configuration.get(options.MAX_PARALLELISM)

    def disable_operator_chaining(self) -> Self:
        """Disable operator chaining, so that each operator runs in its own task."""
        self._configuration.set_string("pipeline.operator-chaining.enabled", "false")
        return self

    def is_chaining_enabled(self) -> bool:
        """Return whether operators can be chained into one task."""
        return self._configuration.get(options.OPERATOR_CHAINING)

    def is_chaining_of_operators_with_different_max_parallelism_enabled(self) -> bool:
        """Return Flink's option for chaining operators with different max parallelism.

        The option has no effect, because flowyarn ignores the max parallelism when it chains
        operators.
        """
        return self._configuration.get_boolean(
            "pipeline.operator-chaining.chain-operators-with-different-max-parallelism", True
        )

    def register_slot_sharing_group(self, slot_sharing_group: SlotSharingGroup) -> Self:
        """Register a slot sharing group.

        All slots have the same size, so the group's resource requirements are stored but not
        enforced.

        Args:
            slot_sharing_group: The group to register.

        Raises:
            ArgumentTypeError: If the argument is not a `SlotSharingGroup`.
        """
        from flowyarn.datastream.slot_sharing_group import SlotSharingGroup

        check_argument(slot_sharing_group, SlotSharingGroup)
        self._slot_sharing_groups[slot_sharing_group.get_name()] = slot_sharing_group
        if slot_sharing_group.get_cpu_cores() is not None:
            log.warning(
                "resources of slot sharing group %s are not enforced: all slots have the same size",
                slot_sharing_group.get_name(),
            )
        return self

    # --------------------------------------------------------------------- execution and buffering

    def set_runtime_mode(self, execution_mode: RuntimeExecutionMode) -> None:
        """Set the runtime execution mode.

        Args:
            execution_mode: `STREAMING` emits every update, and `BATCH` emits only final results.
                `AUTOMATIC` selects `BATCH` if all sources are bounded.

        Raises:
            ArgumentTypeError: If `execution_mode` is not a `RuntimeExecutionMode`.
        """
        check_argument(execution_mode, RuntimeExecutionMode)
        self._configuration.set_string("execution.runtime-mode", execution_mode.name)

    def set_buffer_timeout(self, timeout_millis: int) -> Self:
        """Set the maximum time that records are buffered before they are sent downstream.

        The timeout is the latency budget of the whole job. Unbounded sources collect records for up
        to this time, which saves CPU time.

        Args:
            timeout_millis: The timeout in milliseconds. 0 sends records immediately, and -1 sends
                only full batches.

        Raises:
            ArgumentTypeError: If `timeout_millis` is not an integer.
            ArgumentValueError: If `timeout_millis` is less than -1.
        """
        check_argument(timeout_millis, int, hint="pass the timeout in milliseconds")
        if timeout_millis < -1:
            raise ArgumentValueError(f"buffer timeout must be at least -1, got {timeout_millis}")
        enabled = timeout_millis >= 0
        self._configuration.set_boolean("execution.buffer-timeout.enabled", enabled)
        if enabled:
            interval = f"{timeout_millis} ms"
            self._configuration.set_string("execution.buffer-timeout.interval", interval)
        return self

    def get_buffer_timeout(self) -> int:
        """Return the buffer timeout in milliseconds, or -1 if it is disabled."""
        if not self._configuration.get(options.BUFFER_TIMEOUT_ENABLED):
            return -1
        return self._configuration.get(options.BUFFER_TIMEOUT).to_millis()

    def set_stream_time_characteristic(self, characteristic: TimeCharacteristic) -> None:
        """Set the time characteristic that `time_window` and similar methods use.

        Args:
            characteristic: The time characteristic. An environment uses event time by default.

        Raises:
            ArgumentTypeError: If `characteristic` is not a `TimeCharacteristic`.
        """
        check_argument(characteristic, TimeCharacteristic)
        self._configuration.set_string(TIME_CHARACTERISTIC, characteristic.name)

    def get_stream_time_characteristic(self) -> TimeCharacteristic:
        """Return the time characteristic that `time_window` and similar methods use."""
        name = self._configuration.get_string(TIME_CHARACTERISTIC, None)
        return TimeCharacteristic[name] if name else TimeCharacteristic.EventTime

    # ------------------------------------------------------------------- state and recovery

    def get_checkpoint_config(self) -> CheckpointConfig:
        """Return the checkpoint settings. Changes to them apply to this environment."""
        from flowyarn.datastream.checkpoint_config import CheckpointConfig

        return CheckpointConfig(self._configuration)

    def enable_checkpointing(self, interval: int, mode: CheckpointingMode | None = None) -> Self:
        """Enable periodic checkpoints.

        Args:
            interval: The checkpoint interval in milliseconds, at least 10.
            mode: The consistency mode. None keeps the current mode, which is exactly-once by
                default.
        """
        config = self.get_checkpoint_config()
        config.set_checkpoint_interval(interval)
        if mode is not None:
            config.set_checkpointing_mode(mode)
        return self

    def get_checkpoint_interval(self) -> int:
        """Return the checkpoint interval in milliseconds, or -1 if checkpointing is disabled."""
        return self.get_checkpoint_config().get_checkpoint_interval()

    def get_checkpointing_mode(self) -> CheckpointingMode:
        """Return the checkpointing mode: exactly-once or at-least-once."""
        return self.get_checkpoint_config().get_checkpointing_mode()

    def get_checkpointing_consistency_mode(self) -> CheckpointingMode:
        """Return the checkpointing mode. This is an alias of `get_checkpointing_mode`."""
        return self.get_checkpointing_mode()

    def is_unaligned_checkpoints_enabled(self) -> bool:
        """Return whether the option for unaligned checkpoints is set. It has no effect."""
        return self.get_checkpoint_config().is_unaligned_checkpoints_enabled()

    def is_force_unaligned_checkpoints(self) -> bool:
        """Return whether the option that forces unaligned checkpoints is set. It has no effect."""
        return self.get_checkpoint_config().is_force_unaligned_checkpoints()

    def set_state_backend(self, state_backend: StateBackend) -> Self:
        """Set the state backend, which stores keyed state.

        Args:
            state_backend: The state backend to use.

        Raises:
            ArgumentTypeError: If `state_backend` is not a `StateBackend`.
        """
        from flowyarn.datastream.state_backend import StateBackend

        check_argument(state_backend, StateBackend)
        self._state_backend = state_backend
        state_backend._configure(self._configuration)
        return self

    def get_state_backend(self) -> StateBackend | None:
        """Return the backend passed to `set_state_backend`, or None if none was set."""
        return self._state_backend

    def enable_changelog_state_backend(self, enabled: bool) -> Self:
        """Set Flink's `state.changelog.enabled` option.

        In Flink, this option also writes state changes to a log between checkpoints. flowyarn
        stores the option, but its runtime does not use it.

        Args:
            enabled: The value of the option.
        """
        self._configuration.set_boolean("state.changelog.enabled", enabled)
        return self

    def is_changelog_state_backend_enabled(self) -> bool | None:
        """Return the value of `state.changelog.enabled`, or None if it is not set."""
        if not self._configuration.contains_key("state.changelog.enabled"):
            return None
        return self._configuration.get_boolean("state.changelog.enabled", False)

    def set_default_savepoint_directory(self, directory: str) -> Self:
        """Set the directory for savepoints that are triggered without a target directory.

        Args:
            directory: The path or URL of the directory.
        """
        self._configuration.set_string("execution.checkpointing.savepoint-dir", directory)
        return self

    def get_default_savepoint_directory(self) -> str | None:
        """Return the default savepoint directory, or None if it is not set."""
        return self._configuration.get_string("execution.checkpointing.savepoint-dir", None)

    def set_restart_strategy(
        self, restart_strategy_configuration: RestartStrategyConfiguration
    ) -> None:
        """Set the restart strategy, which determines whether and when a failed job restarts.

        Args:
            restart_strategy_configuration: A strategy created with `RestartStrategies`.
        """
        self.get_config().set_restart_strategy(restart_strategy_configuration)

    def get_restart_strategy(self) -> RestartStrategyConfiguration:
        """Return the restart strategy for failed jobs."""
        return self.get_config().get_restart_strategy()

    # -------------------------------------------------------------------------------- dependencies

    def add_python_file(self, file_path: str) -> None:
        """Ship Python code with the job and add it to the tasks' module search path.

        Args:
            file_path: The path of a module, directory, zip file or wheel.
        """
        # The file added last comes first on the path, as in PyFlink.
        self._python_files.insert(0, str(file_path))

    def add_python_archive(self, archive_path: str, target_dir: str | None = None) -> None:
        """Ship an archive with the job and extract it for the tasks.

        Args:
            archive_path: The path of the archive. If `target_dir` is None, the path can include the
                target directory, as with `-pyarch`: "a.zip#directory".
            target_dir: The name of the directory to extract to. Defaults to the name of the
                archive.
        """
        if target_dir is None:
            archive_path, _, target_dir = str(archive_path).partition("#")
        self._python_archives.append((str(archive_path), target_dir or None))

    def set_python_requirements(
        self, requirements_file_path: str, requirements_cache_dir: str | None = None
    ) -> None:
        """Run the tasks in a Python environment that has the specified requirements installed.

        Args:
            requirements_file_path: The path of a requirements.txt file.
            requirements_cache_dir: An optional directory of packages for offline installation.
        """
        self._python_requirements = (str(requirements_file_path), requirements_cache_dir)

    def set_python_executable(self, python_exec: str) -> None:
        """Set the Python interpreter that runs the tasks.

        Args:
            python_exec: The path of an interpreter that exists on every node, or a relative path
                into an archive added with `add_python_archive`.
        """
        self._configuration.set_string("python.executable", python_exec)

    def register_cached_file(self, file_path: str, name: str, executable: bool = False) -> None:
        """Register a file in the distributed cache, so that functions can access it by name.

        Args:
            file_path: A local path, or a URL that the tasks can read.
            name: The name by which functions look up the file.
            executable: Whether the file should be executable.

        Raises:
            ArgumentValueError: If `name` is already registered.
            ProgramError: If `file_path` is a local path that does not exist.
        """
        if name in self._cached_files:
            raise ArgumentValueError(f"cached file {name!r} is already registered")
        if "://" not in file_path and not Path(file_path).exists():
            raise ProgramError(
                f"the file to cache as {name!r} does not exist", detail=f"path: {file_path}"
            )
        self._cached_files[name] = CachedFile(file_path, executable)

    # ---------------------------------------------------------------------------- JVM dependencies

    def add_jars(self, *jars_path: str) -> None:
        """Accept JAR files for compatibility with PyFlink. They are ignored with a warning.

        Connectors are implemented in Python and need no JAR files.

        Args:
            *jars_path: The URLs to append to `pipeline.jars`.
        """
        existing_jars = self._configuration.get(options.JARS) or []
        self._configuration.set(options.JARS, [*existing_jars, *jars_path])

    def add_classpaths(self, *classpaths: str) -> None:
        """Accept classpaths for compatibility with PyFlink. They are ignored with a warning.

        Connectors are implemented in Python and need no JAR files.

        Args:
            *classpaths: The URLs to append to `pipeline.classpaths`.
        """
        existing_paths = self._configuration.get(options.CLASSPATHS) or []
        self._configuration.set(options.CLASSPATHS, [*existing_paths, *classpaths])

    # ------------------------------------------------ Java serializer settings (stored but unused)

    def add_default_kryo_serializer(self, type_class_name: str, serializer_class_name: str) -> None:
        """Record a default Kryo serializer, for compatibility with PyFlink.

        This has no effect, because records are Python objects and Kryo is not used.

        Args:
            type_class_name: The Java class name of the type.
            serializer_class_name: The Java class name of the serializer.
        """
        config = self.get_config()
        config.add_default_kryo_serializer(type_class_name, serializer_class_name)

    def register_type_with_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> None:
        """Record a type and its Kryo serializer, for compatibility with PyFlink.

        This has no effect, because records are Python objects and Kryo is not used.

        Args:
            type_class_name: The Java class name of the type.
            serializer_class_name: The Java class name of the serializer.
        """
        config = self.get_config()
        config.register_type_with_kryo_serializer(type_class_name, serializer_class_name)

    def register_type(self, type_class_name: str) -> None:
        """Record a Java type, for compatibility with PyFlink.

        This has no effect, because records are Python objects and Kryo is not used.

        Args:
            type_class_name: The Java class name of the type.
        """
        self.get_config().register_pojo_type(type_class_name)
