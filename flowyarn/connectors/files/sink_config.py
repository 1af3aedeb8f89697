"""Bucket assigners, rolling policies and part file names of the file sink.

Users import these classes from `file_system`.
"""

from __future__ import annotations

import datetime
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.errors import ConfigurationError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.deprecation import RenamedAttributes

#: Maps Java date format patterns to Python strftime directives.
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


class BucketAssigner(RenamedAttributes, ABC):
    """Assigns each record to a bucket, which is a directory under the base path."""

    _deprecated_names = {"spread": "group_by_bucket"}

    @abstractmethod
    def get_bucket_id(self, element: Any, processing_time_ms: int) -> str:
        """Return the bucket directory for a record, or an empty string for the base path.

        Args:
            element: The record to assign.
            processing_time_ms: The current processing time, in milliseconds since the epoch.
        """

    def group_by_bucket(
        self, batch: RecordBatch, processing_time_ms: int
    ) -> Iterable[tuple[str, RecordBatch]]:
        """Group the records of a batch by bucket, preserving their order within each bucket.

        Args:
            batch: The records to assign.
            processing_time_ms: The current processing time, in milliseconds since the epoch.

        Returns:
            Pairs of a bucket ID and the records for that bucket.
        """
        indices: dict[str, list[int]] = {}
        for index, row in enumerate(batch.rows()):
            indices.setdefault(self.get_bucket_id(row, processing_time_ms), []).append(index)
        if len(indices) == 1:
            return [(next(iter(indices)), batch)]
        return [(bucket, batch.take(row_indices)) for bucket, row_indices in indices.items()]

    @staticmethod
    def base_path_bucket_assigner() -> BucketAssigner:
        """Return an assigner that writes all files directly to the base path."""
        return _TimeBuckets("", None)

    @staticmethod
    def date_time_bucket_assigner(
        format_str: str = "yyyy-MM-dd--HH", timezone_id: str | None = None
    ) -> BucketAssigner:
        """Return an assigner that buckets records by processing time, hourly by default.

        Args:
            format_str: A Java `DateTimeFormatter` pattern for the directory name. Supports yyyy,
                yy, MM, dd, HH, mm, ss, DDD, quoted text and characters other than letters.
            timezone_id: A time zone such as "Europe/Berlin", or None for the system time zone.

        Raises:
            ConfigurationError: If a pattern field is not supported or the time zone is unknown.
        """
        return _TimeBuckets(strftime_format(format_str), timezone_id)


