"""Checkpoint settings, stored as options in the environment's configuration."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from flowyarn.common.time import Duration
from flowyarn.common.units import parse_duration
from flowyarn.config import options
from flowyarn.datastream.checkpoint_storage import CheckpointStorage, FileSystemCheckpointStorage
from flowyarn.datastream.checkpointing_mode import CheckpointingMode
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError, milliseconds
from flowyarn.errors import check_argument

if TYPE_CHECKING:
    from flowyarn.common.configuration import Configuration

__all__ = ["CheckpointConfig", "ExternalizedCheckpointCleanup"]

_PREFIX = "execution.checkpointing."


class ExternalizedCheckpointCleanup(Enum):
    """Legacy equivalent of `ExternalizedCheckpointRetention`."""

    DELETE_ON_CANCELLATION = 0
    RETAIN_ON_CANCELLATION = 1
    NO_EXTERNALIZED_CHECKPOINTS = 2


class CheckpointConfig:
    """The checkpoint settings of a job.

    Integer durations are in milliseconds. Setters return this object, so calls can be chained.

    Args:
        configuration: The configuration in which the settings are stored.
    """

    DEFAULT_MODE = CheckpointingMode.EXACTLY_ONCE
    DEFAULT_TIMEOUT = 10 * 60 * 1000
    DEFAULT_MIN_PAUSE_BETWEEN_CHECKPOINTS = 0
    DEFAULT_MAX_CONCURRENT_CHECKPOINTS = 1

    #: Attribute of the configuration that stores the `CheckpointStorage` object, because options
    #: can only be strings.
    _storage_attribute = "_checkpoint_storage"

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration

    # ----------------------------------------------------------------------------- mode and timing

    def is_checkpointing_enabled(self) -> bool:
        """Return whether a checkpoint interval is set."""
        return self.get_checkpoint_interval() > 0

    def get_checkpointing_mode(self) -> CheckpointingMode:
        """Return the checkpointing mode, which is exactly-once by default."""
        return CheckpointingMode[self._configuration.get(options.CHECKPOINT_MODE)]

    def set_checkpointing_mode(self, checkpointing_mode: CheckpointingMode) -> CheckpointConfig:
        """Set the checkpointing mode.

        Args:
            checkpointing_mode: The consistency guarantee, exactly-once or at-least-once.

        Raises:
            ArgumentTypeError: If the argument is not a `CheckpointingMode`.
        """
        check_argument(checkpointing_mode, CheckpointingMode)
        return self._set("mode", checkpointing_mode.name)

    def get_checkpointing_consistency_mode(self) -> CheckpointingMode:
        """Return the checkpointing mode. Alias of `get_checkpointing_mode`."""
        return self.get_checkpointing_mode()

    def set_checkpointing_consistency_mode(
        self, checkpointing_mode: CheckpointingMode
    ) -> CheckpointConfig:
        """Set the checkpointing mode. Alias of `set_checkpointing_mode`.

        Args:
            checkpointing_mode: The consistency guarantee, exactly-once or at-least-once.

        Raises:
            ArgumentTypeError: If the argument is not a `CheckpointingMode`.
        """
        return self.set_checkpointing_mode(checkpointing_mode)

    def get_checkpoint_interval(self) -> int:
        """Return the checkpoint interval in milliseconds, or -1 if checkpointing is disabled."""
        return self._ms("interval", -1)

    def set_checkpoint_interval(self, checkpoint_interval: int) -> CheckpointConfig:
        """Set the interval at which checkpoints are taken.

        Args:
            checkpoint_interval: The interval in milliseconds.

        Raises:
            ArgumentTypeError: If the interval is not an integer.
            ArgumentValueError: If the interval is less than 10 ms.
        """
        _check_number("checkpoint interval", checkpoint_interval, options.CHECKPOINT_TIME_MIN_MS)
        return self._set("interval", f"{checkpoint_interval} ms")

    def get_checkpoint_timeout(self) -> int:
        """Return the time in milliseconds after which an incomplete checkpoint is aborted."""
        return self._ms("timeout", self.DEFAULT_TIMEOUT)

    def set_checkpoint_timeout(self, checkpoint_timeout: int) -> CheckpointConfig:
        """Set the time after which an incomplete checkpoint is aborted.

        Args:
            checkpoint_timeout: The timeout in milliseconds. The default is 10 minutes.

        Raises:
            ArgumentTypeError: If the timeout is not an integer.
            ArgumentValueError: If the timeout is less than 10 ms.
        """
        _check_number("checkpoint timeout", checkpoint_timeout, options.CHECKPOINT_TIME_MIN_MS)
        return self._set("timeout", f"{checkpoint_timeout} ms")

    def get_min_pause_between_checkpoints(self) -> int:
        """Return the minimum pause between the end of a checkpoint and the next, in
        milliseconds.
        """
        return self._ms("min-pause", self.DEFAULT_MIN_PAUSE_BETWEEN_CHECKPOINTS)

    def set_min_pause_between_checkpoints(
        self, min_pause_between_checkpoints: int
    ) -> CheckpointConfig:
        """Set the minimum pause between the end of a checkpoint and the start of the next.

        Args:
            min_pause_between_checkpoints: The pause in milliseconds. The default is 0.

        Raises:
            ArgumentTypeError: If the pause is not an integer.
            ArgumentValueError: If the pause is negative.
        """
        _check_number("pause between checkpoints", min_pause_between_checkpoints, 0)
        return self._set("min-pause", f"{min_pause_between_checkpoints} ms")

    def get_max_concurrent_checkpoints(self) -> int:
        """Return the configured maximum number of concurrent checkpoints."""
        return int(self._text("max-concurrent-checkpoints", "1"))

    def set_max_concurrent_checkpoints(self, max_concurrent_checkpoints: int) -> CheckpointConfig:
        """Set the maximum number of concurrent checkpoints.

        This setting has no effect, because flowyarn takes one checkpoint at a time.

        Args:
            max_concurrent_checkpoints: The maximum number of checkpoints in progress.

        Raises:
            ArgumentTypeError: If the number is not an integer.
            ArgumentValueError: If the number is less than 1.
        """
        _check_number("number of concurrent checkpoints", max_concurrent_checkpoints, 1)
        return self._set("max-concurrent-checkpoints", str(max_concurrent_checkpoints))

    # ------------------------------------------------------------------- failures

    def is_fail_on_checkpointing_errors(self) -> bool:
        """Return whether a single failed checkpoint fails the job."""
        return self.get_tolerable_checkpoint_failure_number() == 0

    def set_fail_on_checkpointing_errors(
        self, fail_on_checkpointing_errors: bool
    ) -> CheckpointConfig:
        """Set whether a single failed checkpoint fails the job.

        Args:
            fail_on_checkpointing_errors: True to tolerate no checkpoint failures, or false to
                tolerate any number.
        """
        tolerable = 0 if fail_on_checkpointing_errors else 2**31 - 1
        return self.set_tolerable_checkpoint_failure_number(tolerable)

    def get_tolerable_checkpoint_failure_number(self) -> int:
        """Return the number of consecutive checkpoint failures that are tolerated."""
        return int(self._text("tolerable-failed-checkpoints", "0"))

    def set_tolerable_checkpoint_failure_number(
        self, tolerable_checkpoint_failure_number: int
    ) -> CheckpointConfig:
        """Set the number of consecutive checkpoint failures that are tolerated.

        Args:
            tolerable_checkpoint_failure_number: The number of failures. The default is 0.

        Raises:
            ArgumentTypeError: If the number is not an integer.
            ArgumentValueError: If the number is negative.
        """
        _check_number("number of tolerable failures", tolerable_checkpoint_failure_number, 0)
        return self._set("tolerable-failed-checkpoints", str(tolerable_checkpoint_failure_number))

    # ------------------------------------------------------------------- retention

    def set_externalized_checkpoint_retention(
        self, retention_mode: ExternalizedCheckpointRetention
    ) -> CheckpointConfig:
        """Set whether the latest checkpoint is retained when the job fails or is canceled.

        Args:
            retention_mode: The retention mode.

        Raises:
            ArgumentTypeError: If the argument is not an `ExternalizedCheckpointRetention`.
        """
        check_argument(retention_mode, ExternalizedCheckpointRetention)
        return self._set("externalized-checkpoint-retention", retention_mode.name)

    def get_externalized_checkpoint_retention(self) -> ExternalizedCheckpointRetention | None:
        """Return the checkpoint retention mode, or `NO_EXTERNALIZED_CHECKPOINTS` if not set.

        If no mode is set in the job or the cluster, the job runs with `DELETE_ON_CANCELLATION`.
        """
        name = self._configuration.get(options.CHECKPOINT_RETENTION)
        return ExternalizedCheckpointRetention[name or "NO_EXTERNALIZED_CHECKPOINTS"]

    def enable_externalized_checkpoints(
        self, cleanup_mode: ExternalizedCheckpointCleanup | ExternalizedCheckpointRetention
    ) -> CheckpointConfig:
        """Set the retention mode. Legacy form of `set_externalized_checkpoint_retention`.

        Args:
            cleanup_mode: An `ExternalizedCheckpointCleanup` or `ExternalizedCheckpointRetention`
                value.

        Raises:
            ArgumentTypeError: If `cleanup_mode` has another type.
        """
        if isinstance(cleanup_mode, ExternalizedCheckpointRetention):
            return self.set_externalized_checkpoint_retention(cleanup_mode)
        return self.set_externalized_checkpoint_cleanup(cleanup_mode)

    def set_externalized_checkpoint_cleanup(
        self, cleanup_mode: ExternalizedCheckpointCleanup
    ) -> CheckpointConfig:
        """Set the retention mode. Legacy form of `set_externalized_checkpoint_retention`.

        Args:
            cleanup_mode: The retention mode.

        Raises:
            ArgumentTypeError: If the argument is not an `ExternalizedCheckpointCleanup`.
        """
        check_argument(cleanup_mode, ExternalizedCheckpointCleanup)
        return self._set("externalized-checkpoint-retention", cleanup_mode.name)

    def is_externalized_checkpoints_enabled(self) -> bool:
        """Return whether a retention mode is set that lets checkpoints outlive the job."""
        none = ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS
        return self.get_externalized_checkpoint_retention() is not none

    def get_externalized_checkpoint_cleanup(self) -> ExternalizedCheckpointCleanup | None:
        """Return the retention mode. Legacy form of `get_externalized_checkpoint_retention`."""
        retention = self.get_externalized_checkpoint_retention()
        return None if retention is None else ExternalizedCheckpointCleanup[retention.name]

    # ------------------------------------------------------------------- unaligned

    def is_unaligned_checkpoints_enabled(self) -> bool:
        """Return whether unaligned checkpoints are enabled in the configuration."""
        return self._configuration.get_boolean(_PREFIX + "unaligned.enabled", False)

    def enable_unaligned_checkpoints(self, enabled: bool = True) -> CheckpointConfig:
        """Set the option for unaligned checkpoints, in which barriers overtake records.

        This setting has no effect, because flowyarn does not support unaligned checkpoints.

        Args:
            enabled: Whether to enable the option.
        """
        self._configuration.set_boolean(_PREFIX + "unaligned.enabled", enabled)
        return self

    def disable_unaligned_checkpoints(self) -> CheckpointConfig:
        """Disable unaligned checkpoints, so that barriers do not overtake records."""
        return self.enable_unaligned_checkpoints(False)

    def set_alignment_timeout(self, alignment_timeout: Duration) -> CheckpointConfig:
        """Set the time after which an aligned checkpoint switches to unaligned.

        This setting has no effect, because flowyarn does not support unaligned checkpoints.

        Args:
            alignment_timeout: The alignment timeout.
        """
        return self._set("aligned-checkpoint-timeout", f"{milliseconds(alignment_timeout)} ms")

    def get_alignment_timeout(self) -> Duration:
        """Return the configured alignment timeout, which is 0 by default."""
        return Duration.of_millis(self._ms("aligned-checkpoint-timeout", 0))

    def set_aligned_checkpoint_timeout(self, alignment_timeout: Duration) -> CheckpointConfig:
        """Set the alignment timeout. This is the Flink 2 name of `set_alignment_timeout`.

        Args:
            alignment_timeout: The alignment timeout.
        """
        return self.set_alignment_timeout(alignment_timeout)

    def get_aligned_checkpoint_timeout(self) -> Duration:
        """Return the alignment timeout. This is the Flink 2 name of `get_alignment_timeout`."""
        return self.get_alignment_timeout()

    def set_force_unaligned_checkpoints(
        self, force_unaligned_checkpoints: bool = True
    ) -> CheckpointConfig:
        """Set the option that forces unaligned checkpoints even where they may be unsafe.

        This setting has no effect, because flowyarn does not support unaligned checkpoints.

        Args:
            force_unaligned_checkpoints: Whether to enable the option.
        """
        key = _PREFIX + "unaligned.forced"
        self._configuration.set_boolean(key, force_unaligned_checkpoints)
        return self

    def is_force_unaligned_checkpoints(self) -> bool:
        """Return whether unaligned checkpoints are forced in the configuration."""
        return self._configuration.get_boolean(_PREFIX + "unaligned.forced", False)

    # ------------------------------------------------------------------- storage

    def set_checkpoint_storage(self, storage: CheckpointStorage) -> CheckpointConfig:
        """Set the storage to which checkpoints are written.

        Args:
            storage: The checkpoint storage.

        Raises:
            ArgumentTypeError: If `storage` is not a `CheckpointStorage`.
        """
        check_argument(storage, CheckpointStorage)
        storage._configure(self._configuration)
        setattr(self._configuration, self._storage_attribute, storage)
        return self

    def set_checkpoint_storage_dir(self, checkpoint_path: str) -> CheckpointConfig:
        """Write checkpoints to a directory on a file system.

        Args:
            checkpoint_path: The path or URL of the directory.

        Raises:
            ArgumentValueError: If the path is None or empty.
        """
        return self.set_checkpoint_storage(FileSystemCheckpointStorage(checkpoint_path))

    def get_checkpoint_storage(self) -> CheckpointStorage | None:
        """Return the checkpoint storage set through this class, or None if none was set."""
        return getattr(self._configuration, self._storage_attribute, None)

    # ------------------------------------------------------------------------------------- helpers

    def _text(self, key: str, default: str) -> str:
        return self._configuration.get_string(_PREFIX + key, default) or default

    def _ms(self, key: str, default: int) -> int:
        text = self._configuration.get_string(_PREFIX + key, None)
        return default if text is None else parse_duration(text).to_millis()

    def _set(self, key: str, value: str) -> CheckpointConfig:
        self._configuration.set_string(_PREFIX + key, value)
        return self


def _check_number(description: str, number: int, minimum: int) -> None:
    if not isinstance(number, int) or isinstance(number, bool):
        raise ArgumentTypeError(f"the {description} must be an integer, got {number!r}")
    if number < minimum:
        raise ArgumentValueError(f"the {description} must be larger than or equal to {minimum}")
