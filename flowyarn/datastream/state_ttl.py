"""State time-to-live (TTL) settings.

Import `StateTtlConfig` from `flowyarn.datastream.state`.
"""

from __future__ import annotations

from abc import ABC
from enum import Enum
from typing import Any

from flowyarn.common.time import Duration, Time


class TtlUpdateType(Enum):
    """The kinds of state access that refresh an entry's TTL."""

    Disabled = 0
    OnCreateAndWrite = 1
    OnReadAndWrite = 2


class TtlStateVisibility(Enum):
    """Whether reads may return expired entries that have not been cleaned up yet."""

    ReturnExpiredIfNotCleanedUp = 0
    NeverReturnExpired = 1


class TtlTime(Enum):
    """The time domain in which the TTL is measured."""

    ProcessingTime = 0


class TtlStrategies(Enum):
    """The strategies for deleting expired entries."""

    FULL_STATE_SCAN_SNAPSHOT = 0
    INCREMENTAL_CLEANUP = 1
    ROCKSDB_COMPACTION_FILTER = 2


class TtlCleanupStrategy(ABC):  # noqa: B024 - a marker, as in PyFlink
    """Base class for the settings of a cleanup strategy."""


class TtlEmptyCleanup(TtlCleanupStrategy):
    """A cleanup strategy that has no settings."""


class TtlIncrementalCleanup(TtlCleanupStrategy):
    """Settings for the hashmap backend's incremental cleanup, which runs on state writes."""

    def __init__(self, cleanup_size: int, run_cleanup_for_every_record: bool) -> None:
        self._cleanup_size = cleanup_size
        self._run_cleanup_for_every_record = run_cleanup_for_every_record

    def get_cleanup_size(self) -> int:
        """Return the configured number of entries to check per cleanup run."""
        return self._cleanup_size

    def run_cleanup_for_every_record(self) -> bool:
        """Return whether cleanup for every record was requested. The setting has no effect."""
        return self._run_cleanup_for_every_record


class TtlRocksdbCleanup(TtlCleanupStrategy):
    """Settings for Flink's RocksDB compaction filter, which have no effect in flowyarn."""

    def __init__(
        self, query_time_after_num_entries: int, periodic_compaction_time: Duration | None = None
    ) -> None:
        self._query_time_after_num_entries = query_time_after_num_entries
        self._periodic_compaction_time = periodic_compaction_time or Duration.of_days(30)

    def get_query_time_after_num_entries(self) -> int:
        """Return the configured number of entries to process between clock reads."""
        return self._query_time_after_num_entries

    def get_periodic_compaction_time(self) -> Duration:
        """Return the configured file age that forces a compaction (30 days by default)."""
        return self._periodic_compaction_time


class TtlCleanupStrategies:
    """The cleanup strategies enabled in a `StateTtlConfig`."""

    Strategies = TtlStrategies
    CleanupStrategy = TtlCleanupStrategy
    EmptyCleanupStrategy = TtlEmptyCleanup
    IncrementalCleanupStrategy = TtlIncrementalCleanup
    RocksdbCompactFilterCleanupStrategy = TtlRocksdbCleanup
    EMPTY_STRATEGY = TtlEmptyCleanup()

    def __init__(
        self, strategies: dict[TtlStrategies, TtlCleanupStrategy], is_cleanup_in_background: bool
    ) -> None:
        self._strategies = strategies
        self._is_cleanup_in_background = is_cleanup_in_background

    def is_cleanup_in_background(self) -> bool:
        """Return whether the state backend's default background cleanup is enabled."""
        return self._is_cleanup_in_background

    def in_full_snapshot(self) -> bool:
        """Return whether removal of expired entries from full snapshots was requested."""
        return TtlStrategies.FULL_STATE_SCAN_SNAPSHOT in self._strategies

    def get_incremental_cleanup_strategy(self) -> Any:
        """Return the incremental cleanup settings.

        If they were not set, return the defaults if background cleanup is enabled, otherwise
        `None`.
        """
        default = TtlIncrementalCleanup(5, False) if self._is_cleanup_in_background else None
        return self._strategies.get(TtlStrategies.INCREMENTAL_CLEANUP, default)

    def get_rocksdb_compact_filter_cleanup_strategy(self) -> Any:
        """Return the RocksDB compaction filter settings.

        If they were not set, return the defaults if background cleanup is enabled, otherwise
        `None`.
        """
        background = self._is_cleanup_in_background
        default = TtlRocksdbCleanup(1000) if background else None
        return self._strategies.get(TtlStrategies.ROCKSDB_COMPACTION_FILTER, default)


