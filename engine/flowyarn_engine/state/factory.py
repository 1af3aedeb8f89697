"""Which backend keeps the keyed state of a job."""

from __future__ import annotations

from collections.abc import Mapping

from flowyarn.errors import ConfigurationError
from flowyarn.system.clock import Clock
from flowyarn_engine.state.backends import KeyedStateBackend
from flowyarn_engine.state.memory import HashMapStateBackend


def create_keyed_backend(
    configuration: Mapping[str, str],
    max_parallelism: int,
    clock: Clock,
    work_dir: str = "",
    key_groups: range | None = None,
) -> KeyedStateBackend:
    """The backend that `state.backend.type` names.

    Args:
        configuration: the job's options.
        max_parallelism: the number of key groups.
        clock: tells the processing time that time-to-live goes by.
        work_dir: the slot's work directory, or "".
        key_groups: those of this subtask; all, if not given.

    Raises:
        ConfigurationError: there is none of that name.
    """
    name = configuration.get("state.backend.type") or "hashmap"
    if name == "hashmap":
        return HashMapStateBackend(max_parallelism, clock, key_groups)
    if name == "rocksdb":
        from flowyarn_engine.state.rocks.backend import RocksDBStateBackend

        return RocksDBStateBackend(max_parallelism, clock, configuration, work_dir, key_groups)
    raise ConfigurationError(
        f"state.backend.type: {name} is not supported", hint="supported: hashmap, rocksdb"
    )
