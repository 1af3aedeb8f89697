"""The lake table of a mirror chaos run, and the checks of its history."""

from __future__ import annotations

import json
import weakref
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.table import Table

from tests.chaos.lake_readers import IcebergReader, Rows, read_delta

#: The columns that are read from every version. The first two are the key and the generation.
HISTORY_COLUMNS: Final = ("id", "generation", "part", "amount")
_AGGRESSIVE_COMPACTION: Final = {"flowyarn.compaction.min-input-files": "2"}


class Version(NamedTuple):
    """An Iceberg snapshot or a Delta version."""

    id: int
    is_compaction: bool


class MirrorTable(ABC):
    """A lake table that the job creates.

    Attributes:
        options: The table's options in flowyarn SQL.
    """

    options: dict[str, str]

    @abstractmethod
    def versions(self) -> list[Version]:
        """Return every version that was visible to readers, oldest first."""

    @abstractmethod
    def read(self, version: Version, columns: Sequence[str]) -> Rows:
        """Return the rows of a version."""


class IcebergMirror(MirrorTable):
    """An Iceberg table with an SQLite catalog."""

    def __init__(self, directory: Path, reader: IcebergReader) -> None:
        self._reader = reader
        uri, warehouse = f"sqlite:///{directory}/catalog.db", str(directory / "iceberg")
        self._catalog = SqlCatalog("lake", uri=uri, warehouse=warehouse)
        weakref.finalize(self, self._catalog.engine.dispose)
        self._catalog.create_namespace("chaos")
        self.options = {
            "connector": "iceberg",
            "catalog-name": "lake",
            "catalog-type": "jdbc",
            "uri": f"jdbc:sqlite:{directory}/catalog.db",
            "warehouse": warehouse,
            "catalog-database": "chaos",
            "write.upsert.enabled": "true",
            **_AGGRESSIVE_COMPACTION,
        }

    def versions(self) -> list[Version]:
        if not self._catalog.list_tables("chaos"):
            return []
        table = self._load()
        compactions = {
            snapshot.snapshot_id
            for snapshot in table.snapshots()
            if snapshot.summary is not None and snapshot.summary.operation.value == "replace"
        }
        return [
            Version(item.snapshot_id, item.snapshot_id in compactions) for item in table.history()
        ]

    def read(self, version: Version, columns: Sequence[str]) -> Rows:
        return self._reader.read_snapshot(self._load().metadata_location, version.id, columns)

    def _load(self) -> Table:
        return self._catalog.load_table("chaos.mirror")


class DeltaMirror(MirrorTable):
    """A Delta table."""

    def __init__(self, directory: Path) -> None:
        self._path = str(directory / "delta")
        self.options = {
            "connector": "delta",
            "table-path": self._path,
            "upsert-enabled": "true",
            **_AGGRESSIVE_COMPACTION,
        }

    def versions(self) -> list[Version]:
        # `DeltaTable.history` misnumbers the versions if a writer commits during the call.
        versions: list[Version] = []
        while (commit := Path(self._path, f"_delta_log/{len(versions):020}.json")).exists():
            actions = map(json.loads, commit.read_text().splitlines())
            operations = [action.get("commitInfo", {}).get("operation") for action in actions]
            versions.append(Version(len(versions), "OPTIMIZE" in operations))
        return versions

    def read(self, version: Version, columns: Sequence[str]) -> Rows:
        return read_delta(self._path, columns, version.id)


class History:
    """Checks consecutive versions of a mirror for states that no reader may see.

    The first snapshot of the source may become visible in parts. Every later version must contain
    all permanent keys, and rows of a single generation.

    Attributes:
        generation: The generation of the latest complete version, or -1 if there is none.
    """

    def __init__(self, permanent_keys: Collection[int]) -> None:
        self._permanent_keys = set(permanent_keys)
        self._previous: Counter[tuple[object, ...]] = Counter()
        self.generation = -1

    def problems(self, rows: Rows, is_compaction: bool) -> Iterator[str]:
        """Yield the problems of the next version, whose rows start with key and generation."""
        previous, self._previous = self._previous, Counter(rows)
        if is_compaction and self._previous != previous:
            yield "a compaction changed the rows"
        keys, generations = {row[0] for row in rows}, sorted({row[1] for row in rows})
        if len(keys) < len(rows):
            yield f"{len(rows) - len(keys)} rows have a duplicate key"
        missing = self._permanent_keys - keys
        if missing and self.generation >= 0:
            yield f"{len(missing)} of {len(self._permanent_keys)} permanent keys are missing"
        if len(generations) > 1:
            yield f"rows of the generations {generations} are mixed"
        elif generations and generations[0] < self.generation:
            yield f"generation {generations[0]} follows generation {self.generation}"
        if generations and not missing:
            self.generation = generations[-1]