class TtlBuilder:
    """Builder for `StateTtlConfig`, created with `StateTtlConfig.new_builder`."""

    def __init__(self, ttl: Time) -> None:
        self._ttl = ttl
        self._update_type = TtlUpdateType.OnCreateAndWrite
        self._state_visibility = TtlStateVisibility.NeverReturnExpired
        self._characteristic = TtlTime.ProcessingTime
        self._is_cleanup_in_background = True
        self._strategies: dict[TtlStrategies, TtlCleanupStrategy] = {}

    def set_update_type(self, update_type: TtlUpdateType) -> TtlBuilder:
        """Set which kinds of state access refresh an entry's TTL."""
        self._update_type = update_type
        return self

    def update_ttl_on_create_and_write(self) -> TtlBuilder:
        """Refresh an entry's TTL when it is created or written (the default)."""
        return self.set_update_type(TtlUpdateType.OnCreateAndWrite)

    def update_ttl_on_read_and_write(self) -> TtlBuilder:
        """Refresh an entry's TTL when it is created, written or read."""
        return self.set_update_type(TtlUpdateType.OnReadAndWrite)

    def set_state_visibility(self, state_visibility: TtlStateVisibility) -> TtlBuilder:
        """Set whether reads may return expired entries that have not been cleaned up yet."""
        self._state_visibility = state_visibility
        return self

    def return_expired_if_not_cleaned_up(self) -> TtlBuilder:
        """Allow reads to return expired entries that have not been cleaned up yet."""
        return self.set_state_visibility(TtlStateVisibility.ReturnExpiredIfNotCleanedUp)

    def never_return_expired(self) -> TtlBuilder:
        """Never return expired entries (the default)."""
        return self.set_state_visibility(TtlStateVisibility.NeverReturnExpired)

    def set_ttl_time_characteristic(self, ttl_time_characteristic: TtlTime) -> TtlBuilder:
        """Set the time domain in which the TTL is measured."""
        self._characteristic = ttl_time_characteristic
        return self

    def use_processing_time(self) -> TtlBuilder:
        """Measure the TTL in processing time, the only supported time domain."""
        return self.set_ttl_time_characteristic(TtlTime.ProcessingTime)

    def cleanup_full_snapshot(self) -> TtlBuilder:
        """Request that full snapshots exclude expired entries (no effect in flowyarn)."""
        self._strategies[TtlStrategies.FULL_STATE_SCAN_SNAPSHOT] = (
            TtlCleanupStrategies.EMPTY_STRATEGY
        )
        return self

    def cleanup_incrementally(
        self, cleanup_size: int, run_cleanup_for_every_record: bool
    ) -> TtlBuilder:
        """Check up to `cleanup_size` keys for expiry per state write (hashmap backend only)."""
        self._strategies[TtlStrategies.INCREMENTAL_CLEANUP] = TtlIncrementalCleanup(
            cleanup_size, run_cleanup_for_every_record
        )
        return self

    def cleanup_in_rocksdb_compact_filter(
        self, query_time_after_num_entries: int, periodic_compaction_time: Duration | None = None
    ) -> TtlBuilder:
        """Request cleanup during RocksDB compaction (no effect in flowyarn).

        The RocksDB backend always deletes expired entries incrementally when it writes state.
        """
        self._strategies[TtlStrategies.ROCKSDB_COMPACTION_FILTER] = TtlRocksdbCleanup(
            query_time_after_num_entries, periodic_compaction_time
        )
        return self

    def disable_cleanup_in_background(self) -> TtlBuilder:
        """Disable the hashmap backend's default cleanup of expired entries that are never read.

        Cleanup that was set with `cleanup_incrementally` still runs. The RocksDB backend ignores
        this setting.
        """
        self._is_cleanup_in_background = False
        return self

    def set_ttl(self, ttl: Time) -> TtlBuilder:
        """Set the time-to-live of an entry."""
        self._ttl = ttl
        return self

    def build(self) -> StateTtlConfig:
        """Return a `StateTtlConfig` with the builder's settings."""
        return StateTtlConfig(
            self._update_type,
            self._state_visibility,
            self._characteristic,
            self._ttl,
            TtlCleanupStrategies(self._strategies, self._is_cleanup_in_background),
        )


class StateTtlConfig:
    """Time-to-live (TTL) settings that control when state entries expire.

    Create an instance with `new_builder` and pass it to `StateDescriptor.enable_time_to_live`.

    Args:
        update_type: The kinds of state access that refresh an entry's TTL.
        state_visibility: Whether reads may return expired entries that have not been cleaned up
            yet.
        ttl_time_characteristic: The time domain of the TTL. Only processing time is supported.
        ttl: The time after its last refresh at which an entry expires.
        cleanup_strategies: The requested strategies for deleting expired entries.
    """

    UpdateType = TtlUpdateType
    StateVisibility = TtlStateVisibility
    TtlTimeCharacteristic = TtlTime
    CleanupStrategies = TtlCleanupStrategies
    Builder = TtlBuilder

    def __init__(
        self,
        update_type: TtlUpdateType,
        state_visibility: TtlStateVisibility,
        ttl_time_characteristic: TtlTime,
        ttl: Time,
        cleanup_strategies: TtlCleanupStrategies,
    ) -> None:
        self._update_type = update_type
        self._state_visibility = state_visibility
        self._ttl_time_characteristic = ttl_time_characteristic
        self._ttl = ttl
        self._cleanup_strategies = cleanup_strategies

    @staticmethod
    def new_builder(ttl: Time) -> TtlBuilder:
        """Return a builder for a `StateTtlConfig`.

        By default, only writes refresh the TTL, and expired entries are never returned.

        Args:
            ttl: The time after its last refresh at which an entry expires.
        """
        return TtlBuilder(ttl)

    def get_update_type(self) -> TtlUpdateType:
        """Return the update type, which determines the accesses that refresh the TTL."""
        return self._update_type

    def get_state_visibility(self) -> TtlStateVisibility:
        """Return the setting that determines whether reads may return expired entries."""
        return self._state_visibility

    def get_ttl(self) -> Time:
        """Return the time-to-live of an entry."""
        return self._ttl

    def get_ttl_time_characteristic(self) -> TtlTime:
        """Return the time domain in which the TTL is measured."""
        return self._ttl_time_characteristic

    def is_enabled(self) -> bool:
        """Return whether entries expire, which is true unless the update type is `Disabled`."""
        return self._update_type is not TtlUpdateType.Disabled

    def get_cleanup_strategies(self) -> TtlCleanupStrategies:
        """Return the requested strategies for deleting expired entries."""
        return self._cleanup_strategies

    def __repr__(self) -> str:
        return (
            f"StateTtlConfig(update_type={self._update_type.name}, "
            f"state_visibility={self._state_visibility.name}, ttl={self._ttl})"
        )