def strftime_format(java_format: str) -> str:
    """Convert a Java `DateTimeFormatter` pattern to a Python strftime format."""
    parts = []
    for quoted, letters, other in re.findall(r"'([^']*)'|([A-Za-z]+)|([^A-Za-z']+)", java_format):
        if letters:
            # Fields need no separator, as in "yyyyMMdd". Each run of the same letter is one field.
            for field in (match[0] for match in re.finditer(r"(.)\1*", letters)):
                if field not in _JAVA_LETTERS:
                    raise ConfigurationError(
                        f"unsupported field {field!r} in date format {java_format!r}",
                        hint=f"supported fields: {', '.join(_JAVA_LETTERS)}",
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

    def group_by_bucket(
        self, batch: RecordBatch, processing_time_ms: int
    ) -> Iterable[tuple[str, RecordBatch]]:
        return [(self.get_bucket_id(None, processing_time_ms), batch)]


class RollingPolicy(RenamedAttributes):
    """Decides when the file sink closes the current part file and starts a new one."""

    _deprecated_names = {"full": "should_roll_on_size", "old": "should_roll_on_time"}

    #: Whether part files roll on every checkpoint.
    on_checkpoint = False
    #: The minimum age at which a part file can roll, in milliseconds. None disables time-based
    #: rolling.
    age_ms_min: int | None = None

    def should_roll_on_size(self, length: int) -> bool:
        """Return whether a part file should roll because of its size.

        Args:
            length: The size of the part file, in bytes.
        """
        return False

    def should_roll_on_time(self, age_ms: int, inactive_ms: int) -> bool:
        """Return whether a part file should roll because of its age or inactivity.

        Args:
            age_ms: The time since the file was created, in milliseconds.
            inactive_ms: The time since the last write to the file, in milliseconds.
        """
        return False

    @staticmethod
    def default_rolling_policy(
        part_size: int = 1024 * 1024 * 128,
        rollover_interval: int = 60 * 1000,
        inactivity_interval: int = 60 * 1000,
    ) -> DefaultRollingPolicy:
        """Return a policy that rolls part files by size, age and inactivity.

        Args:
            part_size: The size at which a file rolls, in bytes. Defaults to 128 MiB.
            rollover_interval: The age at which a file rolls, in milliseconds. Defaults to one
                minute.
            inactivity_interval: The time without writes after which a file rolls, in milliseconds.
                Defaults to one minute.
        """
        return DefaultRollingPolicy(part_size, rollover_interval, inactivity_interval)

    @staticmethod
    def on_checkpoint_rolling_policy() -> OnCheckpointRollingPolicy:
        """Return a policy that rolls part files on every checkpoint, regardless of size or age."""
        return OnCheckpointRollingPolicy()


class DefaultRollingPolicy(RollingPolicy):
    """Rolls part files by size, age and inactivity.

    Args:
        part_size: The size at which a file rolls, in bytes. Defaults to 128 MiB.
        rollover_interval: The age at which a file rolls, in milliseconds. Defaults to one minute.
        inactivity_interval: The time without writes after which a file rolls, in milliseconds.
            Defaults to one minute.
    """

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

    def should_roll_on_size(self, length: int) -> bool:
        return length >= self.part_size

    def should_roll_on_time(self, age_ms: int, inactive_ms: int) -> bool:
        return age_ms >= self.rollover_interval_ms or inactive_ms >= self.inactivity_interval_ms


class OnCheckpointRollingPolicy(RollingPolicy):
    """Rolls part files on every checkpoint, regardless of size or age."""

    on_checkpoint = True


@dataclass(frozen=True)
class OutputFileConfig:
    """The naming scheme for part files: `<prefix>-<uid>-<number><suffix>`.

    Args:
        part_prefix: The prefix of part file names.
        part_suffix: The suffix of part file names, such as `.csv`.
    """

    part_prefix: str
    part_suffix: str

    def name(self, uid: str, count: int) -> str:
        """Return the name of a part file.

        Args:
            uid: The unique ID of the subtask's writer.
            count: The sequence number of the part file.
        """
        return f"{self.part_prefix}-{uid}-{count}{self.part_suffix}"

    def get_part_prefix(self) -> str:
        """Return the prefix of part file names."""
        return self.part_prefix

    def get_part_suffix(self) -> str:
        """Return the suffix of part file names."""
        return self.part_suffix

    @staticmethod
    def builder() -> OutputFileConfig.OutputFileConfigBuilder:
        """Return a builder that defaults to the prefix `part` and no suffix."""
        return OutputFileConfig.OutputFileConfigBuilder()

    class OutputFileConfigBuilder:
        """A builder for `OutputFileConfig`."""

        def __init__(self) -> None:
            self.part_prefix = "part"
            self.part_suffix = ""

        def with_part_prefix(self, prefix: str) -> OutputFileConfig.OutputFileConfigBuilder:
            """Set the prefix of part file names.

            Args:
                prefix: The prefix. The default is `part`.
            """
            self.part_prefix = prefix
            return self

        def with_part_suffix(self, suffix: str) -> OutputFileConfig.OutputFileConfigBuilder:
            """Set the suffix of part file names.

            Args:
                suffix: The suffix, such as `.csv`. Empty by default.
            """
            self.part_suffix = suffix
            return self

        def build(self) -> OutputFileConfig:
            """Return the configured `OutputFileConfig`."""
            return OutputFileConfig(self.part_prefix, self.part_suffix)
