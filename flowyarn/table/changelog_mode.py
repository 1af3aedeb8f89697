"""Changelog modes of row streams, compatible with `pyflink.table.changelog_mode`."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["ChangelogMode"]


@dataclass(frozen=True)
class ChangelogMode:
    """The row kinds that a changelog stream can contain.

    Args:
        updates: Whether the stream can contain updates and deletes in addition to inserts.
        before: Whether an update includes an UPDATE_BEFORE row with the previous values.
    """

    updates: bool
    before: bool

    @staticmethod
    def insert_only() -> ChangelogMode:
        """Return the mode for a changelog that contains only INSERT rows."""
        return ChangelogMode(False, False)

    @staticmethod
    def upsert() -> ChangelogMode:
        """Return the mode for a changelog that updates by key, without UPDATE_BEFORE rows."""
        return ChangelogMode(True, False)

    @staticmethod
    def all() -> ChangelogMode:
        """Return the mode for a changelog that can contain all row kinds."""
        return ChangelogMode(True, True)
