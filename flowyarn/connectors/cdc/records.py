"""The interface for converting snapshot rows and log changes to records."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.connectors.cdc.database import Change, Table, Values
from flowyarn.records.batch import RecordBatch


class RecordMaker(ABC):
    """A converter from snapshot rows and log changes to records.

    Instances are immutable and picklable, and are called on fetcher threads.

    Attributes:
        type_info: The type of the records.
    """

    type_info: TypeInformation | None

    @abstractmethod
    def copied(self, table: Table, rows: Sequence[Values]) -> RecordBatch:
        """Convert a non-empty sequence of snapshot rows to records."""

    @abstractmethod
    def changed(self, changes: Sequence[Change]) -> RecordBatch:
        """Convert a non-empty sequence of changes to records."""
