"""Settings for a table environment, compatible with `pyflink.table.environment_settings`."""

from __future__ import annotations

from dataclasses import dataclass, field

from flowyarn.common.configuration import Configuration
from flowyarn.config import options

__all__ = ["EnvironmentSettings"]


@dataclass(frozen=True)
class EnvironmentSettings:
    """The settings for creating a table environment.

    Args:
        configuration: The session's options. `execution.runtime-mode` selects streaming or batch
            mode.
    """

    configuration: Configuration = field(default_factory=Configuration)

    @staticmethod
    def in_streaming_mode() -> EnvironmentSettings:
        """Return settings for streaming mode."""
        return EnvironmentSettings.new_instance().in_streaming_mode().build()

    @staticmethod
    def in_batch_mode() -> EnvironmentSettings:
        """Return settings for batch mode, in which queries emit only final results."""
        return EnvironmentSettings.new_instance().in_batch_mode().build()

    @staticmethod
    def new_instance() -> EnvironmentSettings.Builder:
        """Return a new settings builder, which defaults to streaming mode."""
        return EnvironmentSettings.Builder()

    def is_streaming_mode(self) -> bool:
        """Return whether these settings select streaming mode."""
        return self.configuration.get(options.RUNTIME_MODE) != "BATCH"

    def get_configuration(self) -> Configuration:
        """Return the underlying configuration."""
        return self.configuration

    to_configuration = get_configuration

    @staticmethod
    def from_configuration(config: Configuration) -> EnvironmentSettings:
        """Return settings that contain a copy of the given options.

        Args:
            config: The options to copy.
        """
        return EnvironmentSettings.new_instance().with_configuration(config).build()

    class Builder:
        """A builder for `EnvironmentSettings`."""

        def __init__(self) -> None:
            self._configuration = Configuration()

        def in_streaming_mode(self) -> EnvironmentSettings.Builder:
            """Select streaming mode, which is the default."""
            self._configuration.set_string(options.RUNTIME_MODE.key, "STREAMING")
            return self

        def in_batch_mode(self) -> EnvironmentSettings.Builder:
            """Select batch mode, in which queries emit only final results."""
            self._configuration.set_string(options.RUNTIME_MODE.key, "BATCH")
            return self

        def with_configuration(self, config: Configuration) -> EnvironmentSettings.Builder:
            """Add options to the settings.

            Args:
                config: The options to add.
            """
            self._configuration.add_all(config)
            return self

        def use_blink_planner(self) -> EnvironmentSettings.Builder:
            """Do nothing. This method exists for compatibility with older Flink versions."""
            return self

        use_any_planner = use_old_planner = use_blink_planner

        def build(self) -> EnvironmentSettings:
            """Return the settings, with a copy of the builder's options."""
            configuration = Configuration()
            configuration.add_all(self._configuration)
            return EnvironmentSettings(configuration)
