"""How an environment's jobs run: everything of it that is configuration.

Each setting is an option of the configuration (spelled as in flow-conf.yaml), so that what the
program sets, what `-D` says and what the file says are one thing with one precedence.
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

#: Flink's old option for the default time of windows. It is not a part of a job's configuration.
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

    def _steps_made(self) -> list[Transformation]:
        raise AssertionError("implemented by the environment")

    # ------------------------------------------------------------------- configuration

    def get_config(self) -> ExecutionConfig:
        """The settings that functions can see; changes to it change the environment."""
        from flowyarn.config.execution_config import ExecutionConfig

        return ExecutionConfig(self._configuration)

    def get_configuration(self) -> Configuration:
        """The options as they are now: the file's, the client's and the program's."""
        return self._configuration

    def configure(self, configuration: Configuration) -> None:
        """Set all options of a configuration, over what was set before."""
        from flowyarn.common.configuration import Configuration

        check_argument(configuration, Configuration, Mapping)
        self._keep_parallelism()
        self._configuration.add_all(configuration)

    # ------------------------------------------------------------------- parallelism and chains

    def set_parallelism(self, parallelism: int) -> Self:
        """Set the parallelism of steps made from now on that say none themselves."""
        check_parallelism(parallelism)
        self._keep_parallelism()
        self._configuration.set_string("parallelism.default", str(parallelism))
        return self

    def get_parallelism(self) -> int:
        """The parallelism of steps that say none themselves."""
        return self._configuration.get(options.PARALLELISM_DEFAULT)

    def _keep_parallelism(self) -> None:
        """Steps made so far stay at the parallelism that held when they were made."""
        if not self._configuration.contains_key("parallelism.default"):
            return
        for step in self._steps_made():
            if step.parallelism is None:
                step.parallelism = self.get_parallelism()

    def set_max_parallelism(self, max_parallelism: int) -> Self:
        """Set to how many instances steps can ever be rescaled: the number of key groups."""
        check_max_parallelism(max_parallelism)
        self._configuration.set_string("pipeline.max-parallelism", str(max_parallelism))
        return self

    def get_max_parallelism(self) -> int:
        """The max parallelism, or -1 where it is derived from the parallelism."""
        return self._configuration.get(options.MAX_PARALLELISM)

    def disable_operator_chaining(self) -> Self:
        """Run each operator in a task of its own."""
        self._configuration.set_string("pipeline.operator-chaining.enabled", "false")
        return self

    def is_chaining_enabled(self) -> bool:
        """Whether operators may run in one task."""
        return self._configuration.get(options.OPERATOR_CHAINING)

    def is_chaining_of_operators_with_different_max_parallelism_enabled(self) -> bool:
        """Whether operators of different max parallelism may run in one task."""
        return self._configuration.get_boolean(
            "pipeline.operator-chaining.chain-operators-with-different-max-parallelism", True
        )

    def register_slot_sharing_group(self, slot_sharing_group: SlotSharingGroup) -> Self:
        """Make a slot sharing group known.

        Every slot is of the same size here: the resources of a group are kept, not enforced.
        """
        from flowyarn.datastream.slot_sharing_group import SlotSharingGroup

        check_argument(slot_sharing_group, SlotSharingGroup)
        self._slot_sharing_groups[slot_sharing_group.get_name()] = slot_sharing_group
        if slot_sharing_group.get_cpu_cores() is not None:
            log.warning(
                "resources of slot sharing group %s are not enforced: slots are all of one size",
                slot_sharing_group.get_name(),
            )
        return self

    # ------------------------------------------------------------------- how records travel

    def set_runtime_mode(self, execution_mode: RuntimeExecutionMode) -> None:
        """Run as a stream, as a batch (final results only), or by whether the sources end."""
        check_argument(execution_mode, RuntimeExecutionMode)
        self._configuration.set_string("execution.runtime-mode", execution_mode.name)

    def set_buffer_timeout(self, timeout_millis: int) -> Self:
        """Send records on at the latest after so many ms; -1: only full batches; 0: at once."""
        check_argument(timeout_millis, int, hint="write milliseconds")
        if timeout_millis < -1:
            raise ArgumentValueError(f"timeout of buffer must be at least -1, not {timeout_millis}")
        enabled = timeout_millis >= 0
        self._configuration.set_boolean("execution.buffer-timeout.enabled", enabled)
        if enabled:
            interval = f"{timeout_millis} ms"
            self._configuration.set_string("execution.buffer-timeout.interval", interval)
        return self

    def get_buffer_timeout(self) -> int:
        """After how many ms records are sent on at the latest; -1: never for that reason."""
        if not self._configuration.get(options.BUFFER_TIMEOUT_ENABLED):
            return -1
        return self._configuration.get(options.BUFFER_TIMEOUT).to_millis()

    def set_stream_time_characteristic(self, characteristic: TimeCharacteristic) -> None:
        """Set by which time `time_window` and its like go (event time, unless set)."""
        check_argument(characteristic, TimeCharacteristic)
        self._configuration.set_string(TIME_CHARACTERISTIC, characteristic.name)

    def get_stream_time_characteristic(self) -> TimeCharacteristic:
        """By which time `time_window` and its like go."""
        name = self._configuration.get_string(TIME_CHARACTERISTIC, None)
        return TimeCharacteristic[name] if name else TimeCharacteristic.EventTime

    # ------------------------------------------------------------------- state and recovery

    def get_checkpoint_config(self) -> CheckpointConfig:
        """The settings of checkpoints; changes to it change the environment."""
        from flowyarn.datastream.checkpoint_config import CheckpointConfig

        return CheckpointConfig(self._configuration)

    def enable_checkpointing(self, interval: int, mode: CheckpointingMode | None = None) -> Self:
        """Take a checkpoint every `interval` ms."""
        config = self.get_checkpoint_config()
        config.set_checkpoint_interval(interval)
        if mode is not None:
            config.set_checkpointing_mode(mode)
        return self

    def get_checkpoint_interval(self) -> int:
        """Every how many ms a checkpoint is taken; -1 for never."""
        return self.get_checkpoint_config().get_checkpoint_interval()

    def get_checkpointing_mode(self) -> CheckpointingMode:
        """What checkpoints promise."""
        return self.get_checkpoint_config().get_checkpointing_mode()

    def get_checkpointing_consistency_mode(self) -> CheckpointingMode:
        """What checkpoints promise."""
        return self.get_checkpointing_mode()

    def is_unaligned_checkpoints_enabled(self) -> bool:
        """Whether barriers may overtake records."""
        return self.get_checkpoint_config().is_unaligned_checkpoints_enabled()

    def is_force_unaligned_checkpoints(self) -> bool:
        """Whether they may even where that is not known to be safe."""
        return self.get_checkpoint_config().is_force_unaligned_checkpoints()

    def set_state_backend(self, state_backend: StateBackend) -> Self:
        """Set where keyed state lives."""
        from flowyarn.datastream.state_backend import StateBackend

        check_argument(state_backend, StateBackend)
        self._state_backend = state_backend
        state_backend._configure(self._configuration)
        return self

    def get_state_backend(self) -> StateBackend | None:
        """Where keyed state lives, if it was set on this environment."""
        return self._state_backend

    def enable_changelog_state_backend(self, enabled: bool) -> Self:
        """Say whether changes of state are also written to a log between checkpoints."""
        self._configuration.set_boolean("state.changelog.enabled", enabled)
        return self

    def is_changelog_state_backend_enabled(self) -> bool | None:
        """Whether changes are logged; None where nobody said."""
        if not self._configuration.contains_key("state.changelog.enabled"):
            return None
        return self._configuration.get_boolean("state.changelog.enabled", False)

    def set_default_savepoint_directory(self, directory: str) -> Self:
        """Set where savepoints go whose command names no directory."""
        self._configuration.set_string("execution.checkpointing.savepoint-dir", directory)
        return self

    def get_default_savepoint_directory(self) -> str | None:
        """Where savepoints go whose command names no directory."""
        return self._configuration.get_string("execution.checkpointing.savepoint-dir", None)

    def set_restart_strategy(
        self, restart_strategy_configuration: RestartStrategyConfiguration
    ) -> None:
        """Set when a failed job is tried again."""
        self.get_config().set_restart_strategy(restart_strategy_configuration)

    def get_restart_strategy(self) -> RestartStrategyConfiguration:
        """When a failed job is tried again."""
        return self.get_config().get_restart_strategy()

    # ------------------------------------------------------------------- what tasks need

    def add_python_file(self, file_path: str) -> None:
        """Ship a module, a directory, a zip or a wheel to the tasks; it is on their path."""
        # The file added last comes first on the path, as in PyFlink.
        self._python_files.insert(0, str(file_path))

    def add_python_archive(self, archive_path: str, target_dir: str | None = None) -> None:
        """Ship an archive; it is unpacked beside the tasks, in a directory of that name.

        Args:
            archive_path: the archive; as with `-pyarch` it may name the directory:
                "a.zip#directory".
            target_dir: the directory.
        """
        if target_dir is None:
            archive_path, _, target_dir = str(archive_path).partition("#")
        self._python_archives.append((str(archive_path), target_dir or None))

    def set_python_requirements(
        self, requirements_file_path: str, requirements_cache_dir: str | None = None
    ) -> None:
        """Give the tasks an environment with these requirements.

        Args:
            requirements_file_path: a requirements.txt.
            requirements_cache_dir: a directory of packages to install from, without network.
        """
        self._python_requirements = (str(requirements_file_path), requirements_cache_dir)

    def set_python_executable(self, python_exec: str) -> None:
        """Run the tasks with this Python: a path that exists on every node."""
        self._configuration.set_string("python.executable", python_exec)

    def register_cached_file(self, file_path: str, name: str, executable: bool = False) -> None:
        """Ship a file; functions open it by name."""
        if name in self._cached_files:
            raise ArgumentValueError(f"cached file {name!r} is registered twice")
        if "://" not in file_path and not Path(file_path).exists():
            raise ProgramError(
                f"the file to cache as {name!r} does not exist", detail=f"path: {file_path}"
            )
        self._cached_files[name] = CachedFile(file_path, executable)

    # ------------------------------------------------------------------- what needs a JVM

    def add_jars(self, *jars_path: str) -> None:
        """Without effect, said aloud: connectors are Python here, and need no jar."""
        known = self._configuration.get(options.JARS) or []
        self._configuration.set(options.JARS, [*known, *jars_path])

    def add_classpaths(self, *classpaths: str) -> None:
        """Without effect, said aloud: connectors are Python here, and need no jar."""
        known = self._configuration.get(options.CLASSPATHS) or []
        self._configuration.set(options.CLASSPATHS, [*known, *classpaths])

    # ---------------------------------------------- what only tunes Java's serializers: noted

    def add_default_kryo_serializer(self, type_class_name: str, serializer_class_name: str) -> None:
        """Without effect: records are Python objects, Kryo has no part in them."""
        config = self.get_config()
        config.add_default_kryo_serializer(type_class_name, serializer_class_name)

    def register_type_with_kryo_serializer(
        self, type_class_name: str, serializer_class_name: str
    ) -> None:
        """Without effect: records are Python objects, Kryo has no part in them."""
        config = self.get_config()
        config.register_type_with_kryo_serializer(type_class_name, serializer_class_name)

    def register_type(self, type_class_name: str) -> None:
        """Without effect: records are Python objects, Kryo has no part in them."""
        self.get_config().register_pojo_type(type_class_name)
