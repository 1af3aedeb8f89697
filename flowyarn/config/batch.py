"""Decisions that the client and the JobManager both derive from the options of a batch job."""

from __future__ import annotations

from flowyarn.common.configuration import Configuration
from flowyarn.config import options


def asks_for_stages(configuration: Configuration) -> bool | None:
    """Return whether the options select blocking exchanges, or None if no mode is set."""
    mode = configuration.get(options.BATCH_SHUFFLE_MODE)
    return None if mode is None else mode != "ALL_EXCHANGES_PIPELINED"


def is_embedded(configuration: Configuration) -> bool:
    """Return whether the job runs in the program's own cluster."""
    return configuration.get(options.TARGET) in (None, "local")


def has_auto_parallelism(configuration: Configuration) -> bool:
    """Return whether the JobManager may choose the parallelism of a batch job's stages.

    If the job turns out to be pipelined, it runs with parallelism 1 instead.
    """
    return (
        configuration.get(options.AUTO_PARALLELISM)
        and not configuration.contains(options.PARALLELISM_DEFAULT)
        and asks_for_stages(configuration) is not False
        and not is_embedded(configuration)
    )
