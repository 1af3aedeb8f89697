"""What a file sink can be told: buckets, rolling, names. Users import from `file_system`."""

from __future__ import annotations

import datetime
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.errors import ConfigurationError
from flowyarn.records.batch import RecordBatch

#: Letters of Java's date formats -> the directives of Python's strftime.
_JAVA_LETTERS: Final = {
    "yyyy": "%Y",
    "yy": "%y",
    "MM": "%m",
    "dd": "%d",
    "HH": "%H",
    "mm": "%M",
    "ss": "%S",
    "DDD": "%j",
}


class BucketAssigner(ABC):
    """Says which directory below the base path a record goes to."""

    @abstractmethod
    def get_bucket_id(self, element: Any, processing_time_ms: int) -> str:
        """The directory of one record; empty for the base path itself."""

    def spread(
        self, batch: RecordBatch, processing_time_ms: int
    ) -> Iterable[tuple[str, RecordBatch]]:
        """The records of a batch by bucket, in order within each."""
        indices: dict[str, list[int]] = {}
        for index, row in enumerate(batch.rows()):
            indices.setdefault(self.get_bucket_id(row, processing_time_ms), []).append(index)
        if len(indices) == 1:
            return [(next(iter(indices)), batch)]
        return [(bucket, batch.take(some)) for bucket, some in indices.items()]

    @staticmethod
    def base_path_bucket_assigner() -> BucketAssigner:
        """All files are in the base path."""
        return _TimeBuckets("", None)

    @staticmethod
    def date_time_bucket_assigner(
        format_str: str = "yyyy-MM-dd--HH", timezone_id: str | None = None
    ) -> BucketAssigner:
        """A directory for each hour (or other unit) of processing time.

        Args:
            format_str: of Java's DateTimeFormatter: yyyy, MM, dd, HH, mm, ss and other signs.
            timezone_id: such as "Europe/Berlin"; None for the machine's.

        Raises:
            ConfigurationError: a letter or a time zone is not known.
        """
        return _TimeBuckets(strftime_format(format_str), timezone_id)


def strftime_format(java_format: str) -> str:
    """A format of Java's DateTimeFormatter as Python's strftime knows it."""
    parts = []
    for quoted, letters, other in re.findall(r"'([^']*)'|([A-Za-z]+)|([^A-Za-z']+)", java_format):
        if letters:
            # Fields may follow each other without a separator, as in "yyyyMMdd": each run of a
            # letter is one.
            for field in (match[0] for match in re.finditer(r"(.)\1*", letters)):
                if field not in _JAVA_LETTERS:
                    raise ConfigurationError(
                        f"the date format {java_format!r} has {field!r}, which is not supported",
                        hint=f"known are {', '.join(_JAVA_LETTERS)}",
                    )
                parts.append(_JAVA_LETTERS[field])
        else:
            parts.append((quoted or other).replace("%", "%%"))
    return "".join(parts)


class _TimeBuckets(BucketAssigner):
    def __init__(self, time_format: str, timezone_id: str | None) -> None:
        self._format = time_format
        self._zone: datetime.tzinfo | None = None
        if timezone_id is not None:
            import zoneinfo

            try:
                self._zone = zoneinfo.ZoneInfo(timezone_id)
            except (zoneinfo.ZoneInfoNotFoundError, ValueError) as error:
                raise ConfigurationError(f"unknown time zone {timezone_id!r}") from error

    def get_bucket_id(self, element: Any, processing_time_ms: int) -> str:
        if not self._format:
            return ""
        seconds = processing_time_ms / 1000
        return datetime.datetime.fromtimestamp(seconds, self._zone).strftime(self._format)

    def spread(
        self, batch: RecordBatch, processing_time_ms: int
    ) -> Iterable[tuple[str, RecordBatch]]:
        return [(self.get_bucket_id(None, processing_time_ms), batch)]


class RollingPolicy:
    """Says when a part file is complete and the next one is begun."""

    #: Whether every checkpoint completes the part file.
    on_checkpoint = False
    #: The age from which a part file is completed, ms; None: files are completed for other reasons
    #: only.
    age_ms_min: int | None = None

    def full(self, length: int) -> bool:
        """Whether a part file of so many bytes is complete."""
        return False

    def old(self, age_ms: int, inactive_ms: int) -> bool:
        """Whether one is that was begun, and last written to, so long ago."""
        return False

    @staticmethod
    def default_rolling_policy(
        part_size: int = 1024 * 1024 * 128,
        rollover_interval: int = 60 * 1000,
        inactivity_interval: int = 60 * 1000,
    ) -> DefaultRollingPolicy:
        """By size (bytes), age and inactivity (ms)."""
        return DefaultRollingPolicy(part_size, rollover_interval, inactivity_interval)

    @staticmethod
    def on_checkpoint_rolling_policy() -> OnCheckpointRollingPolicy:
        """At every checkpoint, and only then."""
        return OnCheckpointRollingPolicy()


class DefaultRollingPolicy(RollingPolicy):
    """By size, age and inactivity."""

    def __init__(
        self,
        part_size: int = 1024 * 1024 * 128,
        rollover_interval: int = 60 * 1000,
        inactivity_interval: int = 60 * 1000,
    ) -> None:
        self.part_size = part_size
        self.rollover_interval_ms = rollover_interval
        self.inactivity_interval_ms = inactivity_interval
        self.age_ms_min = min(rollover_interval, inactivity_interval)

    def full(self, length: int) -> bool:
        return length >= self.part_size

    def old(self, age_ms: int, inactive_ms: int) -> bool:
        return age_ms >= self.rollover_interval_ms or inactive_ms >= self.inactivity_interval_ms


class OnCheckpointRollingPolicy(RollingPolicy):
    """At every checkpoint, and only then."""

    on_checkpoint = True


@dataclass(frozen=True)
class OutputFileConfig:
    """How part files are called: `<prefix>-<uid>-<number><suffix>`."""

    part_prefix: str
    part_suffix: str

    def name(self, uid: str, count: int) -> str:
        """The name of a subtask's part file."""
        return f"{self.part_prefix}-{uid}-{count}{self.part_suffix}"

    def get_part_prefix(self) -> str:
        """The prefix."""
        return self.part_prefix

    def get_part_suffix(self) -> str:
        """The suffix."""
        return self.part_suffix

    @staticmethod
    def builder() -> OutputFileConfig.OutputFileConfigBuilder:
        """Begin with `part` and no suffix."""
        return OutputFileConfig.OutputFileConfigBuilder()

    class OutputFileConfigBuilder:
        """Configures an OutputFileConfig."""

        def __init__(self) -> None:
            self.part_prefix = "part"
            self.part_suffix = ""

        def with_part_prefix(self, prefix: str) -> OutputFileConfig.OutputFileConfigBuilder:
            """What names begin with."""
            self.part_prefix = prefix
            return self

        def with_part_suffix(self, suffix: str) -> OutputFileConfig.OutputFileConfigBuilder:
            """What names end with, such as `.csv`."""
            self.part_suffix = suffix
            return self

        def build(self) -> OutputFileConfig:
            """The configuration."""
            return OutputFileConfig(self.part_prefix, self.part_suffix)
