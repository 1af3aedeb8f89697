"""The options that affect graph construction, read once from a job's configuration."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.batch import has_auto_parallelism
from flowyarn.errors import ConfigurationError


class GraphSettings(Struct, frozen=True, kw_only=True):
    """The configuration values needed to build a StreamGraph.

    Attributes:
        parallelism: The default for operators that do not set a parallelism.
        max_parallelism: None to derive the value from each operator's parallelism.
        buffer_timeout_ms: -1 to send only full buffers, 0 to send records immediately.
        runtime_mode: STREAMING or BATCH. The API has already resolved AUTOMATIC.
        auto_generate_uids: Whether operators without an explicit uid are allowed.
        generic_types: Whether records may have an unknown type, as long as they can be pickled.
        auto_parallelism: Whether the JobManager may replace the default parallelism.
    """

    parallelism: int = 1
    max_parallelism: int | None = None
    chaining: bool = True
    buffer_timeout_ms: int = 100
    runtime_mode: str = "STREAMING"
    auto_generate_uids: bool = True
    generic_types: bool = True
    auto_parallelism: bool = False

    @staticmethod
    def of(configuration: Mapping[str, str]) -> GraphSettings:
        """Read the settings from a job's configuration.

        Raises:
            ConfigurationError: If an option has an invalid value.
        """
        values = Configuration(configuration)
        max_parallelism = values.get(options.MAX_PARALLELISM)
        timeout_ms = values.get(options.BUFFER_TIMEOUT).to_millis()
        mode = values.get(options.RUNTIME_MODE)
        batch_state_backend = values.get(options.BATCH_STATE_BACKEND)
        if mode == "BATCH" and batch_state_backend and not values.get(options.SORTED_INPUTS):
            raise ConfigurationError(
                "the batch state backend requires the sorted inputs to be enabled",
                hint=f"set {options.BATCH_STATE_BACKEND.key} to false as well",
            )
        return GraphSettings(
            parallelism=values.get(options.PARALLELISM_DEFAULT),
            max_parallelism=max_parallelism if max_parallelism > 0 else None,
            chaining=values.get(options.OPERATOR_CHAINING),
            buffer_timeout_ms=timeout_ms if values.get(options.BUFFER_TIMEOUT_ENABLED) else -1,
            runtime_mode=mode,
            auto_generate_uids=values.get(options.AUTO_GENERATE_UIDS),
            generic_types=values.get(options.GENERIC_TYPES),
            auto_parallelism=mode == "BATCH" and has_auto_parallelism(values),
        )
