"""How a session is begun: `pyflink.table.environment_settings`."""

from __future__ import annotations

from dataclasses import dataclass, field

from flowyarn.common.configuration import Configuration
from flowyarn.config import options

__all__ = ["EnvironmentSettings"]


@dataclass(frozen=True)
class EnvironmentSettings:
    """A session's options; `execution.runtime-mode` says whether tables are streams or batches."""

    configuration: Configuration = field(default_factory=Configuration)

    @staticmethod
    def in_streaming_mode() -> EnvironmentSettings:
        """Streams."""
        return EnvironmentSettings.new_instance().in_streaming_mode().build()

    @staticmethod
    def in_batch_mode() -> EnvironmentSettings:
        """Batches: final results only."""
        return EnvironmentSettings.new_instance().in_batch_mode().build()

    @staticmethod
    def new_instance() -> EnvironmentSettings.Builder:
        """Begin with streams."""
        return EnvironmentSettings.Builder()

    def is_streaming_mode(self) -> bool:
        """Whether tables are streams."""
        return self.configuration.get(options.RUNTIME_MODE) != "BATCH"

    def get_configuration(self) -> Configuration:
        """The options."""
        return self.configuration

    to_configuration = get_configuration

    @staticmethod
    def from_configuration(config: Configuration) -> EnvironmentSettings:
        """Settings with these options."""
        return EnvironmentSettings.new_instance().with_configuration(config).build()

    class Builder:
        """Collects settings."""

        def __init__(self) -> None:
            self._configuration = Configuration()

        def in_streaming_mode(self) -> EnvironmentSettings.Builder:
            """Streams."""
            self._configuration.set_string(options.RUNTIME_MODE.key, "STREAMING")
            return self

        def in_batch_mode(self) -> EnvironmentSettings.Builder:
            """Batches: final results only."""
            self._configuration.set_string(options.RUNTIME_MODE.key, "BATCH")
            return self

        def with_configuration(self, config: Configuration) -> EnvironmentSettings.Builder:
            """Options of the program's own."""
            self._configuration.add_all(config)
            return self

        def use_blink_planner(self) -> EnvironmentSettings.Builder:
            """Without effect: Flink had several planners once."""
            return self

        use_any_planner = use_old_planner = use_blink_planner

        def build(self) -> EnvironmentSettings:
            """The settings."""
            configuration = Configuration()
            configuration.add_all(self._configuration)
            return EnvironmentSettings(configuration)
