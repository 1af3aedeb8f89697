"""How and when checkpoints are taken: options of the environment's configuration."""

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
    """The old name of ExternalizedCheckpointRetention."""

    DELETE_ON_CANCELLATION = 0
    RETAIN_ON_CANCELLATION = 1
    NO_EXTERNALIZED_CHECKPOINTS = 2


class CheckpointConfig:
    """The settings of checkpoints. All times are ms; setters return the configuration itself."""

    DEFAULT_MODE = CheckpointingMode.EXACTLY_ONCE
    DEFAULT_TIMEOUT = 10 * 60 * 1000
    DEFAULT_MIN_PAUSE_BETWEEN_CHECKPOINTS = 0
    DEFAULT_MAX_CONCURRENT_CHECKPOINTS = 1

    #: The attribute that remembers a storage object set by the program, since options hold only
    #: texts.
    _storage_attribute = "_checkpoint_storage"

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration

    # ------------------------------------------------------------------- when and what

    def is_checkpointing_enabled(self) -> bool:
        """Whether an interval is set."""
        return self.get_checkpoint_interval() > 0

    def get_checkpointing_mode(self) -> CheckpointingMode:
        """What checkpoints promise."""
        return CheckpointingMode[self._configuration.get(options.CHECKPOINT_MODE)]

    def set_checkpointing_mode(self, checkpointing_mode: CheckpointingMode) -> CheckpointConfig:
        """Set what checkpoints promise."""
        check_argument(checkpointing_mode, CheckpointingMode)
        return self._set("mode", checkpointing_mode.name)

    def get_checkpointing_consistency_mode(self) -> CheckpointingMode:
        """What checkpoints promise."""
        return self.get_checkpointing_mode()

    def set_checkpointing_consistency_mode(
        self, checkpointing_mode: CheckpointingMode
    ) -> CheckpointConfig:
        """Set what checkpoints promise."""
        return self.set_checkpointing_mode(checkpointing_mode)

    def get_checkpoint_interval(self) -> int:
        """Every how many ms one is taken; -1 for never."""
        return self._ms("interval", -1)

    def set_checkpoint_interval(self, checkpoint_interval: int) -> CheckpointConfig:
        """Set every how many ms one is taken."""
        _check_number("checkpoint interval", checkpoint_interval, options.CHECKPOINT_TIME_MIN_MS)
        return self._set("interval", f"{checkpoint_interval} ms")

    def get_checkpoint_timeout(self) -> int:
        """After how many ms one is given up."""
        return self._ms("timeout", self.DEFAULT_TIMEOUT)

    def set_checkpoint_timeout(self, checkpoint_timeout: int) -> CheckpointConfig:
        """Set after how many ms one is given up."""
        _check_number("checkpoint timeout", checkpoint_timeout, options.CHECKPOINT_TIME_MIN_MS)
        return self._set("timeout", f"{checkpoint_timeout} ms")

    def get_min_pause_between_checkpoints(self) -> int:
        """How many ms are left between the end of one and the start of the next."""
        return self._ms("min-pause", self.DEFAULT_MIN_PAUSE_BETWEEN_CHECKPOINTS)

    def set_min_pause_between_checkpoints(
        self, min_pause_between_checkpoints: int
    ) -> CheckpointConfig:
        """Set how many ms are left between two."""
        _check_number("pause between checkpoints", min_pause_between_checkpoints, 0)
        return self._set("min-pause", f"{min_pause_between_checkpoints} ms")

    def get_max_concurrent_checkpoints(self) -> int:
        """How many may be under way at once."""
        return int(self._text("max-concurrent-checkpoints", "1"))

    def set_max_concurrent_checkpoints(self, max_concurrent_checkpoints: int) -> CheckpointConfig:
        """Set how many may be under way at once."""
        _check_number("number of concurrent checkpoints", max_concurrent_checkpoints, 1)
        return self._set("max-concurrent-checkpoints", str(max_concurrent_checkpoints))

    # ------------------------------------------------------------------- failures

    def is_fail_on_checkpointing_errors(self) -> bool:
        """Whether the first checkpoint that fails makes the job fail."""
        return self.get_tolerable_checkpoint_failure_number() == 0

    def set_fail_on_checkpointing_errors(
        self, fail_on_checkpointing_errors: bool
    ) -> CheckpointConfig:
        """Set whether the first checkpoint that fails makes the job fail."""
        tolerable = 0 if fail_on_checkpointing_errors else 2**31 - 1
        return self.set_tolerable_checkpoint_failure_number(tolerable)

    def get_tolerable_checkpoint_failure_number(self) -> int:
        """How many in a row may fail."""
        return int(self._text("tolerable-failed-checkpoints", "0"))

    def set_tolerable_checkpoint_failure_number(
        self, tolerable_checkpoint_failure_number: int
    ) -> CheckpointConfig:
        """Set how many in a row may fail."""
        _check_number("number of tolerable failures", tolerable_checkpoint_failure_number, 0)
        return self._set("tolerable-failed-checkpoints", str(tolerable_checkpoint_failure_number))

    # ------------------------------------------------------------------- retention

    def set_externalized_checkpoint_retention(
        self, retention_mode: ExternalizedCheckpointRetention
    ) -> CheckpointConfig:
        """Set what becomes of the last checkpoint when the job ends."""
        check_argument(retention_mode, ExternalizedCheckpointRetention)
        return self._set("externalized-checkpoint-retention", retention_mode.name)

    def get_externalized_checkpoint_retention(self) -> ExternalizedCheckpointRetention | None:
        """What becomes of the last checkpoint when the job ends, if somebody has said it."""
        name = self._configuration.get(options.CHECKPOINT_RETENTION)
        return ExternalizedCheckpointRetention[name or "NO_EXTERNALIZED_CHECKPOINTS"]

    def enable_externalized_checkpoints(
        self, cleanup_mode: ExternalizedCheckpointCleanup | ExternalizedCheckpointRetention
    ) -> CheckpointConfig:
        """The old name of `set_externalized_checkpoint_retention`."""
        if isinstance(cleanup_mode, ExternalizedCheckpointRetention):
            return self.set_externalized_checkpoint_retention(cleanup_mode)
        return self.set_externalized_checkpoint_cleanup(cleanup_mode)

    def set_externalized_checkpoint_cleanup(
        self, cleanup_mode: ExternalizedCheckpointCleanup
    ) -> CheckpointConfig:
        """The old name of `set_externalized_checkpoint_retention`."""
        check_argument(cleanup_mode, ExternalizedCheckpointCleanup)
        return self._set("externalized-checkpoint-retention", cleanup_mode.name)

    def is_externalized_checkpoints_enabled(self) -> bool:
        """Whether checkpoints may outlive the job."""
        none = ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS
        return self.get_externalized_checkpoint_retention() is not none

    def get_externalized_checkpoint_cleanup(self) -> ExternalizedCheckpointCleanup | None:
        """The old name of `get_externalized_checkpoint_retention`."""
        retention = self.get_externalized_checkpoint_retention()
        return None if retention is None else ExternalizedCheckpointCleanup[retention.name]

    # ------------------------------------------------------------------- unaligned

    def is_unaligned_checkpoints_enabled(self) -> bool:
        """Whether barriers may overtake records."""
        return self._configuration.get_boolean(_PREFIX + "unaligned.enabled", False)

    def enable_unaligned_checkpoints(self, enabled: bool = True) -> CheckpointConfig:
        """Set whether barriers may overtake records."""
        self._configuration.set_boolean(_PREFIX + "unaligned.enabled", enabled)
        return self

    def disable_unaligned_checkpoints(self) -> CheckpointConfig:
        """Barriers wait for records."""
        return self.enable_unaligned_checkpoints(False)

    def set_alignment_timeout(self, alignment_timeout: Duration) -> CheckpointConfig:
        """Let an aligned checkpoint become an unaligned one after a time."""
        return self._set("aligned-checkpoint-timeout", f"{milliseconds(alignment_timeout)} ms")

    def get_alignment_timeout(self) -> Duration:
        """After what time an aligned checkpoint becomes an unaligned one; 0 for never."""
        return Duration.of_millis(self._ms("aligned-checkpoint-timeout", 0))

    def set_aligned_checkpoint_timeout(self, alignment_timeout: Duration) -> CheckpointConfig:
        """The name of `set_alignment_timeout` since Flink 2."""
        return self.set_alignment_timeout(alignment_timeout)

    def get_aligned_checkpoint_timeout(self) -> Duration:
        """The name of `get_alignment_timeout` since Flink 2."""
        return self.get_alignment_timeout()

    def set_force_unaligned_checkpoints(
        self, force_unaligned_checkpoints: bool = True
    ) -> CheckpointConfig:
        """Allow unaligned checkpoints even where that is not known to be safe."""
        key = _PREFIX + "unaligned.forced"
        self._configuration.set_boolean(key, force_unaligned_checkpoints)
        return self

    def is_force_unaligned_checkpoints(self) -> bool:
        """Whether unaligned checkpoints are allowed even where not known to be safe."""
        return self._configuration.get_boolean(_PREFIX + "unaligned.forced", False)

    # ------------------------------------------------------------------- storage

    def set_checkpoint_storage(self, storage: CheckpointStorage) -> CheckpointConfig:
        """Set where checkpoints are written."""
        check_argument(storage, CheckpointStorage)
        storage._configure(self._configuration)
        setattr(self._configuration, self._storage_attribute, storage)
        return self

    def set_checkpoint_storage_dir(self, checkpoint_path: str) -> CheckpointConfig:
        """Write checkpoints to a directory of a file system."""
        return self.set_checkpoint_storage(FileSystemCheckpointStorage(checkpoint_path))

    def get_checkpoint_storage(self) -> CheckpointStorage | None:
        """Where checkpoints are written, if that was set here."""
        return getattr(self._configuration, self._storage_attribute, None)

    # ------------------------------------------------------------------- inside

    def _text(self, key: str, default: str) -> str:
        return self._configuration.get_string(_PREFIX + key, default) or default

    def _ms(self, key: str, default: int) -> int:
        text = self._configuration.get_string(_PREFIX + key, None)
        return default if text is None else parse_duration(text).to_millis()

    def _set(self, key: str, value: str) -> CheckpointConfig:
        self._configuration.set_string(_PREFIX + key, value)
        return self


def _check_number(what: str, number: int, minimum: int) -> None:
    if not isinstance(number, int) or isinstance(number, bool):
        raise ArgumentTypeError(f"the {what} is a whole number, not {number!r}")
    if number < minimum:
        raise ArgumentValueError(f"the {what} must be larger than or equal to {minimum}")
